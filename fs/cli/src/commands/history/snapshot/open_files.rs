//! Names the files that were open when `cairn snapshot create` ran.

use cairn_client::{Client, ClientError, FormerKeys, Point};
use cairn_proto::records::prefix_pattern;
use cairn_report::{Failure, plural, quote};
use cairn_undo::VERSION_PREFIX;
use cairn_undo::key_streams::former_keys;
use futures_util::TryStreamExt;
use serde::Serialize;

use crate::output::console;

/// Maximum number of versions that the messages name, and that the JSON lists.
const NAMED_LIMIT: u64 = 10;
const LISTED_LIMIT: usize = 10_000;

/// The output of `snapshot create --json`.
#[derive(Debug, Serialize)]
pub(super) struct CreatedSnapshot {
    name: String,
    /// The number of unfinished versions at the time of the snapshot.
    unfinished_versions: u64,
    unfinished: Vec<OpenFile>,
}

#[derive(Debug, Serialize)]
struct OpenFile {
    key: String,
    /// The value for `--at` that selects the version.
    at: String,
    size: u64,
    /// False until all masters are upgraded.
    kept: bool,
}

impl CreatedSnapshot {
    /// Lists the unfinished versions of the new snapshot `name`, and prints a message for each of the first.
    pub(super) async fn read(client: &Client, name: &str, prefix: &str) -> Result<Self, Failure> {
        let mut created = Self { name: name.to_owned(), unfinished_versions: 0, unfinished: Vec::new() };
        let view = client.view_under(prefix, &Point::Snapshot(name.to_owned())).await?;
        created.add_versions(client, view.index().unwrap_or_default(), prefix).await?;
        if let Some(unnamed @ 1..) = created.unfinished_versions.checked_sub(NAMED_LIMIT) {
            let more = plural(unnamed, "more unfinished version");
            console::message(format_args!("cairn: snapshot create: and {more}; cairn versions shows their snapshots"));
        }
        Ok(created)
    }

    async fn add_versions(&mut self, client: &Client, index: u64, prefix: &str) -> Result<(), ClientError> {
        let pattern = prefix_pattern(prefix);
        let mut versions = former_keys(client, FormerKeys::OpenAt(index), &pattern);
        while let Some((key, version)) = versions.try_next().await? {
            let (at, kept) = (format!("{VERSION_PREFIX}{}", version.since_index), !version.snapshots.is_empty());
            self.unfinished_versions += 1;
            if self.unfinished_versions <= NAMED_LIMIT {
                let name = format!("s3://{key}");
                let name = quote(&name);
                let effect = if kept {
                    format!("the snapshot keeps its unfinished version, which cairn cat {name} --at {at} reads")
                } else {
                    "snapshots keep its unfinished version only once all masters are upgraded".to_owned()
                };
                console::message(format_args!("cairn: snapshot create: {name} was not closed; {effect}"));
            }
            if self.unfinished.len() < LISTED_LIMIT {
                self.unfinished.push(OpenFile { key: key.to_string(), at, size: version.entry.entry.size_bytes, kept });
            }
        }
        Ok(())
    }
}
