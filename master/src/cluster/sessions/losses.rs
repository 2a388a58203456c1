//! The lost writes that mounts have reported. They are kept in memory, because full master disks are one of their
//! causes. Each heartbeat repeats the report, so the next elected master learns those of all running mounts.

use std::cmp::Reverse;
use std::collections::HashMap;

use cairn_proto::wire;
use parking_lot::Mutex;

use crate::state::records::SessionRecord;

/// Time after its latest loss for which a mount is listed.
const LISTED_FOR_MS: u64 = 24 * 60 * 60 * 1000;
/// Maximum number of listed mounts. Those with the latest losses are kept.
const MOUNTS_LIMIT: usize = 256;
/// Length to which a reported key or cause is cut.
const TEXT_LIMIT_BYTES: usize = 1024;

/// The latest report of each mount, by the holder of its session and its own random number.
#[derive(Debug, Default)]
pub(crate) struct LossTable(Mutex<HashMap<(String, u64), wire::MountLosses>>);

impl LossTable {
    /// Records a report from `session`, unless it has no new loss.
    pub(crate) fn record(&self, session: SessionRecord, report: &wire::LostWrites, now_ms: u64) {
        let SessionRecord { host, purpose, holder, .. } = session;
        let (mut mounts, id, count) = (self.0.lock(), (holder, report.reporter), report.count);
        if count <= mounts.get(&id).map_or(0, |known| known.count) {
            return;
        }
        let [key, cause] =
            [&report.key, &report.cause].map(|text| text[..text.floor_char_boundary(TEXT_LIMIT_BYTES)].to_owned());
        let at_ms = now_ms.saturating_sub(report.age_ms);
        mounts.insert(id, wire::MountLosses { host, purpose, count, key, cause, at_ms });
        if mounts.len() > MOUNTS_LIMIT
            && let Some(oldest) = mounts.iter().min_by_key(|(_, mount)| mount.at_ms).map(|(id, _)| id.clone())
        {
            mounts.remove(&oldest);
        }
    }

    /// Lists the mounts with a recent loss, latest first.
    pub(crate) fn recent(&self, now_ms: u64) -> Vec<wire::MountLosses> {
        let mut recent: Vec<_> = self.0.lock().values().cloned().collect();
        recent.retain(|mount| now_ms.saturating_sub(mount.at_ms) < LISTED_FOR_MS);
        recent.sort_by_key(|mount| Reverse(mount.at_ms));
        recent
    }
}

#[cfg(test)]
mod tests {
    use super::{LISTED_FOR_MS, LossTable, MOUNTS_LIMIT, SessionRecord, wire};

    #[test]
    fn table_keeps_the_latest_mounts_for_a_day() {
        let table = LossTable::default();
        for reporter in (0..1000).chain(0..1000) {
            let report = wire::LostWrites { reporter, count: 1, age_ms: reporter, ..Default::default() };
            table.record(SessionRecord::default(), &report, 1000);
        }
        let listed = [1000, LISTED_FOR_MS + 999, LISTED_FOR_MS + 1000].map(|now_ms| table.recent(now_ms).len());
        assert_eq!(listed, [MOUNTS_LIMIT, 1, 0]);
    }
}
