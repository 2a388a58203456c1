//! Node administration: listing nodes, planning drains, retirements and removals, and changing a node's intended state.

mod background;
mod drain_plan;
mod locked_data;
mod manager;
mod node_walk;
mod pool_change;
mod removal;
mod retirement;
#[cfg(test)]
mod tests;

pub(crate) use drain_plan::{DrainPlan, DrainPlanner};
pub(crate) use manager::NodeAdministration;
pub(crate) use removal::{RemovalBlocker, RemovalCost};
