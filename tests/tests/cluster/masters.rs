//! Failures and full disks of masters.

mod dead_masters;
mod failover_during_jobs;
mod full_masters;
