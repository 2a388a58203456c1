//! The known damage on all nodes. The status, the repair job and fsck all read it here, so they agree.

use std::ops::RangeBounds;

use cairn_proto::ids::SegmentId;
use cairn_proto::records::ChunkPlace;

use super::{DamagedChunk, Member, Nodes};

impl Nodes {
    /// Returns the damaged chunks that the nodes have reported, and the absent chunks, in a range of segments.
    pub(crate) fn damaged_chunks(
        &self,
        segments: impl RangeBounds<SegmentId> + Clone,
    ) -> Vec<(ChunkPlace, DamagedChunk)> {
        let mut chunks = self.absent_chunks().damaged_chunks(segments.clone());
        self.pick_registered::<(), ()>(|member| {
            let reported = member.health.damage.within(segments.clone());
            chunks.extend(reported.map(|(segment, chunk)| (member.place(), DamagedChunk { segment, chunk })));
        });
        chunks
    }

    /// Returns the number of damaged chunks on responsive nodes that [`Self::damaged_chunks`] lacks.
    pub(crate) fn unidentified_damage(&self) -> u64 {
        let counts: Vec<_> =
            self.pick_registered(|member: &Member| (member.node.id, member.health.unidentified_damage()));
        let responsive = counts.into_iter().filter(|(id, count)| *count > 0 && self.is_responsive(*id));
        responsive.fold(0, |sum, (_, count)| count.saturating_add(sum))
    }
}
