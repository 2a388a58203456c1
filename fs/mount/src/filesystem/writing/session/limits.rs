//! Refuses the open or the change that does not fit, before it has any effect. All that was accepted before is stored.

use std::ops::Range;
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
    /// The size of a file that will replace the key's version.
    Stored {
        /// The bytes outside holes.
        bytes: u64,
        /// The offset of the first byte that the change affects.
        changed_from: u64,
    },
}

impl SessionState {
    /// Returns true if the uncommitted changes, if there are any, are `O_APPEND` writes to a file with a name.
    pub(super) fn is_appending(&self) -> bool {
        matches!(self.pending.kind, ChangeKind::Appends) && !self.shadows() && !self.is_unlinked()
    }

    /// Fails unless the quotas allow the file to have `size`, and the nodes have space for a write of `written`. A
    /// refusal leaves the session intact.
    pub(super) async fn admit(&mut self, size: PlannedSize, written: Option<Range<u64>>) -> Result<(), FsError> {
        self.resume().await?;
        let mut admitted = self.claim_size(size).await;
        if let Some(written) = written.clone().filter(|_| admitted.is_ok()) {
            // A conflict is reported early only if that discards nothing.
            let defers_conflict = self.is_dirty || matches!(size, PlannedSize::Appended(_));
            admitted = self.admit_rows(written, defers_conflict).await;
        }
        let admitted = self.note_refusal(admitted);
        if admitted.is_err() {
            self.completeness.refused_change = Some((size, written));
        }
        self.finish_change(admitted).await
    }

    /// Admits pages that a program has changed in a mapping. They are accepted already, so they may overdraw a quota.
    pub(super) async fn admit_mapped(&mut self, size: PlannedSize) -> Result<(), FsError> {
        self.resume().await?;
        if let Err(refusal) = self.claim_size(size).await {
            tracing::debug!(key = %self.target.key, %refusal, "a change in a mapping exceeds a limit");
        }
        Ok(())
    }

    /// Obtains a segment, and space on its nodes, for a write of `written`.
    pub(super) async fn admit_rows(&mut self, written: Range<u64>, defers_conflict: bool) -> Result<(), FsError> {
        self.bind_to_client_session();
        loop {
            match self.contents.admit(&self.target, written.clone(), defers_conflict).await {
                Err(error) if self.may_resume_after(&error).await => self.resume().await?,
                admitted => return admitted,
            }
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
            let changed_from = self.contents.size_bytes();
            PlannedSize::Stored { bytes: self.contents.bytes_to_store(changed_from), changed_from }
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
        let appends = match size {
            PlannedSize::Appended(_) => true,
            PlannedSize::Stored { changed_from, .. } => {
                self.has_only_appended() && changed_from >= self.unchanged_bytes
            }
        };
        let is_unlinked = self.is_unlinked();
        let LimitFigures { limits, committed_before, .. } = self.figures.insert(figures);
        if !limits.shortage.is_empty() && !is_unlinked {
            return Err(ClientError::NoSpace { why: limits.shortage.clone() });
        }
        let (new_bytes, old_bytes) = match size {
            PlannedSize::Appended(bytes) => (bytes, self.unchanged_bytes),
            // The file is never committed, but must not fill the cluster.
            PlannedSize::Stored { bytes, .. } if is_unlinked => {
                (bytes, self.stored.map_or(0, |stored| stored.size_bytes))
            }
            PlannedSize::Stored { bytes, .. } => (bytes, limits.key_bytes),
        };
        let creates_key = self.stored.is_none() && !limits.key_exists && !is_unlinked;
        let kept = if appends { limits.kept_by_append } else { limits.kept_by_overwrite };
        let kept = kept.filter(|_| !is_unlinked).unwrap_or_default();
        let growth = Usage { bytes: saturated(new_bytes) - saturated(old_bytes), keys: creates_key.into() };
        let growth = growth.plus(Usage { bytes: kept.bytes, keys: kept.keys }).minus(self.saves.usage());
        let claimed = self.claim.set(growth, &limits.quotas, *committed_before);
        claimed.map_err(|refusal| ClientError::from_refusal("write the file", refusal))
    }
}
