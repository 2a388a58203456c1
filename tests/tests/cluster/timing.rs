//! Tests of delays under faults. `.config/nextest.toml` keeps those with time limits apart from other tests.

mod host_reboots;
mod killed_masters;
mod master_failover;
mod master_membership;
mod rolling_upgrade;
mod slow_node;
mod stopped_master;
mod stopped_node;
mod wall_clocks;
