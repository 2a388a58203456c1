use cairn_proto::ids::SegmentId;
use cairn_proto::records::{ChunkPlace, Node};
use cairn_proto::wire::NodeState;
use futures_util::future::join_all;

use super::paged_list::{HasSegmentId, PagedList};
use crate::cluster::nodes::{Absence, NodeCommands, Nodes};
use crate::maintenance::inventory::{ListedChunk, cursor_before, list_page, list_range};

/// Number of chunks per listing request. At most one page per node is buffered.
const CHUNKS_PER_PAGE: u32 = 512;

/// The paginated chunk listings of all registered nodes.
pub(super) struct Inventories {
    orders: NodeCommands,
    pub(super) nodes: Vec<Inventory>,
    /// Nodes that were unresponsive at the start, or whose listing failed.
    pub(super) unresponsive: Vec<Node>,
}

/// The paginated chunk listing of one node.
pub(super) struct Inventory {
    pub(super) node: Node,
    pub(super) list: PagedList<ListedChunk>,
    continue_after: Option<SegmentId>,
}

impl HasSegmentId for ListedChunk {
    fn segment(&self) -> SegmentId {
        self.segment
    }
}

impl Inventory {
    pub(super) fn place(&self) -> ChunkPlace {
        ChunkPlace { node: self.node.id, incarnation: self.node.incarnation }
    }

    async fn fill(&mut self, orders: &NodeCommands) -> bool {
        if !self.list.needs_page() {
            return true;
        }
        match list_page(orders, &self.node, self.continue_after, CHUNKS_PER_PAGE).await {
            Ok(page) => {
                self.continue_after = page.continue_after;
                self.list.add(page.chunks, page.continue_after.is_some());
                true
            }
            Err(error) => {
                tracing::warn!(node = %self.node.name, %error, "fsck skips a node that cannot list its chunks");
                false
            }
        }
    }
}

impl Inventories {
    pub(super) fn begin(nodes: &Nodes) -> Self {
        let members = nodes.members_with_state();
        let registered = members.into_iter().filter(|(_, state)| *state != NodeState::Removed);
        let (answering, unresponsive): (Vec<Node>, Vec<Node>) =
            registered.map(|(member, _)| member.node).partition(|node| nodes.is_responsive(node.id));
        let inventory = |node| Inventory { node, list: PagedList::default(), continue_after: None };
        Self { orders: nodes.commands().clone(), nodes: answering.into_iter().map(inventory).collect(), unresponsive }
    }

    /// Fetches the next page from each node whose buffer is empty. A node that fails is skipped from then on.
    pub(super) async fn fill(&mut self) {
        let orders = &self.orders;
        let filled = join_all(self.nodes.iter_mut().map(|inventory| inventory.fill(orders))).await;
        let mut filled = filled.into_iter();
        let failed = self.nodes.extract_if(.., |_| !filled.next().unwrap_or(true));
        self.unresponsive.extend(failed.map(|inventory| inventory.node));
    }

    /// Lists a node's chunks of the segments `first` to `last` again. Returns `None` if the node does not respond.
    pub(super) async fn list_again(
        &self,
        node: &Node,
        first: SegmentId,
        last: SegmentId,
    ) -> Option<(Vec<ListedChunk>, Absence)> {
        list_range(&self.orders, node, cursor_before(first), Some(last), CHUNKS_PER_PAGE).await.ok()
    }
}
