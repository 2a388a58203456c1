//! `cairn rm --purge`: deletes keys together with their history.

use cairn_proto::records::Key;
use cairn_proto::wire::PurgeResponse;

use crate::cli::output::{Failure, console, plural, size};
use crate::client::{Client, ClientError};

/// Purges `key` and reports what remains of it. Unless `is_confirmed`, fails with a description of its versions.
pub(super) async fn purge(client: &Client, key: &Key, is_confirmed: bool) -> Result<(), Failure> {
    let not_found = || ClientError::KeyNotFound { key: key.to_string() }.into();
    if !is_confirmed {
        let versions = client.versions(key).await?;
        let largest = versions.iter().map(|version| version.entry.entry.size_bytes).max().ok_or_else(not_found)?;
        let count = plural(versions.len() as u64, "version");
        return Err(Failure::Unconfirmed(format!("this would permanently delete {count} of up to {}", size(largest))));
    }
    let purged = client.purge(key).await?;
    if !purged.deleted && purged.dropped_versions + purged.held_versions == 0 {
        return Err(not_found());
    }
    for remainder in remainders(&purged) {
        console::message(format_args!("cairn: rm {}: {remainder}", console::name_in_message(key.as_str())));
    }
    Ok(())
}

/// Describes the data that the purge could not delete.
fn remainders(purged: &PurgeResponse) -> impl Iterator<Item = String> {
    let held = (purged.held_versions > 0).then(|| {
        let holder = |name: &String| {
            if name.is_empty() {
                "a running backup or a mount with --at".to_owned()
            } else {
                format!("snapshot {name}")
            }
        };
        let holders: Vec<String> = purged.snapshots.iter().map(holder).collect();
        format!(
            "{} still held by {}; purge again after deleting that",
            plural(purged.held_versions, "version"),
            holders.join(", ")
        )
    });
    let renamed =
        (purged.renamed_blobs > 0).then(|| "the file was renamed, and still exists under its new key".to_owned());
    held.into_iter().chain(renamed)
}
