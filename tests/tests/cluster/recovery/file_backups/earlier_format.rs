//! Goal: a backup directory written by an earlier release can be verified, fully restored and used for new backups.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use cairn_proto::ids::BlobId;
use cairn_tests::scale::Scale;
use cairn_tests::tools::BULK_DEADLINE;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, wait};

use super::fixture::{Fixture, assert_stderr_contains, files_of, key, paths_in};

/// Lines in the long list per small file of the test scale.
const LINES_PER_SMALL_FILE: u64 = 40;
/// Memory that the long list may add to a run.
const ADDED_MEMORY_LIMIT_BYTES: u64 = 8 << 20;

#[test]
fn sample_backup_verifies_restores_and_accepts_new_backups() {
    let fixture = Fixture::small();
    let sample = std::path::absolute("formats/2/files").unwrap();
    fs::create_dir(&fixture.directory).unwrap();
    let mut unpack = Command::new("tar");
    unpack.arg("-xJf").arg(sample.with_extension("tar.xz")).arg("-C").arg(&fixture.directory);
    CommandOutput::run(&mut unpack, COMMAND_DEADLINE).expect_success();
    fixture.backup("verify", &[]).expect_success();
    assert_stderr_contains(&fixture.backup("create", &["--keep", "1"]).expect_code(1), "may belong to another cluster");

    fixture.backup("restore", &[]).expect_success();
    let (restored, mut attributes) = (fixture.cluster.scratch_dir("restored"), Vec::new());
    for (name, bytes) in fixture.contents() {
        let found = fixture.runtime.block_on(fixture.client.entry(&key(&name))).unwrap().unwrap().attributes;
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

    fixture.backup("create", &["--keep", "1", "--switch-to", &fixture.cluster_id()]).expect_success();
    assert_eq!((fixture.lists().len(), fixture.copies().len()), (3, 10));
    fixture.backup("verify", &[]).expect_success();
    for path in [fixture.directory.join("blobs"), fixture.lists().remove(0)] {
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
fn peak_bytes_of_create(fixture: &Fixture) -> u64 {
    let mut run = fixture.spawn("create", &["--keep", "1"]);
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
#[ignore = "extends sample_backup_verifies_restores_and_accepts_new_backups"]
fn format_1_directory_is_reused_in_bounded_memory() {
    let mut fixture = Fixture::small();
    fixture.put("kept", b"kept");
    let mut peaks = Vec::new();
    for extra_lines in [10_000, 10_000 + LINES_PER_SMALL_FILE * Scale::from_environment().small_files] {
        fixture.directory.set_file_name(format!("files-{extra_lines}"));
        fixture.put("deleted", b"deleted");
        fixture.backup("create", &[]).expect_success();
        fixture.remove("deleted");
        rewrite_in_format_1(&fixture.lists()[0], extra_lines);
        for path in
            paths_in(&fixture.directory).iter().filter(|path| path.ends_with("cluster") || path.ends_with("readers"))
        {
            fs::remove_file(path).unwrap();
        }
        peaks.push(peak_bytes_of_create(&fixture));
        assert_eq!((fixture.lists().len(), fixture.copies().len()), (1, 1));
    }
    assert!(peaks[1] < peaks[0] + ADDED_MEMORY_LIMIT_BYTES, "peaks of {peaks:?} bytes");
}
