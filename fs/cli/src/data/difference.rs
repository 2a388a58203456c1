//! Compares the entries that a key has in two states.

use cairn_client::{ClientError, KeyView};
use cairn_proto::records::{Key, StampedEntry, UploadKey};
use futures_util::{StreamExt, TryStreamExt, future, stream};

use super::key_streams::{CONCURRENT_KEYS, Keys, entries, merge};

/// The two entries of a key that differ.
#[derive(Debug, Clone, Copy)]
pub(super) struct Difference {
    pub(super) wanted: Option<StampedEntry>,
    pub(super) current: Option<StampedEntry>,
    /// Whether only the mode, the owner or the modification time differs.
    pub(super) is_in_attributes: bool,
}

/// A past state, and the state that is to become like it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Comparison<'a> {
    pub(super) wanted: &'a KeyView,
    pub(super) current: &'a KeyView,
}

impl<'a> Comparison<'a> {
    /// Lists the matching keys that differ, except those of multipart uploads. Keys that `selects` rejects cost no
    /// lookup, so it sees only the entries.
    pub(super) fn differences(
        self,
        pattern: &'a str,
        selects: impl Fn(&Key, &Difference) -> bool + 'a,
    ) -> Keys<'a, Difference> {
        merge(entries(self.wanted, pattern), entries(self.current, pattern))
            .map_ok(|(key, (wanted, current))| (key, Difference { wanted, current, is_in_attributes: false }))
            // Equal entries have equal extended attributes, because each change of those raises the change time.
            .try_filter(move |(key, listed)| {
                let may_differ = listed.wanted != listed.current && UploadKey::parse(key.as_str()).is_none();
                future::ready(may_differ && selects(key, listed))
            })
            // Lookups finish before a key is returned, so that none waits while the caller works.
            .try_chunks(CONCURRENT_KEYS)
            .map_err(|failed| failed.1)
            .and_then(move |batch| future::try_join_all(batch.into_iter().map(move |listed| self.examine(listed))))
            .map_ok(|batch| stream::iter(batch.into_iter().flatten()).map(Ok))
            .try_flatten()
            .boxed_local()
    }

    /// Returns `None` if the two entries describe equal files.
    async fn examine(self, (key, listed): (Key, Difference)) -> Result<Option<(Key, Difference)>, ClientError> {
        let (Some(wanted), Some(current)) = (&listed.wanted, &listed.current) else { return Ok(Some((key, listed))) };
        let is_in_attributes = self.has_same_contents(&key, wanted, current).await?;
        let differs = !is_in_attributes || wanted.entry.attributes != current.entry.attributes;
        Ok(differs.then_some((key, Difference { is_in_attributes, ..listed })))
    }

    /// Returns whether the metadata proves that both entries have the same type, bytes, ETag and extended attributes.
    /// A restored blob has a new id, but the extents of its source.
    pub(super) async fn has_same_contents(
        self,
        key: &Key,
        wanted: &StampedEntry,
        current: &StampedEntry,
    ) -> Result<bool, ClientError> {
        let outline = |file: &StampedEntry| {
            (file.entry.size_bytes, file.entry.attributes.kind(), file.etag, file.has_user_attributes)
        };
        if outline(wanted) != outline(current) {
            return Ok(false);
        }
        let (old, new) = (wanted.entry, current.entry);
        let has_same_bytes = old.size_bytes == 0 || old.blob == new.blob || new.is_recoding_of(&old);
        if has_same_bytes && !wanted.has_user_attributes {
            return Ok(true);
        }
        let found = future::try_join(self.wanted.look_up(key), self.current.look_up(key)).await?;
        let (Some(one), Some(other)) = found else { return Ok(false) };
        Ok(one.user_attributes() == other.user_attributes()
            && (has_same_bytes || one.blob().extents == other.blob().extents))
    }
}
