//! Refuses the open or the write that a quota or a full disk would make the commit refuse. Most programs never see an
//! error from `close`.

use std::time::Duration;

use cairn_proto::records::{Key, Usage, saturated};
use cairn_proto::wire;
use tokio::time::{Instant, timeout_at};

use super::{BlobStore, ClientError, FsError, SessionState};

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

impl<S: BlobStore> SessionState<S> {
    /// Fails if the masters would refuse to commit the contents after the mount's other open files. Sends no request
    /// unless a limit applies to the key.
    pub(crate) async fn check_limits(&mut self) -> Result<(), FsError> {
        let Some(generation) = self.store.limits_generation(&self.target.key).filter(|_| self.is_dirty) else {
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
        if self.claim_growth(figures).is_ok() {
            return Ok(());
        }
        // Only exact figures may refuse a write.
        let _paused = self.claim.pause_commits().await;
        let figures = self.fetch_figures(generation, true).await;
        Ok(self.claim_growth(figures)?)
    }

    /// Requests the figures. If `is_exact`, they include the mount's deferred deletions and other clients' renames.
    async fn fetch_figures(&mut self, generation: u64, is_exact: bool) -> LimitFigures {
        let (store, key, committed_before) = (&self.store, self.target.key.clone(), self.claim.committed_by_mount());
        let anchor = self.target.anchor.filter(|_| is_exact || self.is_displaced);
        let fetch = async {
            if is_exact {
                store.settle_names().await;
            }
            store.limits_of(&key, anchor).await
        };
        let waits_since = store.activity().and_then(|activity| activity.outage_since()).unwrap_or_else(Instant::now);
        let (limits, lifetime) = match timeout_at(waits_since + FETCH_TIMEOUT, Box::pin(fetch)).await {
            Ok(Ok(limits)) => (limits, FIGURES_LIFETIME),
            failure => {
                tracing::warn!(%key, ?failure, "cannot read the quotas; leaving their check to the commit");
                (wire::GetQuotasResponse::default(), FETCH_TIMEOUT)
            }
        };
        LimitFigures { limits, key, generation, committed_before, expires: Instant::now() + lifetime }
    }

    fn claim_growth(&mut self, figures: LimitFigures) -> Result<(), ClientError> {
        let LimitFigures { limits, committed_before, .. } = self.figures.insert(figures);
        if !limits.shortage.is_empty() && !self.is_unlinked {
            return Err(ClientError::NoSpace { why: limits.shortage.clone() });
        }
        let (new_bytes, old_bytes) = if self.target.only_appends {
            // Appends are added to whichever version the key has at the commit.
            (self.contents.size_bytes(), self.unchanged_bytes)
        } else if self.is_unlinked {
            // The file is never committed, but must not fill the cluster.
            (self.contents.bytes_to_store(), self.stored.map_or(0, |stored| stored.size_bytes))
        } else {
            (self.contents.bytes_to_store(), limits.key_bytes)
        };
        let creates_key = self.stored.is_none() && !limits.key_exists && !self.is_unlinked;
        let growth = Usage { bytes: saturated(new_bytes) - saturated(old_bytes), keys: creates_key.into() };
        let claimed = self.claim.set(growth, &limits.quotas, *committed_before);
        claimed.map_err(|refusal| ClientError::from_refusal("write the file", refusal))
    }
}
