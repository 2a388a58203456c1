//! Benchmarks of the key-value service, repair, heartbeats, the history, round trips, node writes and large clusters.

mod cpu_time;
mod heartbeats;
mod history;
mod keys;
mod kv;
mod latencies;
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

pub use heartbeats::measure_heartbeats;
pub use heartbeats::{HeartbeatsError, HeartbeatsOptions, HeartbeatsReport, HeartbeatsResult};
pub use history::{HistoryBenchError, HistoryOptions, HistoryReport, measure_history};
pub use keys::{DirectoryResult, measure_directory, measure_queue, measure_search};
pub use keys::{KeysError, KeysOptions, KeysReport, KeysResult, RequestResults, measure_keys};
pub use kv::{KvError, KvOptions, KvReport, Measurement, compare_kv};
pub use node_writes::measure_node_writes;
pub use repair::{RepairError, RepairOptions, RepairReport, RepairResult, measure_repairs};
pub use round_trips::measure_round_trips;
pub use scale::{ScaleOptions, ScaleReport, measure_scale};
pub use simulated_node::{SimulationError, simulate_nodes};
pub use spread::Spread;
pub use tables::{TablesError, TablesOptions, TablesResult, measure_tables};
