//! The advice of health problems leads a cluster of `cairn server` to `healthy`.

use super::Hosts;
use crate::advice::{Operator, back_up, restore_lost_files};

/// Runs `test` on a host whose four disks are separate file systems, once `start` has started its server.
fn with_server(start: &str, test: impl FnOnce(&Operator) + Send) {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, &format!("for disk in /mnt/disk?; do mount -t tmpfs -o size=2G disk $disk; done; {start}"));
        let operator = hosts.operator(1);
        operator.store_files();
        test(&operator);
    });
}

#[test]
fn single_disk_grows_and_lost_disks_are_replaced() {
    with_server("start /mnt/disk1", |operator| {
        operator.wait_for("single_master").says("cairn server adds masters once it has three disks");
        let advice = operator.wait_for("no_code_chunks");
        advice.says("add disks");
        operator.run("stop; start /mnt/disk{1..3}");
        operator.run_until_success("active 3 && cairn status | grep 'layout [12]+[12]'");
        operator.follow(&advice, "cairn recode", &[]);
        operator.assert_healthy();

        operator.run("mount -t tmpfs -o size=2G empty /mnt/disk2");
        let commands = [
            operator.wait_for_text("server_fault", "it is empty").command("cairn server replace-disk", &[]),
            operator.wait_for("nodes_down").command("cairn server replace-disk", &[("DISK", "/mnt/disk2")]),
            operator.wait_for("masters_down").command("cairn server replace-disk", &[("DISK", "/mnt/disk2")]),
        ];
        assert!(commands.iter().all(|command| *command == commands[0]), "{commands:?}");
        operator.run(&commands[0]);
        operator.assert_healthy();
    });
}

#[test]
fn files_of_erased_disks_are_restored_from_a_backup() {
    with_server("start /mnt/disk?; cairn ready --wait --redundant --timeout 100s", |operator| {
        back_up(operator, "/srv/saved");
        operator.run("stop; rm -r /mnt/disk[234]/node; start /mnt/disk?");
        let advice = operator.wait_for("files_lost");
        operator.run_until_success("active 4 && cairn ready");
        restore_lost_files(operator, &advice, "/srv/saved");
        operator.assert_healthy();
    });
}

#[test]
fn directories_that_share_a_drive_are_retired() {
    with_server("mkdir /mnt/disk1/{a,b}; start /mnt/disk1/{a,b} /mnt/disk2", |operator| {
        let advice = operator.wait_for("shared_drive");
        advice.says("add disks");
        operator.run("stop; start /mnt/disk1/{a,b} /mnt/disk{2,3}");
        operator.run_until_success("active 4");
        operator.follow(&advice, "cairn server retire", &[("NODE", "disk2")]);
        operator.assert_healthy();
    });
}

#[test]
fn certificate_that_expires_soon_degrades_the_health_until_it_is_renewed() {
    let issue = |days: u8| {
        format!(
            "openssl req -x509 -key /tmp/key.pem -subj /CN=s3 -addext subjectAltName=DNS:s3 -days {days} \
             -out /tmp/new.pem; mv /tmp/new.pem /tmp/s3.pem"
        )
    };
    let start = format!(
        r#"openssl genpkey -algorithm ed25519 -out /tmp/key.pem; {}
        echo 'gateway = {{ tls_certificate = "s3.pem", tls_key = "key.pem" }}' >/tmp/server.toml
        start --config /tmp/server.toml --s3 /mnt/disk{{1..3}}"#,
        issue(2)
    );
    with_server(&start, |operator| {
        let cause = "host 127.0.0.1, /tmp/s3.pem: the certificate expires at";
        operator.wait_for_text("certificate_expiring", cause).says("renew it");
        operator.run(&issue(90));
        operator.assert_healthy();
    });
}

#[test]
fn backup_that_no_server_runs_is_forgotten() {
    let start = r#"printf 'ab%.0s' {1..32} >/tmp/vault.key
        printf '%s\n' 'endpoint = "http://127.0.0.1:9000"' {access_key_id,secret_access_key}'="unused"' \
            'encryption_key = "vault.key"' 'timeout = "3s"' >/tmp/vault.toml
        echo 'backup = { target = "s3://vault/site", target_config = "vault.toml", every = "5s" }' >/tmp/server.toml
        start --config /tmp/server.toml /mnt/disk{1..3}"#;
    with_server(start, |operator| {
        operator.wait_for("backup_overdue");
        operator.run("stop; start /mnt/disk{1..3}");
        operator.follow(&operator.wait_for_text("backup_overdue", "cairn backup forget"), "cairn backup forget", &[]);
        operator.assert_healthy();
    });
}
