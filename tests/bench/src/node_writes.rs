//! The benchmark of what a write costs the nodes, in bytes and in syncs, on disks that report 16 TB.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{io, thread};

use bytes::Bytes;
use cairn_codec::{CellId, CellMark, Frame};
use cairn_node::FatalSignal;
use cairn_node::store::{Store, StoreOptions, Tally, Target};
use cairn_proto::ids::{SegmentId, SessionId, TransactionId};
use cairn_tests::process::Process;
use cairn_tests::small_disk::SmallDisk;
use cairn_tests::{ClusterOptions, DevCluster, wait, workload};
use nix::sys::signal::Signal;

use super::tables::{TablesError, store_options};

/// The size that the tmpfs reports, of which each of six nodes gets over 16 TB.
const DISK_BYTES: u64 = 102 << 40;
/// The user data of one measurement.
const TOTAL_MIB: u32 = 512;
/// The share of tables of the crowded store. It is so small that nearly every byte is merged, which is the worst case.
const CROWDED_TABLES: u64 = 4;
/// Time for the flushes and compactions that follow the writes.
const SETTLE_TIME: Duration = Duration::from_secs(8);
const DEADLINE: Duration = Duration::from_mins(1);

/// Measures the cost of writes in layout 4+2, and returns a Markdown table. Needs root, `strace` and 2 GiB of memory.
pub fn measure_node_writes() -> Result<String, TablesError> {
    let root = tempfile::tempdir()?;
    let (dir, _disk) = (root.path(), SmallDisk::new(root.path(), DISK_BYTES));
    let mut lines = vec!["| figure | measured | required | aim |\n|---|---:|---:|---:|".to_owned()];
    for mib in [8, 64] {
        let (fresh, crowded) = (cluster_cost(dir, mib)?, crowded_cost(dir, mib)?);
        lines.push(format!("| node bytes per user byte, files of {mib} MiB, 16 TB | {fresh:.2} | 2.0 | 1.6 |"));
        lines.push(format!(
            "| the same with merges, one store with {CROWDED_TABLES} tables | {crowded:.2} | 3.2 | 2.0 |"
        ));
    }
    let syncs = syncs_per_file(dir)?;
    lines.push(format!("| syncs per node and file of 1 MiB, 16 writers, 10 ms per sync | {syncs:.2} | 2 | 1 |"));
    Ok(lines.join("\n"))
}

fn start_cluster(dir: &Path) -> DevCluster {
    DevCluster::start(ClusterOptions::one_master().mounted().inside(dir))
}

fn cluster_cost(dir: &Path, file_mib: u32) -> io::Result<f64> {
    let cluster = start_cluster(dir);
    let written =
        || cluster.node_names().iter().map(|node| written_mib(cluster.process(node))).sum::<io::Result<f64>>();
    let before = written()?;
    write_files(&cluster.mount_path(), 8, file_mib)?;
    wait::pause(SETTLE_TIME);
    Ok((written()? - before) / f64::from(TOTAL_MIB))
}

/// Writes one chunk of each file to a store in this process. The tables of real nodes would first need terabytes.
fn crowded_cost(dir: &Path, file_mib: u32) -> Result<f64, TablesError> {
    let (dir, me) = (tempfile::tempdir_in(dir)?, Process::new(std::process::id()));
    let mut options = StoreOptions { table_threshold_bytes: None, ..store_options(dir.path()) };
    options.shares.tables = CROWDED_TABLES;
    let (store, runtime) = (Store::open(&options, FatalSignal::new())?, tokio::runtime::Runtime::new()?);
    let _entered = runtime.enter();
    let (payload, before) = (workload::random_bytes(1, 64 << 10), written_mib(me)?);
    for number in 0..4 * TOTAL_MIB / file_mib {
        let transaction = TransactionId { session: SessionId(1), sequence: number.into() };
        let target = Target { segment: SegmentId::generate(), transaction, chunk_index: 0, attempt: 0 };
        let mut tally = Tally::EMPTY;
        for row in 0..4 * file_mib {
            let id = CellId { segment: *target.segment.as_bytes(), stripe: 0, row, chunk: 0 };
            let frame = Frame::from_payload(&id, &payload);
            tally.add(&CellMark::of(&frame));
            runtime.block_on(store.put(&target, vec![frame], || Ok(())))?;
        }
        runtime.block_on(store.seal(&target, Vec::new(), &tally, Bytes::new(), || Ok(())))?;
        while store.repack(&|_| true, &mut |segment, _, why| panic!("{segment} is damaged: {why}"))? {}
    }
    Ok(1.5 * (written_mib(me)? - before) / f64::from(TOTAL_MIB))
}

/// Delays and counts the syncs of all nodes with `strace`.
fn syncs_per_file(dir: &Path) -> io::Result<f64> {
    let (cluster, trace, messages) = (start_cluster(dir), dir.join("trace"), dir.join("messages"));
    let nodes = cluster.node_names();
    let mut command = Command::new("strace");
    command.args(["-f", "-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:delay_exit=10000", "-o"]);
    command.arg(&trace).args(nodes.iter().map(|node| format!("-p{}", cluster.process(node).id())));
    let mut tracer = command.stderr(File::create(&messages)?).spawn()?;
    wait::until_true("strace has attached", DEADLINE, || {
        fs::read_to_string(&messages).is_ok_and(|text| text.matches("attached with").count() == nodes.len())
    });
    let written = write_files(&cluster.mount_path(), 16, 1);
    Process::new(tracer.id()).signal(Signal::SIGINT);
    tracer.wait().and(written)?;
    let syncs = u32::try_from(fs::read_to_string(trace)?.matches("sync(").count() / nodes.len());
    Ok(f64::from(syncs.map_err(io::Error::other)?) / f64::from(TOTAL_MIB))
}

fn write_files(mount: &Path, writers: u32, file_mib: u32) -> io::Result<()> {
    let (data, files) = (workload::random_bytes(1, (file_mib as usize) << 20), TOTAL_MIB / file_mib / writers);
    let write = |writer| (0..files).try_for_each(|file| fs::write(mount.join(format!("{writer}-{file}")), &data));
    thread::scope(|scope| {
        let threads: Vec<_> = (0..writers).map(|writer| scope.spawn(move || write(writer))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("a writer panicked"))
    })
}

/// Returns the MiB that a process has passed to write calls. A tmpfs has no device counters.
fn written_mib(process: Process) -> io::Result<f64> {
    let counters = fs::read_to_string(format!("/proc/{}/io", process.id()))?;
    let bytes = counters.lines().find_map(|line| line.strip_prefix("wchar: ")?.parse::<f64>().ok());
    Ok(bytes.ok_or_else(|| io::Error::other("/proc/<pid>/io has no wchar field"))? / f64::from(1 << 20))
}
