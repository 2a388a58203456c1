//! The soak test: a black-box check of real daemons, kernel mounts, the command line and S3 under faults.
//!
//! Worker processes run operations and record a history. The main process injects faults. After the run, pure functions
//! check the history against `fs/docs/reference/semantics.md`. `tests/DESIGN.md` describes the rules.

mod checker;
mod client;
mod clock;
mod cluster;
mod content;
mod disk_caches;
mod event;
mod fault_plan;
mod faults;
mod file_group;
mod final_checks;
mod finding;
mod gateway;
mod history;
mod host_loss;
mod open_files;
mod operations;
mod owned_tree;
mod planted_bugs;
mod point;
mod pools;
mod queue;
mod reader;
mod report;
mod run;
mod stalls;
mod tenant;
mod tenant_client;
mod testbed;
mod tree;
mod tree_client;
mod worker;
mod worker_process;
mod worker_state;
mod writer;

pub use cluster::ClusterKind;
pub use report::Report;
pub use run::{SoakOptions, run, run_on};
pub use worker_process::run_worker;
