//! The listing of deleted files, shared by `cairn ls --deleted` and `cairn undelete`.

use cairn_client::{Client, ClientError, HistoryError, KeyVersion, Point};
use cairn_report::Failure;
use futures_util::TryStreamExt;

use crate::key_streams::{Keys, is_marker, paged};
use crate::parents::span_of;

/// Deletions that are further apart than this count as separate.
const SAME_TIME_MS: u64 = 1000;

/// The times of deletions that do not belong together.
#[derive(Debug, Clone, Copy)]
pub struct DeletionTimes {
    /// The number of deleted keys.
    pub count: u64,
    pub first_ms: u64,
    pub last_ms: u64,
}

/// The deleted files that match a pattern.
pub struct DeletedFiles<'a> {
    client: &'a Client,
    pattern: &'a str,
    after_index: u64,
}

impl<'a> DeletedFiles<'a> {
    /// Starts a listing of the files that were deleted after `since`, or at any time.
    pub async fn new(client: &'a Client, pattern: &'a str, since: Option<&Point>) -> Result<Self, Failure> {
        let after_index = match since {
            None => None,
            Some(point) => match client.view_at(point).await {
                // Every deletion that the history still has is then recent enough.
                Err(HistoryError::TooEarly { .. }) => None,
                view => view?.index(),
            },
        };
        Ok(Self { client, pattern, after_index: after_index.unwrap_or(0) })
    }

    /// Returns the times of the deletions, unless all files existed together and were deleted together.
    pub async fn differing_times(&self) -> Result<Option<DeletionTimes>, ClientError> {
        let mut deleted = self.stream();
        let (mut count, mut first_ms, mut last_ms, mut together) = (0_u64, u64::MAX, 0, 0..u64::MAX);
        while let Some((key, version)) = deleted.try_next().await? {
            let (at_ms, span) = (version.ended_at_ms.unwrap_or_default(), span_of(&version));
            (count, first_ms, last_ms) = (count + 1, first_ms.min(at_ms), last_ms.max(at_ms));
            // Deleting a file begins a new version of its directory.
            if !is_marker(&key) {
                together = together.start.max(span.start)..together.end.min(span.end);
            }
        }
        let is_one_deletion = last_ms.saturating_sub(first_ms) <= SAME_TIME_MS && !together.is_empty();
        Ok((!is_one_deletion).then_some(DeletionTimes { count, first_ms, last_ms }))
    }

    /// Lists all files from the start, each with its last version.
    pub fn stream(&self) -> Keys<'_, KeyVersion> {
        paged(move |after| async move {
            let page = self.client.deleted(self.pattern, after.as_ref(), self.after_index).await?;
            Ok((page.versions.into_iter().map(|last| (last.key.clone(), last)).collect(), page.continue_after))
        })
    }
}
