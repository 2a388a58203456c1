//! `cairn revert`: returns a file or a tree to an earlier state.

mod object_version;

use cairn_client::{Client, Point, Precondition, Scope};
use cairn_proto::records::{Key, KeyEntry, VersionId};
use cairn_proto::wire::VersionEnd;
use clap::Args;
use serde::Serialize;

use self::object_version::revert_to_version;
use super::parents::{ParentRestorer, restore_key};
use super::revert_tree::TreeRevert;
use super::settings::SettingCounts;
use super::states::Comparison;
use crate::connection::ClusterArguments;
use crate::files::directory_note::{Contents, note_contents};
use crate::files::key_streams::directory_prefix;
use crate::history_point::{POINT_FORMS, VERSION_PREFIX, check_version, inexactness, parse_point};
use crate::object_versions::keeps_versions;
use crate::output::{ExitStatus, Failure, console, size};

/// Arguments of `cairn revert`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn revert notes.txt --at 10m\n  cairn revert -r project --at 14:05\n  \
    cairn revert -r '' --at before-upgrade --yes")]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub(crate) struct RevertArguments {
    /// Key to revert; with -r, a directory, or '' for all keys
    pub(crate) key: String,

    /// Make the directory KEY/ exactly what it was, which also deletes the keys that were created since
    #[arg(short, long)]
    recursive: bool,

    #[arg(long, value_name = "POINT", value_parser = parse_point, required_unless_present = "version_id")]
    #[arg(help = format!("The state to restore: {POINT_FORMS}"))]
    at: Option<Point>,

    /// In a bucket with versioning, store this version again as the current one; `cairn versions` lists the ids
    #[arg(long, value_name = "ID", conflicts_with_all = ["at", "recursive"])]
    version_id: Option<VersionId>,

    /// Confirm the revert. Needed with -r, if the history no longer has the exact state at POINT, or if the current file
    /// or the version null would be lost
    #[arg(long)]
    yes: bool,

    /// With -r, continue although a nearly full cluster may permanently drop the replaced files
    #[arg(long, requires = "recursive")]
    no_undo: bool,

    /// With -r, change nothing outside the directory: delete the files that were moved in, and copy those that were
    /// moved out
    #[arg(long, requires = "recursive")]
    ignore_moves: bool,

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
    /// The value for `--at` that undoes the change; null if no version was replaced or none is kept, and with
    /// `--version-id`.
    replaced: Option<String>,
    #[serde(flatten)]
    settings: SettingCounts,
}

impl RevertArguments {
    pub(crate) fn subject(&self) -> String {
        format!("revert {}", console::name_in_message(&self.key))
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let Some(at) = &self.at else { return Box::pin(self.run_with_id()).await };
        if self.recursive {
            return self
                .cluster
                .with_client("revert", async |client| Box::pin(self.revert_tree(client, at)).await)
                .await;
        }
        let key = Key::try_from(self.key.as_str())?;
        let revert = async |client: &Client| {
            let result = Box::pin(self.revert(client, &key, at)).await;
            let was_found = !matches!(result, Err(Failure::NotFound(_)));
            note_contents(client, "revert", &self.key, was_found, Contents::CurrentAndFormer).await;
            result
        };
        let report = self.cluster.with_client("revert", revert).await?;
        console::print_result(self.json, &report, || report.text() + &report.settings.suffix())
    }

    async fn run_with_id(&self) -> Result<ExitStatus, Failure> {
        let (key, id) = (Key::try_from(self.key.as_str())?, self.version_id.expect("clap requires it without --at"));
        let revert = async |client: &Client| Box::pin(revert_to_version(client, &key, id, self.yes)).await;
        let (entry, changed) = self.cluster.with_client("revert", revert).await?;
        let report = RevertReport::new(&key, &entry, changed);
        console::print_result(self.json, &report, || report.text())
    }

    async fn revert_tree(&self, client: &Client, at: &Point) -> Result<ExitStatus, Failure> {
        let (target, prefix) = (client.view_at(at).await?, directory_prefix(&self.key));
        let revert = async |second: &Client| {
            let revert = Box::pin(TreeRevert::new(&target, second, &prefix, self.ignore_moves)).await?;
            Box::pin(revert.run(self.yes, self.no_undo, self.json)).await
        };
        self.cluster.with_client("revert", revert).await
    }

    async fn revert(&self, client: &Client, key: &Key, at: &Point) -> Result<RevertReport, Failure> {
        let view = client.view_at(at).await?;
        let absent = || Failure::NotFound("the key did not exist at that point (see cairn versions)".to_owned());
        let wanted = view.entry(key).await?;
        check_version(client, key, Some(at)).await?;
        // A version number names one version, whose existence is checked above.
        if !matches!(at, Point::Index(_))
            && let Some(why) = inexactness(&view, Scope::Key(key)).await?
        {
            if !self.yes && wanted.is_some() {
                return Err(Failure::Unconfirmed(why));
            }
            console::warning(why);
        }
        let (wanted, at_index) = wanted.zip(view.index()).ok_or_else(absent)?;
        let current = client.versions(key).await?.into_iter().find(|version| version.end == VersionEnd::Current);
        let parents = ParentRestorer::new(client);
        let finish = async |entry: KeyEntry, changed: bool, replaced: Option<String>| {
            parents.settings.restore(&[(key.clone(), at_index)]).await?;
            let settings = parents.settings.counts();
            Ok::<_, Failure>(RevertReport { replaced, settings, ..RevertReport::new(key, &entry, changed) })
        };
        let Some(current) = current else {
            parents.restore_above(key, at_index).await?;
            return finish(restore_key(client, key, at_index, Precondition::Absent).await?, true, None).await;
        };
        let entry = current.entry.entry;
        let comparison = Comparison { wanted: &view, current: &client.view() };
        if entry.attributes == wanted.entry.attributes
            && comparison.has_same_contents(key, &wanted, &current.entry).await?
        {
            return finish(entry, false, None).await;
        }
        client.check_replace(key, "revert the file").await?;
        let is_kept = !current.snapshots.is_empty() || client.cluster_settings().await?.history_ms() > 0;
        if !is_kept && !self.yes && !keeps_versions(client, key.as_str()).await? {
            let why = format!("the history is off, so the current file ({}) would be lost", size(entry.size_bytes));
            return Err(Failure::Unconfirmed(why));
        }
        parents.restore_above(key, at_index).await?;
        let restored = restore_key(client, key, at_index, Precondition::Blob(entry.blob)).await?;
        finish(restored, true, is_kept.then(|| format!("{VERSION_PREFIX}{}", current.since_index))).await
    }
}

impl RevertReport {
    fn new(key: &Key, entry: &KeyEntry, changed: bool) -> Self {
        let (uuid, settings) = (entry.blob.to_string(), SettingCounts::default());
        Self { key: key.to_string(), size: entry.size_bytes, uuid, changed, replaced: None, settings }
    }

    fn text(&self) -> String {
        let key = console::name(&self.key);
        match &self.replaced {
            _ if !self.changed => format!("{key} has not changed since that point"),
            Some(replaced) => format!("{key} reverted ({}); the file that it replaced is {replaced}", size(self.size)),
            None => format!("{key} reverted ({})", size(self.size)),
        }
    }
}
