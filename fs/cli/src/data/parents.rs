//! Restores the directories above keys that are about to return. A directory without a marker is open to all users.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;

use cairn_client::{Client, ClientError, HistoryError, KeyVersion, Point, Scope};
use cairn_proto::records::{Attributes, Key, Precondition};
use cairn_proto::security::Right;
use futures_util::{StreamExt, stream};

use super::key_streams::{CONCURRENT_KEYS, ancestors, by_depth, is_marker};
use crate::output::console;

/// The mode of a directory that only its owner can use.
pub(super) const CLOSED_MODE: u32 = 0o700;
/// The permission bits with which the group and other users list and enter a directory.
const OPEN_BITS: u32 = 0o055;

/// The log indexes at which a returning version was current, as far as the command refers to them.
pub(super) type Span = Range<u64>;

/// Returns the span of a version.
pub(super) fn span_of(version: &KeyVersion) -> Span {
    version.since_index..version.until_index.unwrap_or(u64::MAX)
}

/// Returns the span of the state at log `index`.
pub(super) fn span_at(index: u64) -> Span {
    index..index.saturating_add(1)
}

/// The markers that could not be restored, with the reasons.
#[derive(Default)]
pub(super) struct FailedParents(BTreeMap<String, ClientError>);

impl FailedParents {
    /// Fails if `key` must not return, because one of its directories has not.
    pub(super) fn check(&self, key: &Key) -> Result<(), ClientError> {
        ancestors(key).find_map(|marker| self.0.get(marker)).cloned().map_or(Ok(()), Err)
    }
}

/// Restores missing markers. It changes no marker that exists.
pub(super) struct ParentRestorer<'a> {
    client: &'a Client,
    has_warned: Cell<bool>,
}

impl<'a> ParentRestorer<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client, has_warned: Cell::new(false) }
    }

    /// Restores the directories above one key as they were at log `index`.
    pub(super) async fn restore_above(&self, key: &Key, index: u64) -> Result<(), ClientError> {
        self.restore(&[(key.clone(), span_at(index))]).await.check(key)
    }

    /// Restores the directories above `keys`, outermost first.
    pub(super) async fn restore(&self, keys: &[(Key, Span)]) -> FailedParents {
        if let Some((key, _)) = keys.first() {
            self.warn_if_beyond_rights(key).await;
        }
        let mut markers: BTreeMap<Key, Vec<Span>> = BTreeMap::new();
        for (key, span) in keys {
            for marker in ancestors(key) {
                let marker = Key::try_from(marker).expect("the start of a key is a key");
                markers.entry(marker).or_default().push(span.clone());
            }
        }
        let mut failed = FailedParents::default();
        for mut level in by_depth(markers) {
            level.retain(|(marker, _)| failed.check(marker).is_ok());
            let errors = stream::iter(level).map(|(marker, spans)| async move {
                self.restore_marker(&marker, &spans).await.err().map(|error| (marker.to_string(), error))
            });
            failed.0.extend(errors.buffer_unordered(CONCURRENT_KEYS).collect::<Vec<_>>().await.into_iter().flatten());
        }
        failed
    }

    /// Warns if the outermost directory of `key` that the access key may read is deleted, but is not the outermost one.
    /// Those above it may be deleted too. Any other error recurs when the markers are restored.
    async fn warn_if_beyond_rights(&self, key: &Key) {
        let mut hidden = None;
        for marker in ancestors(key).flat_map(Key::try_from).chain(Some(key.clone()).filter(is_marker)) {
            if self.client.check_rights(&marker, &[Right::Read]).await.is_err() {
                hidden = Some(marker);
                continue;
            }
            if let Some(hidden) = hidden
                && let Ok(versions) = self.client.versions(&marker).await
                && versions.first().is_some_and(|last| last.until_index.is_some())
                && !self.has_warned.replace(true)
            {
                let name = console::name_in_message(hidden.as_str());
                console::message(format_args!(
                    "cairn: warning: this access key cannot restore {name}; if that directory was deleted too, it is \
                     open to all users until an administrator undeletes it"
                ));
            }
            return;
        }
    }

    async fn restore_marker(&self, marker: &Key, spans: &[Span]) -> Result<(), ClientError> {
        match self.client.check_rights(marker, &[Right::Read]).await {
            // The directory is above the access key's prefix.
            Err(ClientError::AccessDenied { .. }) => return Ok(()),
            checked => checked?,
        }
        let versions = self.client.versions(marker).await?;
        let last_in = |span: &Span| {
            versions.iter().find(|version| version.since_index < span.end && span.start < span_of(version).end)
        };
        let former: Vec<&KeyVersion> = spans.iter().filter_map(last_in).collect();
        let Some(last) = versions.first() else { return Ok(()) };
        if last.until_index.is_none() {
            self.warn_if_opened(last, &former);
            return Ok(());
        }
        let result = if self.is_unknown(marker, spans).await? {
            self.create_closed(marker, last.entry.entry.attributes).await
        } else if let Some(newest) = former.iter().max_by_key(|version| version.since_index) {
            self.warn_if_opened(newest, &former);
            match self.client.restore(marker, newest.since_index, Precondition::Absent).await {
                Err(ClientError::AccessDenied { .. }) if open_bits(newest) == OPEN_BITS => Ok(()),
                restored => restored.map(drop),
            }
        } else {
            Ok(())
        };
        result.or_else(|error| if matches!(error, ClientError::KeyExists { .. }) { Ok(()) } else { Err(error) })
    }

    /// Returns whether the version that `marker` had at the end of `spans` was thinned out.
    async fn is_unknown(&self, marker: &Key, spans: &[Span]) -> Result<bool, ClientError> {
        let index = spans.iter().map(|span| span.end - 1).max().unwrap_or_default();
        let gaps = match self.client.view_at(&Point::Index(index)).await {
            Ok(view) => view.gaps(Scope::Key(marker), "").await,
            Err(HistoryError::Client(error)) => Err(error),
            Err(_) => return Ok(true),
        };
        match gaps {
            // Before the history begins, only snapshots hold versions, and they hold the directories too.
            Err(ClientError::Refused { .. }) => Ok(false),
            gaps => Ok(gaps?.is_some_and(|page| !page.gaps.is_empty())),
        }
    }

    /// Creates a marker that is closed to all but the directory's last owner.
    async fn create_closed(&self, marker: &Key, last: Attributes) -> Result<(), ClientError> {
        let attributes = Attributes { mode: CLOSED_MODE, ..last };
        self.client.writer(marker.clone(), Precondition::Absent, None).commit(attributes).await?;
        let name = console::name_in_message(marker.as_str());
        console::message(format_args!(
            "cairn: warning: the former mode of {name} is unknown, so only its owner can enter it"
        ));
        Ok(())
    }

    fn warn_if_opened(&self, marker: &KeyVersion, former: &[&KeyVersion]) {
        if former.iter().any(|old| open_bits(marker) & !open_bits(old) != 0) && !self.has_warned.replace(true) {
            let name = console::name_in_message(marker.key.as_str());
            console::message(format_args!(
                "cairn: warning: files return to directories that more users can read than before, such as {name}; \
                 chmod or revert that directory"
            ));
        }
    }
}

fn open_bits(marker: &KeyVersion) -> u32 {
    marker.entry.entry.attributes.mode & OPEN_BITS
}
