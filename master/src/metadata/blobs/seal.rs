use std::collections::HashSet;

use cairn_codec::Layout;
use cairn_proto::Refusal;
use cairn_proto::ids::SessionId;
use cairn_proto::records::Segment;
use cairn_proto::wire::NodeState;

use crate::state::State;
use crate::state::failure::Failure;
use crate::state::keys;
use crate::store::StoreSession;

/// Maximum length of a chunk. No device is that large, and the totals of status and repair add up these lengths.
const CHUNK_LIMIT_BYTES: u64 = 1 << 50;

/// Validates the segment that a commit seals.
///
/// Unless the segment has inline data, at most `allowed_holes` chunks may be missing. Each other chunk must be on a
/// distinct registered node whose incarnation has not changed. The records read here become conditions of the commit.
pub(super) fn check_sealed(
    session: &StoreSession,
    client: SessionId,
    segment: &Segment,
    layout: &Layout,
    allowed_holes: usize,
) -> Result<(), Failure> {
    if segment.transaction.session != client {
        return Err(Refusal::invalid(format!(
            "transaction {} does not belong to session {client}",
            segment.transaction
        ))
        .into());
    }
    if segment.uses != 0 || segment.length_bytes == 0 || segment.length_bytes > layout.largest_length_bytes() {
        let max = layout.largest_length_bytes();
        let why = format!("cannot seal segment: `uses` must be 0 and the length between 1 and {max}");
        return Err(Refusal::invalid(why).into());
    }
    if segment.contents.is_none() {
        check_chunks(segment, layout, allowed_holes)?;
    }
    let state = State(session);
    check_places(&state, segment)?;
    if state.exists(&keys::aborted(client, segment.id))? || state.exists(&keys::segment(segment.id))? {
        return Err(Refusal::invalid(format!(
            "cannot seal segment {}: it was aborted or is already sealed",
            segment.id
        ))
        .into());
    }
    Ok(())
}

fn check_chunks(segment: &Segment, layout: &Layout, allowed_holes: usize) -> Result<(), Refusal> {
    for (index, chunk) in segment.chunks.iter().enumerate() {
        if chunk.length_bytes > CHUNK_LIMIT_BYTES || chunk.cells > chunk.length_bytes {
            return Err(Refusal::invalid(format!("chunk {index} has an impossible length or number of cells")));
        }
        let expected = layout.chunk_size(segment.length_bytes, index);
        if chunk.cells < expected.cells || chunk.length_bytes < expected.length_bytes {
            return Err(Refusal::invalid(format!("chunk {index} has too few cells for the segment's length")));
        }
    }
    let holes = segment.chunks.iter().filter(|chunk| chunk.is_hole()).count();
    if holes > allowed_holes {
        return Err(Refusal::TooFewNodes {
            needed: (layout.chunks() - allowed_holes).to_string(),
            serving: (layout.chunks() - holes).to_string(),
            missing: format!("{holes} of the chunks could not be sealed"),
        });
    }
    Ok(())
}

fn check_places(state: &State<'_>, segment: &Segment) -> Result<(), Failure> {
    let mut nodes = HashSet::new();
    for place in segment.chunks.iter().filter_map(|chunk| chunk.place) {
        if !nodes.insert(place.node) {
            return Err(
                Refusal::invalid(format!("cannot seal segment: two of its chunks are on node {}", place.node)).into()
            );
        }
        let node = state
            .node(place.node)?
            .filter(|node| node.record.intended_state != NodeState::Removed)
            .ok_or_else(|| Refusal::invalid(format!("node {} is not registered", place.node)))?;
        if node.record.incarnation != place.incarnation {
            return Err(Refusal::WrongIncarnation { current: node.record.incarnation.to_string() }.into());
        }
    }
    Ok(())
}
