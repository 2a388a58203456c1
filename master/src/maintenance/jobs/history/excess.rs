//! Finds the abandoned unfinished versions that exceed their quotas, and drops them in a shortage of space.

use std::collections::HashMap;
use std::time::Duration;

use cairn_proto::records::{INLINE_DATA_LIMIT_BYTES, Usage};
use tokio::time::Instant;

use crate::metadata::blobs::drop_versions;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{Snapshots, Version};
use crate::state::key_rules::KeyRules;
use crate::state::ledger::Ledger;
use crate::state::totals::unless_damaged;
use crate::state::{State, keys};

/// Number of versions at which a search examines no further key.
const VERSIONS_PER_SEARCH: usize = 4096;
/// Time for which the size of the excess is cached.
const SEARCH_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct ExcessVersions {
    ledger: Ledger,
    /// The time of the last search, and the bytes that it found.
    found: Option<(Instant, u64)>,
    /// The last time at which versions were dropped.
    pub(super) released_at: Option<Instant>,
}

impl ExcessVersions {
    pub(super) const fn new(ledger: Ledger) -> Self {
        Self { ledger, found: None, released_at: None }
    }

    /// Returns an estimate of the bytes that can be released.
    pub(super) async fn bytes(&mut self, now: Instant) -> Result<u64, Failure> {
        if let Some((_, bytes)) = self.found.filter(|(time, _)| now < *time + SEARCH_INTERVAL) {
            return Ok(bytes);
        }
        let bytes =
            self.search().await?.iter().map(|version| version.entry.stored_bytes()).fold(0, u64::saturating_add);
        self.found = Some((now, bytes));
        Ok(bytes)
    }

    /// Drops the oldest versions until they add up to `bytes`. Returns whether it has dropped any.
    pub(super) async fn release(&mut self, now: Instant, mut bytes: u64) -> Result<bool, Failure> {
        if bytes == 0 || self.bytes(now).await? == 0 {
            return Ok(false);
        }
        // A quota may have been raised since the last search.
        let mut versions = self.search().await?;
        versions.sort_by_key(|version| version.since);
        versions.retain(|version| {
            let is_needed = bytes > 0;
            bytes = bytes.saturating_sub(version.entry.stored_bytes());
            is_needed
        });
        self.found = None;
        drop_versions(&self.ledger, &versions, None).await?;
        for version in &versions {
            let (key, version) = (version.key.as_str(), version.since);
            tracing::warn!(key, version, "dropped an abandoned version over its quota because space is short");
            self.released_at = Some(now);
        }
        Ok(!versions.is_empty())
    }

    async fn search(&self) -> Result<Vec<Version>, Failure> {
        let rules = KeyRules::read(&State(self.ledger.view()?.as_ref()))?;
        if !rules.tracks_unfinished || rules.quota_lengths.is_empty() {
            return Ok(Vec::new());
        }
        self.ledger.scan(0, move |state| Ok(excess_versions(state, &rules)?)).await
    }
}

/// Returns the abandoned versions on nodes that no snapshot holds, and that do not fit in the free part of a quota. The
/// newest of a key counts as it would after its restore, and each other one in full.
fn excess_versions(state: &State<'_>, rules: &KeyRules) -> Result<Vec<Version>, StateError> {
    let (snapshots, mut excess) = (Snapshots::read(state)?, Vec::new());
    let (mut fitting, mut after) = (HashMap::<String, Usage>::new(), String::new());
    while excess.len() < VERSIONS_PER_SEARCH
        && let Some(key) = unless_damaged(state.next_key_in(keys::UNFINISHED, "", &after))?.flatten()
    {
        let quotas = state.quotas_over(rules, key.as_str())?;
        let versions = unless_damaged(state.unfinished_versions(key.as_str()))?.unwrap_or_default();
        let mut replaced = unless_damaged(state.stamped_entry(&key))?.flatten();
        for version in versions.into_iter().filter(|it| it.save.is_some_and(|save| save == save.abandoned())) {
            let growth = version.growth_over(replaced.take().as_ref());
            let sum = |prefix: &String| fitting.get(prefix).map_or(growth, |earlier| earlier.plus(growth));
            let sums: Vec<_> = quotas.iter().map(|quota| (quota.prefix.clone(), sum(&quota.prefix))).collect();
            if quotas.iter().zip(&sums).all(|(quota, (_, sum))| quota.check(*sum).is_ok()) {
                fitting.extend(sums);
            } else if version.entry.stored_bytes() > INLINE_DATA_LIMIT_BYTES as u64 && !snapshots.hold(&version) {
                excess.push(version);
            }
        }
        after = key.to_string();
    }
    Ok(excess)
}
