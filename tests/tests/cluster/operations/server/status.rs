//! The status names the real disks of a host, and the faults that its server has found.

use super::{Hosts, REDUNDANT};

/// Waits until the output of `cairn status` matches `pattern`, across lines.
#[track_caller]
fn wait_for_status(hosts: &Hosts, pattern: &str) {
    hosts.wait_until(1, &format!("cairn status | grep -z '{pattern}'"));
}

#[test]
fn directories_on_one_drive_count_as_one_disk() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, "for disk in /mnt/disk[12]; do mount -t tmpfs -o size=1G disk $disk; mkdir $disk/{a,b}; done");
        hosts.run(1, &format!("start /mnt/disk1/{{a,b}} /mnt/disk2/{{a,b}}; {REDUNDANT}"));
        wait_for_status(hosts, " degraded.*May fail   nothing: the loss of a disk stops the masters.*are unknown");
        wait_for_status(hosts, "share disks: disk1 (/mnt/disk1/a), disk2 (/mnt/disk1/b), disk3");
        // Two file systems of 1 GiB hold three copies.
        wait_for_status(hosts, "layout 1+2.* stored, [56][0-9][0-9]\\.[0-9] MiB free");
    });
}

#[test]
fn failed_disk_is_named_by_its_present_path() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(
            1,
            "for disk in /mnt/disk[1-3]; do mount -t tmpfs disk $disk; mkdir $disk/data; done; cd /mnt
            ln -s disk1 a; ln -s disk2 b; ln -s disk3 c; start /mnt/{a,b,c}/data",
        );
        wait_for_status(hosts, " healthy.*May fail   1 disk, but no host");
        hosts.run(1, "stop; ln -sfn disk3 /mnt/b; ln -sfn disk2 /mnt/c; start /mnt/{a,b,c}/data");
        hosts.wait_until(1, "cairn node list | grep 'disk2 .* active .* /mnt/c/data'");
        hosts.run(1, "mv /mnt/disk2/data /mnt/disk2/away; mkdir /mnt/disk2/data");
        wait_for_status(hosts, "unreachable nodes: disk2 (/mnt/c/data);");
        wait_for_status(hosts, "host 127.0.0.1, /mnt/c/data: [^:]*refusing /mnt/c/data: it is empty");
        hosts.run(1, r#"cairn status --json | tr -d ' \n' | grep '"name":"disk2"[^}]*"path":"/mnt/c/data"'"#);
        hosts.run(1, "rmdir /mnt/disk2/data; mv /mnt/disk2/away /mnt/disk2/data");
        wait_for_status(hosts, " healthy");
    });
}

#[test]
fn gateway_with_a_disabled_access_key_degrades_the_health() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(
            1,
            "cd /srv; cairn security init security; start --s3 --security security /mnt/disk1
            first='--access-key security/administrator.pem'; cairn ready --wait $first
            cairn access-key create ann --administrator --authority security/authority.pem $first
            echo 'access_key = \"/srv/ann.pem\"' >>/etc/cairn/cairn.toml",
        );
        hosts.wait_until(1, "cairn client list | grep -i s3");
        hosts.run(1, "cairn access-key disable administrator.cairn 2>&1 | grep -i 'stop working: .*s3'");
        wait_for_status(hosts, " degraded.*s3 has exited: .*disabled");
        hosts.run(1, "cairn access-key enable administrator.cairn");
        hosts.wait_until(1, "status=$(cairn status) && [[ $status != *'s3 has exited'* ]]");
        hosts.run(1, "curl -sf --noproxy '*' http://127.0.0.1:7092/readyz");
    });
}

#[test]
fn removed_master_is_no_fault_of_its_server() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.run(1, "for disk in /mnt/disk[1-3]; do mount -t tmpfs disk $disk; done; start /mnt/disk[1-3]");
        hosts.wait_until(1, "cairn status | grep ' healthy'");
        hosts.run(1, "cairn master remove 3");
        let is_replaced = "grep 'was removed from its group;' $LOG && grep '\"level\":\"healthy' <<<$status";
        hosts.wait_until(1, &format!("status=$(cairn status --json | tee -a /tmp/seen); {is_replaced}"));
        hosts.run(1, "! grep server_fault /tmp/seen");
    });
}
