//! The benchmark of a second pass over a data set, through a new mount with the same disk cache.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;
use std::time::Instant;

use cairn_tests::private_network::in_private_network;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, workload};
use nix::sys::signal::Signal;

use super::page_cache::drop_page_cache;

const FILE_MIB: u32 = 64;
const READ_BYTES: usize = 1 << 20;

/// Reads `files` files of 64 MiB from the local disk and through three mounts, and returns a Markdown table.
pub fn measure_disk_cache(files: u32) -> io::Result<String> {
    let mut table = Err(io::Error::other("cannot create a network namespace; run as root"));
    in_private_network(|| table = measure(files));
    table
}

fn measure(files: u32) -> io::Result<String> {
    let cluster = DevCluster::start(ClusterOptions::default().mounted());
    let (local, cache) = (cluster.scratch_dir("local"), cluster.scratch_dir("caches").join("cells"));
    let data = workload::random_bytes(1, (FILE_MIB as usize) << 20);
    for name in (0..files).map(|number| number.to_string()) {
        fs::write(local.join(&name), &data)?;
        fs::write(cluster.mount_path().join(&name), &data)?;
    }
    let mut lines = vec![
        "| pass | MiB/s | network bytes per byte |\n|---|---:|---:|".to_owned(),
        read_pass("local disk", &local, files, &data)?,
        read_pass("without a disk cache", cluster.mount("plain").path(), files, &data)?,
    ];
    let options = format!("cache_dir={},cache_dir_size={}MiB", cache.display(), 2 * files * FILE_MIB);
    for title in ["first", "second"] {
        let mut mount = cluster.mount_with(title, &["-o", &options]);
        lines.push(read_pass(title, mount.path(), files, &data)?);
        mount.process().signal(Signal::SIGTERM);
        assert!(mount.wait_end(COMMAND_DEADLINE).success(), "{}", mount.read_log());
    }
    Ok(lines.join("\n"))
}

/// Reads and verifies all files with an empty page cache, and returns a row of the table.
fn read_pass(title: &str, directory: &Path, files: u32, data: &[u8]) -> io::Result<String> {
    drop_page_cache().map_err(io::Error::other)?;
    let (before, start, mut buffer) = (network_mib()?, Instant::now(), vec![0_u8; READ_BYTES]);
    for path in (0..files).map(|number| directory.join(number.to_string())) {
        let mut reader = File::open(&path)?;
        for expected in data.chunks(READ_BYTES) {
            reader.read_exact(&mut buffer)?;
            if buffer != expected {
                return Err(io::Error::other(format!("DATA CORRUPTION: {} has wrong bytes", path.display())));
            }
        }
    }
    let (mib, seconds) = (f64::from(files * FILE_MIB), start.elapsed().as_secs_f64());
    Ok(format!("| {title} | {:.0} | {:.4} |", mib / seconds, (network_mib()? - before) / mib))
}

/// Returns all traffic in this thread's network, including that of the masters.
fn network_mib() -> io::Result<f64> {
    let counters = fs::read_to_string("/proc/thread-self/net/dev")?;
    let bytes = counters.split_once("lo:").and_then(|(_, rest)| rest.split_whitespace().next()?.parse::<f64>().ok());
    Ok(bytes.ok_or_else(|| io::Error::other("the kernel lists no loopback device"))? / f64::from(1 << 20))
}
