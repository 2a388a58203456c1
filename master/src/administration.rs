//! Node administration: listing nodes, planning drains and removals, and changing a node's intended state.

mod drain_plan;
mod manager;
mod removal;
#[cfg(test)]
mod tests;

pub use drain_plan::{DrainBlocker, DrainPlan, DrainPlanner};
pub use manager::NodeAdministration;
pub use removal::{RemovalBlocker, RemovalCost, compute_removal_cost};
