//! Goal: after one bad block in any file of a master whose disk is 80 % full, reads and writes continue, the history
//! stays, and the master heals or names the command that heals it.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use cairn_proto::transport::ReservedAddress;
use cairn_tests::bad_blocks::BadBlocks;
use cairn_tests::bad_blocks::BlockFault::{self, FlippedBit, Unreadable};
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::sample::sample_cases;
use cairn_tests::small_disk::SmallDisk;
use cairn_tests::status::ClusterStatus;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, Mount, fuse, http, wait, workload};
use nix::sys::signal::Signal;

use crate::advice::{Operator, accept_metadata, add_master, grow_to_three_masters};
use Outcome::{Harmless, NeedsReplacement, Renewed};

const VICTIM: &str = "master-1";
const DISK_BYTES: u64 = 400 << 20;
/// Number of large values. They fill most of a table, and no background job reads them.
const VALUES: u64 = 4;
const STATE: &str = "state/0000000001";

/// A directory of the master, and a part of a file name in it.
type FileKind = (&'static str, &'static str);

const STATE_TABLE: FileKind = (STATE, ".sst");
const STATE_WAL: FileKind = (STATE, ".log");
const LOG_TABLE: FileKind = ("log", ".sst");
const JOURNAL: FileKind = ("log/journal", "0");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The master does not need the block.
    Harmless,
    /// The master replaces the file.
    Renewed,
    /// The master may have lost its vote or an entry, and must not start.
    NeedsReplacement,
}

const FILES: [(FileKind, Outcome); 15] = [
    (STATE_TABLE, Renewed),
    (STATE_WAL, Harmless),
    ((STATE, "MANIFEST"), Renewed),
    ((STATE, "CURRENT"), Renewed),
    ((STATE, "manifest.synced"), Renewed),
    ((STATE, "OPTIONS"), Harmless),
    ((STATE, "IDENTITY"), Harmless),
    (LOG_TABLE, Renewed),
    (JOURNAL, NeedsReplacement),
    (("log", "MANIFEST"), NeedsReplacement),
    (("log", "CURRENT"), NeedsReplacement),
    (("log", "manifest.synced"), NeedsReplacement),
    (("log", "OPTIONS"), Harmless),
    (("log", "IDENTITY"), Harmless),
    (("", "identity.toml"), NeedsReplacement),
];

#[test]
#[ignore = "extends leader_with_an_unreadable_table_steps_down_and_is_renewed"]
fn flipped_bit_in_each_file() {
    for (kind, outcome) in sample_cases(4, &FILES) {
        check_row(3, kind, FlippedBit, outcome);
    }
}

#[test]
#[ignore = "extends leader_with_an_unreadable_table_steps_down_and_is_renewed"]
fn unreadable_block_in_each_file() {
    for (kind, outcome) in sample_cases(4, &FILES) {
        check_row(3, kind, Unreadable, outcome);
    }
}

#[test]
fn leader_with_an_unreadable_table_steps_down_and_is_renewed() {
    check_row(3, STATE_TABLE, Unreadable, Renewed);
}

#[test]
fn single_master_rebuilds_its_log() {
    check_row(1, LOG_TABLE, FlippedBit, Renewed);
}

#[test]
#[ignore = "extends single_master_rebuilds_its_log"]
fn single_master_needs_no_write_ahead_log() {
    check_row(1, STATE_WAL, Unreadable, Harmless);
}

#[test]
#[ignore = "extends leader_with_an_unreadable_table_steps_down_and_is_renewed"]
fn follower_finds_damage_that_nothing_reads() {
    let mut fixture = Fixture::start(3);
    let file = fixture.restart_with_damage(STATE_TABLE, FlippedBit);
    fixture.elect("2");
    wait_until_deleted(&file);
    fixture.check_victim_serves();
}

#[test]
#[ignore = "extends leader_with_an_unreadable_table_steps_down_and_is_renewed"]
fn running_master_is_renewed_although_the_majority_needs_it() {
    let mut fixture = Fixture::start(3);
    fixture.cluster.kill("master-3");
    wait_until_deleted(&fixture.damage(LOG_TABLE, Unreadable));
    fixture.check_victim_serves();
}

#[test]
#[ignore = "extends leader_with_an_unreadable_table_steps_down_and_is_renewed"]
fn master_whose_write_reads_a_bad_block_is_renewed() {
    let mut fixture = Fixture::start(3);
    let file = fixture.restart_with_damage(STATE_TABLE, Unreadable);
    fixture.elect("2");
    for number in 0..VALUES {
        fixture.run(&["kv", "append", &number.to_string(), "\n"]).expect_success();
    }
    wait_until_deleted(&file);
    fixture.check_victim_serves();
}

#[test]
#[ignore = "extends leader_with_an_unreadable_table_steps_down_and_is_renewed"]
fn master_that_could_not_start_again_keeps_voting_and_names_its_replacement() {
    let mut fixture = Fixture::start(3);
    let operator = Operator::local(fixture.cluster.cairn(&[]));
    operator.store_files();
    fixture.elect("1");
    fixture.damage(("log", "MANIFEST"), Unreadable);
    let advice = operator.wait_for("master_damaged");
    wait::until_true("the damaged master steps down", COMMAND_DEADLINE, || !fixture.is_elected("1"));
    assert_eq!(fixture.run(&["ready", "--redundant"]).code(), Some(5));
    fixture.check_data();
    operator.follow(&advice, "cairn master remove", &[]);
    add_master(&mut fixture.cluster, &operator, &advice);
    operator.assert_healthy();
}

#[test]
#[ignore = "extends leader_with_an_unreadable_table_steps_down_and_is_renewed"]
fn single_master_keeps_its_damaged_state_and_names_the_restore() {
    if !fuse::is_usable() {
        return;
    }
    let mut fixture = Fixture::start(1);
    let operator = Operator::local(fixture.cluster.cairn(&[]));
    fixture.run(&["master", "backup", "backup"]).expect_success();
    let file = fixture.restart_with_damage(STATE_TABLE, Unreadable);
    fixture.elect("1");
    operator.store_files();
    assert!(!fixture.run(&["master", "backup", "backup"]).succeeded());
    let advice = operator.wait_for("metadata_damaged");
    advice.says("first copy the readable files out through a mount");
    let (root, masters) = (fixture.cluster.root().to_owned(), fixture.cluster.addresses().join(","));
    let mount = || Mount::start(&root.join("mount"), &masters, &[], &root.join("mount.log"));
    let first = mount();
    operator.run("mkdir saved; cp -a mount/* saved");
    drop(first);
    operator.run(&format!("! {}", advice.command("cairn master backup", &[("BACKUP", "backup")])));
    fixture.restart();
    operator.wait_for("metadata_damaged");
    assert!(!fixture.run(&["fsck"]).succeeded());
    fixture.run(&["put", "file", "new"]).expect_success();
    assert!(file.metadata().unwrap().nlink() > 0);

    fixture.cluster.kill(VICTIM);
    fs::remove_dir_all(&fixture.dir).unwrap();
    operator.follow(&advice, "cairn master restore", &[("FILE", "master-1.toml"), ("BACKUP", "backup")]);
    fixture.cluster.start(VICTIM);
    wait::until_true("the restored master is elected", COMMAND_DEADLINE, || fixture.is_elected("1"));
    fixture.check_values();
    accept_metadata(&operator);
    advice.says("copy the files back");
    let second = mount();
    operator.run("cp -a saved/* mount");
    drop(second);
    grow_to_three_masters(&mut fixture.cluster, &operator);
    operator.assert_healthy();
}

fn check_row(masters: u64, kind: FileKind, fault: BlockFault, outcome: Outcome) {
    println!("{kind:?}, {fault:?}: {outcome:?}");
    let mut fixture = Fixture::start(masters);
    let file = fixture.restart_with_damage(kind, fault);
    if outcome == NeedsReplacement {
        assert!(!fixture.cluster.wait_end(VICTIM).success());
        assert!(fixture.cluster.read_log(VICTIM).contains("cairn master remove"));
        fixture.wait_for_problem("masters_down", "cairn master remove");
        fixture.check_data();
        return;
    }
    fixture.elect("1");
    fixture.check_values();
    if outcome == Renewed {
        wait_until_deleted(&file);
    }
    fixture.check_victim_serves();
}

fn wait_until_deleted(file: &File) {
    wait::until_true("the damaged file is deleted", COMMAND_DEADLINE, || file.metadata().unwrap().nlink() == 0);
}

fn value(number: u64) -> String {
    workload::random_bytes(number, 60_000).iter().map(|byte| char::from(b'0' + byte % 64)).collect()
}

struct Fixture {
    // Unmounted before the cluster removes its directory.
    _disk: Option<SmallDisk>,
    cluster: BareCluster,
    blocks: BadBlocks,
    /// The directory of [`VICTIM`].
    dir: PathBuf,
    http: ReservedAddress,
}

impl Fixture {
    /// Starts a cluster in which [`VICTIM`] has values in its tables, and a deleted file in its journal.
    fn start(masters: u64) -> Self {
        let (blocks, http) = (BadBlocks::compile(), ReservedAddress::on_loopback().unwrap());
        let mut cluster = BareCluster::with_masters(masters, "1+1", DaemonMode::Cairn).with_bad_blocks(&blocks);
        cluster.add_node("node-1", DaemonMode::Cairn);
        cluster.add_node("node-2", DaemonMode::Cairn);
        let mount = cluster.root().join("small");
        let (disk, dir) = (SmallDisk::is_usable().then(|| SmallDisk::new(&mount, DISK_BYTES)), mount.join(VICTIM));
        if let Some(disk) = &disk {
            disk.fill_up_to(DISK_BYTES / 5);
        }
        cluster.configure(VICTIM, "dir", dir.to_str().unwrap());
        cluster.configure(VICTIM, "min_free_space", "4MiB");
        cluster.configure(VICTIM, "http", http.address().to_string());
        cluster.start_all();
        fs::write(cluster.root().join("file"), value(VALUES)).unwrap();
        let mut fixture = Self { _disk: disk, cluster, blocks, dir, http };
        fixture.elect("1");
        for number in 0..VALUES {
            fixture.run(&["kv", "put", &number.to_string(), &value(number)]).expect_success();
        }
        fixture.restart();
        fixture.run(&["put", "file", "deleted"]).expect_success();
        fixture.run(&["rm", "deleted"]).expect_success();
        fixture
    }

    fn run(&self, arguments: &[&str]) -> CommandOutput {
        self.cluster.run(arguments)
    }

    fn stop(&mut self, signal: Signal) {
        self.cluster.process(VICTIM).unwrap().signal(signal);
        self.cluster.wait_end(VICTIM);
    }

    fn restart(&mut self) {
        self.stop(Signal::SIGTERM);
        self.cluster.start(VICTIM);
        self.elect("1");
    }

    fn restart_with_damage(&mut self, kind: FileKind, fault: BlockFault) -> File {
        // A crash during a compaction could leave a table that the state does not use.
        self.stop(if kind == STATE_TABLE { Signal::SIGTERM } else { Signal::SIGKILL });
        let file = self.damage(kind, fault);
        self.cluster.start(VICTIM);
        file
    }

    /// Damages the middle of the largest file of a kind, or the start of a short one. Returns that file.
    fn damage(&self, (directory, name): FileKind, fault: BlockFault) -> File {
        let files = fs::read_dir(self.dir.join(directory)).unwrap().map(Result::unwrap);
        let files = files.filter(|file| file.file_name().to_str().unwrap().contains(name));
        let path = files.max_by_key(|file| (file.metadata().unwrap().len(), file.file_name())).unwrap().path();
        let written = fs::read(&path).unwrap().iter().rposition(|byte| *byte != 0).unwrap() as u64;
        let file = File::open(&path).unwrap();
        // The journal has padding, in which a flipped bit is harmless.
        let at_start = written < 200 || (directory, name) == JOURNAL;
        self.blocks.damage(&path, if at_start { 0 } else { written / 2 }, fault);
        file
    }

    fn is_elected(&self, id: &str) -> bool {
        let status = self.run(&["status", "--json"]);
        status.succeeded() && status.json::<ClusterStatus>().elected().is_some_and(|master| master.name.ends_with(id))
    }

    #[track_caller]
    fn elect(&self, id: &str) {
        wait::until_true("the chosen master serves", COMMAND_DEADLINE, || {
            self.run(&["master", "transfer-leader", id]).succeeded()
                && self.is_elected(id)
                && self.run(&["ready"]).succeeded()
        });
    }

    #[track_caller]
    fn wait_for_problem(&self, kind: &str, command: &str) {
        wait::until_true(&format!("the status shows {kind}"), COMMAND_DEADLINE, || {
            let status = self.run(&["status", "--json"]).text();
            status.contains(kind) && status.contains(command)
        });
    }

    fn check_values(&self) {
        for number in 0..VALUES {
            let stored = self.run(&["kv", "get", &number.to_string()]).expect_success().text();
            assert!(stored.trim_end() == value(number), "value {number} differs");
        }
    }

    fn check_data(&self) {
        self.check_values();
        self.run(&["put", "file", "new"]).expect_success();
        self.run(&["undelete", "deleted", "--yes"]).expect_success();
        assert!(self.run(&["cat", "deleted"]).expect_success().text() == value(VALUES), "the history differs");
    }

    /// Checks that [`VICTIM`] has all data and no damage. A backup reads its whole state.
    fn check_victim_serves(&self) {
        self.elect("1");
        self.check_data();
        self.run(&["master", "backup", "backup"]).expect_success();
        assert!(!self.dir.join("damaged").exists());
        assert_eq!(http::get(&self.http.address().to_string(), "/livez").unwrap().status, 200);
    }
}
