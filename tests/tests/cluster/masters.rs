//! Failures and full disks of masters.

mod bad_blocks;
mod dead_masters;
mod faulty_disks;
mod full_masters;
