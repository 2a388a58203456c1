//! Goal: the packaged systemd units start after root has run a recovery command, after many restarts, and when a disk
//! is mounted late.

use std::time::Duration;

use cairn_tests::simulated_machines::SimulatedMachines;
use cairn_tests::wait;

const DEADLINE: Duration = Duration::from_mins(2);
/// More starts than the default limit of systemd allows.
const MANY_STARTS: usize = 7;

const CONFIGURE: &str = r#"cat >/etc/cairn/master-1.toml <<END
id = 1
name = "m1"
dir = "/var/lib/cairn/master-1"
listen = "127.0.0.1:7001"
members = [{ id = 1, name = "m1", address = "127.0.0.1:7001" }]
END
cat >/etc/cairn/node-1.toml <<END
name = "n1"
dir = "/var/lib/cairn/node-1"
listen = "127.0.0.1:7011"
masters = ["127.0.0.1:7001"]
devices = [{ name = "a", dir = "/srv/a/node" }, { name = "b", dir = "/srv/b/node" }]
END
echo 'masters = ["127.0.0.1:7001"]' >/etc/cairn/cairn.toml
mkdir -m 755 /srv/a /srv/b"#;
const NODE_IS_ACTIVE: &str = "cairn node list | grep -q active";
const ONLY_CAIRN_OWNS_DATA: &str = "! find /var/lib/cairn /srv/a -mindepth 1 ! -user cairn | grep .";

/// One host with the configuration of a master and a node.
struct Host(SimulatedMachines);

impl Host {
    fn with(test: impl FnOnce(&Self) + Send) {
        let parent = cairn_tests::binary::clusters_directory();
        let root = tempfile::Builder::new().prefix("services-").tempdir_in(parent).unwrap();
        SimulatedMachines::with(root.path(), |mut machines| {
            machines.add("m1", "10.0.0.1");
            let host = Self(machines);
            host.run(CONFIGURE);
            test(&host);
        });
    }

    #[track_caller]
    fn run(&self, script: &str) {
        let finished = self.0.run("m1", &format!("set -e; {script}"), DEADLINE);
        assert!(finished.succeeded(), "{script}\n{finished}\n{}", self.0.logs());
    }

    #[track_caller]
    fn wait_until(&self, script: &str) {
        let holds = wait::within(DEADLINE, || self.0.run("m1", script, DEADLINE).succeeded().then_some(()));
        assert!(holds.is_some(), "{script}\n{}", self.0.logs());
    }
}

#[test]
#[ignore = "extends units_start_after_many_restarts_and_a_late_disk"]
fn master_unit_starts_after_recover_and_restore_as_root() {
    Host::with(|host| {
        let config = "--config /etc/cairn/master-1.toml";
        host.run("systemctl start cairn-master@1; cairn kv put key value; cairn master backup /srv/backup/masters");
        for command in [
            format!("cairn master recover {config}"),
            format!("cairn master recover {config} --yes"),
            format!("rm -r /var/lib/cairn/master-1; cairn master restore {config} /srv/backup/masters"),
        ] {
            host.run(&format!("systemctl stop cairn-master@1; {command}"));
            host.run(ONLY_CAIRN_OWNS_DATA);
            host.run("systemctl start cairn-master@1");
        }
        host.run("test \"$(cairn kv get key)\" = value");

        // The owner of this directory cannot reach it, so no daemon runs there as that user.
        host.run("mkdir -m 700 /srv/private; install -d -o cairn /srv/private/data");
        host.run(&format!("CAIRN_MASTER_DIR=/srv/private/data/m cairn master restore {config} /srv/backup/masters"));
        host.run("test -O /srv/private/data/m/identity.toml");
    });
}

#[test]
#[ignore = "extends units_start_after_many_restarts_and_a_late_disk"]
fn node_unit_starts_after_device_removal_as_root() {
    Host::with(|host| {
        host.run("chown cairn /srv/a /srv/b; systemctl start cairn-master@1 cairn-node@1");
        host.wait_until(NODE_IS_ACTIVE);
        host.run("systemctl stop cairn-node@1; rm -r /srv/b/node");
        host.run("cairn node --config /etc/cairn/node-1.toml --without-device b >/tmp/log 2>&1 & echo $! >/tmp/pid");
        host.wait_until(&format!("{NODE_IS_ACTIVE} && ss -Hltn | grep -q :7011"));
        host.run("kill $(cat /tmp/pid)");
        host.wait_until("! grep -qs '^State:.[^Z]' /proc/$(cat /tmp/pid)/status");
        host.run(ONLY_CAIRN_OWNS_DATA);
        host.run("systemctl start cairn-node@1");
    });
}

#[test]
fn units_start_after_many_restarts_and_a_late_disk() {
    Host::with(|host| {
        host.run(&format!("for _ in $(seq {MANY_STARTS}); do systemctl restart cairn-master@1; done"));
        // The mount points belong to root until their disks are mounted.
        host.run("! systemctl start cairn-node@1");
        host.wait_until(&format!("test $(wc -l </var/lib/cairn-node@1.starts) -ge {MANY_STARTS}"));
        host.run("chown cairn /srv/a /srv/b");
        host.wait_until(NODE_IS_ACTIVE);
    });
}

#[test]
#[ignore = "extends units_start_after_many_restarts_and_a_late_disk"]
fn simulated_systemd_enforces_user_umask_and_start_limit() {
    Host::with(|host| {
        host.run("sed -i 's/^StartLimitIntervalSec=.*/StartLimitIntervalSec=30min/' /etc/systemd/system/*");
        host.run("for _ in $(seq 5); do systemctl restart cairn-master@1; done");
        host.run("test \"$(stat -c '%U %a' /var/lib/cairn/master-1/identity.toml)\" = 'cairn 600'");
        host.run("systemctl restart cairn-master@1 2>&1 | grep -q start-limit-hit");
    });
}
