//! Two masters are restored from an image and run without the third, which has all the metadata.

use super::{COMPARE, Hosts, PUT, REDUNDANT};

const INSTALL: &str = "cairn server install --insecure --hosts h1,h2 /mnt/disk{1,2}";
const STOP: &str = "systemctl stop cairn-server";
const START: &str = "systemctl start cairn-server";
const HEALTHY: &str = "cairn status | grep '^Cluster .* healthy'";
/// Defines `applied`, which prints the masters' log indexes in ascending order, and `pass`, which waits until all
/// exceed its argument.
const INDEXES: &str = r#"
    applied() { cairn master list --json | grep -o '"applied_index":[0-9]\+' | cut -d: -f2 | sort -n; }
    pass() { until [ $(applied | head -1) -gt $1 ]; do cairn kv put tick $SECONDS; done; }"#;
/// Stores a file that only the masters have, and waits until every master has applied it.
const PUT_SMALL: &str = "echo small | cairn put - small; pass $(applied | tail -1)";

/// Reverts `h1`, which has two masters, and starts it while `h2` is down.
fn with_reverted_majority(test: impl FnOnce(&Hosts) + Send) {
    Hosts::with(2, |hosts| {
        for host in [1, 2] {
            hosts.set_masters(host, "h1:7001,h2:7001");
            hosts.run(host, &format!("for disk in /mnt/disk[12]; do mount -t tmpfs disk $disk; done; {INSTALL}"));
        }
        hosts.wait_until(1, "[ \"$(voters)\" = 'h1 h1-disk2 h2' ]");
        hosts.wait_until(2, "ls /mnt/disk?/backups/*.backup");
        hosts.run(1, &format!("{REDUNDANT}; {STOP}; cp -a /mnt/disk[12] /mnt/disk4; {START}; {REDUNDANT}"));
        hosts.run(1, &format!("{INDEXES}; {PUT}; {PUT_SMALL}"));
        hosts.run(2, STOP);
        hosts.run(1, &format!("{INDEXES}; applied | tail -1 >/srv/index"));
        hosts.run(1, &format!("{STOP}; rm -r /mnt/disk[12]/*; cp -a /mnt/disk4/* /mnt; {START}"));
        hosts.wait_until(1, "cairn kv put copy runs");
        test(hosts);
    });
}

fn wait_for_advice(hosts: &Hosts, pattern: &str) {
    hosts.wait_until(1, &format!("cairn status | grep '^Attention: .*{pattern}' >/srv/advice"));
}

fn assert_acceptance_is_refused(hosts: &Hosts, cause: &str) {
    for command in ["orphans delete", "master accept-older-state", "orphans delete --discard-master h1"] {
        let refused = format!("cairn {command} --yes --force 2>/tmp/error || [ $? = 5 ]; grep '{cause}' /tmp/error");
        hosts.run(1, &refused);
    }
    hosts.run(1, "cairn status --json | grep -F '\"kind\":\"older_state\"'");
}

/// Runs the steps in `/srv/advice` that keep the newer metadata, each on the hosts that it names.
fn follow_advice(hosts: &Hosts, nodes: u8) {
    let advice = hosts.0.run("h1", "cat /srv/advice", super::DEADLINE).text();
    let steps = advice.split_once("to continue with it: ").unwrap().1.split_once(" (separate daemons").unwrap().0;
    for (place, commands) in steps.split("; ").map(|step| step.split_once(", run ").unwrap()) {
        let script = commands.replace(", then ", "; ");
        if let Some(names) = place.strip_prefix("on ") {
            names.split(" and ").for_each(|name| hosts.run(name[1..].parse().unwrap(), &script));
        } else {
            assert_eq!(place, "once all nodes are active");
            // The reverted masters respond until they have found the recovered one.
            hosts.wait_until(1, &format!("cairn status | grep 'cairn orphans list and' && active {nodes}"));
            hosts.run(1, &script);
        }
    }
    hosts.run(1, &format!("{REDUNDANT}; {COMPARE}; [ $(cairn cat small) = small ]; cairn fsck"));
    hosts.wait_until(1, HEALTHY);
}

#[test]
fn advice_continues_with_the_newer_master_and_loses_nothing() {
    with_reverted_majority(|hosts| {
        // A backup of the older copy has a higher log index than the intact master.
        hosts.run(
            1,
            &format!("{INDEXES}; until [ $(applied | tail -1) -gt $(</srv/index) ]; do cairn kv put copy 1; done"),
        );
        hosts.run(1, "cairn master backup /srv/copy");
        hosts.run(2, "cp /srv/copy $(ls /mnt/disk?/backups/*.backup | tail -1)");
        hosts.run(2, START);
        wait_for_advice(hosts, "newer metadata than the elected master: h2 at h2:7001");
        hosts.run(1, "cairn status >/tmp/status; grep -E '^ *h2 .* newer' /tmp/status");
        hosts.run(1, "if grep 'unreachable masters' /tmp/status; then false; fi");
        for command in ["list", "adopt --all"] {
            hosts.run(1, &format!("cairn orphans {command} 2>&1 | grep 'on h2, run cairn server recover'"));
        }
        assert_acceptance_is_refused(hosts, "on h2, run cairn server recover");
        follow_advice(hosts, 4);
    });
}

#[test]
fn newer_master_blocks_the_acceptance_until_it_is_discarded_by_name() {
    with_reverted_majority(|hosts| {
        // No node of `h2` shows the newer state, so only the comparison of the masters does.
        hosts.run(
            2,
            "setpriv --reuid cairn --regid $(id -g cairn) --clear-groups cairn master --config \
             /mnt/disk1/run/master.toml >/var/lib/master.log 2>&1 </dev/null & echo $! >/tmp/master",
        );
        wait_for_advice(hosts, "newer metadata than the elected master: h2 at");
        hosts.run(2, "kill -KILL $(</tmp/master)");
        wait_for_advice(hosts, "do not respond, and may have the latest metadata: h2 at");
        assert_acceptance_is_refused(hosts, "discard-master h2$");

        hosts.run(2, START);
        hosts.wait_until(1, "active 4");
        hosts.run(1, "eval \"$(sed 's/.*permanently, run //; s/, then /; /' /srv/advice)\"");
        hosts.wait_until(2, "[ -e /mnt/disk1/master.removed ]");
        hosts.run(1, &format!("{REDUNDANT}; {COMPARE}; if cairn stat small; then false; fi"));
        hosts.wait_until(1, HEALTHY);
    });
}

#[test]
#[ignore = "extends advice_continues_with_the_newer_master_and_loses_nothing"]
fn advice_works_if_the_reverted_disks_are_on_the_same_host() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "h1:7001");
        hosts.run(1, "for disk in /mnt/disk[123]; do mount -t tmpfs disk $disk; done");
        hosts.run(1, "cairn server install --insecure --hosts h1 /mnt/disk{1,2,3}");
        hosts.wait_until(1, "[ \"$(voters | wc -w)\" = 3 ]");
        hosts.run(1, &format!("{REDUNDANT}; {STOP}; cp -a /mnt/disk[12] /mnt/disk4; {START}; {REDUNDANT}"));
        hosts.run(1, &format!("{INDEXES}; {PUT}; {PUT_SMALL}; {STOP}; rm -r /mnt/disk[12]/*; cp -a /mnt/disk4/* /mnt"));
        hosts.run(1, &format!("mount -t tmpfs absent /mnt/disk3; {START}"));
        hosts.wait_until(1, "cairn kv put copy runs");
        hosts.run(1, "umount /mnt/disk3");
        wait_for_advice(hosts, "newer metadata than the elected master");
        follow_advice(hosts, 3);
    });
}
