//! Refuses the open or the write that a quota or a full disk would make the commit refuse. Most programs never see an
//! error from `close`.
//!
//! Appends are useful without the bytes that would have followed, so a refusal keeps them. Any other change may be part
//! of an unfinished version, so a refusal discards it.

use std::time::Duration;

use cairn_client::ClientError;
use cairn_proto::records::{Key, Usage, saturated};
use cairn_proto::wire;
use tokio::time::{Instant, timeout_at};

use super::SessionState;
use super::losses::ChangeKind;
use crate::filesystem::posix::FsError;

/// Time for which figures may admit writes. Other clients use the same quotas.
const FIGURES_LIFETIME: Duration = Duration::from_secs(1);
/// Time without a response from the masters after which writes continue unchecked. The commit checks again.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The masters' figures for a file.
#[derive(Debug)]
pub(super) struct LimitFigures {
    limits: wire::GetQuotasResponse,
    key: Key,
    generation: u64,
    committed_before: Usage,
    expires: Instant,
}

/// The size of a file after a change, as quotas count it.
#[derive(Debug, Clone, Copy)]
pub(super) enum PlannedSize {
    /// The length of a file whose uncommitted bytes will be appended to whichever version the key has at the commit.
    Appended(u64),
    /// The bytes outside holes of a file that will replace the key's version.
    Stored(u64),
}

impl SessionState {
    /// Returns true if the uncommitted changes, if there are any, are `O_APPEND` writes to a file with a name.
    pub(super) const fn is_appending(&self) -> bool {
        matches!(self.pending.kind, ChangeKind::Appends) && !self.shadows() && !self.is_unlinked
    }

    /// Returns true if the session has uncommitted appends and no other changes.
    pub(super) const fn has_appends_to_keep(&self) -> bool {
        self.is_appending() && self.contents.size_bytes() > self.unchanged_bytes
    }

    /// Checks the limits before a change of an appending session. A refusal fails the session unless it has appends to
    /// keep. Other sessions keep nothing, so [`Self::check_limits`] checks them after the change.
    pub(super) async fn admit(&mut self, size: PlannedSize) -> Result<(), FsError> {
        if !self.is_appending() {
            return Ok(());
        }
        match self.claim_size(size).await {
            Err(error) if !self.has_appends_to_keep() => Err(self.fail(error).await),
            claimed => claimed,
        }
    }

    /// Commits the earlier appends if a node might refuse `length` more bytes, because that would fail their segment.
    pub(super) async fn commit_before_nodes_fill(&mut self, length: usize) -> Result<(), FsError> {
        if !(self.has_appends_to_keep() && self.store.is_low_on_space() && self.contents.has_masters()) {
            return Ok(());
        }
        let may_lack = self.contents.may_lack_space(length).await;
        if !self.finish_operation(may_lack).await? {
            return Ok(());
        }
        match Box::pin(self.commit_or_postpone()).await {
            Err(error) if !error.is_no_space() && self.check().is_ok() => {
                tracing::warn!(key = %self.target.key, %error, "nodes are nearly full, but the commit is postponed");
                Ok(())
            }
            committed => committed,
        }
    }

    /// Fails if the masters would refuse to commit the contents after the mount's other open files. Sends no request
    /// unless a limit applies to the key.
    pub(crate) async fn check_limits(&mut self) -> Result<(), FsError> {
        if !self.is_dirty {
            return Ok(());
        }
        let size = if self.target.only_appends {
            PlannedSize::Appended(self.contents.size_bytes())
        } else {
            PlannedSize::Stored(self.contents.bytes_to_store(self.contents.size_bytes()))
        };
        self.claim_size(size).await
    }

    /// Claims the growth to `size`. A refusal leaves the earlier claim in place.
    async fn claim_size(&mut self, size: PlannedSize) -> Result<(), FsError> {
        let Some(generation) = self.store.limits_generation(&self.target.key) else {
            self.claim.release();
            return Ok(());
        };
        let is_valid = |known: &LimitFigures| {
            known.generation == generation && known.key == self.target.key && Instant::now() < known.expires
        };
        let figures = match self.figures.take().filter(is_valid) {
            Some(known) => known,
            None => self.fetch_figures(generation, false).await,
        };
        if self.claim_growth(figures, size).is_ok() {
            return Ok(());
        }
        // Only exact figures may refuse a write.
        let _paused = self.claim.pause_commits().await;
        let figures = self.fetch_figures(generation, true).await;
        Ok(self.claim_growth(figures, size)?)
    }

    /// Requests the figures. If `is_exact`, they include other clients' renames.
    async fn fetch_figures(&mut self, generation: u64, is_exact: bool) -> LimitFigures {
        let (store, key, committed_before) = (&self.store, self.target.key.clone(), self.claim.committed_by_mount());
        let anchor = self.target.anchor.filter(|_| is_exact || self.is_displaced);
        let fetch = store.limits_of(&key, anchor);
        let waits_since = store.outage_since().unwrap_or_else(Instant::now);
        let (limits, lifetime) = match timeout_at(waits_since + FETCH_TIMEOUT, Box::pin(fetch)).await {
            Ok(Ok(limits)) => (limits, FIGURES_LIFETIME),
            failure => {
                tracing::warn!(%key, ?failure, "cannot read the quotas; leaving their check to the commit");
                (wire::GetQuotasResponse::default(), FETCH_TIMEOUT)
            }
        };
        LimitFigures { limits, key, generation, committed_before, expires: Instant::now() + lifetime }
    }

    fn claim_growth(&mut self, figures: LimitFigures, size: PlannedSize) -> Result<(), ClientError> {
        let appends = matches!(size, PlannedSize::Appended(_)) || self.has_only_appended();
        let LimitFigures { limits, committed_before, .. } = self.figures.insert(figures);
        if !limits.shortage.is_empty() && !self.is_unlinked {
            return Err(ClientError::NoSpace { why: limits.shortage.clone() });
        }
        let (new_bytes, old_bytes) = match size {
            PlannedSize::Appended(bytes) => (bytes, self.unchanged_bytes),
            // The file is never committed, but must not fill the cluster.
            PlannedSize::Stored(bytes) if self.is_unlinked => {
                (bytes, self.stored.map_or(0, |stored| stored.size_bytes))
            }
            PlannedSize::Stored(bytes) => (bytes, limits.key_bytes),
        };
        let creates_key = self.stored.is_none() && !limits.key_exists && !self.is_unlinked;
        let kept = if appends { limits.kept_by_append } else { limits.kept_by_overwrite };
        let kept = kept.filter(|_| !self.is_unlinked).unwrap_or_default();
        let growth = Usage { bytes: saturated(new_bytes) - saturated(old_bytes), keys: creates_key.into() };
        let growth = growth.plus(Usage { bytes: kept.bytes, keys: kept.keys }).minus(self.saves.usage());
        let claimed = self.claim.set(growth, &limits.quotas, *committed_before);
        claimed.map_err(|refusal| ClientError::from_refusal("write the file", refusal))
    }
}
