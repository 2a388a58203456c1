//! The servers back up the cluster on a schedule, and the health shows when that stops.

use super::{COMPARE, Hosts, PUT};

const STORE: &str = "CAIRN_MASTERS=127.0.0.1:7001";
const TARGET: &str = "s3://vault/site --target-config /tmp/vault.toml";
const OWN_DIRECTORY: &str = r#"export CAIRN_ACCESS_KEY_FILE=/tmp/administrator.pem; share='/tmp/my share'
    backup() { cairn backup "$@" "$share" --target-config /tmp/vault.toml; }"#;

fn start_store(hosts: &Hosts, host: u8) {
    let start = format!("start --config /tmp/server.toml --s3 /mnt/disk1; {STORE} cairn ready --wait --timeout 100s");
    hosts.run(host, &start);
}

/// Starts a cluster of one host with the bucket `vault`.
pub(super) fn create_store(hosts: &Hosts, host: u8) {
    hosts.run(
        host,
        r#"echo a-secret-of-this-test >/tmp/secret; cat >/tmp/server.toml <<END
[gateway]
listen = "0.0.0.0:9000"
insecure = true
buckets = ["vault"]
keys = [{ id = "backups", secret_file = "/tmp/secret", all = ["vault/"] }]
END"#,
    );
    start_store(hosts, host);
}

/// Writes `/tmp/vault.toml` for the store on another host.
pub(super) fn describe_store(hosts: &Hosts, host: u8, store: u8) {
    let script = format!(
        r#"printf 'ab%.0s' {{1..32}} >/tmp/vault.key; cat >/tmp/vault.toml <<END
endpoint = "http://h{store}:9000"
access_key_id = "backups"
secret_access_key = "a-secret-of-this-test"
encryption_key = "vault.key"
timeout = "3s"
END"#
    );
    hosts.run(host, &script);
}

#[test]
fn schedule_of_a_directory_needs_no_administrator_and_recovers_the_masters() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        let run = |script: &str| hosts.run(1, &format!("{OWN_DIRECTORY}; {script}"));
        let wait = |script: &str| hosts.wait_until(1, &format!("{OWN_DIRECTORY}; {script}"));
        let start = "start --config /tmp/server.toml --security /tmp/security /mnt/disk{1..3}";
        run(&format!(
            r#"cairn security init /tmp/security; mv /tmp/security/a*.pem /tmp/
            printf 'ab%.0s' {{1..32}} >/tmp/vault.key; echo 'encryption_key = "vault.key"' >/tmp/vault.toml
            echo 'backup = {{ target = "my share", target_config = "vault.toml", every = "3s", keep = 3 }}' >/tmp/server.toml
            {start}; cairn ready --wait --timeout 100s; {PUT}; cairn access-key create app --all app/ --s3"#
        ));
        wait("cairn status --json | grep -q 'my share.*mount its disk'");
        run("[ ! -e \"$share\" ]; mkdir \"$share\"");
        wait("backup list --json | grep -q '^.[^}]*\"files\":1,[^}]*\"metadata\":true'");
        wait("cairn status | grep 'File backups: /tmp/my share, every 3s; the last is'");

        // An empty directory stands for the mount point of a missing share.
        run(&format!("stop; mv \"$share\" /tmp/away; mkdir \"$share\"; {start}"));
        wait("cairn status --json | grep -q 'none of the backups.*mount its disk'");
        run(&format!("stop; rmdir \"$share\"; mv /tmp/away \"$share\"; {start}"));

        run("rm \"$share\"/packs/*");
        wait("cairn status --json | grep -o 'cairn backup acknowledge [^\"]*' >/tmp/advice");
        run("bash /tmp/advice; cairn status --json >/tmp/status; [ $(grep -c backup_damaged /tmp/status) = 0 ]");

        // The advice for a new disk lets the schedule continue there.
        run(&format!("stop; rm -r \"$share\"; mkdir \"$share\"; {start}"));
        wait("cairn status --json | grep -o \"cairn backup forget '[^']*'\" | tail -1 | grep . >/tmp/advice");
        run("bash /tmp/advice");
        wait("backup list --json | grep -q '^.[^}]*\"files\":1,[^}]*\"metadata\":true'");
        wait("[ \"$(cairn status | grep -c 'File backups: ')\" = 1 ]");

        run(&format!(
            "stop; rm -r /mnt/disk?/{{master,backups}}; backup restore --metadata-to /tmp/masters
            cairn server recover --backup /tmp/masters --security /tmp/security /mnt/disk{{1..3}} --yes; {start}"
        ));
        wait(COMPARE);
        run("cairn access-key list | grep 'app .*suspended'");
    });
}

#[test]
fn scheduled_backups_run_and_an_overdue_one_degrades_the_health() {
    Hosts::with(3, |hosts| {
        create_store(hosts, 3);
        for host in [1, 2] {
            hosts.set_masters(host, "h1:7001,h2:7001");
            describe_store(hosts, host, 3);
            hosts.run(
                host,
                r#"cat >/tmp/server.toml <<END
[backup]
target = "s3://vault/site"
target_config = "vault.toml"
every = "5s"
at = "02:30"
verify_within = "15s"
keep = 4
END
start --config /tmp/server.toml --hosts h1,h2 --insecure /mnt/disk{1,2}"#,
            );
        }
        hosts.run(1, &format!("cairn ready --wait --timeout 100s; {PUT}"));
        hosts.wait_until(1, &format!("cairn backup list {TARGET} --json | grep -q '^.[^}}]*\"files\":1,'"));
        hosts.wait_until(1, "cairn status | grep 'File backups: s3://vault/site, every 5s at 02:30 UTC; the last is'");
        let metrics = "for host in h1 h2; do curl -s --noproxy '*' http://$host:7091/metrics; done";
        hosts.wait_until(1, &format!("{metrics} | grep '^cairn_file_backup_age_seconds.*s3://vault/site'"));
        hosts.wait_until(1, &format!("{metrics} | grep '^cairn_file_backup_proof_age_seconds.*s3://vault/site'"));

        // The store loses the data. The status says so until its advice is followed, and the next backup is whole.
        hosts.run(3, &format!("{STORE} cairn rm -r vault/site/packs/ --yes"));
        hosts.wait_until(1, "cairn status --json | grep -o 'cairn backup acknowledge [^\"]*' >/tmp/advice");
        hosts.run(
            1,
            "bash /tmp/advice; cairn status --json >/tmp/status; [ $(grep -c backup_damaged /tmp/status) = 0 ]",
        );

        hosts.run(3, "stop");
        hosts.wait_until(1, "cairn status | tr -s ' \\n' ' ' | grep 'last complete backup to .* does not respond'");
        start_store(hosts, 3);
        hosts.wait_until(1, "cairn status --json >/tmp/status && ! grep -q backup_overdue /tmp/status");

        // Only host 2 keeps the schedule, and then neither.
        let unschedule = "stop; start --hosts h1,h2 --insecure /mnt/disk{1,2}; cairn ready --wait --timeout 100s";
        hosts.run(1, &format!("{unschedule}; cairn put /srv/file second"));
        hosts.wait_until(1, &format!("cairn backup list {TARGET} --json | grep -q '\"files\":2,'"));
        hosts.run(2, unschedule);
        hosts.wait_until(1, "cairn status --json | grep -q backup_overdue");
        hosts.run(1, "cairn backup forget s3://vault/site; cairn status --json >/tmp/status; ! grep vault /tmp/status");
        hosts.run(1, &format!("cairn rm file; cairn backup restore {TARGET}; {COMPARE}"));
    });
}
