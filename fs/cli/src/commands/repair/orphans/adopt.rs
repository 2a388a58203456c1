use std::collections::{BTreeMap, HashMap, HashSet};

use cairn_client::Client;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::UploadKey;
use cairn_report::{ExitStatus, Failure, plural};
use clap::Args;
use serde::Serialize;

use super::listing::{OrphanLine, OrphanListing};
use crate::connection::ClusterArguments;
use crate::names::{Role, resolve_all};
use crate::output::console;

/// Maximum number of list-and-adopt rounds per run. A node that starts during a round adds orphans to the next listing.
const MAX_ROUNDS: usize = 8;

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn orphans adopt photos/cat.jpg\n  \
    cairn orphans adopt --all")]
pub(super) struct AdoptArguments {
    /// Files to recover
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    keys: Vec<String>,

    /// Recover every readable file
    #[arg(long)]
    all: bool,

    /// Print one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// JSON output of `cairn orphans adopt`.
#[derive(Debug, Default, Serialize)]
struct AdoptionReport {
    /// Number of commits replayed. A file has one commit per `fsync`.
    adopted: u64,
    kept: Vec<PreservedFile>,
    /// Files of which only the rows that were still in use remain.
    salvaged: Vec<PreservedFile>,
    /// Keys of the orphans that could not be adopted.
    failed: Vec<String>,
    /// Markers that were created with mode 700, because the directories' attributes are unknown.
    closed_directories: Vec<String>,
}

/// A file or part that could not keep its key, and the key under which it was preserved.
#[derive(Debug, Serialize)]
struct PreservedFile {
    key: String,
    kept_as: String,
}

impl AdoptArguments {
    pub(super) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let names = resolve_all(&mut self.cluster, &self.keys, Role::Entry).await?;
        self.keys = names.iter().map(|name| name.text().to_owned()).collect();
        self.cluster.with_client("orphans adopt", async |client| self.adopt_all(client).await).await
    }

    /// Adopts orphans oldest first, because appended data depends on earlier commits. Continues after a failure; the
    /// last failure determines the exit code.
    async fn adopt_all(&self, client: &Client) -> Result<ExitStatus, Failure> {
        let mut listing = OrphanListing::read(client).await?;
        let mut status = self.report_unknown_keys(&listing);
        let mut report = AdoptionReport::default();
        // Each failure has the number of adoptions before it.
        let mut failures: HashMap<SegmentId, (Failure, u64)> = HashMap::new();
        let mut adopted = HashSet::new();
        for _ in 0..MAX_ROUNDS {
            if !listing.new_nodes.is_empty() {
                failures.clear();
            }
            // An orphan may have failed because it depends on one that was adopted later.
            let is_due = |id: &SegmentId| {
                !adopted.contains(id) && failures.get(id).is_none_or(|(_, before)| *before < report.adopted)
            };
            let due = self.selected_orphans(&listing).filter(|(_, orphan)| is_due(&orphan.segment));
            // Adopting an object removes its parts from the next listing.
            let (parts, files): (Vec<_>, Vec<_>) = due.partition(|(key, _)| UploadKey::parse(key).is_some());
            let due = if files.is_empty() { parts } else { files };
            if due.is_empty() {
                break;
            }
            for (key, orphan) in due {
                match report.adopt(client, key, orphan.segment, false).await {
                    Ok(()) => drop(adopted.insert(orphan.segment)),
                    Err(failure) if failure.exit_status() == ExitStatus::Unreachable => return Err(failure),
                    Err(failure) => drop(failures.insert(orphan.segment, (failure, report.adopted))),
                }
            }
            listing = OrphanListing::read(client).await?;
        }
        // The listing is oldest first, so each key keeps its newest failed version.
        let failed = self.selected_orphans(&listing).filter(|(_, orphan)| failures.contains_key(&orphan.segment));
        let newest: BTreeMap<&str, SegmentId> = failed.map(|(key, orphan)| (key, orphan.segment)).collect();
        for (key, segment) in newest {
            if let Err(failure) = report.adopt(client, key, segment, true).await {
                failures.insert(segment, (failure, report.adopted));
            }
        }
        if !failures.is_empty() {
            listing = OrphanListing::read(client).await?;
        }
        if !report.salvaged.is_empty() {
            status = ExitStatus::NotReady;
        }
        // Report only orphans that are still listed: a failed version is not lost if a later version has adopted its
        // segment.
        for (key, orphan) in self.selected_orphans(&listing) {
            let unfinished = || Failure::NotReady("new orphans keep appearing; run this command again".to_owned());
            let failure = failures.remove(&orphan.segment).map_or_else(unfinished, |(failure, _)| failure);
            console::message(failure.report(&format!("orphans adopt {}", console::name_in_message(key))));
            report.failed.push(key.to_owned());
            status = failure.exit_status();
        }
        console::print_result(self.json, &report, || report.text())?;
        report.warn_about_parts();
        listing.warn_about_unreachable_nodes("orphans adopt");
        super::warn_about_newer_masters(client, "orphans adopt").await?;
        Ok(status)
    }

    fn selected_orphans<'a>(&'a self, listing: &'a OrphanListing) -> impl Iterator<Item = (&'a str, &'a OrphanLine)> {
        let named = listing.orphans.iter().filter_map(|orphan| Some((orphan.key.as_deref()?, orphan)));
        named.filter(|(key, _)| self.all || self.keys.iter().any(|wanted| wanted == key))
    }

    fn report_unknown_keys(&self, listing: &OrphanListing) -> ExitStatus {
        let listed: HashSet<&str> = self.selected_orphans(listing).map(|(key, _)| key).collect();
        let mut status = ExitStatus::Done;
        for key in self.keys.iter().filter(|key| !listed.contains(key.as_str())) {
            console::message(format_args!(
                "cairn: orphans adopt {}: no orphan has this key; see cairn orphans list",
                console::name_in_message(key)
            ));
            status = ExitStatus::NotFound;
        }
        status
    }
}

impl AdoptionReport {
    /// Adopts one orphan. With `salvages`, keeps the rest of a file that a lost commit shortened, and that was trimmed.
    async fn adopt(&mut self, client: &Client, key: &str, segment: SegmentId, salvages: bool) -> Result<(), Failure> {
        let adopted =
            if salvages { client.salvage_orphan(segment).await? } else { client.recover_orphan(segment).await? };
        self.adopted += 1;
        self.closed_directories.extend(adopted.closed_directories);
        let preserved = |kept_as| PreservedFile { key: key.to_owned(), kept_as };
        let renamed = if salvages { &mut self.salvaged } else { &mut self.kept };
        renamed.extend(Some(adopted.key).filter(|kept_as| kept_as != key).map(preserved));
        self.kept.extend(Some(adopted.displaced_to).filter(|kept_as| !kept_as.is_empty()).map(preserved));
        Ok(())
    }

    fn warn_about_parts(&self) {
        let parts = self.kept.iter().filter(|file| UploadKey::parse(&file.key).is_some()).count();
        if parts > 0 {
            console::message(format_args!(
                "cairn: orphans adopt: found no object for {} of multipart uploads. Their uploads were unfinished, or \
                 were completed by an older gateway or while the nodes were full or too few; those objects are missing or \
                 have their earlier contents. Upload them again, or join their parts in order (see cairn ls \
                 s3://.s3/; those under .s3/parts/ expire). Then free the space: cairn rm -r s3://.s3/recovered/",
                plural(parts as u64, "part")
            ));
        }
    }

    fn text(&self) -> String {
        let kept = self.kept.iter().map(|PreservedFile { key, kept_as }| match UploadKey::parse(key) {
            Some(_) => format!("A part of a multipart upload is kept as {kept_as:?}."),
            None => {
                format!("An older file with the key {key:?} was renamed or overwritten; it is kept as {kept_as:?}.")
            }
        });
        let closed = self.closed_directories.iter().map(|key| {
            format!("The attributes of {key:?} are unknown, so it has mode 700; set them with chown and chmod.")
        });
        let salvaged = self.salvaged.iter().map(|PreservedFile { key, kept_as }| {
            format!(
                "The space of unused parts of {key:?} was freed. Read the rest from {kept_as:?} with cairn cat \
                 --offset and --length, and then delete that file."
            )
        });
        kept.chain(salvaged)
            .chain(closed)
            .chain([format!("Orphans adopted: {}", self.adopted)])
            .collect::<Vec<_>>()
            .join("\n")
    }
}
