//! Hosts and persons join with a token.

use cairn_tests::fuse;

use super::{Hosts, REDUNDANT};

const LAPTOP: u8 = 5;
/// Until `/tmp/end` exists, writes and reads through the mount and with commands. Any failure ends it early.
const WRITER: &str = r"(set -e; trap 'touch /tmp/ended' EXIT; count=0
until [ -e /tmp/end ]; do
    head -c 100K /dev/urandom >/tmp/new; cp /tmp/new ~/seq/$count; cmp /tmp/new ~/seq/$count
    cairn put /tmp/new projects/seq/put; cairn cat projects/seq/$((count++)) | cmp - /tmp/new; sleep 0.5
done; touch /tmp/passed) >/var/lib/writer.log 2>&1 </dev/null &";

impl Hosts {
    /// Saves the line that `cairn invite` prints on the first host as `/srv/NAME`, and its token as `/srv/NAME.token`.
    #[track_caller]
    fn invite(&self, name: &str, arguments: &str) {
        self.run(1, &format!("cairn invite {arguments} >/srv/{name}; grep -o '[^ ]*$' /srv/{name} >/srv/{name}.token"));
    }

    #[track_caller]
    fn join(&self, host: u8, arguments: &str) {
        self.invite("host", "host");
        self.run(host, &format!("$(</srv/host) {arguments}"));
    }

    /// Asserts that `command` fails with `cause`, and prints no token.
    #[track_caller]
    fn fails(&self, host: u8, command: &str, cause: &str) {
        let quiet = "if cat /srv/*.token | grep -Ff - /tmp/output; then false; fi";
        self.run(
            host,
            &format!(
                "if {command} &>/tmp/output; then false; fi; cat /tmp/output; grep -q '{cause}' /tmp/output; {quiet}"
            ),
        );
    }
}

#[test]
fn invited_hosts_replace_the_first_under_a_writer() {
    if !fuse::is_usable() {
        return;
    }
    Hosts::with(LAPTOP, |hosts| {
        hosts.run(1, "cairn server install /mnt/disk{1..3}; cairn status; cairn ready --wait");
        hosts.invite("eve", "eve --all projects/seq/");
        hosts.run(LAPTOP, &format!("eval \"$(</srv/eve)\"; {WRITER}"));
        hosts.run(1, "cp /var/lib/cairn-server.pid /tmp/first");
        for host in 2..=4 {
            hosts.join(host, "/mnt/disk{1,2}");
            hosts.run(host, &format!("active {}", 2 * host + 1));
        }
        hosts.wait_until(1, "[ \"$(voters)\" = '10.0.0.31 10.0.0.32 10.0.0.33' ]");
        hosts.run(1, "cmp /var/lib/cairn-server.pid /tmp/first");
        hosts.wait_until(4, "cairn recode --exposed");
        hosts.run(4, &format!("{REDUNDANT}; cairn server retire 10.0.0.31 --yes"));
        hosts.0.power_off("h1");
        hosts.run(LAPTOP, "sleep 2; touch /tmp/end; until [ -e /tmp/ended ]; do sleep 0.2; done; [ -e /tmp/passed ]");

        // The person's configuration names only the first host, and so does the second host's besides itself.
        hosts.run(LAPTOP, "cairn umount ~/seq; cairn cat projects/seq/put | cmp - /tmp/new");
        hosts.run(LAPTOP, "cairn mount ~/seq --daemon; cmp ~/seq/put /tmp/new; cairn umount ~/seq");
        hosts.wait_until(2, "grep -q 'departed = ..10.0.0.31' /mnt/disk1/cairn-disk.toml");
        hosts.run(2, &format!("systemctl restart cairn-server; {REDUNDANT}"));
        hosts.run(2, "grep 'masters = .*10.0.0.34' /mnt/disk1/run/node.toml | grep -v 10.0.0.31");
    });
}

#[test]
fn each_invalid_token_gets_its_cause_and_only_one_use_succeeds() {
    Hosts::with(3, |hosts| {
        let install = |name: &str| format!("cairn server install --join - /mnt/disk1 </srv/{name}.token");
        hosts.run(1, "cairn server install /mnt/disk1");
        hosts.invite("late", "host --valid-for 1s");
        hosts.invite("revoked", "host");
        hosts.run(1, "cairn invite revoke $(cairn invite list --json | tail -1 | cut -d'\"' -f4)");
        hosts.fails(2, &install("revoked"), "the token was revoked");
        hosts.wait_until(1, "cairn invite list | grep -w expired");
        hosts.fails(2, &install("late"), "the token expired at");
        hosts.invite("host", "host");
        hosts.run(2, "sed 's/.$//' /srv/host.token >/srv/cut.token");
        hosts.fails(2, &install("cut"), "incomplete or was altered");
        hosts.fails(2, "cairn mount /mnt/disk2 --join $(</srv/host.token)", "the token is for a host");

        // Both attempts end after the use of the token, because their disk is not empty.
        let attempt = format!("touch /mnt/disk1/file; ! {} &>/srv/$HOSTNAME", install("host"));
        std::thread::scope(|scope| {
            scope.spawn(|| hosts.run(2, &attempt));
            hosts.run(3, &attempt);
        });
        hosts.run(
            1,
            "[ $(cat /srv/h[23] | grep -c 'contains file') = 1 ]; [ $(cat /srv/h[23] | grep -c 'already used') = 1 ]",
        );
        for host in [2, 3] {
            let repeat = format!("rm /mnt/disk1/file; grep -q 'already used' /srv/$HOSTNAME || {}", install("host"));
            hosts.run(host, &repeat);
        }
        for host in [2, 3] {
            hosts.fails(host, &install("host"), r"was already used, from 10.0.0.3\|already in the token.s cluster");
        }
        hosts.run(1, "active 2; cairn invite list | grep -w used");
        for host in 1..=3 {
            let sources = "cat /var/lib/*.log /etc/cairn/*.toml /proc/[0-9]*/cmdline; cairn status --json";
            hosts.run(host, &format!("! ({sources} || :) 2>&1 | grep -aFf /srv/host.token"));
        }

        // Another cluster takes the address of the first.
        hosts.invite("foreign", "eve --all eve/");
        hosts.run(1, "systemctl stop cairn-server; rm -r /etc/cairn/*; cairn server install /mnt/disk2");
        hosts.fails(3, "cairn mount /mnt/disk2 --join - </srv/foreign", "belongs to another cluster");
        hosts.run(1, "! grep -E 'RedeemInvitation' $LOG | grep -v 'the token \\(was\\|expired\\)'");
    });
}

#[test]
fn invited_person_shares_a_directory_with_its_owner() {
    if !fuse::is_usable() {
        return;
    }
    Hosts::with(2, |hosts| {
        let as_person = |script: &str| {
            hosts
                .run(2, &format!("cd /tmp; setpriv --reuid nobody --regid nogroup --clear-groups bash -ec '{script}'"));
        };
        hosts.run(
            2,
            "mount -t tmpfs dev /mnt/disk4; mknod -m 666 /mnt/disk4/fuse c 10 229; mount -B /mnt/disk4/fuse /dev/fuse",
        );
        // fusermount3 unmounts only what this file lists.
        hosts.run(2, "ln -s /proc/mounts /etc/mtab");
        hosts.run(1, "cairn server install /mnt/disk1; cairn mount /mnt/disk2 -o directories --daemon");
        hosts.run(1, "cd /mnt/disk2; mkdir -p projects/seq; echo a >projects/seq/old; chown -R 1500:1600 projects/seq");
        hosts.run(1, "! setpriv --reuid 1500 --regid 1600 --clear-groups cairn cat projects/seq/old");
        hosts.invite("unused", "bob --all projects/");
        hosts.invite("eve", "eve --all projects/seq");
        as_person(r#"eval "$(</srv/eve)""#);
        hosts.run(2, "! cat /proc/[0-9]*/cmdline | grep -aFf /srv/eve.token");
        as_person("cd ~/seq; [ -O old ]; echo b >>old; mkdir sub; cp -p old sub/new; sync sub/new");
        as_person("cairn put /etc/hosts ~/seq/sub/put; mkdir -p tree/in; cairn put -r tree projects/seq/tree");
        as_person("cairn umount ~/seq; cairn ls projects/seq/ | grep old; ! cairn put /etc/hosts projects/other");
        let owners = "cd /mnt/disk2/projects/seq; stat -c %u:%g old sub sub/{new,put} tree tree/in 2>&1 | uniq";
        hosts.wait_until(1, &format!("[ \"$({owners})\" = 1500:1600 ]"));
        hosts.run(1, "cairn umount /mnt/disk2; [ \"$(cairn access-key list --json | cut -d'\"' -f8)\" = eve ]");

        // A second invitation takes the place of the first only in its own directory.
        hosts.invite("second", "eve --all images/");
        as_person(r#"eval "$(</srv/second)"; cairn mount ~/seq --daemon; cairn cat ~/seq/sub/new | cmp - ~/seq/old"#);
        as_person("cairn cat projects/seq/old | cmp - ~/seq/old; cairn put /etc/hosts ~/images/hosts");
        as_person("cairn umount ~/seq; cairn umount ~/images");
    });
}

#[test]
fn mistaken_joins_leave_the_token_open_and_a_host_can_be_renamed() {
    Hosts::with(2, |hosts| {
        hosts.run(1, "cairn server install /mnt/disk1");
        hosts.invite("host", "host");
        hosts.fails(1, "$(</srv/host) /mnt/disk1", "already in the token.s cluster");
        hosts.fails(2, "$(</srv/host) --host h1 /mnt/disk1", "does not name this machine");
        hosts.run(1, "cairn invite list | grep -w open");
        // A killed attempt has left its credentials.
        hosts.run(2, "mkdir /etc/cairn/.security.new; touch /etc/cairn/.security.new/master.pem");
        hosts.run(2, "$(</srv/host) /mnt/new | grep 'created /mnt/new'; [ \"$(ls -A /etc/cairn | xargs)\" = 'security server.toml' ]");
        hosts.fails(2, "$(</srv/host) /mnt/new", "already in the token.s cluster");
        hosts.run(2, "cairn server install --host h2");
        hosts.wait_until(1, "active 2 && cairn node list --json | grep h2:7011");

        hosts.run(1, "cairn server retire h2 --yes --accept-lower-tolerance");
        hosts.invite("host", "host");
        hosts.run(2, "systemctl stop cairn-server");
        hosts.fails(2, "$(</srv/host) /mnt/new", "if the disk was retired");
        hosts.run(2, "rm -r /mnt/new/*; $(</srv/host) /mnt/new; active 2");

        hosts.fails(1, "cairn invite eve --write drop/ --list drop/", "needs --read and --list");
        hosts.invite("eve", "eve --all eve/");
        hosts.fails(2, "cairn mount /etc/cairn --join $(</srv/eve.token)", "would hide the files");
    });
}

#[test]
fn single_host_follows_a_change_of_its_address() {
    Hosts::with(1, |hosts| {
        hosts.run(1, "cairn server install --locality dc=lab /mnt/disk1; cairn put /bin/bash file");
        hosts.run(1, "ip address flush dev eth0; ip address add 10.0.0.99/24 dev eth0");
        hosts.wait_until(1, "cairn node list --json | grep 10.0.0.99:7011 | grep -w lab");
        hosts.wait_until(1, "cairn cat file | cmp - /bin/bash");
    });
}
