//! Tests with time limits, which need exclusive use of the machine. Tests start in name order, so keeping these in one
//! module means that the other tests have to drain only once.

mod host_reboots;
mod killed_masters;
mod master_failover;
mod master_membership;
mod rolling_upgrade;
mod slow_node;
mod stopped_master;
mod stopped_node;
mod wall_clocks;
