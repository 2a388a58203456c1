//! Restores the directories above keys that are about to return. A directory without a marker is open to all users.

use std::collections::BTreeMap;
use std::ops::Range;

use cairn_client::{Client, ClientError, HistoryError, KeyVersion, Point, Scope};
use cairn_proto::records::{
    Attributes, CLOSED_MODE, DEFAULT_OWNER, Key, KeyEntry, OPEN_BITS, Precondition, VersionedPoint, bucket_of,
    parent_markers,
};
use cairn_proto::security::Right;
use cairn_report::Reporter;
use futures_util::StreamExt;

use crate::key_streams::{by_depth, concurrently};
use crate::settings::SettingsRestorer;

/// The log indexes at which a returning version was current, as far as the command refers to them.
pub(crate) type Span = Range<u64>;

/// Returns the span of a version.
pub(crate) fn span_of(version: &KeyVersion) -> Span {
    version.since_index..version.until_index.unwrap_or(u64::MAX)
}

/// Returns the span of the state at log `index`.
pub(crate) fn span_at(index: u64) -> Span {
    index..index.saturating_add(1)
}

/// The markers that could not be restored, with the reasons.
#[derive(Default)]
pub(crate) struct FailedParents(BTreeMap<String, ClientError>);

impl FailedParents {
    /// Fails if `key` must not return, because one of its directories has not.
    pub(crate) fn check(&self, key: &Key) -> Result<(), ClientError> {
        parent_markers(key.as_str()).find_map(|marker| self.0.get(marker)).cloned().map_or(Ok(()), Err)
    }
}

/// Restores missing markers. It changes no marker that exists.
pub(crate) struct ParentRestorer<'a> {
    client: &'a Client,
    reporter: &'a dyn Reporter,
    /// Restores the settings of returning buckets. Callers use it for their own keys too.
    pub(crate) settings: SettingsRestorer<'a>,
}

impl<'a> ParentRestorer<'a> {
    pub(crate) fn new(client: &'a Client, reporter: &'a dyn Reporter) -> Self {
        Self { client, reporter, settings: SettingsRestorer::new(client, reporter) }
    }

    /// Restores the directories above one key as they were at log `index`.
    pub(crate) async fn restore_above(&self, key: &Key, index: u64) -> Result<(), ClientError> {
        self.restore(&[(key.clone(), span_at(index))]).await.check(key)
    }

    /// Restores the directories above `keys`, outermost first.
    pub(crate) async fn restore(&self, keys: &[(Key, Span)]) -> FailedParents {
        let mut markers: BTreeMap<Key, Vec<Span>> = BTreeMap::new();
        for (key, span) in keys {
            for marker in parent_markers(key.as_str()) {
                let marker = Key::try_from(marker).expect("the start of a key is a key");
                markers.entry(marker).or_default().push(span.clone());
            }
        }
        let mut failed = FailedParents::default();
        for mut level in by_depth(markers) {
            level.retain(|(marker, _)| failed.check(marker).is_ok());
            let errors = concurrently(level.into_iter().map(|(marker, spans)| async move {
                self.restore_marker(&marker, &spans).await.err().map(|error| (marker.to_string(), error))
            }));
            failed.0.extend(errors.collect::<Vec<_>>().await.into_iter().flatten());
        }
        failed
    }

    async fn restore_marker(&self, marker: &Key, spans: &[Span]) -> Result<(), ClientError> {
        match self.client.check_rights(marker, &[Right::Read]).await {
            // The directory is above the access key's prefix, so the masters check it.
            Err(ClientError::AccessDenied { .. }) => return Ok(()),
            checked => checked?,
        }
        if let Some(point) = spans.iter().find_map(|span| VersionedPoint::of_index(span.start)) {
            if self.client.view().entry(marker).await?.is_some() {
                return Ok(());
            }
            return match self.client.restore(marker, point.index(), Precondition::Absent).await {
                Ok(_) | Err(ClientError::KeyExists { .. } | ClientError::KeyNotFound { .. }) => Ok(()),
                Err(error) => Err(error),
            };
        }
        let versions = self.client.versions(marker).await?;
        let last_in = |span: &Span| {
            versions.iter().find(|version| version.since_index < span.end && span.start < span_of(version).end)
        };
        let former: Vec<&KeyVersion> = spans.iter().filter_map(last_in).collect();
        let Some(last) = versions.first() else { return Ok(()) };
        if last.until_index.is_none() {
            return self.check_not_opened(last, &former);
        }
        let result = if self.is_unknown(marker, spans).await? {
            create_closed(self.client, self.reporter, marker, last.entry.entry.attributes).await
        } else if let Some(newest) = former.iter().max_by_key(|version| version.since_index) {
            // Of several directories that had this name, the one that returns must expose the files of no other.
            let closed = former.iter().filter(|old| exposes(newest, old)).min_by_key(|old| open_bits(old).count_ones());
            let newest = closed.unwrap_or(newest);
            self.check_not_opened(newest, &former)?;
            let starts = spans.iter().map(|span| span.start).filter(|start| span_of(newest).contains(start));
            let index = starts.max().unwrap_or(newest.since_index);
            match restore_key(self.client, self.reporter, marker, index, Precondition::Absent).await {
                Err(ClientError::AccessDenied { .. }) if open_bits(newest) == OPEN_BITS => Ok(()),
                Ok(_) if bucket_of(marker.as_str()) == Some(marker.as_str()) => {
                    self.settings.restore(&[(marker.clone(), index)]).await
                }
                restored => restored.map(drop),
            }
        } else {
            Ok(())
        };
        result.or_else(|error| if matches!(error, ClientError::KeyExists { .. }) { Ok(()) } else { Err(error) })
    }

    /// Returns whether the version that `marker` had at the end of `spans` was thinned out or purged.
    async fn is_unknown(&self, marker: &Key, spans: &[Span]) -> Result<bool, ClientError> {
        let index = spans.iter().map(|span| span.end - 1).max().unwrap_or_default();
        let gaps = match self.client.view_at(&Point::Index(index)).await {
            Ok(view) => view.gaps(Scope::Key(marker), "").await,
            Err(HistoryError::Client(error)) => Err(error),
            Err(_) => return Ok(true),
        };
        match gaps {
            // Before the history begins, only snapshots hold versions, and they hold the directories too.
            Err(error) if error.is_history_lost() => Ok(false),
            gaps => Ok(!gaps?.gaps.is_empty()),
        }
    }

    /// Fails if files that were in the `former` directories would be open to more users in `marker`.
    fn check_not_opened(&self, marker: &KeyVersion, former: &[&KeyVersion]) -> Result<(), ClientError> {
        let Some(closed) = former.iter().find(|old| exposes(marker, old)) else { return Ok(()) };
        let (name, mode) = (self.reporter.name(marker.key.as_str()), closed.entry.entry.attributes.mode & 0o777);
        let why = format!(
            "the directory {name} was created again, and more users can read it than before; give it the mode \
             {mode:03o} with chmod, and repeat the command"
        );
        Err(ClientError::Refused { what: "restore the key", why })
    }
}

/// Like [`Client::restore`], but first closes each missing directory that the masters report as possibly private.
pub(crate) async fn restore_key(
    client: &Client,
    reporter: &dyn Reporter,
    key: &Key,
    index: u64,
    precondition: Precondition,
) -> Result<KeyEntry, ClientError> {
    for _ in parent_markers(key.as_str()) {
        let marker = match client.restore(key, index, precondition).await {
            Err(ClientError::KeyNotFound { key: marker }) if marker != key.as_str() => marker,
            result => return result,
        };
        let marker = Key::try_from(marker).map_err(|error| ClientError::InvalidKey { why: error.to_string() })?;
        let mtime_seconds = chrono::Utc::now().timestamp();
        let unowned = Attributes { uid: DEFAULT_OWNER, gid: DEFAULT_OWNER, mtime_seconds, ..Attributes::default() };
        create_closed(client, reporter, &marker, unowned).await?;
    }
    client.restore(key, index, precondition).await
}

/// Creates a marker that is closed to all but the owner in `last`, unless the marker exists.
async fn create_closed(
    client: &Client,
    reporter: &dyn Reporter,
    marker: &Key,
    last: Attributes,
) -> Result<(), ClientError> {
    let (attributes, name) = (Attributes { mode: CLOSED_MODE, ..last }, reporter.name(marker.as_str()));
    match client.writer(marker.clone(), Precondition::Absent, None).commit(attributes).await {
        Ok(_) => {
            reporter.warning(&format_args!("the former mode of {name} is unknown, so only its owner can enter it"));
        }
        Err(ClientError::KeyExists { .. }) => {}
        Err(ClientError::AccessDenied { .. }) => {
            let why = format!(
                "the deleted directory {name} would be open to all users, and this access key may not restore it; an \
                 administrator must first undelete or create it"
            );
            return Err(ClientError::AccessDenied { what: "restore the key", why });
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Returns whether `marker` is another directory than `former`, and more open. A `chmod` of the same one was a request.
fn exposes(marker: &KeyVersion, former: &KeyVersion) -> bool {
    marker.entry.entry.file != former.entry.entry.file && open_bits(marker) & !open_bits(former) != 0
}

fn open_bits(marker: &KeyVersion) -> u32 {
    marker.entry.entry.attributes.mode & OPEN_BITS
}
