//! The lost writes that mounts have reported. They degrade the health until an administrator acknowledges them.
//!
//! A report takes effect in memory and is stored afterwards, because full master disks are one of its causes. Each
//! heartbeat repeats it, so an acknowledged report is kept too.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_proto::wire;
use parking_lot::Mutex;

use crate::state::failure::{Failure, StateError};
use crate::state::ledger::Ledger;
use crate::state::records::SessionRecord;
use crate::state::{State, decode, encode, keys};
use crate::store::Command;

/// Time after its latest loss for which an acknowledged mount is listed. An undo reads those reports too.
const ACKNOWLEDGED_LISTED_FOR_MS: u64 = 24 * 60 * 60 * 1000;
/// Maximum number of mounts. Acknowledged ones are dropped first, and then those with the oldest losses.
const MOUNTS_LIMIT: usize = 256;
/// Length to which a reported key or cause is cut.
const TEXT_LIMIT_BYTES: usize = 1024;

/// The latest report of each mount, by the key of its record.
type Mounts = BTreeMap<Bytes, wire::MountLosses>;

/// The reports of all mounts.
#[derive(Debug)]
pub(crate) struct LossTable {
    current: Mutex<Mounts>,
    /// The reports in the replicated state. Locked while they are written.
    stored: tokio::sync::Mutex<Mounts>,
}

impl LossTable {
    /// Reads the reports that earlier masters have stored.
    pub(crate) fn load(state: State<'_>) -> Result<Self, StateError> {
        let mut mounts = Mounts::new();
        state.each(keys::LOST_WRITES, |at, found| {
            mounts.insert(Bytes::copy_from_slice(at), decode(at, &found.record)?);
            Ok(())
        })?;
        Ok(Self { current: Mutex::new(mounts.clone()), stored: mounts.into() })
    }

    /// Records a report from `session`, unless it has no new loss.
    pub(crate) fn record(&self, session: SessionRecord, report: &wire::LostWrites, now_ms: u64) {
        let (SessionRecord { host, purpose, holder, .. }, reporter, count) = (session, report.reporter, report.count);
        let at = Bytes::from([keys::LOST_WRITES, &reporter.to_be_bytes(), holder.as_bytes()].concat());
        let mut mounts = self.current.lock();
        if count <= mounts.get(&at).map_or(0, |known| known.count) {
            return;
        }
        let [key, cause] =
            [&report.key, &report.cause].map(|text| text[..text.floor_char_boundary(TEXT_LIMIT_BYTES)].to_owned());
        let at_ms = now_ms.saturating_sub(report.age_ms);
        let is_acknowledged = false;
        mounts.insert(at, wire::MountLosses { host, purpose, count, key, cause, at_ms, reporter, is_acknowledged });
        while mounts.len() > MOUNTS_LIMIT
            && let Some(least) =
                mounts.iter().min_by_key(|(_, mount)| (!mount.is_acknowledged, mount.at_ms)).map(|(at, _)| at.clone())
        {
            mounts.remove(&least);
        }
    }

    /// Marks the mounts as acknowledged that have lost no more writes than `request` says.
    pub(crate) fn acknowledge(&self, request: &wire::AcknowledgeLostWritesRequest) {
        for mount in self.current.lock().values_mut() {
            mount.is_acknowledged |= request.counts.get(&mount.reporter).is_some_and(|seen| mount.count <= *seen);
        }
    }

    /// Lists the mounts with an unacknowledged or a recent loss, latest first.
    pub(crate) fn list(&self, now_ms: u64) -> Vec<wire::MountLosses> {
        let is_recent = |mount: &wire::MountLosses| now_ms.saturating_sub(mount.at_ms) < ACKNOWLEDGED_LISTED_FOR_MS;
        let mut listed: Vec<_> = self.current.lock().values().cloned().collect();
        listed.retain(|mount| !mount.is_acknowledged || is_recent(mount));
        listed.sort_by_key(|mount| Reverse(mount.at_ms));
        listed
    }

    /// Writes the changed reports to the replicated state. Sends no command if there are none.
    pub(crate) async fn store(&self, ledger: &Ledger) -> Result<(), Failure> {
        let mut stored = self.stored.lock().await;
        let changed = Some(self.current.lock()).filter(|current| **current != *stored).map(|current| current.clone());
        let Some(current) = changed else { return Ok(()) };
        let mut command = Command::new();
        for at in stored.keys().filter(|at| !current.contains_key(*at)) {
            command.delete(at.clone());
        }
        for (at, mount) in current.iter().filter(|(at, mount)| stored.get(*at) != Some(*mount)) {
            command.put(at.clone(), encode(mount));
        }
        ledger.commit(command).await?;
        *stored = current;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{ACKNOWLEDGED_LISTED_FOR_MS, LossTable, MOUNTS_LIMIT, SessionRecord, State, keys, wire};
    use crate::fakes::TestCluster;

    const NOW_MS: u64 = 1000;

    fn load(world: &TestCluster) -> LossTable {
        LossTable::load(State(world.leader.context.ledger.view().unwrap().as_ref())).unwrap()
    }

    fn report(table: &LossTable, reporter: u64, count: u64) {
        let report = wire::LostWrites { reporter, count, age_ms: reporter, ..Default::default() };
        table.record(SessionRecord::default(), &report, NOW_MS);
    }

    fn acknowledge(table: &LossTable, reporter: u64, count: u64) {
        table.acknowledge(&wire::AcknowledgeLostWritesRequest { counts: [(reporter, count)].into() });
    }

    /// Returns the mounts that are still listed after a day.
    fn unacknowledged(table: &LossTable) -> Vec<u64> {
        table.list(NOW_MS + ACKNOWLEDGED_LISTED_FOR_MS).iter().map(|mount| mount.reporter).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn acknowledgement_covers_only_the_losses_that_were_seen_and_is_stored() {
        let world = TestCluster::new(0).await;
        let table = load(&world);
        for (reporter, count) in [(1, 1), (2, 2), (3, 1)] {
            report(&table, reporter, count);
        }
        acknowledge(&table, 1, 1);
        acknowledge(&table, 2, 1);
        table.store(&world.leader.context.ledger).await.unwrap();

        let table = load(&world);
        report(&table, 1, 1);
        assert_eq!((unacknowledged(&table), table.list(NOW_MS).len()), (vec![2, 3], 3));
        report(&table, 1, 2);
        assert_eq!(unacknowledged(&table), [1, 2, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn full_table_drops_acknowledged_mounts_and_then_the_oldest() {
        let world = TestCluster::new(0).await;
        let (table, ledger) = (load(&world), &world.leader.context.ledger);
        report(&table, 0, 1);
        acknowledge(&table, 0, 1);
        table.store(ledger).await.unwrap();
        (1..1000).for_each(|reporter| report(&table, reporter, 1));
        table.store(ledger).await.unwrap();
        assert_eq!(unacknowledged(&load(&world)), (1..).take(MOUNTS_LIMIT).collect::<Vec<_>>());
        assert_eq!(world.count(keys::LOST_WRITES), MOUNTS_LIMIT);

        let index = ledger.latest_index();
        table.store(ledger).await.unwrap();
        assert_eq!(ledger.latest_index(), index);
    }
}
