//! Restricts wall clock reads to files that display times or handle user-supplied dates, because the wall clock can
//! jump.

use crate::SourceTree;

/// The forbidden call, split so that this file does not match it.
const WALL_CLOCK: &str = concat!("SystemTime::", "now");

/// Paths that may read the wall clock, for displayed times, file modification times, certificates, signatures, and the
/// early refusal of a past date.
const ALLOWED_PATHS: [&str; 17] = [
    "fs/client/src/blobs/put_options.rs",
    "fs/client/src/history/timeline.rs",
    "master/src/clock.rs",
    "fs/mount/src/fuse/adapter.rs",
    "fs/mount/src/filesystem/posix/attributes.rs",
    "fs/mount/src/filesystem/writing/session.rs",
    "fs/cli/src/",
    "fs/console/src/clock.rs",
    "fs/s3/src/daemon/declared.rs",
    "fs/s3/src/daemon/tls.rs",
    "fs/s3/src/objects/copy.rs",
    "fs/s3/src/store/write_plan.rs",
    "fs/s3/src/uploads/lifecycle.rs",
    "fs/s3/src/webhooks/endpoint.rs",
    "fs/undo/src/settings.rs",
    "proto/src/security/authority.rs",
    "tests/src/s3_client/signature.rs",
];

fn wall_clock_reads(tree: &SourceTree) -> Vec<String> {
    let files = tree.rust_files().filter(|file| !ALLOWED_PATHS.iter().any(|allowed| file.path.starts_with(allowed)));
    files
        .flat_map(|file| file.code_lines().map(move |(number, line)| (&file.path, number, line)))
        .filter(|(_, _, line)| line.contains(WALL_CLOCK))
        .map(|(path, number, _)| format!("{path}:{number}: reads the wall clock; use a monotonic clock"))
        .collect()
}

#[test]
fn wall_clock_is_read_only_in_allowed_files() {
    crate::assert_workspace_passes(wall_clock_reads);
}

#[test]
fn detects_wall_clock_read() {
    let line = format!("let late = {WALL_CLOCK}() > deadline;");
    crate::assert_violation(wall_clock_reads, "master/src/lease/decide.rs", &line);
    crate::assert_violation(wall_clock_reads, "node/src/store.rs", &line);
    crate::assert_allowed(wall_clock_reads, "fs/cli/src/commands/files/put/source.rs", &line);
}
