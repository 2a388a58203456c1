//! The decision to accept restored metadata and give up the orphans, shared by `orphans delete` and
//! `master accept-older-state`.

use std::time::Duration;

use cairn_proto::wire::GetStatusResponse;
use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::listing::{OrphanLine, OrphanListing};
use crate::cli::cluster::ClusterArguments;
use crate::cli::output::{ExitStatus, Failure, console, size};
use crate::client::Client;

/// How long the command waits for the masters to compare the nodes' inventories with the records.
const COMPARISON_DEADLINE: Duration = Duration::from_hours(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The wait is announced after this many polls.
const QUIET_POLLS: u32 = 8;

/// The options of a command that gives up orphans.
#[derive(Debug, Args)]
pub(crate) struct DeletionArguments {
    /// Delete the orphans; without this option they are only listed
    #[arg(long)]
    pub(crate) yes: bool,

    /// Continue although nodes are silent or orphans lack chunks
    #[arg(long)]
    force: bool,

    /// Print one JSON object
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) cluster: ClusterArguments,
}

/// What accepting the metadata would destroy.
#[derive(Debug)]
pub(crate) struct OrphanReview {
    pub(crate) status: GetStatusResponse,
    listing: OrphanListing,
}

/// The review and its result, as `--json` prints them.
#[derive(Debug, Serialize)]
pub(crate) struct ReviewReport<'a> {
    accepted: bool,
    orphans: &'a [OrphanLine],
    silent_nodes: Vec<&'a str>,
    /// Files in the metadata that have too few chunks.
    unreadable_files: u64,
}

impl DeletionArguments {
    pub(super) async fn run(&self, client: &Client) -> Result<ExitStatus, Failure> {
        let review = OrphanReview::read(client).await?;
        self.decide(client, &review, |report| console::json(&report)).await
    }

    /// Prints the review, and accepts the metadata if `--yes` is given and nothing stands against it.
    pub(crate) async fn decide(
        &self,
        client: &Client,
        review: &OrphanReview,
        print_json: impl FnOnce(ReviewReport<'_>) -> Result<(), Failure>,
    ) -> Result<ExitStatus, Failure> {
        if !self.json {
            console::line(review.text())?;
        }
        let objection = review.objection(self.force);
        let accepted = self.yes && objection.is_none();
        if accepted {
            let reviewed: Vec<_> = review.listing.listed_nodes.iter().copied().collect();
            client.accept_older_state_of(&reviewed).await?;
        }
        if self.json {
            print_json(review.report(accepted))?;
        }
        let outcome = match objection {
            Some(objection) if self.yes => {
                console::message(format_args!("cairn: nothing was deleted: {objection}"));
                return Ok(ExitStatus::NotReady);
            }
            Some(objection) => format!("Nothing is changed yet, and --yes would be refused: {objection}"),
            None if accepted => review.outcome(),
            None => "Nothing is changed yet. Repeat this command with --yes to continue.".to_owned(),
        };
        if !self.json {
            console::line(outcome)?;
        }
        Ok(ExitStatus::Done)
    }
}

impl OrphanReview {
    /// Lists the orphans, once the masters have compared every responding node with the records.
    pub(crate) async fn read(client: &Client) -> Result<Self, Failure> {
        let deadline = Instant::now() + COMPARISON_DEADLINE;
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

    /// Whether the masters keep orphans until an administrator decides. Otherwise they delete them by themselves.
    pub(crate) fn awaits_decision(&self) -> bool {
        self.status.older_state.is_some() || !self.status.unreviewed_nodes.is_empty()
    }

    /// Returns why the list may not show all that would be lost, and the next step.
    fn objection(&self, force: bool) -> Option<String> {
        let OrphanListing { orphans, new_nodes, .. } = &self.listing;
        if !self.awaits_decision() {
            return None;
        }
        if !new_nodes.is_empty() && !orphans.is_empty() {
            return Some(format!(
                "the previous listing of orphans lacked {}. Check the list, adopt what you need (cairn orphans adopt \
                 --all), and repeat this command",
                new_nodes.join(", ")
            ));
        }
        if force {
            return None;
        }
        if let Some(names) = self.listing.silent_names() {
            return Some(format!(
                "no response from {names}. Start these nodes, remove those that are lost or were removed after the backup \
                 (cairn node remove NODE --force), or continue without them with --force"
            ));
        }
        let incomplete = orphans.iter().filter(|orphan| orphan.key.is_some() && !orphan.readable).count();
        (incomplete > 0).then(|| {
            format!(
                "too few chunks were found for {incomplete} of the orphans. The others may be on nodes that joined after the \
                 backup: start all nodes, or give these files up with --force"
            )
        })
    }

    fn text(&self) -> String {
        let orphans = &self.listing.orphans;
        let mut lines = if orphans.is_empty() {
            vec!["The responding nodes have no orphaned files.".to_owned()]
        } else {
            let bytes = size(orphans.iter().map(|orphan| orphan.stored_bytes).sum());
            vec![format!("Orphans to delete permanently: {} ({bytes} on nodes)", orphans.len()), self.listing.table()]
        };
        if self.status.lost_blobs > 0 {
            lines.push(format!(
                "Unreadable files in the metadata: {}. They were deleted or overwritten after the backup, or their nodes are \
                 down. This command keeps them and their chunks; cairn fsck lists them.",
                self.status.lost_blobs
            ));
        }
        lines.join("\n")
    }

    fn outcome(&self) -> String {
        if !self.awaits_decision() {
            return "No recovery is pending. The masters delete orphans in the background.".to_owned();
        }
        match self.listing.silent_names() {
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
            unreadable_files: self.status.lost_blobs,
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::{GetStatusResponse, OlderState};

    use super::super::listing::orphan_line;
    use super::{OrphanListing, OrphanReview};

    fn review(listing: OrphanListing) -> OrphanReview {
        let status = GetStatusResponse { older_state: Some(OlderState::default()), ..GetStatusResponse::default() };
        OrphanReview { status, listing }
    }

    #[test]
    fn silent_nodes_need_force_only_during_a_recovery() {
        let mut silent = review(OrphanListing { silent_nodes: ["n2".to_owned()].into(), ..OrphanListing::default() });
        assert!(silent.objection(false).unwrap().contains("no response from n2"));
        assert_eq!(silent.objection(true), None);
        assert!(silent.outcome().contains("kept until these nodes are reviewed or removed: n2"));
        silent.status.older_state = None;
        assert_eq!(silent.objection(false), None);
    }

    #[test]
    fn an_incomplete_orphan_needs_force_and_a_complete_or_nameless_one_does_not() {
        let of = |key, chunks| review(OrphanListing { orphans: vec![orphan_line(key, chunks)], ..Default::default() });
        assert!(of("k", 3).objection(false).unwrap().contains("too few chunks"));
        assert_eq!(
            [of("k", 3).objection(true), of("k", 4).objection(false), of("", 1).objection(false)],
            [None, None, None]
        );
    }

    #[test]
    fn force_does_not_delete_orphans_of_a_node_that_no_earlier_listing_covered() {
        let new_nodes = vec!["n3".to_owned()];
        let late = review(OrphanListing { orphans: vec![orphan_line("k", 4)], new_nodes, ..OrphanListing::default() });
        assert!(late.objection(true).unwrap().contains("lacked n3"));
    }
}
