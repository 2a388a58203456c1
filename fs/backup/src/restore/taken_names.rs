//! Finds the saved files whose names are now directories, and the reverse. Keys may have both, but a mount would then
//! show the file under another name.

use std::collections::HashSet;
use std::pin::pin;

use cairn_client::{Client, ClientError};
use cairn_proto::records::{Key, parent_markers, prefix_pattern};
use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::plan::RestorePlan;
use crate::list::format::Record;
use crate::list::reader::ListInfo;
use crate::scope::Scope;

pub(super) const TAKEN_MESSAGE: &str =
    "a file now has the name of this directory, or a directory that of this file; rename that, and restore again";
/// Number of names that are looked up concurrently.
const CONCURRENT_NAMES: usize = 16;

/// The keys of files, and the markers of directories, that a restore must not create.
#[derive(Default)]
pub(super) struct TakenNames(HashSet<String>);

impl TakenNames {
    pub(super) async fn find(client: &Client, plan: &RestorePlan, wanted: &Scope) -> Result<Self, Failure> {
        let mut taken = HashSet::new();
        // A restore into a new cluster needs no lookups.
        if client.list("", None, 1).await.is_ok_and(|page| page.keys.is_empty() && page.continue_after.is_none()) {
            return Ok(Self(taken));
        }
        let check = async |name: String| {
            let is_taken = exists(client, &namesake(&name)).await? && !exists(client, &name).await?;
            Ok::<_, Failure>(is_taken.then_some(name))
        };
        for list in &plan.sources {
            let mut checks = pin!(stream::iter(names_in(list, wanted)?).map(check).buffer_unordered(CONCURRENT_NAMES));
            while let Some(name) = checks.try_next().await? {
                taken.extend(name);
            }
        }
        // A name that had both a file and a directory gets both again.
        for list in &plan.sources {
            if !taken.is_empty() {
                for name in names_in(list, &Scope::All)? {
                    taken.remove(&namesake(&name));
                }
            }
        }
        Ok(Self(taken))
    }

    /// Returns whether the name of `key`, or that of a directory above it, is taken.
    pub(super) fn blocks(&self, key: &str) -> bool {
        parent_markers(key).chain([key]).any(|name| self.0.contains(name))
    }
}

/// Returns the `wanted` files of a list, and the directories above them. Some repeat.
fn names_in(list: &ListInfo, wanted: &Scope) -> Result<impl Iterator<Item = String>, Failure> {
    let mut previous = String::new();
    Ok(list.records()?.flat_map(move |record| match record {
        Record::File(file) if wanted.contains(&file.key) => {
            let parents = parent_markers(&file.key).filter(|marker| !previous.starts_with(marker));
            let names = parents.chain([file.key.as_str()]).map(str::to_owned).collect();
            previous = file.key;
            names
        }
        _ => Vec::new(),
    }))
}

/// Returns the marker for the key of a file, and the reverse. The result is empty if the marker ends with `//`.
fn namesake(name: &str) -> String {
    match name.strip_suffix('/') {
        Some(file) if file.ends_with('/') => String::new(),
        Some(file) => file.to_owned(),
        None => format!("{name}/"),
    }
}

/// Returns whether the access key sees the file or the directory `name`.
pub(super) async fn exists(client: &Client, name: &str) -> Result<bool, ClientError> {
    let Ok(key) = Key::try_from(name) else { return Ok(false) };
    let found = if name.ends_with('/') {
        client.list(&prefix_pattern(name), None, 1).await.map(|page| !page.keys.is_empty())
    } else {
        client.entry(&key).await.map(|entry| entry.is_some())
    };
    if matches!(found, Err(ClientError::AccessDenied { .. })) { Ok(false) } else { found }
}
