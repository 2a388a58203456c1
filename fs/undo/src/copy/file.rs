//! Copies one key. A key that already is the copy stays as it is, so a repeated command needs no right to replace
//! files and adds no versions.

use std::sync::Arc;

use cairn_client::{Client, ClientError, CommitOptions, CommitTarget, Composition, FoundBlob, UserAttributeError};
use cairn_proto::records::{AttributeMerge, DELIMITER, Key, KeyEntry, Precondition, StampedEntry, UserAttributeChange};
use cairn_report::Failure;

use crate::key_streams::is_marker;

const CHANGED_MEANWHILE: &str = "another client changed the source or the target meanwhile; repeat the command";

/// The state of a key before the copy.
#[derive(Debug, Clone, Copy)]
pub(super) enum Target {
    Absent,
    Exists(StampedEntry),
    /// The access key may not list the key.
    Unknown,
}

impl Target {
    /// Returns whether only the key's blob can show that the key already is a copy of `source`.
    pub(super) fn may_equal(self, source: &StampedEntry) -> bool {
        matches!(self, Self::Exists(current) if current.entry.size_bytes == source.entry.size_bytes)
    }

    /// Looks up the blob of `key` if it [may equal](Self::may_equal) `source`, and the access key may read it.
    pub(super) async fn look_up(
        self,
        client: &Client,
        key: &Key,
        source: &StampedEntry,
    ) -> Result<Option<FoundBlob>, ClientError> {
        if self.may_equal(source) { or_default_if_denied(client.look_up(key).await) } else { Ok(None) }
    }
}

/// Returns an empty result in place of a refusal for lack of rights.
pub(super) fn or_default_if_denied<T: Default>(result: Result<T, ClientError>) -> Result<T, ClientError> {
    if matches!(result, Err(ClientError::AccessDenied { .. })) { Ok(T::default()) } else { result }
}

/// Returns the error for the key or marker `name`, whose namesake exists.
pub(super) fn taken_name(name: &str) -> Failure {
    Failure::Exists(match name.strip_suffix(DELIMITER) {
        Some(file) => format!("{file:?} is a file, not a directory; remove it, or choose another target"),
        None => format!("{name:?} is a directory; remove it, or end the target with / to copy one file into it"),
    })
}

/// Makes `key` a copy of `source`. `old` is the result of [`Target::look_up`]. Returns whether the key has changed.
pub(super) async fn copy_blob(
    client: &Client,
    source: Arc<FoundBlob>,
    key: &Key,
    target: Target,
    old: Option<&FoundBlob>,
) -> Result<bool, Failure> {
    let changed_meanwhile = |error| Failure::of_conditional_change(error, CHANGED_MEANWHILE);
    if !source.is_readable() {
        let why = "the source is unreadable, so its copy would be too; start its nodes (see cairn status)";
        return Err(Failure::Incomplete(why.to_owned()));
    }
    let merge = Some(AttributeMerge::NARROW_ACCESS);
    let precondition = match target {
        Target::Absent => Precondition::Absent,
        Target::Unknown => {
            return Ok(commit_copy(client, key, source, Precondition::None, merge).await.map(|_| true)?);
        }
        Target::Exists(current) if is_marker(key) && source.entry().size_bytes == 0 => {
            return update_directory(client, &source, key, current.entry, old).await.map_err(|error| match error {
                UserAttributeError::Client(error) => changed_meanwhile(error),
                error => Failure::other(error),
            });
        }
        Target::Exists(_) if old.is_some_and(|old| is_copy_of(old, &source)) => return Ok(false),
        Target::Exists(current) => {
            client.check_replace(key, "replace the target").await?;
            Precondition::Blob(current.entry.blob)
        }
    };
    commit_copy(client, key, source, precondition, merge).await.map(|_| true).map_err(changed_meanwhile)
}

/// Compares the extents, because digests can be forged and depend on the layout.
fn is_copy_of(copy: &FoundBlob, source: &FoundBlob) -> bool {
    let outline = |file: StampedEntry| (file.entry.size_bytes, file.entry.attributes.kind(), file.etag);
    let (own, copied) = (copy.entry().attributes, source.entry().attributes);
    outline(copy.stamped_entry()) == outline(source.stamped_entry())
        && (own == copied || own == AttributeMerge::NARROW_ACCESS.apply(own, copied))
        && copy.user_attributes() == source.user_attributes()
        && copy.blob().extents == source.blob().extents
}

/// Gives an existing marker the time and the extended attributes of `source`, and removes the permissions that `source`
/// lacks. Needs no right to replace the marker.
async fn update_directory(
    client: &Client,
    source: &FoundBlob,
    key: &Key,
    current: KeyEntry,
    old: Option<&FoundBlob>,
) -> Result<bool, UserAttributeError> {
    let attributes = AttributeMerge::NARROW_ACCESS.apply_to_marker(current.attributes, source.entry().attributes);
    let mut has_changed = attributes != current.attributes;
    if has_changed {
        client.set_attributes(key, current.blob, attributes).await?;
    }
    for (name, value) in source.user_attributes().iter() {
        if old.is_none_or(|old| old.user_attributes().get(name) != Some(value)) {
            let change = UserAttributeChange::Set(name.clone(), value.clone());
            client.change_user_attributes(key, current.file, &change).await?;
            has_changed = true;
        }
    }
    Ok(has_changed)
}

/// Commits a blob with the extents, the attributes and the stored ETag of `source`. A replaced file keeps the attributes
/// that `attribute_merge` selects.
pub(crate) async fn commit_copy(
    client: &Client,
    key: &Key,
    source: Arc<FoundBlob>,
    precondition: Precondition,
    attribute_merge: Option<AttributeMerge>,
) -> Result<KeyEntry, ClientError> {
    let (user_attributes, etag) = (Some(source.user_attributes().clone()), source.stamped_entry().etag);
    let options = CommitOptions { user_attributes, attribute_merge, etag, ..CommitOptions::default() };
    let target = CommitTarget { key: key.clone(), precondition, attributes: source.entry().attributes, options };
    Ok(Box::pin(client.commit_composition(Composition::of_blob(source), target)).await?.entry)
}
