//! Finds the size of the pool in which a restored file will be stored.

use cairn_client::{Client, ClientError};
use cairn_proto::records::Pool;
use cairn_proto::wire::{GetStatusResponse, NodeState};

use crate::list::saved_rule::SavedRule;
use crate::scope::Scope;

/// The number of nodes in the pool of each prefix with a rule, in the order of the prefixes, after the default pool's.
#[derive(Debug)]
pub(super) struct PoolSizes(Vec<(String, usize)>);

impl PoolSizes {
    pub(super) async fn read(client: &Client, status: &GetStatusResponse) -> Result<Self, ClientError> {
        let nodes = || status.nodes.iter().filter(|node| node.state() != NodeState::Removed);
        let size = |pool: Pool| nodes().filter(|node| node.pool == pool.to_wire()).count();
        let rules = if status.pools.is_empty() { Vec::new() } else { SavedRule::read_all(client, &Scope::All).await? };
        let of_rules = rules.into_iter().map(|rule| (rule.prefix, size(rule.pool)));
        Ok(Self([(String::new(), size(Pool::DEFAULT))].into_iter().chain(of_rules).collect()))
    }

    pub(super) fn nodes_for(&self, key: &str) -> usize {
        self.0.iter().rfind(|(prefix, _)| key.starts_with(prefix)).expect("the first prefix is empty").1
    }
}
