use cairn_client::{ClientError, KeyVersion};
use cairn_proto::records::Key;
use cairn_proto::wire::VersionEnd;
use clap::Args;
use comfy_table::Cell;
use serde::Serialize;

use crate::connection::ClusterArguments;
use crate::files::mtime;
use crate::history_point::VERSION_PREFIX;
use crate::output::{ExitStatus, Failure, console, number, plain_table, precise_time};

/// Arguments of `cairn versions`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn versions notes.txt\n  cairn versions notes.txt --json")]
pub(crate) struct VersionsArguments {
    /// Key whose versions to list
    key: String,

    /// Print one JSON object per line
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// One line of `versions --json` output.
#[derive(Debug, Serialize)]
struct VersionLine {
    /// The value for `--at` that selects this version.
    at: String,
    size: u64,
    mtime: String,
    uuid: String,
    /// The change that ended the version, `current` or `refused`.
    end: &'static str,
    ended_at: Option<String>,
    snapshots: Vec<String>,
    /// The key that a renamed file has now or had last.
    #[serde(skip_serializing_if = "Option::is_none")]
    renamed_to: Option<String>,
}

impl VersionsArguments {
    pub(crate) fn subject(&self) -> String {
        format!("versions {}", console::name_in_message(&self.key))
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let key = Key::try_from(self.key)?;
        let versions = self.cluster.with_client("versions", async |client| client.all_versions(&key).await).await?;
        if versions.is_empty() {
            return Err(ClientError::KeyNotFound { key: key.to_string() }.into());
        }
        let mut lines = versions.into_iter().map(VersionLine::from);
        if self.json { lines.try_for_each(|line| console::json(&line)) } else { console::line(table(lines)) }?;
        Ok(ExitStatus::Done)
    }
}

impl From<KeyVersion> for VersionLine {
    fn from(version: KeyVersion) -> Self {
        let entry = version.entry.entry;
        let end = match version.end {
            VersionEnd::Current => "current",
            VersionEnd::Deleted => "deleted",
            VersionEnd::Overwritten => "overwritten",
            VersionEnd::Appended => "appended",
            VersionEnd::Attributes => "attributes",
            VersionEnd::Renamed => "renamed",
            VersionEnd::Refused => "refused",
        };
        Self {
            at: format!("{VERSION_PREFIX}{}", version.since_index),
            size: entry.size_bytes,
            mtime: mtime(&entry.attributes),
            uuid: entry.blob.to_string(),
            end,
            ended_at: version.ended_at_ms.map(precise_time),
            snapshots: version.snapshots,
            renamed_to: version.renamed_to.as_ref().map(Key::to_string),
        }
    }
}

fn table(lines: impl Iterator<Item = VersionLine>) -> String {
    let mut table = plain_table(&["AT", "SIZE", "MODIFIED", "END", "ENDED AT", "SNAPSHOTS"]);
    for line in lines {
        let modified = line.mtime.split_once('.').map_or(line.mtime.clone(), |(seconds, _)| format!("{seconds}Z"));
        let target = line.renamed_to.map(|key| format!(" to {}", console::name_in_message(&key))).unwrap_or_default();
        table.add_row([
            Cell::new(line.at),
            number(line.size),
            Cell::new(modified),
            Cell::new(format!("{}{target}", line.end)),
            Cell::new(line.ended_at.unwrap_or_default()),
            Cell::new(line.snapshots.join(", ")),
        ]);
    }
    table.trim_fmt()
}
