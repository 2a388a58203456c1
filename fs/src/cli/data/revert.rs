use cairn_proto::records::{Key, KeyEntry, UserAttributes};
use cairn_proto::wire::VersionEnd;
use clap::Args;
use serde::Serialize;

use crate::cli::cluster::ClusterArguments;
use crate::cli::output::{ExitStatus, Failure, console, size};
use crate::cli::point::{POINT_FORMS, VERSION_PREFIX, check_version, parse_point};
use crate::client::{Client, Point, Precondition};

/// Arguments of `cairn revert`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn revert notes.txt --at 10m\n  cairn revert notes.txt --at before-upgrade")]
pub(crate) struct RevertArguments {
    /// Key to revert
    key: String,

    #[arg(long, value_name = "POINT", value_parser = parse_point, help = format!("The version to bring back: {POINT_FORMS}"))]
    at: Point,

    /// Replace the current file even if the history is off, which loses that file permanently
    #[arg(long)]
    yes: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// The output of `revert --json`.
#[derive(Debug, Serialize)]
struct RevertReport {
    key: String,
    size: u64,
    uuid: String,
    /// False if the key already had that version.
    changed: bool,
    /// The value for `--at` that undoes the change; null if no version was replaced or none is kept.
    replaced: Option<String>,
}

impl RevertArguments {
    pub(crate) fn subject(&self) -> String {
        format!("revert {}", console::name_in_message(&self.key))
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let key = Key::try_from(self.key.as_str())?;
        let report = self.cluster.with_client("revert", async |client| self.revert(client, &key).await).await?;
        console::print_result(self.json, &report, || report.text())
    }

    async fn revert(&self, client: &Client, key: &Key) -> Result<RevertReport, Failure> {
        let view = client.view_at(&self.at).await?;
        let absent = || Failure::NotFound("the key did not exist at that point (cairn versions)".to_owned());
        let wanted = view.entry(key).await?;
        check_version(client, key, Some(&self.at)).await?;
        let (wanted, at_index) = wanted.zip(view.index()).ok_or_else(absent)?;
        let current = client.versions(key).await?.into_iter().find(|version| version.end == VersionEnd::Current);
        let report = |entry: KeyEntry, changed, replaced| RevertReport {
            key: key.to_string(),
            size: entry.size_bytes,
            uuid: entry.blob.to_string(),
            changed,
            replaced,
        };
        let Some(current) = current else {
            return Ok(report(client.restore(key, at_index, Precondition::Absent).await?, true, None));
        };
        let entry = current.entry.entry;
        let attributes = |found: Option<(_, UserAttributes)>| found.map(|(_, attributes)| attributes);
        if entry == wanted.entry
            && attributes(client.user_attributes(key).await?) == attributes(view.user_attributes(key).await?)
        {
            return Ok(report(entry, false, None));
        }
        client.check_replace(key, "revert the file").await?;
        let is_kept = !current.snapshots.is_empty() || client.cluster_settings().await?.history_ms() > 0;
        if !is_kept && !self.yes {
            let why = format!("the history is off, so the current file ({}) would be lost", size(entry.size_bytes));
            return Err(Failure::Unconfirmed(why));
        }
        let restored = client.restore(key, at_index, Precondition::Blob(entry.blob)).await?;
        Ok(report(restored, true, is_kept.then(|| format!("{VERSION_PREFIX}{}", current.since_index))))
    }
}

impl RevertReport {
    fn text(&self) -> String {
        let key = console::name(&self.key);
        match &self.replaced {
            _ if !self.changed => format!("{key} has not changed since that point"),
            Some(replaced) => format!("{key} reverted ({}); the file that it replaced is {replaced}", size(self.size)),
            None => format!("{key} reverted ({})", size(self.size)),
        }
    }
}
