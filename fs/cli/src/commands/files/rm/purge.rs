//! `cairn rm --purge`: deletes keys together with their history and versions.

use cairn_client::{Client, ClientError};
use cairn_health::VersionCounts;
use cairn_proto::records::Key;
use cairn_proto::wire::{PurgeResponse, VersionEnd};
use cairn_report::{Failure, plural, size};
use cairn_undo::object_versions::VersionsOf;

use crate::keys::object_versions::{count_versions, lock_text};
use crate::output::console;

/// Purges `key` and reports what remains of it. Unless `is_confirmed`, fails with a description of its versions.
pub(super) async fn purge(client: &Client, key: &Key, is_confirmed: bool) -> Result<(), Failure> {
    let not_found = || ClientError::KeyNotFound { key: key.to_string() }.into();
    if !is_confirmed {
        let versions = client.all_versions(key).await?;
        let largest = versions.iter().map(|version| version.entry.entry.size_bytes).max();
        let history =
            largest.map(|most| format!("{} of up to {}", plural(versions.len() as u64, "version"), size(most)));
        let objects = count_versions(VersionsOf::Key(key.as_str()).recorded(client)).await?;
        let all = history
            .into_iter()
            .chain(objects.text())
            .reduce(|history, rest| format!("{history} from the history, and {rest}"));
        let (all, locked) = (all.ok_or_else(not_found)?, locked_suffix(objects));
        return Err(Failure::Unconfirmed(format!("this would permanently delete {all}{locked}")));
    }
    let purged = client.purge(key).await?;
    if !purged.deleted && purged.dropped_versions + purged.held_versions == 0 {
        return Err(not_found());
    }
    report(key, &purged, true)
}

/// Returns the end of a purge's preview, which is empty if no version is locked.
pub(super) fn locked_suffix(objects: VersionCounts) -> String {
    match objects.locked {
        0 => String::new(),
        locked => format!(", but keep {}", plural(locked, "locked version")),
    }
}

/// Purges one key of the directory `prefix`. Its versions may already be gone with the key to which it was renamed.
pub(super) async fn purge_in_tree(client: &Client, key: &Key, prefix: &str) -> Result<(), Failure> {
    let has_left = client.versions(key).await?.iter().any(|version| {
        version.end == VersionEnd::Renamed
            && version.renamed_to.as_ref().is_none_or(|to| !to.as_str().starts_with(prefix))
    });
    report(key, &client.purge(key).await?, has_left)
}

/// Reports what remains of a purged key.
fn report(key: &Key, purged: &PurgeResponse, reports_renames: bool) -> Result<(), Failure> {
    if reports_renames && purged.renamed_blobs > 0 {
        let key = console::name_in_message(key.as_str());
        console::message(format_args!("cairn: rm {key}: the file was renamed; to delete it, also purge its new key"));
    }
    let in_snapshots = purged.held_versions.saturating_sub(purged.locked_versions);
    let held = (in_snapshots > 0).then(|| describe_held(purged, in_snapshots));
    let locked = (purged.locked_versions > 0).then(|| describe_locked(purged));
    let kept = held.into_iter().chain(locked).reduce(|held, locked| format!("{held}; {locked}"));
    kept.map_or(Ok(()), |kept| Err(Failure::Incomplete(kept)))
}

/// Names the versions that locks keep. Some may be under former keys of the file.
fn describe_locked(purged: &PurgeResponse) -> String {
    let count = plural(purged.locked_versions, "version");
    let mut lines = vec![format!("{count} still locked; purge again once the locks have ended:")];
    for listed in &purged.locked {
        let (key, version) = (console::name_in_message(&listed.key), listed.version.unwrap_or_default());
        lines.push(format!("{key} {} ({})", version.id(), lock_text(&version)));
    }
    let unnamed = purged.locked_versions.saturating_sub(purged.locked.len() as u64);
    lines.extend((unnamed > 0).then(|| format!("and {unnamed} more (see cairn versions)")));
    lines.join("\n  ")
}

/// Describes the `count` versions that snapshots hold.
fn describe_held(purged: &PurgeResponse, count: u64) -> String {
    let holder = |name: &String| {
        if name.is_empty() {
            "a backup or a mount with --at that runs or has just stopped".to_owned()
        } else {
            format!("snapshot {name}")
        }
    };
    let holders: Vec<String> = purged.snapshots.iter().map(holder).collect();
    let next = if purged.snapshots.iter().all(String::is_empty) { "it has ended" } else { "no snapshot holds them" };
    format!("{} still held by {}; purge again once {next}", plural(count, "version"), holders.join(", "))
}
