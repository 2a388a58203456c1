//! Acceptance of restored metadata and deletion of orphans, shared by `orphans delete` and `master accept-older-state`.

use std::time::Duration;

use cairn_client::Client;
use cairn_health::newer_masters_text;
use cairn_proto::wire::{GetStatusResponse, NewerMaster};
use cairn_report::{ExitStatus, Failure, size};
use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::listing::{OrphanLine, OrphanListing};
use crate::connection::ClusterArguments;
use crate::output::console;

/// The limits of a recovery, which the commands that start and end one print.
pub(crate) const LOST_CHANGES: &str = "Changes that only the masters recorded cannot be listed or recovered: files and \
    appends of up to 4 KiB, copies made outside S3, S3 copies and completions made while the nodes were full or too \
    few, links, empty directories and buckets, renames, deletions, reverts, truncations, attributes and key-value \
    entries. Such keys have their older state; see cairn backup restore.\n\
    Newer versioning and object lock settings, delete markers, legal holds and extensions of retention are lost too, \
    and adopted versions get new ids. Lifecycle rules expire no versions until they are set again.";

/// Maximum time to wait for the masters to compare the nodes' inventories with the metadata.
const COMPARISON_TIMEOUT: Duration = Duration::from_hours(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Number of polls after which the command prints that it is waiting.
const QUIET_POLLS: u32 = 8;

/// Options of the commands that delete orphans.
#[derive(Debug, Args)]
pub(crate) struct DeletionArguments {
    /// Permanently delete the orphans; without this option they are only listed
    #[arg(long)]
    pub(crate) yes: bool,

    /// Accept the metadata even if nodes are unreachable, and permanently delete orphans that have too few chunks
    #[arg(long)]
    force: bool,

    /// Permanently give up the newer metadata of this master, as named by `cairn status`; repeat it for each master
    #[arg(long = "discard-master", value_name = "NAME")]
    discarded_masters: Vec<String>,

    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) cluster: ClusterArguments,
}

/// The orphans that accepting the metadata would delete, with the cluster status at that time.
#[derive(Debug)]
pub(crate) struct OrphanReview {
    pub(crate) status: GetStatusResponse,
    listing: OrphanListing,
}

/// JSON output of `cairn orphans delete`.
#[derive(Debug, Serialize)]
pub(crate) struct ReviewReport<'a> {
    accepted: bool,
    orphans: &'a [OrphanLine],
    silent_nodes: Vec<&'a str>,
    newer_masters: &'a [NewerMaster],
    /// Number of files in the metadata that have too few chunks to be read.
    unreadable_files: u64,
}

impl DeletionArguments {
    pub(super) async fn run(&self, client: &Client) -> Result<ExitStatus, Failure> {
        let review = OrphanReview::read(client).await?;
        self.decide(client, &review, |report| console::json(&report)).await
    }

    /// Prints the review, and accepts the metadata if `--yes` is given and no safety check fails.
    pub(crate) async fn decide(
        &self,
        client: &Client,
        review: &OrphanReview,
        print_json: impl FnOnce(ReviewReport<'_>) -> Result<(), Failure>,
    ) -> Result<ExitStatus, Failure> {
        if !self.json {
            console::line(review.text())?;
        }
        let blocker = review.newer_master(&self.discarded_masters).or_else(|| review.blocker(self.force));
        let accepted = self.yes && blocker.is_none();
        if accepted {
            let reviewed: Vec<_> = review.listing.listed_nodes.iter().copied().collect();
            client.accept_older_state_discarding(&reviewed, &self.discarded_masters).await?;
        }
        if self.json {
            print_json(review.report(accepted))?;
        }
        let outcome = match blocker {
            Some(blocker) if self.yes => {
                console::message(format_args!("cairn: nothing was deleted: {blocker}"));
                return Ok(ExitStatus::NotReady);
            }
            Some(blocker) => format!("Nothing was changed, and --yes would be refused: {blocker}"),
            None if accepted => review.outcome(),
            None => "Nothing was changed. Repeat this command with --yes to continue.".to_owned(),
        };
        if !self.json {
            console::line(outcome)?;
        }
        if accepted {
            report_suspended_keys(client).await;
        }
        Ok(ExitStatus::Done)
    }
}

/// Names the last step of a recovery. The metadata is accepted already, so a failure is only a warning.
async fn report_suspended_keys(client: &Client) {
    match client.access_keys().await.map(|keys| keys.iter().filter(|key| key.is_suspended).count()) {
        Ok(0) => {}
        Ok(count) => console::message(format_args!(
            "cairn: access keys that are suspended since the recovery: {count}; see cairn access-key list, and run \
             cairn access-key enable NAME for each one that is still wanted"
        )),
        Err(error) => console::warning(format_args!("{error}; look for suspended ones with cairn access-key list")),
    }
}

impl OrphanReview {
    /// Waits until the masters have compared every reachable node with the metadata, then lists the orphans.
    pub(crate) async fn read(client: &Client) -> Result<Self, Failure> {
        let deadline = Instant::now() + COMPARISON_TIMEOUT;
        let mut polls = 0;
        loop {
            let status = client.status().await?;
            let nodes = status.comparing_nodes;
            if nodes == 0 {
                return Ok(Self { listing: OrphanListing::read(client).await?, status });
            }
            let waiting = format!("the masters are comparing the nodes' chunks with the metadata; nodes left: {nodes}");
            if Instant::now() >= deadline {
                return Err(Failure::NotReady(format!("{waiting}; see the elected master's log")));
            }
            polls += 1;
            if polls == QUIET_POLLS {
                console::message(format_args!("cairn: {waiting}"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns whether the masters keep orphans or refuse clients until an administrator decides. Outside a recovery,
    /// the masters delete orphans automatically.
    pub(crate) fn awaits_decision(&self) -> bool {
        self.status.older_state.is_some() || !self.status.unreviewed_nodes.is_empty() || self.status.refuses_clients
    }

    /// Returns an error message with the next steps if a master that is not `discarded` may have newer metadata.
    fn newer_master(&self, discarded: &[String]) -> Option<String> {
        let is_kept = self.status.newer_masters.iter().any(|master| !discarded.contains(&master.name));
        newer_masters_text(&self.status).filter(|_| is_kept)
    }

    /// Returns an error message with the next step if deleting now could lose more than the listing shows.
    fn blocker(&self, force: bool) -> Option<String> {
        let OrphanListing { orphans, new_nodes, .. } = &self.listing;
        if !self.awaits_decision() {
            return None;
        }
        if !new_nodes.is_empty() && !orphans.is_empty() {
            return Some(format!(
                "the previous listing of orphans did not include {}. Check the list, recover the files that \
                 you need (run cairn orphans adopt --all), and repeat this command",
                new_nodes.join(", ")
            ));
        }
        if force {
            return None;
        }
        if let Some(names) = self.listing.unreachable_node_names() {
            return Some(format!(
                "no response from {names}. Start these nodes, remove those that are lost or were removed after the backup \
                 (run cairn node remove NODE --force), or continue without them with --force"
            ));
        }
        let incomplete = orphans.iter().filter(|orphan| orphan.key.is_some() && !orphan.readable).count();
        (incomplete > 0).then(|| {
            format!(
                "too few chunks were found for {incomplete} of the orphans. The missing chunks may be on \
                 nodes that joined after the backup: start all nodes, or delete these files with --force"
            )
        })
    }

    fn text(&self) -> String {
        let orphans = &self.listing.orphans;
        let mut lines = if orphans.is_empty() {
            vec!["No orphaned files were found on the reachable nodes.".to_owned()]
        } else {
            let bytes = size(orphans.iter().map(|orphan| orphan.stored_bytes).sum());
            vec![format!("Orphans to delete permanently: {} ({bytes} on nodes)", orphans.len()), self.listing.table()]
        };
        if let locked @ 1.. = orphans.iter().filter(|orphan| orphan.locked).count() {
            lines.push(format!(
                "Locked orphans: {locked}. Even --force is refused until you recover them with cairn orphans adopt --all."
            ));
        }
        if self.status.counting.is_some_and(|counting| counting.redundancy) {
            lines.push("The masters are still counting the unreadable files; see cairn status.".to_owned());
        } else if self.status.lost_blobs > 0 {
            lines.push(format!(
                "Unreadable files in the metadata: {}. They were deleted or overwritten after the backup, or their nodes are \
                 down. This command keeps them and their chunks; cairn fsck lists them.",
                self.status.lost_blobs
            ));
        }
        if self.awaits_decision() {
            lines.push(LOST_CHANGES.to_owned());
        }
        lines.join("\n")
    }

    fn outcome(&self) -> String {
        if !self.awaits_decision() {
            return "No recovery is pending. The masters delete orphans in the background.".to_owned();
        }
        match self.listing.unreachable_node_names() {
            Some(names) => format!(
                "The metadata is accepted. All orphans are kept until these nodes are reviewed or removed: {names}. When they \
                 return, run cairn orphans list."
            ),
            None => "The metadata is accepted. Orphans are deleted in the background.".to_owned(),
        }
    }

    pub(crate) fn report(&self, accepted: bool) -> ReviewReport<'_> {
        ReviewReport {
            accepted,
            orphans: &self.listing.orphans,
            silent_nodes: self.listing.silent_nodes.iter().map(String::as_str).collect(),
            newer_masters: &self.status.newer_masters,
            unreadable_files: self.status.lost_blobs,
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::{GetStatusResponse, OlderState};

    use super::{OrphanListing, OrphanReview};
    use crate::commands::repair::orphans::listing::orphan_line;

    fn review(listing: OrphanListing) -> OrphanReview {
        let status = GetStatusResponse { older_state: Some(OlderState::default()), ..GetStatusResponse::default() };
        OrphanReview { status, listing }
    }

    #[test]
    fn unreachable_nodes_need_force_only_during_recovery() {
        let mut silent = review(OrphanListing { silent_nodes: ["n2".to_owned()].into(), ..OrphanListing::default() });
        assert!(silent.blocker(false).unwrap().contains("no response from n2"));
        assert_eq!(silent.blocker(true), None);
        assert!(silent.outcome().contains("kept until these nodes are reviewed or removed: n2"));
        silent.status.older_state = None;
        assert_eq!(silent.blocker(false), None);
    }

    #[test]
    fn only_incomplete_named_orphans_need_force() {
        let of = |key, chunks| review(OrphanListing { orphans: vec![orphan_line(key, chunks)], ..Default::default() });
        assert!(of("k", 3).blocker(false).unwrap().contains("too few chunks"));
        assert_eq!([of("k", 3).blocker(true), of("k", 4).blocker(false), of("", 1).blocker(false)], [None, None, None]);
    }

    #[test]
    fn force_does_not_delete_orphans_of_unreviewed_node() {
        let new_nodes = vec!["n3".to_owned()];
        let late = review(OrphanListing { orphans: vec![orphan_line("k", 4)], new_nodes, ..OrphanListing::default() });
        assert!(late.blocker(true).unwrap().contains("did not include n3"));
    }
}
