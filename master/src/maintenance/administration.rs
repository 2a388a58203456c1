//! Node administration: listing nodes, planning drains and removals, and changing a node's intended state.

mod background;
mod drain_plan;
mod manager;
mod node_walk;
mod removal;
#[cfg(test)]
mod tests;

pub(crate) use drain_plan::{DrainPlan, DrainPlanner};
pub(crate) use manager::NodeAdministration;
pub(crate) use removal::{RemovalBlocker, RemovalCost};
