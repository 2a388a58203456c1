//! Goal: `cairn server` starts on the disks in `formats/4` and later, and a mount uses their disk caches.

use std::fs;
use std::path::Path;
use std::process::Command;

use cairn_tests::binary::{cairn_binary, clusters_directory, other_binary};
use cairn_tests::tools::BULK_DEADLINE;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, ForegroundDaemon, Mount, http, wait};
use nix::sys::signal::Signal;

use super::bucket_samples::imported_access_key;
use super::samples::{ALL_COLUMNS, Samples, as_root_with_mounts};

const PREVIOUS_RELEASE: Samples = Samples(8);
const MASTER: &str = "127.0.0.1:7001";
const GATEWAY: &str = "127.0.0.1:9000";
const GATEWAY_HTTP: &str = "127.0.0.1:7092";
const MOUNT_HTTP: &str = "127.0.0.1:8000";
const CACHED_FILE: &str = "tree/9000001";

impl Samples {
    /// Starts the sample `server`, and checks its automatic backup, its files and its disk cache.
    pub(super) fn check_server(self) {
        with_host(self, |host| {
            let backup = fs::read_dir(host.join("disk2/backups")).unwrap().next().unwrap().unwrap().path();
            cairn(&["master", "verify", backup.to_str().unwrap()]).expect_success();
            with_site(self, host, &cairn_binary(), || {
                assert_eq!(cairn(&["master", "list"]).text().matches(" voter").count(), 3);
                self.assert_totals("server", cairn);
                let mount = mount(host);
                fs::read(mount.path().join(CACHED_FILE)).unwrap();
                let metrics =
                    wait::until("the metrics are served", COMMAND_DEADLINE, || http::get(MOUNT_HTTP, "/metrics"));
                let value = |name| metrics.body.lines().find_map(|line| line.strip_prefix(name)).unwrap();
                assert_ne!(value("cairn_disk_cache_hit_bytes_total "), "0");
                assert_eq!(value("cairn_disk_cache_damaged_cells_total "), "0");
                self.assert_tree(&mount, "server", ALL_COLUMNS);
                cairn(&["undelete", "tree/deleted"]).expect_success();
            });
        });
    }
}

#[test]
#[ignore = "needs another release"]
fn upgrade_and_downgrade_keep_files_and_history() {
    let other = other_binary();
    let contents = |round: usize| format!("round {round}\n").repeat(50_000);
    with_host(PREVIOUS_RELEASE, |host| {
        for (round, program) in [cairn_binary(), other, cairn_binary()].iter().enumerate() {
            with_site(PREVIOUS_RELEASE, host, program, || {
                let mount = mount(host);
                PREVIOUS_RELEASE.assert_tree(&mount, "server", ALL_COLUMNS);
                fs::create_dir(mount.path().join("new")).unwrap();
                fs::write(mount.path().join("new/file"), contents(round)).unwrap();
                fs::rename(mount.path().join("new"), mount.path().join("moved")).unwrap();
                cairn(&["snapshot", "create", &format!("round-{round}")]).expect_success();
                cairn(&["rm", "-r", "moved"]).expect_success();
                for earlier in 0..=round {
                    let read = cairn(&["cat", "moved/file", "--at", &format!("round-{earlier}")]).expect_success();
                    assert!(read.text() == contents(earlier), "snapshot {earlier} differs in round {round}");
                }
            });
        }
    });
}

fn with_host(samples: Samples, test: impl FnOnce(&Path) + Send) {
    as_root_with_mounts(|| {
        let host = tempfile::tempdir_in(clusters_directory()).unwrap();
        samples.unpack("server", host.path());
        test(host.path());
    });
}

/// Runs `test` while `program` serves the disks of the sample `server`, then checks its bucket.
fn with_site(samples: Samples, host: &Path, program: &Path, test: impl FnOnce()) {
    with_server(host, program, &["--config", "server.toml"], || {
        test();
        wait::until_true("the gateway is ready", COMMAND_DEADLINE, || {
            http::get(GATEWAY_HTTP, "/readyz").is_some_and(|response| response.status == 200)
        });
        samples.assert_site(imported_access_key(GATEWAY.parse().unwrap()), true);
    });
}

/// Runs `test` while `program` runs a server in the directory `host`, then checks all data.
pub(super) fn with_server(host: &Path, program: &Path, arguments: &[&str], test: impl FnOnce()) {
    let mut command = Command::new(program);
    command.arg("server").args(arguments).current_dir(host);
    let mut server = ForegroundDaemon::spawn_command(&mut command, &host.join("server.log"));
    let ready = cairn(&["ready", "--wait", "--redundant", "--accept-no-tolerance", "--timeout", "60s"]);
    assert!(ready.succeeded(), "{ready}\n{}", server.read_log());
    test();
    cairn(&["fsck", "--deep"]).expect_success();
    server.process().signal(Signal::SIGTERM);
    assert!(server.wait_for_exit(BULK_DEADLINE).success(), "{}", server.read_log());
}

fn mount(host: &Path) -> Mount {
    let options =
        format!("directories,cache_dir={},cache_dir_size=1GiB,http={MOUNT_HTTP}", host.join("cache").display());
    Mount::start(&host.join("mount"), MASTER, &["-o", &options], &host.join("mount.log"))
}

/// Runs a command against the server of [`with_server`].
pub(super) fn cairn(arguments: &[&str]) -> CommandOutput {
    CommandOutput::run(Command::new(cairn_binary()).args(arguments).env("CAIRN_MASTERS", MASTER), BULK_DEADLINE)
}
