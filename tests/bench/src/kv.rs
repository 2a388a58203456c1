//! The key-value benchmark, which runs the same workload against Cairn and etcd.

mod cairn_client;
mod cluster;
mod comparison;
mod entry;
mod error;
mod etcd_client;
mod etcd_codec;
mod etcd_members;
mod load;
mod measurement;
mod options;
mod report;
mod service_client;
mod tokens;
mod worker;

pub use comparison::compare_kv;
pub use error::KvError;
pub use measurement::Measurement;
pub use options::KvOptions;
pub use report::KvReport;
