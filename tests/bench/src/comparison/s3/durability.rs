//! Evidence from `strace` that a server syncs an object before it responds to the PUT.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::Serialize;

use super::load::Load;
use super::row::ObjectSize;
use super::server::{S3System, Server};
use crate::comparison::sync_trace::{calls_within, has_sync, trace_daemons};
use crate::comparison::system::System;
use crate::comparison::system_error::SystemError;

const MASTERS: usize = 3;
/// Number of Cairn's nodes, and of MinIO's drives.
const STORES: usize = 6;

/// The syncs observed between the start of a PUT and its response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct PutSyncs {
    pub(super) system: S3System,
    pub(super) bytes: usize,
    /// The places that synced, such as `drives 6 of 6`.
    pub(super) synced: String,
    /// Whether these syncs make the object durable.
    pub(super) is_durable: bool,
}

/// Writes one object while the server's processes are traced.
pub(super) fn trace_put(server: &Server, load: &mut Load, work_directory: &Path) -> Result<PutSyncs, SystemError> {
    let output = work_directory.join(format!("trace-{}-{}", server.system, load.size.bytes()));
    let (window, traces) = trace_daemons(&server.daemons, &output, || {
        let start = strace_time();
        load.put_next(&mut load.client())?;
        Ok((start, strace_time()))
    })?;
    Ok(judge(server.system, load.size, &traces, window))
}

/// Returns the current time as `strace -ttt` prints it.
fn strace_time() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is set to a time before 1970").as_secs_f64()
}

fn judge(system: S3System, size: ObjectSize, traces: &BTreeMap<String, String>, window: (f64, f64)) -> PutSyncs {
    // Counts the daemons whose name begins with `name` and that synced a file whose path contains `path`.
    let count = |name: &str, path: &str| {
        let syncs = |trace: &str| {
            has_sync(&calls_within(trace, window).into_iter().filter(|call| call.contains(path)).collect::<Vec<_>>())
        };
        traces.iter().filter(|(daemon, trace)| daemon.starts_with(name) && syncs(trace)).count()
    };
    let (synced, is_durable) = match system {
        S3System::Cairn => {
            let (masters, nodes) = (count("master-", ""), count("node-", ""));
            let is_durable = masters > MASTERS / 2 && nodes >= System::Cairn.required_synced_nodes(size.bytes() as u64);
            (format!("masters {masters} of {MASTERS}, nodes {nodes} of {STORES}"), is_durable)
        }
        S3System::Minio | S3System::MinioCluster => {
            let drives: usize = (1..=STORES).map(|drive| count("minio", &format!("/drive-{drive}/"))).sum();
            (format!("drives {drives} of {STORES}"), drives == STORES)
        }
    };
    PutSyncs { system, bytes: size.bytes(), synced, is_durable }
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, ObjectSize, S3System, judge};

    fn sync(time: u32, drive: u32) -> String {
        format!("{time}.000000 fdatasync(7</minio/drive-{drive}/part.1>) = 0 <0.100000>\n")
    }

    #[test]
    fn minio_must_sync_every_drive_before_it_responds() {
        let with_last_sync_at = |time| {
            let trace = (1..=5).map(|drive| sync(11, drive)).chain([sync(time, 6)]).collect();
            judge(S3System::Minio, ObjectSize::Small, &BTreeMap::from([("minio".to_owned(), trace)]), (10.0, 12.0))
        };
        assert!(with_last_sync_at(11).is_durable);
        let late = with_last_sync_at(12);
        assert_eq!((late.is_durable, late.synced.as_str()), (false, "drives 5 of 6"));
    }

    #[test]
    fn masters_suffice_only_for_inline_objects() {
        let is_durable = |size, masters: &[&str]| {
            let traces = masters.iter().map(|name| ((*name).to_owned(), sync(11, 1))).collect();
            judge(S3System::Cairn, size, &traces, (10.0, 12.0)).is_durable
        };
        assert!(is_durable(ObjectSize::Small, &["master-1", "master-3"]));
        assert!(!is_durable(ObjectSize::Small, &["master-1"]));
        assert!(!is_durable(ObjectSize::Medium, &["master-1", "master-3"]));
    }
}
