//! `cairn rm --purge`: deletes keys together with their history.

use cairn_client::{Client, ClientError};
use cairn_proto::records::Key;
use cairn_proto::wire::{PurgeResponse, VersionEnd};

use crate::output::{Failure, console, plural, size};

/// Purges `key` and reports what remains of it. Unless `is_confirmed`, fails with a description of its versions.
pub(super) async fn purge(client: &Client, key: &Key, is_confirmed: bool) -> Result<(), Failure> {
    let not_found = || ClientError::KeyNotFound { key: key.to_string() }.into();
    if !is_confirmed {
        let versions = client.all_versions(key).await?;
        let largest = versions.iter().map(|version| version.entry.entry.size_bytes).max().ok_or_else(not_found)?;
        let count = plural(versions.len() as u64, "version");
        return Err(Failure::Unconfirmed(format!("this would permanently delete {count} of up to {}", size(largest))));
    }
    let purged = client.purge(key).await?;
    if !purged.deleted && purged.dropped_versions + purged.held_versions == 0 {
        return Err(not_found());
    }
    report(key, &purged, true)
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
    if purged.held_versions > 0 { Err(Failure::Incomplete(describe_held(purged))) } else { Ok(()) }
}

/// Describes the versions that the purge could not delete.
fn describe_held(purged: &PurgeResponse) -> String {
    let holder = |name: &String| {
        if name.is_empty() { "a running backup or a mount with --at".to_owned() } else { format!("snapshot {name}") }
    };
    let holders: Vec<String> = purged.snapshots.iter().map(holder).collect();
    let next = if purged.snapshots.iter().all(String::is_empty) { "it has ended" } else { "no snapshot holds them" };
    format!("{} still held by {}; purge again once {next}", plural(purged.held_versions, "version"), holders.join(", "))
}
