//! Goal: if a master backup is damaged or a command is interrupted, the command either restores the right state or
//! fails with the cause, and a retry succeeds.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use cairn_tests::sample::sample_cases;
use cairn_tests::workload::{self, SourceFile};
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, tools, wait};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

const DEADLINE: Duration = Duration::from_mins(1);
const MASTER: &str = "master-1";
/// Covers the headers of a backup, which no checksum protects.
const HEADER_BYTES: usize = 300;

/// A cluster with one master, and a good backup of it.
struct BackupFixture {
    cluster: DevCluster,
    files: Vec<SourceFile>,
    listing: String,
    backup: PathBuf,
    config: PathBuf,
}

impl BackupFixture {
    fn new() -> Self {
        let cluster = DevCluster::start(ClusterOptions::small());
        let source = cluster.scratch_dir("source");
        let file = |bytes| workload::random_file(&source, &format!("file-{bytes}"), bytes, bytes);
        let files = Vec::from([1000, 4000, 300_000].map(file));
        for file in &files {
            cluster.run(&["put", text(&file.path)]).expect_success();
        }
        cluster.run(&["kv", "put", "key", "value"]).expect_success();
        let backup = cluster.scratch_dir("backup").join("masters");
        cluster.run(&["master", "backup", text(&backup)]).expect_success();
        let listing = cluster.run(&["ls", "-l"]).expect_success().text();
        let config = cluster.dir().join("config/master-1.toml");
        Self { cluster, files, listing, backup, config }
    }

    fn lose_master(&self) {
        self.cluster.kill(MASTER);
        fs::remove_dir_all(self.cluster.data(MASTER)).unwrap();
    }

    fn restore_command<'a>(&'a self, backup: &'a Path) -> [&'a str; 5] {
        ["master", "restore", "--config", text(&self.config), text(backup)]
    }

    fn restore(&self, backup: &Path) -> CommandOutput {
        self.cluster.run(&self.restore_command(backup))
    }

    /// Starts the restored master, checks its state, and deletes its data again.
    fn assert_restored(&self) {
        self.cluster.dev_start(MASTER).expect_success();
        assert_eq!(self.cluster.run(&["kv", "get", "key"]).expect_success().text().trim_end(), "value");
        assert_eq!(self.cluster.run(&["ls", "-l"]).expect_success().text(), self.listing);
        for file in &self.files {
            tools::assert_get_matches(&self.cluster, file);
        }
        let status: Value = self.cluster.run(&["status", "--json"]).expect_success().json();
        assert!(status["older_state"]["cause"].as_str().is_some_and(|cause| cause.contains("backup")), "{status}");
        self.lose_master();
    }

    /// Starts a command and kills it when `moment` returns.
    fn interrupt(&self, arguments: &[&str], moment: impl FnOnce()) {
        let mut command = self.cluster.cairn(arguments);
        command.env("TMPDIR", self.cluster.scratch_dir("tmp")).stdout(Stdio::null()).stderr(Stdio::null());
        let mut child = command.spawn().unwrap();
        moment();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    /// Checks that an interrupted restore either finished, or prevents a start and can be repeated.
    fn assert_restore_resumes(&self) {
        let dir = self.cluster.data(MASTER);
        let has_identity = dir.join("identity.toml").exists();
        let is_finished = has_identity && !dir.join("restoring").exists();
        if has_identity && !is_finished {
            let refused = self.cluster.run(&["master", "--config", text(&self.config)]).expect_code(1);
            assert!(refused.stderr.contains("restore did not finish"), "{refused}");
        }
        if !is_finished {
            self.restore(&self.backup).expect_success();
        }
        self.assert_restored();
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn seeds(drawn: usize, all: u64) -> impl Iterator<Item = StdRng> {
    let seeds = sample_cases(drawn, &(0..all).collect::<Vec<_>>());
    seeds.into_iter().inspect(|seed| println!("case {seed}")).map(StdRng::seed_from_u64)
}

fn damage(good: &[u8], random: &mut StdRng) -> Vec<u8> {
    let mut bytes = good.to_vec();
    let range = if random.random_ratio(1, 4) { HEADER_BYTES } else { good.len() };
    let at = random.random_range(0..range);
    let end = good.len().min(at + random.random_range(1..=4096));
    match random.random_range(0..6) {
        0 => bytes.truncate(at),
        1 => bytes.truncate(good.len() - random.random_range(1..=8)),
        2 => bytes[at..end].fill(0),
        3 => drop(bytes.drain(at..end)),
        _ => bytes[at] ^= 1 << random.random_range(0..8),
    }
    bytes
}

#[test]
fn damaged_backup_restores_correctly_or_reports_the_cause() {
    let fixture = BackupFixture::new();
    fixture.lose_master();
    let good = fs::read(&fixture.backup).unwrap();
    let damaged = fixture.backup.with_extension("damaged");
    for mut random in seeds(20, 1000) {
        fs::write(&damaged, damage(&good, &mut random)).unwrap();
        let verified = fixture.cluster.run(&["master", "verify", text(&damaged)]);
        let restored = fixture.restore(&damaged);
        assert_eq!(verified.code(), restored.code(), "{verified}\n{restored}");
        if restored.succeeded() {
            fixture.assert_restored();
            continue;
        }
        for failed in [verified, restored].map(|finished| finished.expect_code(1)) {
            let causes = ["is damaged: ", "is not a master backup", "it needs"];
            assert!(causes.iter().any(|cause| failed.stderr.contains(cause)), "{failed}");
        }
    }
    // The failed attempts have all used this directory.
    fixture.cluster.run(&["master", "verify", text(&fixture.backup)]).expect_success();
    fixture.restore(&fixture.backup).expect_success();
    fixture.assert_restored();
}

#[test]
#[ignore = "extends an_interrupted_recovery_prevents_a_start_and_can_be_repeated"]
fn backup_and_restore_are_safe_to_interrupt() {
    let fixture = BackupFixture::new();
    let back_up = ["master", "backup", text(&fixture.backup)];
    let took = fixture.cluster.run(&back_up).expect_success().elapsed;
    for mut random in seeds(5, 100) {
        fixture.interrupt(&back_up, || wait::pause(took.mul_f64(random.random())));
        fixture.cluster.run(&["master", "verify", text(&fixture.backup)]).expect_success();
    }
    fixture.lose_master();

    // From here on the directory looks like a master's, but its state does not yet record the restore.
    let (restore, identity) =
        (fixture.restore_command(&fixture.backup), fixture.cluster.data(MASTER).join("identity.toml"));
    fixture.interrupt(&restore, || wait::until_true("the identity is written", DEADLINE, || identity.exists()));
    fixture.assert_restore_resumes();

    let took = fixture.restore(&fixture.backup).expect_success().elapsed;
    fs::remove_dir_all(fixture.cluster.data(MASTER)).unwrap();
    for mut random in seeds(1, 50) {
        fixture.interrupt(&restore, || wait::pause(took.mul_f64(random.random())));
        fixture.assert_restore_resumes();
    }
}

#[test]
fn an_interrupted_recovery_prevents_a_start_and_can_be_repeated() {
    let cluster = DevCluster::start(ClusterOptions::small().masters(3));
    for name in cluster.master_names() {
        cluster.kill(&name);
    }
    let config = cluster.dir().join("config/master-1.toml");
    let recover = ["master", "recover", "--config", text(&config), "--yes"];
    let mut child = cluster.cairn(&recover).stdout(Stdio::null()).spawn().unwrap();
    // The election that follows the marker takes at least 400 ms.
    let has_begun = wait::within(DEADLINE, || cluster.data(MASTER).join("recovering").exists().then_some(()));
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(has_begun.is_some());

    let refused = cluster.run(&["master", "--config", text(&config)]).expect_code(1);
    assert!(refused.stderr.contains("recover did not finish"), "{refused}");
    cluster.run(&recover).expect_success();
    cluster.dev_start(MASTER).expect_success();
    wait::until_true("the master reports outdated metadata", DEADLINE, || {
        cluster.run(&["ready"]).stderr.contains("metadata is outdated")
    });
}

#[test]
fn a_new_cluster_does_not_replace_the_backup_of_the_lost_one() {
    let backed_up = BackupFixture::new();
    let good = fs::read(&backed_up.backup).unwrap();
    backed_up.lose_master();
    backed_up.cluster.dev_start(MASTER).expect_success();
    let refused = backed_up.cluster.run(&["master", "backup", text(&backed_up.backup)]).expect_code(1);
    assert!(refused.stderr.contains("another cluster") && fs::read(&backed_up.backup).unwrap() == good, "{refused}");
}
