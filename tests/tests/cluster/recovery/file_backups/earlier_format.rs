//! Goal: a backup directory of an earlier version verifies, restores whole and can be continued.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use cairn_proto::ids::BlobId;
use cairn_tests::scale::Scale;
use cairn_tests::tools::BULK_DEADLINE;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, Machine, wait};

use super::site::{Site, assert_says, files_of, key, paths_in};

/// Lines of the long list, for each of the scale's small files.
const LINES_PER_SMALL_FILE: u64 = 40;
/// Memory that the long list may add to a run.
const ADDED_MEMORY_LIMIT_BYTES: u64 = 8 << 20;

#[test]
fn the_recorded_backup_verifies_restores_whole_and_is_continued() {
    let _machine = Machine::shared();
    let site = Site::small();
    let sample = std::path::absolute("formats/2/files").unwrap();
    fs::create_dir(&site.directory).unwrap();
    let mut unpack = Command::new("tar");
    unpack.arg("-xJf").arg(sample.with_extension("tar.xz")).arg("-C").arg(&site.directory);
    CommandOutput::run(&mut unpack, COMMAND_DEADLINE).expect_success();
    site.backup("verify", &[]).expect_success();
    assert_says(&site.backup("create", &["--keep", "1"]).expect_code(1), "may be of another cluster");

    site.backup("restore", &[]).expect_success();
    let (restored, mut attributes) = (site.cluster.scratch_dir("restored"), Vec::new());
    for (name, bytes) in site.contents() {
        let found = site.runtime.block_on(site.client.entry(&key(&name))).unwrap().unwrap().attributes;
        // The sample records the names that a mount shows.
        let name = name.replace('/', "%2F");
        let (length, mode, mtime) = (bytes.len(), found.mode, found.mtime_seconds);
        attributes.push(format!("{name}|{length}|{mode:o}|{}|{}|{mtime}\n", found.uid, found.gid));
        fs::write(restored.join(name), bytes).unwrap();
    }
    assert_eq!(attributes.concat(), fs::read_to_string(sample.with_extension("attributes")).unwrap());
    let mut check = Command::new("sha256sum");
    check.args(["--check", "--strict"]).arg(sample.with_extension("sha256")).current_dir(restored);
    CommandOutput::run(&mut check, COMMAND_DEADLINE).expect_success();

    site.backup("create", &["--keep", "1", "--switch-to", &site.cluster_id()]).expect_success();
    assert_eq!((site.lists().len(), site.copies().len()), (3, 10));
    site.backup("verify", &[]).expect_success();
    for path in [site.directory.join("blobs"), site.lists().remove(0)] {
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o077, 0, "{}", path.display());
    }
}

/// Rewrites a list in format 1, and adds `extra_lines` files whose blobs do not exist.
fn rewrite_in_format_1(list: &Path, extra_lines: u64) {
    let mut files = files_of(list);
    let mut output = BufWriter::new(File::create(list).unwrap());
    for file in &mut files {
        file.as_object_mut().unwrap().remove("layout");
        writeln!(output, "{file}").unwrap();
    }
    let (line, uuid) = (files[0].to_string(), files[0]["uuid"].as_str().unwrap());
    for _ in 0..extra_lines {
        writeln!(output, "{}", line.replace(uuid, &BlobId::generate().to_string())).unwrap();
    }
    output.flush().unwrap();
}

/// Runs `create --keep 1`, and returns the peak of its resident memory.
fn peak_bytes_of_create(site: &Site) -> u64 {
    let mut run = site.spawn("create", &["--keep", "1"]);
    let (status, mut peak_kib) = (format!("/proc/{}/status", run.process().id()), 0);
    let end = wait::until("the backup ends", BULK_DEADLINE, || {
        // The line is gone once the process has ended.
        let text = fs::read_to_string(&status).unwrap();
        if let Some(line) = text.lines().find_map(|line| line.strip_prefix("VmHWM:")) {
            peak_kib = line.trim_end_matches("kB").trim().parse().unwrap();
        }
        run.exit_status()
    });
    assert!(end.success(), "{}", run.read_log());
    peak_kib * 1024
}

#[test]
fn the_same_cluster_continues_a_directory_without_a_cluster_id_in_bounded_memory() {
    let _machine = Machine::shared();
    let mut site = Site::small();
    site.put("kept", b"kept");
    let mut peaks = Vec::new();
    for extra_lines in [10_000, 10_000 + LINES_PER_SMALL_FILE * Scale::from_environment().small_files] {
        site.directory.set_file_name(format!("files-{extra_lines}"));
        site.put("deleted", b"deleted");
        site.backup("create", &[]).expect_success();
        site.remove("deleted");
        rewrite_in_format_1(&site.lists()[0], extra_lines);
        for path in
            paths_in(&site.directory).iter().filter(|path| path.ends_with("cluster") || path.ends_with("readers"))
        {
            fs::remove_file(path).unwrap();
        }
        peaks.push(peak_bytes_of_create(&site));
        assert_eq!((site.lists().len(), site.copies().len()), (1, 1));
    }
    assert!(peaks[1] < peaks[0] + ADDED_MEMORY_LIMIT_BYTES, "peaks of {peaks:?} bytes");
}
