//! Goal: masters whose disks are full refuse what makes their data grow and do all the rest; with room they go on by
//! themselves.

use std::cell::Cell;
use std::fs;
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use cairn_fs::client::{Client, ClientError, ClientOptions};
use cairn_proto::records::Key;
use cairn_tests::bare_cluster::{BareCluster, DaemonMode};
use cairn_tests::binary::cairn_binary;
use cairn_tests::small_disk::SmallDisk;
use cairn_tests::workload::random_bytes;
use cairn_tests::{CommandOutput, Machine, Mount, fuse, tools, wait};
use tokio::runtime::{Builder, Runtime};

/// Of each master: the smallest of which as much stays free as masters need at once.
const DISK_BYTES: u64 = 256 << 20;
const FLOOR: &str = "its floor of 64.0 MiB";
const VALUE_BYTES: usize = 1 << 20;
/// More values than fit.
const VALUES: u64 = 256;
/// In which masters that can make room have mostly made it. On a busy machine they pause for up to a minute.
const PATIENCE: Duration = Duration::from_secs(10);
/// How often masters are filled again because they made room later than that.
const REFILLS: usize = 5;
const NOT_READY: i32 = 5;
/// Elections, and what is done to have room again.
const DEADLINE: Duration = Duration::from_secs(30);

/// Three masters, each with a small disk of its own, and a node.
struct Scene {
    // Taken away before the folder that they are mounted in.
    disks: Vec<SmallDisk>,
    cluster: BareCluster,
    runtime: Runtime,
}

impl Scene {
    fn new() -> Self {
        let mut cluster = BareCluster::with_masters(3, "1+0", DaemonMode::Cairn);
        let disks = cluster.names().iter().map(|name| SmallDisk::new(&cluster.data(name), DISK_BYTES)).collect();
        cluster.add_node("node-1", DaemonMode::Cairn);
        cluster.start_all();
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let scene = Self { disks, cluster, runtime };
        scene.cairn(&["ready", "--wait"]).expect_success();
        scene
    }

    fn cairn(&self, arguments: &[&str]) -> CommandOutput {
        let mut command = Command::new(cairn_binary());
        command.args(arguments).env("CAIRN_MASTERS", self.cluster.addresses().join(","));
        CommandOutput::run(&mut command, DEADLINE)
    }

    fn client(&self) -> Client {
        self.runtime.block_on(Client::connect(ClientOptions::new(self.cluster.addresses(), "test"))).unwrap()
    }

    /// Puts values behind the first `stored` until no more are taken, although the masters make room; says how many there
    /// are, and why there are no more.
    fn fill_with_values(&self, client: &Client, stored: u64) -> (u64, ClientError) {
        for number in stored..VALUES {
            let value = Bytes::from(random_bytes(number, VALUE_BYTES));
            let put = || self.runtime.block_on(client.put_value(&value_key(number), value.clone()));
            if let Err(refused) = put()
                && wait::within(PATIENCE, || put().ok()).is_none()
            {
                return (number, refused);
            }
        }
        panic!("{VALUES} values of {VALUE_BYTES} bytes fit on disks of {DISK_BYTES}");
    }

    fn assert_none_ended(&mut self) {
        for name in self.cluster.names() {
            assert!(self.cluster.process(&name).is_some(), "{name} ended: {}", self.cluster.read_log(&name));
        }
    }
}

fn value_key(number: u64) -> Key {
    Key::try_from(format!("value {number}")).unwrap()
}

#[test]
#[ignore = "full size"]
fn masters_full_of_values_refuse_more_and_take_it_again_once_there_is_room() {
    if !fuse::is_usable() || !SmallDisk::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let mut scene = Scene::new();
    let (folder, log) = (scene.cluster.root().join("mount"), scene.cluster.root().join("mount.log"));
    let mount = Mount::start(&folder, &scene.cluster.addresses().join(","), &[], &log);
    for name in ["kept", "deleted"] {
        fs::write(mount.path().join(name), name).unwrap();
    }

    let client = scene.client();
    let source = scene.cluster.root().join("new");
    fs::write(&source, "new").unwrap();
    let mut values = 0;
    let refusals = (0..=REFILLS).find_map(|_| {
        let (stored, refused) = scene.fill_with_values(&client, values);
        values = stored;
        println!("refused after {values} values: {refused}");
        assert!(matches!(&refused, ClientError::NoSpace { why } if why.contains(FLOOR)), "{refused}");
        let put = scene.cairn(&["kv", "put", "another", "value"]);
        let answers = [put, tools::copy(&source, mount.path()), scene.cairn(&["ready"])];
        if answers[1].succeeded() {
            fs::remove_file(mount.path().join("new")).unwrap();
        }
        Some(answers).filter(|answers| !answers.iter().any(CommandOutput::succeeded))
    });
    let [put, copy, ready] = refusals.expect("full masters refuse values and files, and are not ready");
    let put = put.expect_code(1);
    assert!(put.stderr.contains(FLOOR) && put.stderr.contains("delete files or add space"), "{put}");
    assert!(copy.stderr.contains("No space left on device"), "{copy}");
    assert!(ready.expect_code(NOT_READY).stderr.contains(FLOOR));

    assert_eq!(fs::read_to_string(mount.path().join("kept")).unwrap(), "kept");
    fs::remove_file(mount.path().join("deleted")).unwrap();
    scene.assert_none_ended();
    let masters: Vec<String> = (1..=3).map(|id| format!("master-{id}")).collect();
    for name in &masters {
        scene.cluster.kill(name);
    }
    scene.cluster.start_all();
    wait::until_true("killed masters start on full disks", DEADLINE, || scene.cairn(&["cat", "kept"]).succeeded());

    scene.runtime.block_on(async {
        for number in 0..values {
            client.put_value(&value_key(number), Bytes::new()).await.unwrap();
        }
    });
    wait::until_true("files are taken again", DEADLINE, || tools::copy(&source, mount.path()).succeeded());
    assert_eq!(fs::read_to_string(mount.path().join("new")).unwrap(), "new");
    scene.assert_none_ended();
    scene.runtime.block_on(client.close());
}

#[test]
fn s63_with_full_masters_a_mount_refuses_only_what_needs_space() {
    if !fuse::is_usable() || !SmallDisk::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let scene = Scene::new();
    let (folder, log) = (scene.cluster.root().join("mount"), scene.cluster.root().join("mount.log"));
    let mount = Mount::start(&folder, &scene.cluster.addresses().join(","), &[], &log);
    let run = |script: &str| tools::shell(&format!("export LC_ALL=C; {script}"), mount.path(), DEADLINE);
    run("for name in kept deleted renamed; do echo $name > $name; done").expect_success();
    for (disk, name) in scene.disks.iter().zip(scene.cluster.names()) {
        // A master that takes its reserve while the disk is being filled finds it completely full for a moment.
        disk.fill_up_to(160 << 20);
        let reserve = scene.cluster.data(&name).join("reserve");
        let is_taken = || fs::metadata(&reserve).is_ok_and(|reserve| reserve.len() > 0);
        wait::until_true("the master has taken its reserve", DEADLINE, is_taken);
        disk.fill_up_to(50 << 20);
    }
    let is_refused = || scene.cairn(&["kv", "put", "key", "value"]).stderr.contains("no space left");
    wait::until_true("the masters are full", DEADLINE, is_refused);
    for growth in ["cp kept new", "dd if=deleted of=kept oflag=append conv=notrunc", "mv kept longer"] {
        let refused = run(growth);
        assert!(refused.stderr.contains("No space left on device"), "{refused}");
    }
    assert_eq!(run("rm deleted && mv renamed moved && sync . && cat kept").expect_success().text(), "kept\n");
    assert_eq!(scene.cairn(&["ls"]).expect_success().text(), "kept\nmoved\n");
}

#[test]
fn one_full_master_holds_nobody_up_and_two_do_until_they_have_room() {
    if !SmallDisk::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let mut scene = Scene::new();
    let client = scene.client();
    let elected = scene.cluster.master_at(&scene.runtime.block_on(client.leader()).unwrap().address);
    let others: Vec<(usize, String)> =
        scene.cluster.names().into_iter().take(3).enumerate().filter(|(_, name)| *name != elected).collect();
    let [(first_disk, first), (second_disk, second)] = &others[..] else {
        panic!("one of three is elected: {others:?}")
    };
    let keys = Cell::new(0);
    let put = || {
        keys.set(keys.get() + 1);
        scene.cairn(&["kv", "put", &format!("key {}", keys.get()), "value"])
    };

    // So little that it can write nothing.
    scene.disks[*first_disk].fill_up_to(1 << 20);
    let named = format!("{first} has ");
    wait::until_true("the full one is named", DEADLINE, || scene.cairn(&["status"]).text().contains(&named));
    put().expect_success();
    scene.cairn(&["ready"]).expect_success();

    scene.disks[*second_disk].fill_up_to(30 << 20);
    // A master that was just elected has not heard from all yet.
    let names_both = |put: &CommandOutput| put.stderr.contains(first) && put.stderr.contains(second);
    let refused = wait::until("more is refused", DEADLINE, || Some(put()).filter(names_both)).expect_code(1);
    assert!(refused.stderr.contains("no space left"), "{refused}");
    assert!(!refused.stderr.contains(&elected), "{refused}");

    scene.disks[*first_disk].empty();
    scene.disks[*second_disk].empty();
    wait::until_true("more is taken", DEADLINE, || put().succeeded());
    scene.assert_none_ended();
    scene.cluster.kill(second);
    // There is no majority now without the one that could write nothing.
    let put_last = || scene.cairn(&["kv", "put", "key", "last"]).succeeded();
    wait::until_true("it takes part again", DEADLINE, put_last);
    assert_eq!(scene.cairn(&["kv", "get", "key"]).expect_success().text(), "last");
    scene.runtime.block_on(client.close());
}
