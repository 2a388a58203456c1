//! Benchmarks of mounts, S3, the key-value service, repair, heartbeats, the history, and many keys and tables.

mod comparison;
mod cpu_time;
mod heartbeats;
mod history;
mod keys;
mod kv;
mod latencies;
mod memory_mount;
mod node_writes;
mod output;
mod repair;
mod round_trips;
mod scale;
mod scratch;
mod simulated_files;
mod simulated_node;
mod spread;
mod tables;

pub use comparison::{
    ComparisonOptions, Machine, Report, ResourceUsage, Row, RowResult, RowResults, Unit, WorkloadSize,
};
pub use comparison::{RoundError, Suite, SyncProof, SyncProofs, System, SystemError, Verdict};
pub use comparison::{S3Measurement, S3Options, S3Report, S3Row, S3System, compare_s3};
pub use comparison::{clean_up_when_stdin_closes, compare, measure_disk_cache, run_in_directory};
pub use heartbeats::measure_heartbeats;
pub use heartbeats::{HeartbeatsError, HeartbeatsOptions, HeartbeatsReport, HeartbeatsResult};
pub use history::{HistoryBenchError, HistoryOptions, HistoryReport, measure_history};
pub use keys::{DirectoryResult, measure_directory};
pub use keys::{KeysError, KeysOptions, KeysReport, KeysResult, RequestResults, measure_keys};
pub use kv::{KvError, KvOptions, KvReport, Measurement, compare_kv};
pub use memory_mount::serve_memory_mount;
pub use node_writes::measure_node_writes;
pub use repair::{RepairError, RepairOptions, RepairReport, RepairResult, measure_repairs};
pub use round_trips::measure_round_trips;
pub use scale::{ScaleOptions, ScaleReport, measure_scale};
pub use simulated_node::{SimulationError, simulate_nodes};
pub use spread::Spread;
pub use tables::{TablesError, TablesOptions, TablesResult, measure_tables};
