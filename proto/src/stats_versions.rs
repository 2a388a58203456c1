use std::hash::{BuildHasher, Hasher, RandomState};

use prost::Message;

use crate::wire::GetStatsResponse;

/// Versioning of a node's `GetStats` responses, so that unchanged fields need not be sent again. A version is a hash
/// with a per-process random key, so versions from another process or node do not match.
#[derive(Debug, Clone, Default)]
pub struct StatsVersions(RandomState);

impl StatsVersions {
    /// Sets the version of `full`, and omits the versioned fields if it equals `known_version`.
    pub fn answer(&self, known_version: u64, full: GetStatsResponse) -> GetStatsResponse {
        let version = self.version_of(&full);
        if version != known_version {
            return GetStatsResponse { version, ..full };
        }
        let GetStatsResponse { sealed_chunks, open_segments, scrub, traffic, disk_probe_age_s, .. } = full;
        GetStatsResponse {
            sealed_chunks,
            open_segments,
            scrub,
            traffic,
            disk_probe_age_s,
            version,
            unchanged: true,
            ..GetStatsResponse::default()
        }
    }

    fn version_of(&self, answer: &GetStatsResponse) -> u64 {
        let mut hasher = self.0.build_hasher();
        hasher.write(&answer.node.as_ref().map_or_default(Message::encode_to_vec));
        hasher.write(answer.refusing_writes.as_bytes());
        hasher.write_usize(answer.refusing_writes.len());
        for damaged in &answer.damaged {
            hasher.write(&damaged.segment);
            hasher.write_u32(damaged.chunk_index);
        }
        hasher.write(&answer.damaged_after);
        hasher.write_u8(answer.more_damaged.into());
        hasher.finish().max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::StatsVersions;
    use crate::wire::{DamagedChunk, GetStatsResponse, NodeInfo, ScrubStatus};

    fn full() -> GetStatsResponse {
        let node = NodeInfo { name: "node-1".to_owned(), ..NodeInfo::default() };
        GetStatsResponse { node: Some(node), sealed_chunks: 3, ..GetStatsResponse::default() }
    }

    #[test]
    fn unchanged_stats_omit_node_info_and_still_carry_counters() {
        let versions = StatsVersions::default();
        let first = versions.answer(0, full());
        assert!(!first.unchanged && first.node.is_some() && first.version != 0);
        let scrub = Some(ScrubStatus { verified_bytes: 7, ..ScrubStatus::default() });
        let next =
            versions.answer(first.version, GetStatsResponse { sealed_chunks: 4, scrub: scrub.clone(), ..full() });
        assert_eq!((next.unchanged, next.node, next.version), (true, None, first.version));
        assert_eq!((next.sealed_chunks, next.scrub), (4, scrub));
    }

    #[test]
    fn changed_stats_are_sent_in_full() {
        let versions = StatsVersions::default();
        let known = versions.answer(0, full()).version;
        let moved = NodeInfo { address: "127.0.0.1:1".to_owned(), ..full().node.unwrap() };
        for changed in [
            GetStatsResponse { refusing_writes: "full".to_owned(), ..full() },
            GetStatsResponse { damaged_after: vec![1; 16].into(), ..full() },
            GetStatsResponse { more_damaged: true, ..full() },
            GetStatsResponse { damaged: vec![DamagedChunk::default()], ..full() },
            GetStatsResponse { node: Some(moved), ..full() },
        ] {
            let answer = versions.answer(known, changed.clone());
            assert_eq!(answer, GetStatsResponse { version: answer.version, ..changed });
            assert_ne!(answer.version, known);
        }
    }

    #[test]
    fn versions_differ_between_processes() {
        let known = StatsVersions::default().answer(0, full()).version;
        assert!(!StatsVersions::default().answer(known, full()).unchanged);
    }
}
