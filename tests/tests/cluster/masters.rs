//! Failures and full disks of masters.

mod bad_blocks;
mod dead_masters;
mod failover_during_jobs;
mod faulty_disks;
mod full_masters;
mod many_clients;
