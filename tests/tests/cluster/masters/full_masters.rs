//! Goal: masters with full disks refuse only the requests that add data, and recover automatically once space is freed.

use std::cell::Cell;
use std::fs;
use std::io::{ErrorKind, Write};
use std::time::Duration;

use bytes::Bytes;
use cairn_fs::client::{Client, ClientError, ClientOptions};
use cairn_proto::records::Key;
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::small_disk::SmallDisk;
use cairn_tests::workload::random_bytes;
use cairn_tests::{CommandOutput, Mount, fuse, tools, wait};
use tokio::runtime::{Builder, Runtime};

/// Disk size of each master: the smallest for which the free space minimum covers a master's peak demand.
const DISK_BYTES: u64 = 256 << 20;
const MINIMUM_TEXT: &str = "the minimum of 64.0 MiB";
const VALUE_BYTES: usize = 1 << 20;
/// More values than the disks can hold.
const VALUES: u64 = 256;
/// Time in which masters usually reclaim space if they can. On a busy machine they pause for up to a minute.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of refills, for masters that reclaim space only after [`RECLAIM_TIMEOUT`].
const REFILLS: usize = 5;
const NOT_READY: i32 = 5;
/// Time allowed for an election or for reclaiming space.
const DEADLINE: Duration = Duration::from_secs(30);

/// A cluster of one node and three masters, each master on its own small disk.
struct SmallDiskCluster {
    // Declared first, so that the disks are unmounted before their parent directory is removed.
    disks: Vec<SmallDisk>,
    cluster: BareCluster,
    runtime: Runtime,
}

impl SmallDiskCluster {
    fn new() -> Self {
        let mut cluster = BareCluster::with_masters(3, "1+0", DaemonMode::Cairn);
        let disks = cluster.names().iter().map(|name| SmallDisk::new(&cluster.data(name), DISK_BYTES)).collect();
        cluster.add_node("node-1", DaemonMode::Cairn);
        cluster.start_all();
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let fixture = Self { disks, cluster, runtime };
        fixture.cairn(&["ready", "--wait"]).expect_success();
        fixture
    }

    fn cairn(&self, arguments: &[&str]) -> CommandOutput {
        CommandOutput::run(&mut self.cluster.cairn(arguments), DEADLINE)
    }

    fn client(&self) -> Client {
        self.runtime.block_on(Client::connect(ClientOptions::new(self.cluster.addresses(), "test"))).unwrap()
    }

    /// Puts values, starting at number `stored`, until the masters refuse one even after time to reclaim space. Returns
    /// the total number stored and the error.
    fn fill_with_values(&self, client: &Client, stored: u64) -> (u64, ClientError) {
        for number in stored..VALUES {
            let value = Bytes::from(random_bytes(number, VALUE_BYTES));
            let put = || self.runtime.block_on(client.put_value(&value_key(number), value.clone()));
            if let Err(refused) = put()
                && wait::within(RECLAIM_TIMEOUT, || put().ok()).is_none()
            {
                return (number, refused);
            }
        }
        panic!("the masters accepted {VALUES} values of {VALUE_BYTES} bytes on disks of {DISK_BYTES} bytes");
    }

    fn assert_all_running(&mut self) {
        for name in self.cluster.names() {
            assert!(self.cluster.process(&name).is_some(), "{name} exited: {}", self.cluster.read_log(&name));
        }
    }
}

fn value_key(number: u64) -> Key {
    Key::try_from(format!("value {number}")).unwrap()
}

#[test]
#[ignore = "extends s63_with_full_masters_a_mount_refuses_only_what_needs_space"]
fn full_masters_refuse_writes_until_space_is_freed() {
    if !fuse::is_usable() || !SmallDisk::is_usable() {
        return;
    }
    let mut fixture = SmallDiskCluster::new();
    let (directory, log) = (fixture.cluster.root().join("mount"), fixture.cluster.root().join("mount.log"));
    let mount = Mount::start(&directory, &fixture.cluster.addresses().join(","), &[], &log);
    for name in ["kept", "deleted"] {
        fs::write(mount.path().join(name), name).unwrap();
    }

    let client = fixture.client();
    let source = fixture.cluster.root().join("new");
    fs::write(&source, "new").unwrap();
    let mut values = 0;
    let refusals = (0..=REFILLS).find_map(|refill| {
        let (stored, refused) = fixture.fill_with_values(&client, values);
        values = stored;
        println!("refused after {values} values: {refused}");
        assert!(matches!(&refused, ClientError::NoSpace { why } if why.contains(MINIMUM_TEXT)), "{refused}");
        // Full masters accept a value that replaces one of the same size, so each attempt needs a new key.
        let put = fixture.cairn(&["kv", "put", &format!("another {refill}"), "value"]);
        let responses = [put, tools::copy(&source, mount.path()), fixture.cairn(&["ready"])];
        println!("put, copy and ready succeeded: {:?}", responses.each_ref().map(CommandOutput::succeeded));
        if responses[1].succeeded() {
            fs::remove_file(mount.path().join("new")).unwrap();
        }
        Some(responses).filter(|responses| !responses.iter().any(CommandOutput::succeeded))
    });
    let [put, copy, ready] =
        refusals.expect("full masters should refuse values and files, and fail the readiness check");
    let put = put.expect_code(1);
    assert!(put.stderr.contains(MINIMUM_TEXT) && put.stderr.contains("delete files or add space"), "{put}");
    assert!(copy.stderr.contains("No space left on device"), "{copy}");
    assert!(ready.expect_code(NOT_READY).stderr.contains(MINIMUM_TEXT));

    assert_eq!(fs::read_to_string(mount.path().join("kept")).unwrap(), "kept");
    fs::remove_file(mount.path().join("deleted")).unwrap();
    fixture.assert_all_running();
    let masters: Vec<String> = (1..=3).map(|id| format!("master-{id}")).collect();
    for name in &masters {
        fixture.cluster.kill(name);
    }
    fixture.cluster.start_all();
    wait::until_true("killed masters start on full disks", DEADLINE, || fixture.cairn(&["cat", "kept"]).succeeded());

    fixture.runtime.block_on(async {
        for number in 0..values {
            client.put_value(&value_key(number), Bytes::new()).await.unwrap();
        }
    });
    wait::until_true("the mount accepts new files again", DEADLINE, || tools::copy(&source, mount.path()).succeeded());
    assert_eq!(fs::read_to_string(mount.path().join("new")).unwrap(), "new");
    fixture.assert_all_running();
    fixture.runtime.block_on(client.close());
}

#[test]
fn s63_with_full_masters_a_mount_refuses_only_what_needs_space() {
    if !fuse::is_usable() || !SmallDisk::is_usable() {
        return;
    }
    let fixture = SmallDiskCluster::new();
    let (directory, log) = (fixture.cluster.root().join("mount"), fixture.cluster.root().join("mount.log"));
    let mount = Mount::start(&directory, &fixture.cluster.addresses().join(","), &[], &log);
    let run = |script: &str| tools::shell(&format!("export LC_ALL=C; {script}"), mount.path(), DEADLINE);
    run("for name in kept deleted renamed; do echo $name > $name; done").expect_success();
    let mut open = fs::File::options().append(true).open(mount.path().join("kept")).unwrap();
    let mut appended = fs::File::options().append(true).create(true).open(mount.path().join("log")).unwrap();
    appended.write_all(b"line").unwrap();
    for (disk, name) in fixture.disks.iter().zip(fixture.cluster.names()) {
        // A master that allocates its reserve while the disk is being filled briefly finds the disk completely full.
        disk.fill_up_to(160 << 20);
        let reserve = fixture.cluster.data(&name).join("reserve");
        let is_taken = || fs::metadata(&reserve).is_ok_and(|reserve| reserve.len() > 0);
        wait::until_true("the master has allocated its reserve", DEADLINE, is_taken);
        disk.fill_up_to(50 << 20);
    }
    // The first attempt may still succeed, and replacing its value would need no space.
    let new_key = || format!("key {}", rand::random::<u64>());
    let is_refused = || fixture.cairn(&["kv", "put", &new_key(), "value"]).stderr.contains("no space left");
    wait::until_true("the masters are full", DEADLINE, is_refused);
    let write_is_refused = || open.write(b"x").is_err_and(|error| error.kind() == ErrorKind::StorageFull);
    wait::until_true("a write to a file that was already open fails", DEADLINE, write_is_refused);
    drop(open);
    assert_eq!(appended.write(b"refused").unwrap_err().kind(), ErrorKind::StorageFull);
    for growth in ["cp kept new", "dd if=deleted of=kept oflag=append conv=notrunc", "mv kept longer"] {
        let refused = run(growth);
        assert!(refused.stderr.contains("No space left on device"), "{refused}");
    }
    assert_eq!(run("rm deleted && mv renamed moved && sync . && cat kept").expect_success().text(), "kept\n");
    assert_eq!(fixture.cairn(&["ls"]).expect_success().text(), "kept\nmoved\n");

    fixture.disks.iter().for_each(SmallDisk::empty);
    wait::until_true("the masters have space", DEADLINE, || {
        fixture.cairn(&["kv", "put", &new_key(), "value"]).succeeded()
    });
    drop(appended);
    assert_eq!(fixture.cairn(&["cat", "log"]).expect_success().text(), "line");
}

#[test]
#[ignore = "extends s63_with_full_masters_a_mount_refuses_only_what_needs_space"]
fn writes_fail_only_while_majority_of_masters_is_full() {
    if !SmallDisk::is_usable() {
        return;
    }
    let mut fixture = SmallDiskCluster::new();
    let client = fixture.client();
    let elected = fixture.cluster.master_at(&fixture.runtime.block_on(client.leader()).unwrap().address);
    let others: Vec<(usize, String)> =
        fixture.cluster.names().into_iter().take(3).enumerate().filter(|(_, name)| *name != elected).collect();
    let [(first_disk, first), (second_disk, second)] = &others[..] else {
        panic!("expected two followers: {others:?}")
    };
    let keys = Cell::new(0);
    let put = || {
        keys.set(keys.get() + 1);
        fixture.cairn(&["kv", "put", &format!("key {}", keys.get()), "value"])
    };

    // A master whose writes block before its next heartbeat is only reported as unreachable.
    fixture.disks[*first_disk].fill_up_to(30 << 20);
    let named = format!("{first} has ");
    wait::until_true("the status names the full master", DEADLINE, || {
        fixture.cairn(&["status"]).text().contains(&named)
    });
    // Leaves too little space for the master to write anything.
    fixture.disks[*first_disk].fill_up_to(1 << 20);
    put().expect_success();
    fixture.cairn(&["ready"]).expect_success();

    fixture.disks[*second_disk].fill_up_to(30 << 20);
    // A master whose writes block may stop reporting its free space, so only the second one is certain to be named.
    let names_second = |put: &CommandOutput| put.stderr.contains(second);
    let refused = wait::until("a put is refused", DEADLINE, || Some(put()).filter(names_second)).expect_code(1);
    assert!(refused.stderr.contains("no space left"), "{refused}");
    assert!(!refused.stderr.contains(&elected), "{refused}");

    fixture.disks[*first_disk].empty();
    fixture.disks[*second_disk].empty();
    wait::until_true("a put succeeds again", DEADLINE, || put().succeeded());
    fixture.assert_all_running();
    fixture.cluster.kill(second);
    // A majority now requires the master whose disk was completely full.
    let put_last = || fixture.cairn(&["kv", "put", "key", "last"]).succeeded();
    wait::until_true("the previously full master accepts writes", DEADLINE, put_last);
    assert_eq!(fixture.cairn(&["kv", "get", "key"]).expect_success().text(), "last");
    fixture.runtime.block_on(client.close());
}
