//! Goal: `cairn server` runs a cluster that survives the loss of hosts and disks, and refuses dangerous starts.

mod advice;
mod declared;
mod disk_sleep;
mod disks;
mod encryption;
mod hosts;
mod identity;
mod inodes;
mod invitations;
mod layouts;
mod life;
mod links;
mod local_users;
mod machines;
mod masters;
mod monitoring_token;
mod newer_master;
mod pools;
mod random_life;
mod recovery;
mod reverted;
mod scheduled_backups;
mod small_host;
mod status;
mod tolerance;
mod upgrade;

use std::time::Duration;

use cairn_tests::simulated_machines::SimulatedMachines;

use crate::advice::Operator;

const DEADLINE: Duration = Duration::from_mins(3);
/// Shell definitions for all scripts. `start` runs a server without systemd, and `stop` signals it and waits.
const PRELUDE: &str = r#"set -e; LOG=/var/lib/cairn-server.log
export HOME=/tmp; unset "${!XDG_@}"
start() {
    rm -f /tmp/exit; : >$LOG
    (set +e; cairn server "$@" & echo $! >/tmp/pid; wait $!; echo $? >/tmp/exit) >>$LOG 2>&1 </dev/null &
}
stop() { kill -${1:-TERM} $(</tmp/pid); until [ -s /tmp/exit ]; do sleep 0.05; done; }
active() { [ "$(cairn node list | grep -cw active)" = $1 ]; }
voters() { cairn master list | grep -w voter | tr -s ' ' | sed 's/^ //' | cut -d' ' -f2 | sort | xargs; }
"#;
/// The disks of most tests are directories on one drive.
const REDUNDANT: &str = "cairn ready --wait --redundant --accept-no-tolerance --timeout 150s";
const PUT: &str = "head -c 1M /dev/urandom >/srv/file; cairn put /srv/file file";
const COMPARE: &str = "cairn cat file | cmp - /srv/file";

/// The machines `h1` to `h4`, with the package installed.
struct Hosts(SimulatedMachines);

impl Hosts {
    fn with(count: u8, test: impl FnOnce(&mut Self) + Send) {
        let parent = cairn_tests::binary::clusters_directory();
        let root = tempfile::Builder::new().prefix("server-").tempdir_in(parent).unwrap();
        SimulatedMachines::with(root.path(), |machines| {
            let mut hosts = Self(machines);
            for host in 1..=count {
                hosts.boot(host);
                hosts.run(host, "mkdir /mnt/disk{1..4}");
            }
            test(&mut hosts);
        });
    }

    fn boot(&mut self, host: u8) {
        self.0.add(&format!("h{host}"), &format!("10.0.0.3{host}"));
    }

    fn set_masters(&self, host: u8, masters: &str) {
        self.run(host, &format!("echo 'masters = \"{masters}\"' >/etc/cairn/cairn.toml"));
    }

    /// Replaces the firewall of `host` with one nftables `rule` for incoming packets, or removes it.
    #[track_caller]
    fn set_firewall(&self, host: u8, rule: &str) {
        let chain = format!("chain input {{\ntype filter hook input priority 0\n{rule}\n}}");
        self.run(host, &format!("echo 'flush ruleset\ntable ip faults {{\n{chain}\n}}' | nft -f -"));
    }

    /// Cuts the link between two hosts in both directions, with the firewall of `other`.
    #[track_caller]
    fn cut(&self, one: u8, other: u8) {
        self.set_firewall(other, &format!("ip saddr h{one} drop"));
    }

    #[track_caller]
    fn run(&self, host: u8, script: &str) {
        let finished = self.0.run(&format!("h{host}"), &format!("{PRELUDE}{script}"), DEADLINE);
        assert!(finished.succeeded(), "h{host}# {script}\n{finished}\n{}", self.0.logs());
    }

    #[track_caller]
    fn wait_until(&self, host: u8, condition: &str) {
        self.run(host, &format!("until {condition}; do [ $SECONDS -lt 120 ]; sleep 0.3; done"));
    }

    #[track_caller]
    fn wait_for_log(&self, host: u8, pattern: &str) {
        self.wait_until(host, &format!("grep -q '{pattern}' $LOG"));
    }

    /// Returns an operator who types on `host`.
    fn operator(&self, host: u8) -> Operator<'_> {
        Operator::new(move |script| self.0.run(&format!("h{host}"), &format!("{PRELUDE}{script}"), DEADLINE))
    }

    /// Asserts that `cairn server` exits with `code` and reports `cause`.
    #[track_caller]
    fn refuses(&self, host: u8, arguments: &str, code: i32, cause: &str) {
        let finished = self.0.run(&format!("h{host}"), &format!("cairn server {arguments} 2>&1"), DEADLINE);
        let text = finished.expect_code(code).text();
        assert!(text.contains(cause), "{arguments}: {text}");
    }
}

#[test]
fn invalid_settings_are_refused_before_a_disk_is_changed() {
    Hosts::with(1, |hosts| {
        hosts.run(1, "echo 'node.memry = 1' >/tmp/typo; echo 'master.id = 7' >/tmp/id; touch /mnt/disk2/photo");
        hosts.run(1, "echo 'LABEL=three /mnt/disk3 ext4 nofail 0 2' >/etc/fstab");
        hosts.run(1, r#"echo 'backup = { target = "s3://a", target_config = "b", at = "2pm" }' >/tmp/at"#);
        hosts.run(1, r#"sed 's/"2pm"/02:30:00/' /tmp/at >/tmp/unquoted"#);
        for (arguments, code, cause) in [
            ("--config /tmp/at", 2, "must be a time of day in UTC"),
            ("--config /tmp/unquoted", 2, "needs quotes"),
            ("/mnt/disk1/", 2, "list each disk once"),
            ("'/mnt/d{1..4}'", 2, "no shell has expanded"),
            ("--hosts h1,h2,h3", 2, "--security DIR"),
            ("--hosts h1 --security /mnt/disk4", 2, "master.pem"),
            ("--hosts h1,localhost", 2, "select its entry with --host"),
            ("--hosts h2,h3 --insecure", 1, "this host is not in the list"),
            ("--insecure --hosts h1, h2, h3", 2, "looks like a host"),
            ("--insecure --hosts h{1..3}", 2, "looks like a host"),
            ("/mnt/dsik4", 1, "/mnt/dsik4 does not exist"),
            ("--layout 4+2", 2, "one disk per chunk"),
            ("--master-disk /mnt/disk4", 2, "not among the disks"),
            ("--pool fast=/mnt/disk4", 2, "not among the disks"),
            ("--pool a=/mnt/disk1 --pool b=/mnt/disk1", 2, "name it in only one"),
            ("--pool a --pool b", 2, "two pools"),
            ("--pool /mnt/disk1", 2, "write NAME=DISK"),
            ("--pool Fast", 2, "not a valid pool name"),
            ("--pool fast", 2, "need the default pool"),
            ("--config /tmp/typo", 2, "unknown field `memry`"),
            ("--config /tmp/id", 2, "derives `id`"),
            ("/mnt/disk2", 1, "contains photo"),
            ("/mnt/disk3", 1, "is not mounted"),
        ] {
            hosts.refuses(1, &format!("/mnt/disk1 {arguments}"), code, cause);
        }
        hosts.refuses(1, "--insecure --hosts {h1,b,c}", 2, "looks like a host");
        hosts.run(1, "rmdir /mnt/disk{1,3}; [ ! -e /mnt/dsik4 ]");
    });
}

#[test]
fn daemons_are_restarted_and_die_with_the_server() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, "start --s3 --console /mnt/disk1");
        hosts.wait_for_log(1, "May fail   nothing");
        hosts.run(1, PUT);
        hosts.refuses(1, "/mnt/disk1", 1, "already running");
        hosts.run(1, "pid=$(</tmp/pid); kill -KILL $(</proc/$pid/task/$pid/children)");
        for (daemon, port) in [("master", 7091), ("disk1", 7101), ("s3", 7092)] {
            hosts.wait_for_log(1, &format!("{daemon} exited .*SIGKILL.*; restarting"));
            hosts.wait_until(1, &format!("curl -sf --noproxy '*' http://127.0.0.1:{port}/readyz"));
        }
        hosts.wait_until(1, "curl -sf --noproxy '*' http://127.0.0.1:9001/ | grep console.css");
        hosts.run(1, COMPARE);
        hosts.run(1, "stop KILL");
        hosts.wait_until(1, "! ls -l /proc/[0-9]*/exe | grep -q cairn");
    });
}

#[test]
fn installed_service_starts_with_its_gateway_and_disks() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, "cairn server install --s3 /mnt/disk1; : </dev/tcp/127.0.0.1/9000; cairn node list | grep disk1");
    });
}
