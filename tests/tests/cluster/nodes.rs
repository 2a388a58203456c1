//! Failures, repair and administration of storage nodes.

mod dead_nodes;
mod devices;
mod drains;
mod full_nodes;
mod host_spread;
mod large_disks;
mod long_writers;
mod lost_targets;
mod node_events;
mod plans;
mod rebalance;
mod repairs;
mod short_absences;
mod slow_node;
mod space;
