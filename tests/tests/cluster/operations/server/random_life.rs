//! Random clusters whose hardware changes. Whenever one is healthy, it loses what the status says may fail, and must
//! still read every file, version and snapshot.

use std::collections::BTreeMap;

use cairn_proto::transport::SUPPORTED_ROUND_TRIP;
use cairn_tests::sample::seeds;
use cairn_tests::scale::sized;
use rand::rngs::StdRng;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde::Deserialize;

use super::{DEADLINE, Hosts};

/// The host that runs the commands. It has no server.
const CLIENT: u8 = 5;
/// Each drive is a file system of its own. It fails when it is detached from `/mnt/driveN`.
const SHELL: &str = r#"
attach() { mkdir -p /mnt/drive$1; mount --bind /mnt/store$1 /mnt/drive$1; }
detach() {
    umount --lazy /mnt/drive$1
    for process in /proc/[0-9]*; do
        if grep -qs "/mnt/drive$1/.*/run/" $process/cmdline; then kill -KILL ${process#/proc/} || true; fi
    done
}
# store KEY SIZE: stores new contents, which `expect ARGUMENT...` then records for `cairn cat`.
store() { head -c $2 /dev/urandom >/tmp/new; cairn put /tmp/new $1; }
expect() { echo "$(md5sum </tmp/new | cut -c-32) $*" >>/tmp/expected; }
compare() {
    while read -r sum arguments; do [ "$(cairn cat $arguments | md5sum | cut -c-32)" = $sum ] || return; done </tmp/expected
}
"#;
/// Succeeds if the cluster is redundant, and otherwise follows the advice of the status.
const UNTIL_HEALTHY: &str = "cairn ready --redundant 2>/tmp/advice || { cat /tmp/advice >&2; cairn recode --exposed; \
    $(grep 'has lost changes' /tmp/advice | grep -om1 'cairn master remove [0-9]\\+'); false; }";
/// Saves the status, and succeeds if it is healthy. The nodes of a distant host may count as slow.
const IS_HEALTHY: &str =
    r#"cairn status --json >/tmp/status && ! grep -qP '"kind":"(?!slow_nodes)\w+","level"' /tmp/status"#;
/// Succeeds if everything can be read, and the metadata still accepts changes.
const SERVES: &str = "compare && cairn kv put probe $RANDOM";

#[derive(Debug, Deserialize)]
struct Status {
    may_fail: MayFail,
}

#[derive(Debug, Deserialize)]
struct MayFail {
    domains: Vec<String>,
    disks: usize,
    masters: usize,
}

#[derive(Debug, Clone, Copy)]
enum Event {
    ExchangeHost,
    RevertDrive,
    RevertHost,
    LeaveMasterBehind,
}

/// A condition that the status must either report, or include in what may fail.
#[derive(Debug, Clone, Copy)]
enum Condition {
    CutLink,
    DistantHost,
    FullDrive,
}

/// Hardware that has failed.
enum Loss {
    Host(u8),
    Drives(Vec<(u8, usize)>),
}

struct Cluster<'a> {
    hosts: &'a Hosts,
    random: StdRng,
    /// For each host of the cluster, the number of disk directories on each of its drives.
    drives: BTreeMap<u8, Vec<u8>>,
    stores: u32,
}

impl Cluster<'_> {
    #[track_caller]
    fn run(&self, host: u8, script: &str) {
        self.hosts.run(host, &format!("{SHELL}{script}"));
    }

    #[track_caller]
    fn wait_until(&self, host: u8, condition: &str) {
        self.run(host, &format!("until {condition}; do [ $SECONDS -lt 170 ]; sleep 0.3; done"));
    }

    fn any_host(&mut self) -> u8 {
        *self.drives.keys().choose(&mut self.random).unwrap()
    }

    fn list(&self, suffix: &str) -> String {
        self.drives.keys().map(|host| format!("h{host}{suffix}")).collect::<Vec<_>>().join(",")
    }

    /// Gives `host` up to `most` drives, some of which have two directories. Three hosts always have such a drive.
    fn build_host(&mut self, host: u8, most: u8) {
        let count = self.random.random_range(1..=most);
        let mut drives: Vec<u8> = (0..count).map(|_| 1 + u8::from(self.random.random_ratio(1, 3))).collect();
        if host == 3 && self.drives.values().flatten().all(|directories| *directories == 1) {
            drives[0] = 2;
        }
        for (drive, directories) in drives.iter().enumerate() {
            let store = format!("/mnt/store{drive}");
            let create = format!("mkdir {store}; mount -t tmpfs -o size=2G drive {store}");
            self.run(
                host,
                &format!("{create}; for n in $(seq {directories}); do mkdir {store}/$n; done; attach {drive}"),
            );
        }
        let log = "[master.log]\nkeep_entries = 100\nsnapshot_every_entries = 100";
        self.run(host, &format!("echo '{log}' >/tmp/server.toml"));
        self.drives.insert(host, drives);
    }

    fn start(&self, host: u8) {
        let start = format!("start --config /tmp/server.toml --insecure --hosts {} /mnt/drive*/*", self.list(""));
        self.run(host, &start);
        // A new host exits if no master is elected yet, and there is no systemd to restart it.
        self.wait_until(host, &format!("[ ! -s /tmp/exit ] || {start}; grep -q 'started disk1' $LOG"));
        self.hosts.set_masters(CLIENT, &self.list(":7001"));
    }

    fn wait_for_all_disks(&self) {
        self.wait_until(CLIENT, &format!("active {}", self.drives.values().flatten().sum::<u8>()));
    }

    /// Stops `host`, and saves its drives unless it has an image already.
    fn stop_and_save_image(&self, host: u8) {
        self.run(host, "stop; [ -e /mnt/image ] || { mkdir /mnt/image; cp -a /mnt/store* /mnt/image; }");
    }

    /// Stores a locked version, a snapshot's file, a former version, a file and an inline file. They share no data.
    fn store(&mut self) {
        self.stores += 1;
        let (number, size) = (self.stores, ["70K", "600K", "1500K"][self.random.random_range(0..3)]);
        let inline_bytes = self.random.random_range(1..=4096);
        let id = "$(cairn versions vault/a --ids | grep -oE 'v[0-9a-f]{16}' | head -1)";
        self.run(
            CLIENT,
            &format!(
                "cairn ready --wait --timeout 150s; cairn versioning vault --compliance 30d --yes
                store vault/a {size}; expect vault/a --version-id {id}
                store kept {size}; cairn snapshot create s{number} --prefix 'kept*'; expect kept --at s{number}
                store former {size}; expect former --at @$(date +%s.%3N)
                store inline{number} {inline_bytes}; expect inline{number}
                store file{number} {size}; expect file{number}; cairn rm vault/a kept former"
            ),
        );
    }

    /// Waits until the cluster is healthy, and returns what may fail.
    fn may_fail(&self) -> MayFail {
        self.wait_until(CLIENT, &format!("{{ {UNTIL_HEALTHY}; }} && {IS_HEALTHY}"));
        self.saved_may_fail()
    }

    fn saved_may_fail(&self) -> MayFail {
        self.hosts.0.run(&format!("h{CLIENT}"), "cat /tmp/status", DEADLINE).json::<Status>().may_fail
    }

    fn has_master(&self, host: u8, drive: usize) -> bool {
        self.hosts.0.run(&format!("h{host}"), &format!("ls -d /mnt/drive{drive}/*/master"), DEADLINE).succeeded()
    }

    /// Removes what may fail, reads everything, and returns the hardware.
    fn check(&mut self) {
        let may_fail = self.may_fail();
        let loss = self.lose(&may_fail);
        self.restore(loss);
    }

    /// Removes what may fail, and reads everything.
    fn lose(&mut self, may_fail: &MayFail) -> Loss {
        println!("{:?}: {may_fail:?}", self.drives);
        assert!(self.drives.len() < 3 || may_fail.domains == ["host"], "three healthy hosts must survive one loss");
        if !may_fail.domains.is_empty() && self.random.random() {
            let host = self.any_host();
            self.run(host, "stop KILL");
            self.wait_until(CLIENT, SERVES);
            return Loss::Host(host);
        }
        let all = self.drives.iter().flat_map(|(host, drives)| (0..drives.len()).map(|drive| (*host, drive)));
        let (mut failing, mut masters): (Vec<_>, _) = (all.collect(), 0);
        failing.shuffle(&mut self.random);
        failing.retain(|(host, drive)| {
            let has_master = self.has_master(*host, *drive);
            masters += usize::from(has_master);
            !has_master || masters <= may_fail.masters
        });
        failing.truncate(may_fail.disks);
        for (host, drive) in &failing {
            self.run(*host, &format!("detach {drive}"));
        }
        self.wait_until(CLIENT, SERVES);
        Loss::Drives(failing)
    }

    fn restore(&self, loss: Loss) {
        match loss {
            Loss::Host(host) => self.start(host),
            Loss::Drives(drives) => {
                for (host, drive) in drives {
                    self.run(host, &format!("attach {drive}"));
                }
            }
        }
    }

    /// Cuts the link between any two hosts. The loss of the third would stop the cluster, so it must not be redundant.
    fn cut_link(&mut self) {
        let one = self.any_host();
        let other = *self.drives.keys().filter(|host| **host != one).choose(&mut self.random).unwrap();
        self.hosts.cut(one, other);
        self.wait_until(CLIENT, "cairn status --json | grep -E '\"(links|nodes|masters)_down\"'");
        self.wait_until(CLIENT, SERVES);
        self.run(CLIENT, "if cairn ready --redundant; then false; fi");
        self.hosts.set_firewall(other, "");
    }

    /// Moves one host away, by up to half of the supported round trip.
    fn move_host_away(&mut self) {
        let host = self.any_host();
        let round_trip = self.random.random_range(SUPPORTED_ROUND_TRIP / 20..=SUPPORTED_ROUND_TRIP / 2);
        let _link = self.hosts.0.delay(&format!("h{host}"), round_trip);
        self.store();
        self.check();
    }

    /// Fills one drive, and writes a file. If the cluster is still healthy, it loses what may fail.
    fn fill_drive(&mut self) {
        let host = self.any_host();
        let store = format!("/mnt/store{}", self.random.random_range(0..self.drives[&host].len()));
        // The drive shrinks to its contents, which needs no memory.
        self.wait_until(host, &format!("mount -o remount,size=$(df --output=used {store} | tail -1 | xargs)k {store}"));
        self.run(CLIENT, "if store full 1500K; then expect full; fi");
        let healthy = format!("cairn ready --wait --redundant --timeout 10s && {IS_HEALTHY}");
        let is_healthy = self.hosts.0.run(&format!("h{CLIENT}"), &healthy, DEADLINE).succeeded();
        println!("{store} of h{host} is full; healthy: {is_healthy}");
        let loss = is_healthy.then(|| self.lose(&self.saved_may_fail()));
        self.wait_until(CLIENT, "compare");
        self.run(host, &format!("mount -o remount,size=2G {store}"));
        if let Some(loss) = loss {
            self.restore(loss);
        }
    }

    fn exchange_host(&mut self) {
        let old = self.any_host();
        self.build_host(4, 2);
        self.start(4);
        self.wait_for_all_disks();
        self.store();
        self.may_fail();
        self.run(CLIENT, &format!("cairn server retire h{old} --yes"));
        self.run(old, "stop");
        self.drives.remove(&old);
        self.hosts.set_masters(CLIENT, &self.list(":7001"));
    }

    /// Returns the drives of one host that match `pattern` to its image, which lacks the latest files.
    fn revert(&mut self, pattern: &str) {
        let host = self.any_host();
        self.stop_and_save_image(host);
        self.start(host);
        self.may_fail();
        self.store();
        self.may_fail();
        let copy = format!("cd /mnt/image; for store in {pattern}; do rm -r /mnt/$store/*; cp -a $store /mnt; done");
        self.run(host, &format!("stop; {copy}"));
        self.start(host);
    }

    /// Lets one host miss more changes than the log keeps, and then slows its link.
    fn leave_master_behind(&mut self) {
        let host = self.any_host();
        self.run(host, "stop");
        let files = "mkdir -p /tmp/many; for n in $(seq 600); do head -c 4000 /dev/urandom >/tmp/many/$n; done";
        self.run(CLIENT, &format!("{files}; cairn ready --wait --timeout 150s; cairn put -r /tmp/many many"));
        let slow = "tc qdisc add dev eth0 root tbf rate 2mbit burst 16k latency 400ms";
        self.drives.keys().for_each(|host| self.run(*host, slow));
        let watch = "until cairn status --json | grep -q master_behind; do sleep 0.3; done; touch /tmp/lagged";
        self.run(CLIENT, &format!("({watch}) >/dev/null 2>&1 </dev/null &"));
        self.start(host);
        self.check();
        self.run(CLIENT, "[ -e /tmp/lagged ]");
        self.drives.keys().for_each(|host| self.run(*host, "tc qdisc del dev eth0 root"));
    }
}

#[test]
fn all_data_of_a_random_cluster_survives_what_may_fail() {
    for seed in seeds("CAIRN_TOLERANCE_SEEDS").unwrap_or(sized(2, 0)..sized(3, 4)) {
        Hosts::with(CLIENT, |hosts| {
            let mut cluster =
                Cluster { hosts, random: StdRng::seed_from_u64(seed), drives: BTreeMap::new(), stores: 0 };
            cluster.build_host(1, 4);
            cluster.start(1);
            cluster.wait_for_all_disks();
            cluster.store();
            // A host with fewer drives is never healthy.
            if cluster.drives[&1].len() >= 3 {
                cluster.check();
            }

            cluster.stop_and_save_image(1);
            (2..=3).for_each(|host| cluster.build_host(host, 2));
            (1..=3).for_each(|host| cluster.start(host));
            cluster.wait_for_all_disks();
            cluster.check();

            // Any three consecutive seeds cover all conditions.
            let conditions = [Condition::FullDrive, Condition::DistantHost, Condition::CutLink];
            let condition = conditions[usize::try_from(seed % 3).unwrap()];
            println!("seed {seed}: {condition:?}");
            cluster.may_fail();
            match condition {
                Condition::CutLink => cluster.cut_link(),
                Condition::DistantHost => cluster.move_host_away(),
                Condition::FullDrive => cluster.fill_drive(),
            }

            let mut events = [Event::ExchangeHost, Event::RevertDrive, Event::RevertHost, Event::LeaveMasterBehind];
            events.shuffle(&mut cluster.random);
            for event in events {
                println!("seed {seed}: {event:?}");
                cluster.may_fail();
                match event {
                    Event::ExchangeHost => cluster.exchange_host(),
                    Event::RevertDrive => cluster.revert("store0"),
                    Event::RevertHost => cluster.revert("store*"),
                    Event::LeaveMasterBehind => cluster.leave_master_behind(),
                }
                cluster.check();
            }
        });
    }
}
