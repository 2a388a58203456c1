//! Holds a state of the keys, and compares two states.

use cairn_client::{ClientError, HistoryError, KeyView};
use cairn_proto::records::{Key, StampedEntry, UploadKey, literal_start};
use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt, future, stream};

use crate::key_streams::{CONCURRENT_KEYS, Keys, entries, merge};
use crate::point::exact_point;

/// A state in a temporary snapshot, which neither expires nor is thinned out. A client can hold one at a time.
pub struct HeldState {
    pub view: KeyView,
    pub index: u64,
}

impl HeldState {
    /// Holds the keys of `view` that match `pattern`, until the client is closed.
    pub async fn new(view: &KeyView, pattern: &str) -> Result<Self, Failure> {
        let held = view.hold(literal_start(pattern)).await?;
        Ok(held.and_then(|view| Some(Self { index: view.index()?, view })).ok_or(HistoryError::Off)?)
    }

    /// Returns a value for `--at` that always selects this state.
    pub fn point(&self) -> String {
        exact_point(self.index)
    }

    /// Deletes the snapshot. Fails if it ended early, because the state may then have changed while it was read.
    pub async fn release(&self) -> Result<(), Failure> {
        let why = format!("the session expired meanwhile; repeat the command with --at {}", self.point());
        if self.view.clone().release().await? { Ok(()) } else { Err(Failure::Incomplete(why)) }
    }
}

/// The two entries of a key that differ.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Difference {
    pub(crate) wanted: Option<StampedEntry>,
    pub(crate) current: Option<StampedEntry>,
    /// Whether only the mode, the owner or the modification time differs.
    pub(crate) is_in_attributes: bool,
}

/// A past state, and the state that is to become like it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Comparison<'a> {
    pub(crate) wanted: &'a KeyView,
    pub(crate) current: &'a KeyView,
}

impl<'a> Comparison<'a> {
    /// Lists the matching keys that differ, except those of multipart uploads. Keys that `selects` rejects cost no
    /// lookup, so it sees only the entries.
    pub(crate) fn differences(
        self,
        pattern: &'a str,
        selects: impl Fn(&Key, &Difference) -> bool + Send + 'a,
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
            .boxed()
    }

    /// Returns `None` if the two entries describe equal files.
    async fn examine(self, (key, listed): (Key, Difference)) -> Result<Option<(Key, Difference)>, ClientError> {
        let (Some(wanted), Some(current)) = (&listed.wanted, &listed.current) else { return Ok(Some((key, listed))) };
        let is_in_attributes = self.has_same_contents(&key, wanted, current).await?;
        let differs = !is_in_attributes || wanted.entry.attributes != current.entry.attributes;
        Ok(differs.then_some((key, Difference { is_in_attributes, ..listed })))
    }

    /// Applies [`have_same_contents`] to the entries of `key` in both states.
    pub(crate) async fn has_same_contents(
        self,
        key: &Key,
        wanted: &StampedEntry,
        current: &StampedEntry,
    ) -> Result<bool, ClientError> {
        have_same_contents((self.wanted, key, wanted), (self.current, key, current)).await
    }
}

/// Returns whether the metadata proves that both entries have the same type, bytes, ETag and extended attributes.
/// A restored blob has a new id, but the extents of its source.
pub(crate) async fn have_same_contents(
    (past, former_key, wanted): (&KeyView, &Key, &StampedEntry),
    (present, key, current): (&KeyView, &Key, &StampedEntry),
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
    let found = match future::try_join(past.look_up(former_key), present.look_up(key)).await {
        // Another user's unreadable file must not prevent the return of the others.
        Err(ClientError::AccessDenied { .. }) => return Ok(false),
        found => found?,
    };
    let (Some(one), Some(other)) = found else { return Ok(false) };
    Ok(one.user_attributes() == other.user_attributes()
        && (has_same_bytes || one.blob().extents == other.blob().extents))
}
