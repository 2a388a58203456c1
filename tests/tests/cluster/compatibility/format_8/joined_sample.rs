//! The secured cluster whose hosts and users joined by invitation, and its backups. `formats/8/README.md` describes them.

use std::path::Path;
use std::process::Command;
use std::time::UNIX_EPOCH;

use cairn_tests::binary::{cairn_binary, clusters_directory};
use cairn_tests::simulated_machines::SimulatedMachines;
use cairn_tests::tools::BULK_DEADLINE;
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster};
use serde_json::Value;

use super::SAMPLES;
use crate::compatibility::earlier_formats::run;
use crate::compatibility::samples::as_root_with_mounts;

const HOSTS: [(&str, &str); 3] = [("a", "10.77.0.1"), ("b", "10.77.0.2"), ("c", "10.77.0.3")];
/// The time after the kill at which the machines start. The sample's open invitations are still valid then.
const CLOCK_AFTER_KILL_S: i64 = 3600;
/// Gives a machine a `/srv` of its own, and moves the shared one to `/mnt`. libfaketime names its shared memory after
/// process ids, which repeat between machines.
const BOOT: &str = "set -e; mount --bind /srv /mnt; mount -t tmpfs -o mode=755 srv /srv; mount -t tmpfs shm /dev/shm";
/// Gives each disk a file system of its own, and starts the server on them.
const START: &str = "cp -r /mnt/$HOSTNAME/etc/. /etc/cairn
    for disk in $(ls /mnt/$HOSTNAME/srv); do
        mkdir /srv/$disk; mount -t tmpfs -o size=2G $disk /srv/$disk; cp -r /mnt/$HOSTNAME/srv/$disk /srv
    done
    cairn server --config /etc/cairn/server.toml >/var/lib/server.log 2>&1 </dev/null &";
const CHECK: &str = "python3 -X utf8 /mnt/check_joined.py /mnt/joined.json";
const GET_AS_APP: &str = "curl -sS --aws-sigv4 aws:amz:us-east-1:s3 -u app:sample-secret-test-only \
    -H x-amz-content-sha256:UNSIGNED-PAYLOAD http://127.0.0.1:9000/work/data";

/// Machines whose clocks show the time of the sample.
struct Site {
    machines: SimulatedMachines,
    /// The variables that set the clock of a process.
    clock: String,
    recorded: Value,
}

impl Site {
    fn boot(&mut self, name: &str, address: &str) {
        self.machines.add(name, address);
        self.machines.run(name, BOOT, BULK_DEADLINE).expect_success();
    }

    fn try_run(&self, name: &str, script: &str) -> CommandOutput {
        self.machines.run(name, &format!("set -e; export {}; {script}", self.clock), BULK_DEADLINE)
    }

    #[track_caller]
    fn run(&self, name: &str, script: &str) -> String {
        let output = self.try_run(name, script);
        assert!(output.succeeded(), "{output}\n{}", self.machines.logs());
        output.text()
    }

    #[track_caller]
    fn fails(&self, name: &str, script: &str, reason: &str) {
        let output = self.try_run(name, script).expect_failure();
        assert!(output.stderr.contains(reason), "{output}");
    }

    fn token(&self, name: &str) -> &str {
        self.recorded["tokens"][name].as_str().unwrap()
    }
}

#[test]
fn joined_hosts_keep_their_credentials_pools_and_unfinished_work() {
    let root = tempfile::tempdir_in(clusters_directory()).unwrap();
    SimulatedMachines::with(root.path(), |machines| {
        SAMPLES.unpack("joined", &root.path().join("srv"));
        machines.share(Path::new("formats/check_joined.py"));
        machines.share(Path::new(&SAMPLES.path("joined.json")));
        let recorded: Value = serde_json::from_str(&SAMPLES.recorded("joined.json")).unwrap();
        let now_s = UNIX_EPOCH.elapsed().unwrap().as_secs().cast_signed();
        let offset_s = recorded["killed_at"].as_i64().unwrap() + CLOCK_AFTER_KILL_S - now_s;
        let clock = format!(
            "LD_PRELOAD=$(ls /usr/lib/*/faketime/libfaketimeMT.so.1) FAKETIME={offset_s:+} \
             FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1"
        );
        let mut site = Site { machines, clock, recorded };
        for (name, address) in HOSTS {
            site.boot(name, address);
            site.run(name, START);
        }
        site.run("a", "cairn ready --wait --redundant --timeout 150s");
        site.run("a", &format!("{CHECK} view hosts; {CHECK} state"));
        assert_declared_key_and_monitoring_token_work(&site);
        site.run("a", &format!("{CHECK} changes; cairn fsck --deep"));
        assert_host_can_join(&mut site);
        assert_persons_keep_their_access(&mut site);
    });
}

fn assert_declared_key_and_monitoring_token_work(site: &Site) {
    site.run("a", &format!("{GET_AS_APP} --fail --retry 6 --retry-all-errors -o /tmp/data"));
    site.run("a", "cairn cat work/data | cmp /tmp/data");
    let undeclared = site.run("b", &format!("{GET_AS_APP} --retry 6 --retry-connrefused"));
    assert!(undeclared.contains("InvalidAccessKeyId"), "{undeclared}");

    let scrape = "curl -s -o /dev/null -w '%{http_code}' http://10.77.0.2:7091/metrics";
    assert_eq!(site.run("a", scrape), "401");
    assert_eq!(site.run("a", &format!("{scrape} -H \"Authorization: Bearer $(</etc/cairn/cairn.token)\"")), "200");
}

fn assert_host_can_join(site: &mut Site) {
    site.boot("d", "10.77.0.4");
    let install = format!(
        "sed -i \"/^\\[Service]/a Environment={}\" /etc/systemd/system/cairn-server.service
        mkdir /srv/disk; mount -t tmpfs -o size=2G disk /srv/disk
        cairn server install --join {} /srv/disk",
        site.clock,
        site.token("host")
    );
    site.run("d", &install);
    site.run("a", "until cairn node list | grep '10.77.0.4.* active'; do sleep 0.2; done");
}

fn assert_persons_keep_their_access(site: &mut Site) {
    site.boot("laptop", "10.77.0.5");
    let join = |token| {
        format!("export HOME=/srv/other; mkdir -p ~; cairn mount /srv/shared --daemon --join {}", site.token(token))
    };
    site.fails("laptop", &join("revoked"), "the token was revoked");
    site.fails("laptop", &join("eve"), "the token was already used");
    assert_eq!(site.run("laptop", &format!("{} >&2; stat -c %s /srv/shared/sparse", join("frank"))), "9437184\n");

    // Her configuration names only this host, so she needs her saved list of masters.
    let notes = site.run("a", "cairn cat s3://projects/seq/notes.txt");
    site.machines.power_off("a");
    site.run("b", "until cairn cat s3://projects/seq/notes.txt; do sleep 0.2; done");
    site.run("laptop", "cp -r /mnt/laptop/srv/home /srv; mkdir /srv/seq; HOME=/srv/home cairn mount /srv/seq --daemon");
    assert!(site.run("laptop", "cat /srv/seq/notes.txt") == notes, "the notes have other contents");
    site.fails("laptop", "HOME=/srv/home cairn cat work/data", "may not read");
}

#[test]
fn plain_backups_and_their_series_verify_and_restore() {
    with_restored_backups(&["plain"], &[63, 63, 12], |cluster, _, listed| {
        cluster.run(&["rm", "-r", "tree/links"]).expect_success();
        backup(cluster, &["restore", listed[2]["backup"].as_str().unwrap()]);
        assert_view_of_backups(cluster);
    });
}

#[test]
fn encrypted_backups_verify_and_restore_with_their_metadata() {
    with_restored_backups(&["vault", "--target-config", "vault.toml"], &[63, 63], |cluster, target, _| {
        let metadata = cluster.scratch_dir("metadata").join("masters");
        backup(cluster, &[&["restore", "--metadata-to", metadata.to_str().unwrap()], target].concat());
        run(cluster.cairn(&["master", "verify"]).arg(&metadata));
    });
}

/// Checks that `target` has backups with these numbers of `files`, and restores the newest. Then runs `test` with the
/// cluster, the target and its list.
fn with_restored_backups(target: &[&str], files: &[u64], test: impl FnOnce(&DevCluster, &[&str], &[Value]) + Send) {
    as_root_with_mounts(|| {
        let cluster = DevCluster::start(ClusterOptions::small());
        SAMPLES.unpack("backups", &cluster.scratch_dir("sample"));
        backup(&cluster, &[&["verify"], target].concat());
        let listed: Vec<Value> = backup(&cluster, &[&["list", "--json"], target].concat()).json();
        assert_eq!(listed.iter().map(|backup| backup["files"].as_u64().unwrap()).collect::<Vec<_>>(), files);
        backup(&cluster, &[&["restore", "--pool", "lab=default", "--pool", "fast=default"], target].concat());
        assert_view_of_backups(&cluster);
        test(&cluster, target, &listed);
    });
}

fn backup(cluster: &DevCluster, arguments: &[&str]) -> CommandOutput {
    run(cluster.cairn(&[&["backup"], arguments].concat()).current_dir(cluster.scratch_dir("sample").join("backups")))
}

fn assert_view_of_backups(cluster: &DevCluster) {
    let mut python = Command::new("python3");
    python.args(["-X", "utf8", "formats/check_joined.py", &SAMPLES.path("joined.json"), "view", "backups"]);
    run(python.env("CAIRN", cairn_binary()).env("CAIRN_MASTERS", cluster.masters()));
}
