//! Chooses the pools and layouts in which a new segment may be placed.

use cairn_codec::Layout;
use cairn_proto::records::{INLINE_DATA_LIMIT_BYTES, Key, Pool, wire_layout};
use cairn_proto::{Refusal, RefusalCause};

use super::OpenRequest;
use crate::cluster::nodes::Nodes;
use crate::cluster::scheduler::layout_of_pool;
use crate::state::State;
use crate::state::default_layouts::DefaultLayouts;
use crate::state::failure::{Failure, StateError};
use crate::state::key_rules::KeyRules;
use crate::state::placement::{Rule, supplied_blob};

/// A pool and a layout for a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Destination {
    pub pool: Pool,
    pub layout: Layout,
    pub need: Need,
}

/// The condition on which a destination is used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// Every chunk gets a node.
    AllChunks,
    /// The segment can be written now.
    EnoughChunks,
    /// The segment can be written, if necessary once deleted data or history has been freed.
    AnySpace,
}

/// The freedom to replace the layout that a request names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LayoutChange {
    Forbidden,
    /// The layout must stay for as long as it fits, because it was chosen or the file's data has it.
    IfTooWide,
    /// The layout was only the default when the file was written, and the file is too short to need chunks.
    Free,
}

impl LayoutChange {
    fn of(state: State<'_>, request: &OpenRequest) -> Result<Self, StateError> {
        let file = request.continued_file.filter(|file| file.may_change_layout);
        let Some((file, layout)) = file.zip(request.layout.as_ref().map(wire_layout)) else {
            return Ok(Self::Forbidden);
        };
        let is_short = file.size_bytes <= INLINE_DATA_LIMIT_BYTES as u64;
        let is_free = is_short && DefaultLayouts::read(state)?.includes(layout.data, layout.code);
        Ok(if is_free { Self::Free } else { Self::IfTooWide })
    }

    /// Returns the layout in a pool whose own is `current`. `count_nodes` counts the nodes that stay there.
    fn choose(self, wanted: Option<Layout>, current: Layout, count_nodes: impl FnOnce() -> usize) -> Layout {
        let keeps = |wanted: &Layout| match self {
            Self::Forbidden => true,
            Self::IfTooWide => wanted.chunks() <= current.chunks() || wanted.chunks() <= count_nodes(),
            Self::Free => (wanted.data(), wanted.code()) == (current.data(), current.code()),
        };
        wanted.filter(keeps).unwrap_or(current)
    }
}

/// The placement rule of a request's key, as of one view.
pub(super) struct KeyPlacement {
    rule: Option<Rule>,
    layout_change: LayoutChange,
    /// The prefix of the keys for which transactions that are opened in advance may be used.
    pub valid_prefix: String,
    pub index: u64,
}

impl KeyPlacement {
    /// Fails if the client could store contents where a rule forbids it.
    pub(super) fn read(state: State<'_>, request: &OpenRequest) -> Result<Self, Failure> {
        let (rules, key) = (KeyRules::read(&state)?, request.key.as_str());
        let rule = state.placement_of(&rules, supplied_key(state, key)?.as_ref().map_or(key, Key::as_str))?;
        let is_ahead = request.further > 0;
        if !request.follows_placement
            && (rule.as_ref().is_some_and(|rule| rule.is_only) || (is_ahead && rules.has_borders))
        {
            let why =
                format!("cannot write {key:?}: this client does not know placement rules with --only; upgrade it");
            return Err(Refusal::GroupRefused { why }.into());
        }
        let valid_prefix = if is_ahead { state.uniform_prefix(&rules, key)? } else { Some("") };
        let mixed = || Refusal::invalid(format!("cannot open transactions in advance for keys like {key:?}"));
        let (valid_prefix, index) = (valid_prefix.ok_or_else(mixed)?.to_owned(), state.0.applied_index());
        Ok(Self { rule, layout_change: LayoutChange::of(state, request)?, valid_prefix, index })
    }

    /// Returns whether the contents must not leave their pool, not even as inline data.
    pub(super) fn is_confined(&self) -> bool {
        self.rule.as_ref().is_some_and(|rule| rule.is_only)
    }

    /// Returns the destinations to try in order, and the last resort. `wanted` is the client's layout.
    pub(super) fn destinations(
        &self,
        nodes: &Nodes,
        wanted: Option<Layout>,
        default: Layout,
    ) -> Result<(Vec<Destination>, Destination), Refusal> {
        let layout = self.layout_change.choose(wanted, default, || nodes.staying_in(Pool::DEFAULT, &[]).len());
        let spill = Destination { pool: Pool::DEFAULT, layout, need: Need::AnySpace };
        let Some(rule) = self.rule.as_ref().filter(|rule| !rule.pool.is_default()) else {
            return Ok((Vec::new(), spill));
        };
        let (pool, staying) = (rule.pool, nodes.staying_in(rule.pool, &[]));
        let layout =
            layout_of_pool(&staying, &default).map(|own| self.layout_change.choose(wanted, own, || staying.len()));
        let own = layout.filter(|layout| layout.chunks() <= staying.len());
        let whole = |destination| Destination { need: Need::AllChunks, ..destination };
        match own.map(|layout| Destination { pool, layout, need: Need::EnoughChunks }) {
            Some(own) if rule.is_only => Ok((Vec::new(), own)),
            Some(own) => Ok((vec![whole(own), whole(spill), own], spill)),
            None if rule.is_only => {
                let (purpose, advice) = layout.map_or(("any redundancy".to_owned(), ""), |layout| {
                    (format!("layout {layout}"), ", or omit the layout")
                });
                Err(pool_is_full(rule, &format!("which has too few nodes for {purpose}; add disks to it{advice}")))
            }
            None => Ok((Vec::new(), spill)),
        }
    }

    /// Adds the rule to the error of a placement, if the rule has prevented a spill.
    pub(super) fn explain(&self, failure: Failure) -> Failure {
        let Some(rule) = self.rule.as_ref().filter(|rule| rule.is_only) else { return failure };
        match failure {
            Failure::Refused(Refusal::NoSpace { what }) => {
                pool_is_full(rule, &format!("where {what}; add disks to the pool, or delete and purge files in it"))
                    .into()
            }
            Failure::Refused(Refusal::TooFewNodes { needed, serving, missing }) => {
                let missing =
                    format!("{missing}; the placement rule for {:?} allows only pool {}", rule.prefix, rule.pool);
                Refusal::TooFewNodes { needed, serving, missing }.into()
            }
            other => other,
        }
    }
}

fn pool_is_full(rule: &Rule, details: &str) -> Refusal {
    RefusalCause::PoolIsFull.refusal(&format!(" {:?} allows only pool {}, {details}", rule.prefix, rule.pool))
}

/// Returns the key of the blob whose lost data is written under `key`, if that is such a key.
fn supplied_key(state: State<'_>, key: &str) -> Result<Option<Key>, StateError> {
    let Some(id) = supplied_blob(key) else { return Ok(None) };
    state.blob(id)?.map(|found| state.reported_key_of_blob(&found.record)).transpose()
}
