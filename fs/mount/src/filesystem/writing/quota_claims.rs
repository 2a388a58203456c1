//! Counts the uncommitted growth of a mount's files against their quotas.
//!
//! The usage of a quota is estimated as the masters' figure, plus what the mount has committed since it requested that
//! figure, plus the claims of its open files. The mount's own writes can only make this estimate too high. It is exact
//! if the figure was fetched while no commit was in flight.

use std::collections::HashMap;
use std::sync::Arc;

use cairn_proto::records::Usage;
use cairn_proto::{Refusal, wire};
use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock};

/// The claims of all files of a mount.
#[derive(Debug, Default)]
pub(crate) struct QuotaClaims {
    totals: Mutex<Totals>,
    commits: Arc<RwLock<()>>,
}

#[derive(Debug, Default)]
struct Totals {
    /// The sum of the claims on each quota that has any, by prefix.
    claimed: HashMap<String, Usage>,
    /// The sum of all claims that were ever committed, under any quota.
    committed: Usage,
}

impl Totals {
    fn add(&mut self, prefixes: &[String], change: Usage) {
        for prefix in prefixes {
            let sum = self.claimed.entry(prefix.clone()).or_default();
            *sum = sum.plus(change);
            if *sum == Usage::default() {
                self.claimed.remove(prefix);
            }
        }
    }
}

/// The growth of one file that its next commit will add to its quotas. Dropping the claim releases it.
#[derive(Debug)]
pub(crate) struct QuotaClaim {
    mount: Arc<QuotaClaims>,
    prefixes: Vec<String>,
    growth: Usage,
}

impl QuotaClaim {
    pub(crate) fn new(mount: Arc<QuotaClaims>) -> Self {
        Self { mount, prefixes: Vec::new(), growth: Usage::default() }
    }

    /// Returns the growth that the mount has committed so far.
    pub(super) fn committed_by_mount(&self) -> Usage {
        self.mount.totals.lock().committed
    }

    /// Marks a commit as in flight.
    pub(super) async fn begin_commit(&self) -> OwnedRwLockReadGuard<()> {
        Arc::clone(&self.mount.commits).read_owned().await
    }

    /// Waits for the commits in flight, and delays further ones.
    pub(super) async fn pause_commits(&self) -> OwnedRwLockWriteGuard<()> {
        Arc::clone(&self.mount.commits).write_owned().await
    }

    /// Changes the claim to `growth`, or fails if that exceeds one of `quotas`. `committed_before` is the result of
    /// [`Self::committed_by_mount`] from before their request. A file that shrinks frees nothing until its commit.
    pub(crate) fn set(
        &mut self,
        growth: Usage,
        quotas: &[wire::Quota],
        committed_before: Usage,
    ) -> Result<(), Refusal> {
        let growth = Usage { bytes: growth.bytes.max(0), keys: growth.keys.max(0) };
        let mut totals = self.mount.totals.lock();
        for quota in quotas {
            let own = if self.prefixes.contains(&quota.prefix) { self.growth } else { Usage::default() };
            let others = totals.claimed.get(&quota.prefix).copied().unwrap_or_default().minus(own);
            let unseen = others.plus(totals.committed.minus(committed_before));
            let used_bytes = quota.used_bytes.saturating_add_signed(unseen.bytes);
            let used_keys = quota.used_keys.saturating_add_signed(unseen.keys);
            wire::Quota { used_bytes, used_keys, ..quota.clone() }.check(growth)?;
        }
        totals.add(&self.prefixes, Usage::default().minus(self.growth));
        (self.prefixes, self.growth) = (quotas.iter().map(|quota| quota.prefix.clone()).collect(), growth);
        totals.add(&self.prefixes, growth);
        Ok(())
    }

    /// Ends the claim because the masters now count the growth.
    pub(crate) fn mark_committed(&mut self) {
        self.end(self.growth);
    }

    /// Ends the claim because the growth will not be committed.
    pub(crate) fn release(&mut self) {
        self.end(Usage::default());
    }

    /// Reduces the claim to the file's key.
    pub(super) fn release_bytes(&mut self) {
        let bytes = -std::mem::take(&mut self.growth.bytes);
        self.mount.totals.lock().add(&self.prefixes, Usage { bytes, keys: 0 });
    }

    fn end(&mut self, committed: Usage) {
        if !self.prefixes.is_empty() {
            let mut totals = self.mount.totals.lock();
            totals.add(&std::mem::take(&mut self.prefixes), Usage::default().minus(self.growth));
            totals.committed = totals.committed.plus(committed);
        }
    }
}

impl Drop for QuotaClaim {
    fn drop(&mut self) {
        self.release();
    }
}
