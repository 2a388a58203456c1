//! `cairn versions`: lists the history of a key, and the versions that its bucket keeps.

mod objects;

use std::collections::HashMap;

use cairn_client::{BlobId, Client, ClientError, KeyVersion, Point};
use cairn_proto::records::Key;
use cairn_proto::wire::{ObjectVersion, VersionEnd};
use cairn_report::{ExitStatus, Failure, Reporter, precise_time, size};
use cairn_undo::object_versions::VersionsOf;
use cairn_undo::{OriginFields, VERSION_PREFIX, uncommitted_version};
use clap::Args;
use comfy_table::Cell;
use futures_util::TryStreamExt;
use serde::Serialize;

use self::objects::{VersionFields, print_versions};
use super::origin_filter::OriginFilter;
use crate::arguments::history_point::parse_point;
use crate::connection::ClusterArguments;
use crate::names::{Name, Role, resolve};
use crate::output::{console, mtime, number, plain_table};

/// Arguments of `cairn versions`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  cairn versions notes.txt\n  cairn versions notes.txt --json\n  cairn versions -r backups\n  \
    cairn versions job.out --discard version:812 --yes"
)]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub(crate) struct VersionsArguments {
    /// File whose versions to list
    key: String,

    /// List only the versions and delete markers that have ids, without the history
    #[arg(long, conflicts_with = "OriginFilter")]
    ids: bool,

    /// Like --ids, for all keys under KEY/, including deleted ones
    #[arg(short, long, conflicts_with = "OriginFilter")]
    recursive: bool,

    /// Permanently delete this unfinished version, which a mount saved while the file was open
    #[arg(long, value_name = "version:N", value_parser = parse_point)]
    #[arg(conflicts_with_all = ["ids", "recursive", "json", "OriginFilter"])]
    discard: Option<Point>,

    /// Confirm --discard
    #[arg(long, requires = "discard")]
    yes: bool,

    #[command(flatten)]
    filter: OriginFilter,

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
    /// The change that ended the version, `current`, `refused`, `unfinished` or `former_unfinished`.
    end: &'static str,
    ended_at: Option<String>,
    /// The origins of the changes that wrote the contents and ended the version; null if the history does not have them.
    written_by: Option<OriginFields>,
    ended_by: Option<OriginFields>,
    snapshots: Vec<String>,
    /// The key that a renamed file has now or had last.
    #[serde(skip_serializing_if = "Option::is_none")]
    renamed_to: Option<String>,
    /// Present if a bucket with versioning keeps these contents as a version.
    #[serde(flatten)]
    object: Option<VersionFields>,
}

/// Formats an origin as in `rm (ann@host)`.
fn origin_text(origin: Option<OriginFields>) -> String {
    let Some(OriginFields { host, user, program }) = origin else { return String::new() };
    let separator = if user.is_empty() { "" } else { "@" };
    console::name_in_message(&program).into_owned()
        + &format!(" ({})", console::name_in_message(&format!("{user}{separator}{host}")))
}

impl VersionsArguments {
    pub(crate) fn subject(&self) -> String {
        format!("versions {}", console::name_in_message(&self.key))
    }

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        if !self.ids && !self.recursive {
            self.cluster.allow_route_through_mount();
        }
        let name = resolve(&mut self.cluster, &self.key, Role::Entry).await?;
        if let Some(point) = &self.discard {
            name.check_writable()?;
            let key = name.key()?;
            self.cluster.with_client("versions", async |client| discard(client, &key, point, self.yes).await).await?;
            return Ok(ExitStatus::Done);
        }
        let key = (!self.recursive).then(|| name.key()).transpose()?;
        if self.cluster.with_client("versions", async |client| self.print(client, &name, key.as_ref()).await).await? {
            return Ok(ExitStatus::Done);
        }
        Err(ClientError::KeyNotFound { key: self.key }.into())
    }

    /// Prints the versions of `key`, or else of the directory. Returns false if there are none.
    async fn print(&self, client: &Client, name: &Name, key: Option<&Key>) -> Result<bool, Failure> {
        let objects = key.map_or(VersionsOf::Prefix(name.prefix()), |key| VersionsOf::Key(key.as_str()));
        let Some(key) = key.filter(|_| !self.ids) else {
            return print_versions(objects.all(client), name, self.json, "").await;
        };
        let mut history = client.all_versions(key).await?;
        history.retain(|version| !cairn_undo::is_loss_record(version));
        // An unfinished version that has returned to its key may also be there as a former one.
        history.dedup_by(|next, first| next.is_former_unfinished() && next.since_index == first.since_index);
        let has_history = !history.is_empty();
        inherit_writers(&mut history);
        if self.filter.is_set() {
            history
                .retain(|version| version.begun_by.iter().chain(&version.ended_by).any(|by| self.filter.accepts(by)));
        }
        if self.json {
            return Ok(print_json(client, key, history).await? || has_history);
        }
        if has_history {
            console::line(table(history.into_iter().map(VersionLine::from), name))?;
        }
        if self.filter.is_set() {
            // The versions of a bucket have no origins.
            return Ok(has_history);
        }
        Ok(print_versions(objects.recorded(client), name, false, if has_history { "\n" } else { "" }).await?
            || has_history)
    }
}

/// Drops the unfinished version of `key` that `point` names. Unless `is_confirmed`, fails with a description of it.
async fn discard(client: &Client, key: &Key, point: &Point, is_confirmed: bool) -> Result<(), Failure> {
    let &Point::Index(number) = point else {
        return Err(Failure::usage("--discard needs the version:N of an unfinished version (see cairn versions)"));
    };
    if is_confirmed {
        if client.discard_unfinished(key, number).await? {
            return Ok(());
        }
    } else if let Some(saved) = uncommitted_version(client, key, Some(point)).await?
        && saved.end == VersionEnd::Unfinished
        && !saved.is_former_unfinished()
    {
        let size = size(saved.entry.entry.size_bytes);
        return Err(Failure::Unconfirmed(format!("this would permanently delete the unfinished version ({size})")));
    }
    let why = format!("the file has no unfinished {VERSION_PREFIX}{number}, or only a former one (see cairn versions)");
    Err(Failure::NotFound(why))
}

/// Gives each version that only has new attributes the origin of its contents. `history` is newest first.
fn inherit_writers(history: &mut [KeyVersion]) {
    let mut writers = HashMap::new();
    for version in history.iter_mut().rev() {
        version.begun_by = writers.entry(version.entry.entry.blob).or_insert_with(|| version.begun_by.take()).clone();
    }
}

/// Prints the history with the ids and locks of its contents. Scripts rely on `at`, so other versions get no line.
/// Returns whether there are such versions.
async fn print_json(client: &Client, key: &Key, history: Vec<KeyVersion>) -> Result<bool, Failure> {
    let mut by_blob: HashMap<BlobId, Option<ObjectVersion>> =
        history.iter().map(|version| (version.entry.entry.blob, None)).collect();
    let (mut objects, mut omits_some) = (VersionsOf::Key(key.as_str()).recorded(client), false);
    while let Some(listed) = objects.try_next().await? {
        match listed.entry.and_then(|file| by_blob.get_mut(&file.entry.blob)) {
            Some(slot) if slot.is_none() => *slot = Some(listed.version),
            _ => omits_some = true,
        }
    }
    if omits_some {
        console::message("cairn: versions: the key has further versions or delete markers; list them with --ids");
    }
    history.into_iter().try_for_each(|version| {
        let object = by_blob[&version.entry.entry.blob].as_ref().map(VersionFields::from);
        console::json(&VersionLine { object, ..VersionLine::from(version) })
    })?;
    Ok(omits_some)
}

impl From<KeyVersion> for VersionLine {
    fn from(version: KeyVersion) -> Self {
        let entry = version.entry.entry;
        let end = if version.is_former_unfinished() { "former_unfinished" } else { cairn_undo::end_name(version.end) };
        Self {
            at: format!("{VERSION_PREFIX}{}", version.since_index),
            size: entry.size_bytes,
            mtime: mtime(&entry.attributes),
            uuid: entry.blob.to_string(),
            end,
            ended_at: version.ended_at_ms.map(precise_time),
            written_by: version.begun_by.as_ref().map(OriginFields::from),
            ended_by: version.ended_by.as_ref().map(OriginFields::from),
            snapshots: version.snapshots,
            renamed_to: version.renamed_to.as_ref().map(Key::to_string),
            object: None,
        }
    }
}

fn table(lines: impl Iterator<Item = VersionLine>, name: &Name) -> String {
    let mut table = plain_table(&["AT", "SIZE", "MODIFIED", "WRITTEN BY", "END", "ENDED AT", "ENDED BY", "SNAPSHOTS"]);
    for line in lines {
        let modified = line.mtime.split_once('.').map_or(line.mtime.clone(), |(seconds, _)| format!("{seconds}Z"));
        let target = line.renamed_to.map_or_default(|key| format!(" to {}", name.name(&key)));
        table.add_row([
            Cell::new(line.at),
            number(line.size),
            Cell::new(modified),
            Cell::new(origin_text(line.written_by)),
            Cell::new(format!("{}{target}", line.end)),
            Cell::new(line.ended_at.unwrap_or_default()),
            Cell::new(origin_text(line.ended_by)),
            Cell::new(line.snapshots.join(", ")),
        ]);
    }
    table.trim_fmt()
}
