//! Goal: unsupported or invalid operations fail with the matching errno or exit code.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::Path;
use std::process::Command;

use nix::errno::Errno;
use nix::sys::stat::{Mode, SFlag, mknod};

use cairn_proto::transport::ReservedAddress;
use cairn_tests::binary::cairn_binary;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, fuse};

#[track_caller]
fn assert_errno<T>(result: io::Result<T>, expected: Errno) {
    let error = result.err().expect("the call should fail");
    assert_eq!(error.raw_os_error().map(Errno::from_raw), Some(expected), "{error}");
}

#[test]
fn mount_rejects_unsupported_operations() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let mount = cluster.mount_path();
    let file = mount.join("file");
    fs::write(&file, "bytes").unwrap();
    assert_errno(File::open(mount.join("missing")), Errno::ENOENT);
    assert_errno(fs::metadata(mount.join("missing")), Errno::ENOENT);
    assert_errno(fs::remove_file(mount.join("missing")), Errno::ENOENT);
    assert_errno(fs::rename(mount.join("missing"), mount.join("other")), Errno::ENOENT);
    assert_errno(fs::create_dir(mount.join("folder")), Errno::EPERM);
    assert_errno(symlink("elsewhere", &file), Errno::EEXIST);
    assert_errno(fs::hard_link(&file, mount.join("hard")), Errno::EPERM);
    let fifo = mknod(&mount.join("fifo"), SFlag::S_IFIFO, Mode::S_IRUSR, 0);
    assert_eq!(fifo, Err(Errno::EPERM));
    assert_errno(File::options().write(true).create_new(true).open(&file), Errno::EEXIST);
    assert_errno(File::options().read(true).custom_flags(nix::libc::O_DIRECTORY).open(&file), Errno::ENOTDIR);
    assert_long_names(&mount);
    assert_eq!(fs::read_to_string(&file).unwrap(), "bytes");
    assert_eq!(fs::read_dir(&mount).unwrap().count(), 2, "a failed call left a directory entry");
}

fn assert_long_names(mount: &Path) {
    let longest = mount.join("n".repeat(255));
    fs::write(&longest, "fits").unwrap();
    assert_eq!(fs::read_to_string(&longest).unwrap(), "fits");
    let longer = mount.join("n".repeat(256));
    assert_errno(fs::write(&longer, "does not"), Errno::ENAMETOOLONG);
    assert_errno(fs::metadata(&longer), Errno::ENAMETOOLONG);
    assert_errno(fs::rename(&longest, &longer), Errno::ENAMETOOLONG);
}

#[test]
fn exit_codes_identify_the_error() {
    let cluster = DevCluster::start(ClusterOptions::small());
    for command in [
        &["get", "missing", "-"][..],
        &["cat", "missing"],
        &["stat", "missing"],
        &["rm", "missing"],
        &["mv", "missing", "x"],
    ] {
        let response = cluster.run(command).expect_code(3);
        assert!(response.stderr.contains("missing"), "the error does not name the key: {response}");
        assert!(response.stdout.is_empty(), "errors should go to standard error: {response}");
    }
    let _ = cluster.run(&["put", "/no/such/file", "key"]).expect_code(1);
    let _ = cluster.run(&["no-such-command"]).expect_code(2);
    let _ = cluster.run(&["put", "/dev/null", &"k".repeat(1025)]).expect_code(2);
    let _ = cluster.run(&["put", "/dev/null", ""]).expect_code(2);
    assert!(cluster.run(&["ls"]).expect_success().stdout.is_empty());
}

#[test]
fn commands_exit_with_6_without_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let unknown = cairn(&["ls"], directory.path()).expect_code(6);
    assert!(unknown.stderr.contains("--masters"), "the error does not suggest a next step: {unknown}");

    let reserved = ReservedAddress::on_loopback().unwrap();
    let dead_address = reserved.address().to_string();
    let commands = [&["ls"][..], &["status", "--json"], &["ready"], &["get", "key", "-"], &["put", "/dev/null", "key"]];
    // Runs the commands concurrently, because each retries until its timeout.
    std::thread::scope(|scope| {
        for command in commands {
            let arguments = [command, &["--masters", &dead_address]].concat();
            scope.spawn(|| {
                let unreachable = cairn(&{ arguments }, directory.path()).expect_code(6);
                assert!(
                    unreachable.stderr.contains(&dead_address),
                    "the error does not name the address: {unreachable}"
                );
            });
        }
    });
}

#[track_caller]
fn cairn(arguments: &[&str], directory: &Path) -> CommandOutput {
    let mut command = Command::new(cairn_binary());
    command.args(arguments).current_dir(directory).env_remove("CAIRN_MASTERS").env("HOME", directory);
    CommandOutput::run(&mut command, COMMAND_DEADLINE)
}
