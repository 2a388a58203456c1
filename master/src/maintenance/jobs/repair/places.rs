//! Chooses the targets and sources of rebuilds.

use std::cell::{OnceCell, RefCell};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::SegmentId;
use cairn_proto::records::{Chunk, ChunkPlace, Node, Segment};
use rand::seq::SliceRandom;

use super::plan::Rebuild;
use crate::cluster::nodes::{CutLinks, Member, Nodes, PlaceState};
use crate::cluster::scheduler::{Candidate, RemainingPools, Score, choose, improves_spread, ranked};
use crate::state::State;
use crate::state::failure::StateError;

/// A registered node at its current place.
pub(super) struct Holder {
    pub(super) node: Node,
    state: PlaceState,
    domains: Candidate,
    is_slow: bool,
}

/// A cache of the node table for one command or request, which looks up the same nodes for many segments.
pub(super) struct Places<'a> {
    nodes: &'a Nodes,
    grace: Duration,
    score: Score,
    holders: RefCell<HashMap<ChunkPlace, Option<Rc<Holder>>>>,
    /// The writable nodes, in order of preference.
    targets: OnceCell<RefCell<Vec<Candidate>>>,
    remaining: OnceCell<RemainingPools>,
    cut_links: Arc<CutLinks>,
}

impl<'a> Places<'a> {
    pub(super) fn new(nodes: &'a Nodes, grace: Duration, score: Score) -> Self {
        let (holders, targets, remaining) = Default::default();
        Self { nodes, grace, score, holders, targets, remaining, cut_links: nodes.cut_links.get() }
    }

    fn holder(&self, place: ChunkPlace) -> Option<Rc<Holder>> {
        let look_up = || {
            let member = self.nodes.table().get(place.node).filter(|member| member.place() == place)?;
            let (state, domains) = (self.nodes.place_state(place, self.grace), member.existing_holder());
            Some(Rc::new(Holder { state, domains, is_slow: member.slow.is_some(), node: member.node }))
        };
        self.holders.borrow_mut().entry(place).or_insert_with(look_up).clone()
    }

    pub(super) fn state(&self, place: ChunkPlace) -> PlaceState {
        self.holder(place).map_or(PlaceState::Gone, |holder| holder.state)
    }

    pub(super) fn chunk_state(&self, segment: SegmentId, place: ChunkPlace) -> PlaceState {
        let is_absent = self.nodes.absent_chunks().has(segment, place);
        if is_absent { self.nodes.chunk_state(segment, place, self.grace) } else { self.state(place) }
    }

    /// Returns whether a drain recodes the segment, so that its chunks must not move.
    pub(super) fn awaits_recoding(&self, state: State<'_>, segment: &Segment) -> Result<bool, StateError> {
        let remaining = if let Some(known) = self.remaining.get() {
            known
        } else {
            let found = self.nodes.remaining(state)?;
            self.remaining.get_or_init(|| found)
        };
        let stored = segment.chunks.iter().filter(|chunk| chunk.cells > 0);
        let holders: Vec<_> = stored.filter_map(|chunk| self.holder(chunk.place?)).collect();
        let holders: Vec<&Candidate> = holders.iter().map(|holder| &holder.domains).collect();
        let (chunks, code) = (segment.chunks.len(), segment.layout.code as usize);
        Ok(remaining.conversion(chunks, code, &holders).is_some())
    }

    /// Chooses a target node in the segment's pool, spreading it over failure domains. A chunk that could stay
    /// where it is gets only a target that improves the spread. Ties are random, unless the chunk `shares_target`
    /// with the previous ones.
    pub(super) fn choose_target(
        &self,
        segment: &Segment,
        chunk: usize,
        excluded: &[ChunkPlace],
        shares_target: bool,
    ) -> Option<ChunkPlace> {
        let rank = || ranked(&self.nodes.candidates().0, self.score, &mut rand::rng()).into_iter().cloned().collect();
        let mut targets = self.targets.get_or_init(|| RefCell::new(rank())).borrow_mut();
        // A node with a new incarnation no longer has a chunk of the segment, so it is eligible again.
        let excluded: Vec<_> = excluded.iter().filter_map(|place| Some(self.holder(*place)?.node.id)).collect();
        let (bytes, code) = (segment.chunks[chunk].length_bytes, segment.layout.code as usize);
        let pool = self.nodes.pool_of(segment)?;
        let mut free: Vec<_> = targets
            .iter()
            .filter(|to| to.pool == pool && to.fits_chunk(bytes) && !excluded.contains(&to.node))
            .collect();
        let others = segment.chunks.iter().enumerate().filter(|(index, other)| *index != chunk && other.cells > 0);
        let mut kept: Vec<_> = others.filter_map(|(_, other)| self.holder(other.place?)).collect();
        kept.retain(|holder| !matches!(holder.state, PlaceState::Leaving | PlaceState::Gone));
        let kept: Vec<&Candidate> = kept.iter().map(|holder| &holder.domains).collect();
        if let Some(place) = segment.chunks[chunk].place
            && self.chunk_state(segment.id, place) == PlaceState::Present
        {
            let (from, kept) = (self.holder(place)?, kept.iter().copied().cloned().collect::<Vec<_>>());
            free.retain(|to| improves_spread(&kept, &from.domains, to, code));
        }
        // If no node reaches the sources, any may try, because the link may work again.
        if !self.cut_links.is_empty() && free.iter().any(|to| self.reaches_sources(to, segment, chunk)) {
            free.retain(|to| self.reaches_sources(to, segment, chunk));
        }
        if !shares_target {
            free = ranked(free, self.score, &mut rand::rng());
        }
        let node = choose(&kept, &free, 1, code).first()?.node;
        targets.iter_mut().find(|target| target.node == node)?.fill(bytes);
        self.nodes.table().look(node, Member::place)
    }

    /// Returns true if `target` reaches the chunk itself, or enough others to rebuild it.
    fn reaches_sources(&self, target: &Candidate, segment: &Segment, chunk: usize) -> bool {
        let Some(from) = self.nodes.table().look(target.node, |member| member.node.address.clone()) else {
            return false;
        };
        let is_reached = |chunk: &Chunk| {
            let place =
                chunk.place.filter(|place| chunk.cells > 0 && !self.nodes.absent_chunks().has(segment.id, *place));
            let holder = place.and_then(|place| self.holder(place));
            holder.is_some_and(|it| it.state.is_readable() && self.cut_links.reaches(&from, &it.node.address))
        };
        let needed = segment.chunks.iter().take(segment.layout.data as usize).filter(|chunk| chunk.cells > 0).count();
        is_reached(&segment.chunks[chunk]) || segment.chunks.iter().filter(|chunk| is_reached(chunk)).count() >= needed
    }

    /// Returns the readable chunks and their nodes, in order of preference: the chunk itself if it is being moved, then
    /// fast nodes near the target, and last those that the target cannot reach. Ties are broken randomly to spread the
    /// read load.
    pub(super) fn sources(&self, rebuild: &Rebuild) -> Vec<(usize, Rc<Holder>)> {
        let mut sources: Vec<_> = (rebuild.segment.chunks.iter().enumerate())
            .filter(|(_, chunk)| chunk.cells > 0)
            .filter_map(|(index, chunk)| Some((index, chunk.place?)))
            .filter(|(_, place)| {
                *place != rebuild.target && !self.nodes.absent_chunks().has(rebuild.segment.id, *place)
            })
            .filter_map(|(index, place)| Some((index, self.holder(place)?)))
            .filter(|(_, holder)| holder.state.is_readable())
            .collect();
        sources.shuffle(&mut rand::rng());
        let target = self.holder(rebuild.target);
        let shared = |holder: &Holder| {
            let wanted = target.iter().flat_map(|target| &target.domains.locality);
            holder.domains.locality.iter().zip(wanted).take_while(|(own, wanted)| own == wanted).count()
        };
        let is_cut = |holder: &Holder| {
            target.as_ref().is_some_and(|target| !self.cut_links.reaches(&target.node.address, &holder.node.address))
        };
        // A node tries to copy a chunk before it rebuilds it, whatever the order.
        if sources.iter().filter(|(_, holder)| !is_cut(holder)).count() >= rebuild.segment.layout.data as usize {
            sources.retain(|(chunk, holder)| *chunk != rebuild.chunk || !is_cut(holder));
        }
        sources.sort_by_key(|(chunk, it)| (is_cut(it), *chunk != rebuild.chunk, it.is_slow, Reverse(shared(it))));
        sources
    }
}
