//! A placement rule, which the header of a list records.

use cairn_client::{Client, ClientError};
use cairn_proto::records::Pool;
use cairn_proto::wire::PlacementRule;
use serde::{Deserialize, Serialize};

use crate::scope::Scope;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedRule {
    pub(crate) prefix: String,
    pub(crate) pool: Pool,
    pub(crate) period_ms: u64,
    pub(crate) only: bool,
}

impl SavedRule {
    /// Returns the rules for the keys in `scope`, in the order of their prefixes.
    pub(crate) async fn read_all(client: &Client, scope: &Scope) -> Result<Vec<Self>, ClientError> {
        let save = |PlacementRule { prefix, pool, period_ms, only }| {
            let pool = Pool::from_wire(&pool).map_err(|error| ClientError::protocol("master", error))?;
            Ok(Self { prefix, pool, period_ms, only })
        };
        client.placement_rules_for(scope.start()).await?.into_iter().map(save).collect()
    }

    pub(crate) fn scope(&self) -> Scope {
        Scope::Prefix(self.prefix.clone())
    }

    pub(crate) fn to_wire(&self) -> PlacementRule {
        let Self { ref prefix, pool, period_ms, only } = *self;
        PlacementRule { prefix: prefix.clone(), pool: pool.to_string(), period_ms, only }
    }
}
