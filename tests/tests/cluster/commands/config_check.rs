//! Goal: `cairn config check` rejects the same files as a starting daemon, for the same reasons.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use cairn_tests::CommandOutput;
use cairn_tests::binary::cairn_binary;
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(20);
const NODE: &str = "name = 'n'\ndir = 'data'\nlisten = '127.0.0.1:0'\nmasters = ['127.0.0.1:1']";
const MASTER: &str = "id = 1\nname = 'm'\ndir = 'data'\nlisten = '127.0.0.1:0'\njoin = ['127.0.0.1:1']";

/// A working directory for commands, with credentials in its `security` subdirectory.
struct Host(TempDir);

impl Host {
    fn new() -> Self {
        let host = Self(tempfile::tempdir().unwrap());
        host.run(&["security", "init", "security"]).expect_success();
        host
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(cairn_binary());
        command.args(arguments).current_dir(self.0.path());
        command
    }

    #[track_caller]
    fn run(&self, arguments: &[&str]) -> CommandOutput {
        CommandOutput::run(&mut self.command(arguments), DEADLINE)
    }

    /// Writes `base` to `file.toml`, with the lines of `changes` added or substituted, and runs `cairn config check`.
    #[track_caller]
    fn check(&self, base: &str, changes: &str) -> CommandOutput {
        let is_kept = |line: &&str| changes.lines().all(|change| change.split(' ').next() != line.split(' ').next());
        let lines: Vec<&str> = base.lines().filter(is_kept).chain(changes.lines()).collect();
        fs::write(self.path("file.toml"), lines.join("\n")).unwrap();
        self.run(&["config", "check", "file.toml"])
    }
}

#[test]
fn check_and_start_refuse_the_same_files() {
    let host = Host::new();
    let common_cases = [
        ("http = '127.0.0.1'", "host:port"),
        ("http = '0.0.0.0:0'", "public_http"),
        ("listen = '127.0.0.1:1'\nhttp = '127.0.0.1:1'", "same port"),
        ("listen = '192.0.2.1:1'\ninsecure = true", "address of this host"),
        ("listen = '0.0.0.0:0'\npublic_http = true", "--insecure"),
        ("credentials = 'absent.pem'", "absent.pem"),
        ("dir = 'file.toml/data'", "not a directory"),
    ];
    let node_cases = [
        ("credentials = 'security/master.pem'", "master.pem"),
        ("advertise = '127.0.0.1'", "host:port"),
        ("masters = ['7001']", "host:port"),
        ("limit = 500", "500GiB"),
        ("planned_stop = '10M'", "10m or 10months?"),
        ("scrub_period = '0s'", "without pause"),
    ];
    let master_cases = [
        ("credentials = 'security/node.pem'", "node.pem"),
        ("address = '127.0.0.1'", "host:port"),
        ("timing.repair_grace = '10M'", "10m or 10months?"),
    ];
    for (daemon, base, cases) in [("node", NODE, &node_cases[..]), ("master", MASTER, &master_cases[..])] {
        host.check(base, "").expect_success();
        for (changes, cause) in cases.iter().chain(&common_cases) {
            let checked = host.check(base, changes).expect_failure();
            let started = host.run(&[daemon, "--config", "file.toml"]);
            assert!(
                checked.stderr.contains(cause) && started.stderr.contains(cause),
                "{changes}\n{checked}\n{started}"
            );
            assert_eq!(checked.code(), started.code(), "{changes}");
            assert!(!host.path("data").exists(), "{changes}: the {daemon} created its directory");
        }
    }
}

#[test]
fn public_http_or_insecure_allows_http_outside_loopback() {
    let host = Host::new();
    for (daemon, base) in [("node", NODE), ("master", MASTER)] {
        for setting in ["public_http", "insecure"] {
            let changes = format!("credentials = 'security/{daemon}.pem'\nhttp = '0.0.0.0:0'\n{setting} = true");
            host.check(base, &changes).expect_success();
        }
    }
}

#[test]
fn check_applies_the_environment() {
    let host = Host::new();
    host.check(NODE, "").expect_success();
    let mut check = host.command(&["config", "check", "file.toml"]);
    let refused = CommandOutput::run(check.env("CAIRN_NODE_LIMIT", "500"), DEADLINE).expect_code(2);
    assert!(refused.stderr.contains("CAIRN_NODE_LIMIT") && refused.stderr.contains("500GiB"), "{refused}");
}

#[test]
fn check_reads_the_access_key_of_a_client() {
    let host = Host::new();
    host.check("", "access_key = 'security/administrator.pem'").expect_success();
    let refused = host.check("", "access_key = 'absent.pem'").expect_code(2);
    assert!(refused.stderr.contains("absent.pem"), "{refused}");
}

#[test]
fn no_error_repeats_a_secret() {
    let (host, key) = (Host::new(), "5ec2e7".repeat(11)[..64].to_owned());
    let (server, gateway) = ("disks = ['disk']", "masters = 'a:1'\nlisten = '127.0.0.1:0'");
    let assert_hidden = |output: CommandOutput, cause: &str| {
        let output = output.expect_failure();
        assert!(output.stderr.contains(cause) && !output.stderr.contains("5ec2e7"), "{cause}\n{output}");
    };
    for (base, changes, cause) in [
        (server, "encryption_key = 'KEY'", "that encryption_key names"),
        (server, "encryption_key = 'word-5ec2e7'", "that encryption_key names"),
        (server, "encryption_key = word-5ec2e7", "line 2"),
        (server, "encryption_key = '5ec2e7", "line 2"),
        (server, "secret_access_key = '5ec2e7'", "unknown field `secret_access_key`"),
        (server, "backup = 's3://5ec2e7'", "invalid type: string, expected"),
        (server, "master.backup = '5ec2e7'", "in `backup`"),
        (server, "hosts = 'me:5ec2e7@a'", "line 2"),
        (server, "KEY = 1", "unknown field"),
        (NODE, "credentials = 'KEY'", "<hidden>"),
        (MASTER, "join = 'http://me:5ec2e7@a:1'", "no valid host"),
        ("", "access_key = 'KEY'", "<hidden>"),
        (gateway, "public_url = 'https://me:5ec2e7@a'", "public_url"),
        (gateway, "keys = [{ id = 'app', secret_file = 'word-5ec2e7', all = [''] }]", "cannot use secret_file"),
    ] {
        assert_hidden(host.check(base, &changes.replace("KEY", &key)), cause);
    }
    assert_hidden(host.run(&["ls", "--masters", "http://me:5ec2e7@a:1"]), "no valid host");

    fs::write(host.path("vault.key"), "ab".repeat(32)).unwrap();
    let target = "endpoint = 'http://127.0.0.1:1'\naccess_key_id = 'a'\nsecret_access_key = '5ec2e7'";
    let list = |url| host.run(&["backup", "list", url, "--target-config", "vault.toml"]);
    for (more, cause) in [
        (format!("encryption_key = '{key}'"), "that encryption_key names"),
        ("encryption_key = 'vault.key'\nca_file = '5ec2e7'".to_owned(), "that ca_file names"),
    ] {
        fs::write(host.path("vault.toml"), format!("{target}\n{more}")).unwrap();
        assert_hidden(list("s3://vault"), cause);
    }
    assert_hidden(list("s3://vault?secret=5ec2e7"), "belong in --target-config");
}

#[test]
fn check_loads_what_a_scheduled_backup_needs() {
    let host = Host::new();
    let server = "disks = ['disk']\nbackup.target = 'files'\nbackup.target_config = 'key.toml'";
    fs::create_dir(host.path("files")).unwrap();
    fs::write(host.path("vault.key"), "ab".repeat(32)).unwrap();
    for (name, key) in [("key", "vault.key"), ("lost", "absent.key"), ("short", "key.toml")] {
        fs::write(host.path(&format!("{name}.toml")), format!("encryption_key = '{key}'")).unwrap();
    }
    host.check(server, "").expect_success();
    for (change, cause) in [
        ("backup.target = 'unmounted'", "mount its disk"),
        ("backup.target = 'vault.key'", "Not a directory"),
        ("backup.target = 's3://'", "s3://BUCKET/PREFIX"),
        ("backup.target = 's3://vault'", "missing field `endpoint`"),
        ("backup.target_config = 'absent.toml'", "absent.toml"),
        ("backup.target_config = 'lost.toml'", "that encryption_key names"),
        ("backup.target_config = 'short.toml'", "an encryption key needs"),
        ("backup.access_key = 'absent.pem'", "absent.pem"),
    ] {
        let refused = host.check(server, change).expect_failure();
        assert!(refused.stderr.contains(cause), "{refused}");
    }
}

#[test]
fn durations_that_protect_data_are_repeated_in_words() {
    let host = Host::new();
    let server = "disks = ['disk']\nbackup.target = 'security'";
    for (base, changes, words) in [
        (server, "backup.every = '10M'", "every 304 days"),
        (server, "backup.keep_for = '1min'", "kept for 1 minute"),
        (server, "backup.keep_for = '1m'", "no backup is deleted: the retention 1m is ambiguous; write 1min"),
        (server, "master.backup.every = '2m'", "backup.every is 2 minutes"),
        (MASTER, "history = '3m'", "history is 3 minutes"),
    ] {
        let checked = host.check(base, changes).expect_success();
        assert!(checked.stderr.contains(words), "{checked}");
    }
    let refused = host.check(server, "backup.keep_for = 'long'").expect_code(2);
    assert!(refused.stderr.contains("invalid backup.keep_for"), "{refused}");
}
