use cairn_proto::records::{Segment, Trim, checked_layout};
use cairn_proto::{Refusal, wire};

use super::request::{chunk_index, invalid};
use crate::rebuild::{Peers, Rebuild, Source};

impl Rebuild {
    /// Validates a rebuild request and gets the channels to its sources from `peers`.
    pub(super) fn from_request(request: wire::RebuildChunkRequest, peers: &Peers) -> Result<Self, Refusal> {
        let step = wire::TrimStep::try_from(request.trim_step).map_err(|_| invalid("unknown trim step"))?;
        let segment = Segment::try_from(request.segment.ok_or_else(|| invalid("the request has no `segment` field"))?)?;
        let layout = checked_layout(&segment.layout)?;
        let rebuilt = chunk_index(request.chunk_index)?;
        let chunk = segment
            .chunks
            .get(usize::from(rebuilt))
            .ok_or_else(|| invalid("the chunk index is out of range for the segment's layout"))?;
        if chunk.cells == 0 || segment.length_bytes > layout.largest_length_bytes() {
            return Err(invalid("the chunk has no cells, or the segment is too long for its layout"));
        }
        let trim = request.trim.map(Trim::try_from).transpose()?;
        let is_complete = |trim: &Trim| step == wire::TrimStep::Measure || trim.chunks.len() == segment.chunks.len();
        if !trim.as_ref().map_or(step == wire::TrimStep::Unspecified, is_complete) {
            return Err(invalid("the trim is missing, or lacks the totals of a chunk"));
        }
        let source = |source: &wire::RebuildSource| {
            let index = chunk_index(source.chunk_index)?;
            if segment.chunks.get(usize::from(index)).is_none_or(|chunk| chunk.cells == 0) {
                return Err(invalid(format!("chunk {index} cannot be a source: it does not exist or has no cells")));
            }
            let channel = peers.at(&source.address).map_err(|error| invalid(error.to_string()))?;
            Ok(Source::new(index, channel))
        };
        let is_original = |source: &&wire::RebuildSource| source.chunk_index == request.chunk_index;
        let (original, others): (Vec<_>, Vec<_>) = request.sources.iter().partition(is_original);
        if original.len() > 1 {
            return Err(invalid("the chunk to move is listed as a source more than once"));
        }
        Ok(Self {
            ordered_at: request.order.map_or(0, |order| order.record_version),
            segment: segment.id,
            layout,
            length_bytes: segment.length_bytes,
            chunk_index: rebuilt,
            original: original.into_iter().map(source).next().transpose()?,
            sources: others.into_iter().map(source).collect::<Result<_, _>>()?,
            bytes_per_second: request.bytes_per_second,
            token: request.token,
            commit: request.commit,
            trim,
            chunks: segment.chunks,
        })
    }
}
