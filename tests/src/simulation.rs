//! Runs a group of masters in simulated time, with faults generated from a seed.
//!
//! The clock advances only when all tasks are idle, so elections and partitions cost only their processing time.
//! `DESIGN.md` explains which parts of a run the seed determines.

mod plan;
mod run;
#[cfg(test)]
mod tests;
mod worker;
mod world;

pub use plan::{Fault, Plan};
pub use run::{Failure, RunStats, run};
