//! Tests of the reports on pools, and of the next steps that they print.

use super::scheduled_backups::{create_store, describe_store};
use super::{Hosts, REDUNDANT};

/// Three disks of 1 GiB, and two of 600 MiB. The layouts are 1+2 and 1+1.
const DISKS: &str = "for n in 1 2 3; do mount -t tmpfs -o size=1G disk /mnt/disk$n; done
    for n in 1 2; do mount --mkdir -t tmpfs -o size=600m disk /mnt/ssd$n; done";
/// `refused CODE TEXT ARGUMENT...` expects a command to fail, and leaves its message in `/tmp/error`. `of POOL FIELD`
/// prints a field of the status.
const HELPERS: &str = r#"cd /tmp
refused() { cairn "${@:3}" 2>/tmp/error && return 1; local code=$?; cat /tmp/error; [ $code = $1 ] && grep -qF -e "$2" /tmp/error; }
of() { cairn status --json | grep -oP "\"name\":\"$1\",\"layout\".*?\"$2\":\K[0-9]+"; }
"#;

#[track_caller]
fn run(hosts: &Hosts, script: &str) {
    hosts.run(1, &format!("{HELPERS}set -x; {script}"));
}

fn start(hosts: &Hosts, arguments: &str, nodes: u8) {
    hosts.run(1, &format!("start {arguments}"));
    hosts.wait_until(1, &format!("active {nodes}"));
    hosts.run(1, REDUNDANT);
}

#[test]
fn pool_appears_in_every_report_only_once_it_exists() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, DISKS);
        start(hosts, "/mnt/disk{1..3}", 3);
        let reports =
            "{ for json in '' --json; do cairn status $json; cairn node list $json; cairn stat env $json; done
            for port in 7091 7093 7094; do curl -s --noproxy '*' http://127.0.0.1:$port/metrics || :; done; } >reports";
        run(hosts, &format!("cairn put /usr/bin/env env; {reports}; grep cairn_keys reports; ! grep -i pool reports"));
        run(hosts, "refused 1 'choose one of default' placement set a/ --pool fast; stop");

        start(hosts, "/mnt/disk{1..3} /mnt/ssd1 --pool fast=/mnt/ssd1", 4);
        run(hosts, "cairn status | grep 'Warning: the pool fast has too few disks'");
        run(hosts, "refused 1 'at least two disks' placement set a/ --pool fast; stop");
        // The flag of the first disk is gone, and that of a known one is new.
        start(hosts, "/mnt/disk{1..3} /mnt/ssd{1,2} --pool fast=/mnt/ssd2 --pool other=/mnt/disk3", 5);
        run(
            hosts,
            &format!(
                "refused 2 '1 disk instead of 2' placement set a/ --pool fast
                cairn placement list | grep 'No placement rules'
                cairn placement set a/ --pool fast --for 30d --accept-lower-tolerance | grep 'a/ *fast *for 30 days'
                cairn placement set b/ --pool fast --only --accept-lower-tolerance; cairn put /usr/bin/env a/env
                cairn stat a/env | grep -x 'Pool     fast'; {reports}
                grep -x 'Pool     default' reports; grep 'disk4 .* fast ' reports; grep ' healthy' reports
                grep -E '^ fast +2 +1\\+1 .* 1 disk' reports; grep -F 'cairn_pool_writable{{pool=\"fast\"}} 1' reports
                grep 'Warning: .* run cairn node set-pool other disk3 --yes' reports"
            ),
        );
        // The masters' files share the disks, so the sizes change between two readings.
        run(
            hosts,
            "size() { mkdir -p m; cairn mount --daemon m \"$@\" >&2; df -B1 --output=size m | tail -1; cairn umount m >&2; }
            near() { (( 10 * $1 > 9 * $2 && 10 * $1 < 11 * $2 )); }
            default=$(of default total_bytes); fast=$(of fast total_bytes); (( fast > 0 ))
            near $(size --prefix a/) $((default + fast)); near $(size) $((default + fast))
            near $(size --prefix b/sub/) $fast; near $(size --prefix c/) $default",
        );
        run(
            hosts,
            "refused 5 'would be too small' node set-pool default disk5 --yes
            refused 2 'add --yes' placement set b/ --pool fast; refused 2 'add --yes' placement remove b/
            cairn placement remove b/ --yes; cairn placement remove a/; refused 3 'no rule' placement remove a/
            cairn node set-pool default disk4 disk5 | grep 'nothing was changed'; cairn node list | grep 'disk5 .* fast '
            cairn node set-pool default disk4 disk5 --yes; ! cairn status | grep retire",
        );
        hosts.wait_until(1, "active 5 && ! cairn node list | grep fast");
        hosts.run(1, "cairn cat a/env | cmp - /usr/bin/env");
    });
}

#[test]
fn restore_from_a_directory_confines_files_before_it_writes_them() {
    check_restored_rules(1, "saved");
}

#[test]
fn restore_from_a_bucket_confines_files_before_it_writes_them() {
    check_restored_rules(2, "s3://vault/site --target-config /tmp/vault.toml");
}

/// A second host is the S3 store.
fn check_restored_rules(host_count: u8, target: &str) {
    Hosts::with(host_count, |hosts| {
        if host_count > 1 {
            create_store(hosts, 2);
            describe_store(hosts, 1, 2);
        }
        let run = |hosts: &Hosts, script: &str| run(hosts, &format!("saved='{target}'; {script}"));
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, DISKS);
        // The default pool gets one master, so it survives more than the other.
        start(hosts, "/mnt/ssd{1,2} /mnt/disk{1..3} --pool=lab=/mnt/ssd{1,2}", 5);
        hosts.wait_until(1, "cairn status | grep -z ' 2 disks.*May fail   1 disk, .*limited by the pool lab'");
        run(
            hosts,
            "cairn placement set patients/ --pool lab --only --accept-lower-tolerance
            cairn placement set work/ --pool lab --for 1d --accept-lower-tolerance
            for key in a patients/scan work/env; do cairn put /usr/bin/env $key; done; echo note | cairn put - patients/note
            cairn backup create $saved
            cairn backup restore $saved 2>notes; [ $(grep -c placement notes) = 0 ]; stop; rm -r /mnt/{disk,ssd}?/*",
        );
        start(hosts, "/mnt/disk1 /mnt/disk2 /mnt/ssd{1,2} --pool=vault=/mnt/ssd{1,2}", 4);
        run(
            hosts,
            "refused 1 'this cluster has no pool lab' backup restore $saved --settings; grep -e '--pool lab=NAME' error
            refused 1 'this cluster has no pool valut' backup restore $saved --pool lab=valut
            [ -z \"$(cairn ls)\" ]; cairn placement list | grep 'No placement rules'
            cairn backup restore $saved --prefix work/ 2>notes; grep 'skipped the placement rule for work/' notes
            cairn stat work/env | grep -x 'Pool     default'
            cairn backup restore $saved --pool lab=vault 2>notes; grep 'work/: only --settings' notes
            for key in scan note; do cairn stat patients/$key | grep -x 'Pool     vault'; done
            cairn placement list | grep -E '^ patients/ +vault +only +0 files'; cairn cat patients/scan | cmp - /usr/bin/env
            refused 1 'no such rule covers' backup restore $saved --prefix patients/ --to open/
            cairn backup restore $saved --key patients/scan --to patients/old; cairn stat patients/old | grep -x 'Pool     vault'
            cairn backup restore $saved --pool lab=vault --settings; cairn placement list | grep '^ work/ *vault *for 1 day'
            cairn rm -r patients/ --yes; cairn placement remove patients/ --yes
            cairn backup restore $saved --pool lab=default; cairn stat patients/scan | grep -x 'Pool     default'",
        );
    });
}
