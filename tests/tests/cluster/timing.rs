//! Tests with time limits. They tolerate each other but not a busy machine, so they run last, two at a time.

mod cut_off_gateway;
mod killed_masters;
mod master_failover;
mod master_membership;
mod stopped_master;
