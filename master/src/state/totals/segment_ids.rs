//! Merges ordered lists of segment ids.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::Bytes;
use cairn_proto::ids::SegmentId;

use crate::state::State;
use crate::state::failure::StateError;

/// Calls `visit` once for each segment that is among `further`, or whose id ends a key under one of the `prefixes`.
pub(crate) fn each_listed_segment(
    state: State<'_>,
    prefixes: Vec<Bytes>,
    further: impl IntoIterator<Item = SegmentId>,
    mut visit: impl FnMut(SegmentId) -> Result<(), StateError>,
) -> Result<(), StateError> {
    let mut lists: Vec<_> = prefixes.into_iter().map(|prefix| state.ids_under(prefix)).collect();
    let mut heads: BinaryHeap<_> = further.into_iter().map(|id| Reverse((*id.as_bytes(), None))).collect();
    let (mut advancing, mut previous) = ((0..lists.len()).collect::<Vec<_>>(), None);
    loop {
        while let Some(list) = advancing.pop() {
            heads.extend(lists[list].next().transpose()?.map(|id| Reverse((id, Some(list)))));
        }
        let Some(Reverse((id, list))) = heads.pop() else { return Ok(()) };
        advancing.extend(list);
        if previous.replace(id) != Some(id) {
            visit(SegmentId::from_bytes(id))?;
        }
    }
}
