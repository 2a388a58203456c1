//! The listing of deleted files, shared by `cairn ls --deleted` and `cairn undelete`.

use std::collections::BTreeMap;

use cairn_client::{Client, ClientError, FormerKeys, HistoryError, Key, KeyVersion, Point};
use cairn_proto::wire::Origin;
use cairn_report::Failure;
use futures_util::{StreamExt, TryStreamExt};

use crate::actor::{Actor, COMMAND_PAUSE_MS, is_one_command};
use crate::key_streams::{Keys, former_keys, is_marker, merge};
use crate::parents::span_of;

/// Deletions that are further apart than this count as separate, unless one command made both.
const SAME_TIME_MS: u64 = 1000;
/// Maximum number of the latest seconds with deletions that are kept in memory.
const SECONDS_LIMIT: usize = 20_000;

/// Deletions that do not belong together.
#[derive(Debug, Clone, Copy)]
pub struct SeparateDeletions {
    /// The number of deleted keys.
    pub count: u64,
    pub first_ms: u64,
    pub last_ms: u64,
    /// The log index of the state before the last of the separate deletions.
    pub before_last_index: u64,
}

/// The end of a key. The order is that of the log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Deletion {
    index: u64,
    at_ms: u64,
    key: Key,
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

    /// Returns `None` if all files were deleted in one go, as by one `rm -r`.
    pub async fn separate_deletions(&self) -> Result<Option<SeparateDeletions>, ClientError> {
        // The first and the last deletion of each second.
        let mut seconds: BTreeMap<u64, [Deletion; 2]> = BTreeMap::new();
        let (mut deleted, mut count, mut earliest, mut last_write_index) = (self.stream(), 0, None::<Deletion>, 0);
        while let Some((key, version)) = deleted.try_next().await? {
            // Deleting a file begins a new version of its directory.
            if !is_marker(&key) {
                last_write_index = last_write_index.max(version.since_index);
            }
            let this = Deletion { index: span_of(&version).end, at_ms: version.ended_at_ms.unwrap_or_default(), key };
            count += 1;
            if earliest.as_ref().is_none_or(|earliest| this < *earliest) {
                earliest = Some(this.clone());
            }
            let [first, last] = seconds.entry(this.at_ms / 1000).or_insert_with(|| [this.clone(), this.clone()]);
            if this < *first {
                *first = this;
            } else if this > *last {
                *last = this;
            }
            if seconds.len() > SECONDS_LIMIT {
                seconds.pop_first();
            }
        }
        let mut seconds = seconds.values().rev();
        let (Some(earliest), Some([start, latest])) = (&earliest, seconds.next()) else { return Ok(None) };
        let mut start = start;
        for [first, last] in seconds {
            let pause_ms = start.at_ms.saturating_sub(last.at_ms);
            if pause_ms > SAME_TIME_MS && (pause_ms > COMMAND_PAUSE_MS || !self.have_one_command(last, start).await?) {
                break;
            }
            start = first;
        }
        let before_last_index = if start != earliest {
            start.index - 1
        } else if earliest.index <= last_write_index && !self.have_one_command(earliest, latest).await? {
            // The files never existed together.
            last_write_index
        } else {
            return Ok(None);
        };
        Ok(Some(SeparateDeletions { count, first_ms: earliest.at_ms, last_ms: latest.at_ms, before_last_index }))
    }

    /// Returns whether one command is known to have made both deletions.
    async fn have_one_command(&self, one: &Deletion, other: &Deletion) -> Result<bool, ClientError> {
        let (Some(one), Some(other)) = (self.origin_of(one).await?, self.origin_of(other).await?) else {
            return Ok(false);
        };
        Ok(is_one_command(&one) && Actor::of(&one, "") == Actor::of(&other, ""))
    }

    async fn origin_of(&self, deletion: &Deletion) -> Result<Option<Origin>, ClientError> {
        let versions = self.client.all_versions(&deletion.key).await?;
        Ok(versions.into_iter().find(|version| version.until_index == Some(deletion.index)).and_then(|it| it.ended_by))
    }

    /// Lists all files from the start, each with its last committed version.
    pub fn stream(&self) -> Keys<'_, KeyVersion> {
        former_keys(self.client, FormerKeys::DeletedAfter(self.after_index), self.pattern)
    }

    /// Like [`Self::stream`], with the unfinished versions whose writers have left and whose files are missing. Such a
    /// version takes precedence, unless it was deleted together with a committed one or earlier.
    pub fn with_unfinished(&self) -> Keys<'_, KeyVersion> {
        let unfinished = former_keys(self.client, FormerKeys::UnfinishedWithoutFile(self.after_index), self.pattern);
        let is_later = |saved: &KeyVersion, file: &KeyVersion| {
            saved.until_index == Some(saved.since_index) || saved.until_index > file.until_index
        };
        let choose = move |(key, (file, saved)): (Key, (Option<KeyVersion>, Option<KeyVersion>))| {
            let saved = saved.filter(|saved| file.as_ref().is_none_or(|file| is_later(saved, file)));
            (key, saved.or(file).expect("each merged key is in one of the listings"))
        };
        merge(self.stream(), unfinished).map_ok(choose).boxed()
    }
}
