//! Node administration: listing nodes, planning drains and removals, and changing a node's intended state.

mod drain_plan;
mod listing;
mod manager;
mod removal;
mod telling;
#[cfg(test)]
mod tests;

pub use drain_plan::{DrainHindrance, DrainPlan, DrainPlanner};
pub use manager::NodeAdministration;
pub use removal::{RemovalCost, RemovalHindrance, take_removal_cost};
