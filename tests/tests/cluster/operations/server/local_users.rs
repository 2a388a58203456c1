//! Goal: a server without credentials serves only root and its own group, at every port.

use super::{Hosts, PUT, REDUNDANT};

/// `eve COMMAND` runs a command as a user who is in no group. `refused COMMAND` expects the refusal of that user.
const EVE: &str = r#"export CAIRN_MASTERS=127.0.0.1:7001
eve() { setpriv --reuid 4321 --regid 4321 --clear-groups env -C / -u HOME "$@"; }
refused() { eve "$@" >/tmp/out 2>&1 && false; cat /tmp/out; grep -q 'has no credentials.*not user eve' /tmp/out; }
"#;
const ADD_EVE: &str = "echo eve:x:4321:4321::/:/bin/false >>/etc/passwd; sed -i /^cairn:/d /etc/group
    echo cairn:x:$(id -g cairn): >>/etc/group";
/// Makes `start` run the server as the package's service does.
const AS_SERVICE: &str = r#"chown cairn /mnt/disk?
cairn() { exec setpriv --reuid cairn --regid $(id -g cairn) --clear-groups cairn "$@"; }"#;

#[test]
fn other_user_is_refused_at_every_port_until_it_joins_the_group() {
    Hosts::with(1, |hosts| {
        let run = |script: &str| hosts.run(1, &format!("{EVE}{script}"));
        run(&format!("{ADD_EVE}; for disk in /mnt/disk?; do mount -t tmpfs disk $disk; done"));
        run(&format!("{AS_SERVICE}; start /mnt/disk{{1..4}}"));
        run(&format!("{REDUNDANT}; {PUT} --layout 1+2"));
        for command in ["cat file", "rm --purge --yes file", "settings set --history off --yes", "status", "ready"] {
            run(&format!("refused cairn {command}"));
        }
        run("grep 'a request was refused.*not user eve' $LOG");
        run(r"eve curl -s --noproxy '*' --http2-prior-knowledge -i -X POST 127.0.0.1:7011/cairn.v1.Chunks/Read |
            grep 'grpc-status: 16'");

        // Without the first master, the server forwards port 7001 under its own user.
        run("cairn server retire disk1 --yes");
        hosts.wait_until(1, "[ -e /mnt/disk1/master.removed ] && cairn stat file --masters 127.0.0.1:7001");
        run("refused cairn stat file; grep 'sudo usermod -aG cairn eve' /tmp/out");
        run("sed -i '/^cairn:/s/$/eve/' /etc/group; eve cairn cat file | cmp - /srv/file");
    });
}

#[test]
fn root_restarts_a_daemon_of_a_dev_cluster_as_its_user() {
    Hosts::with(1, |hosts| {
        let run =
            |script: &str| hosts.run(1, &format!("{EVE}unset CAIRN_MASTERS; DEV='--dir /mnt/disk1/dev'; {script}"));
        run(&format!("{ADD_EVE}; chown eve /mnt/disk1"));
        run(
            "eve cairn dev $DEV --masters 1 --nodes 1 --layout 1+0 --daemon >/tmp/out 2>&1 || { cat /tmp/out; false; }",
        );
        run("cairn dev kill node-1 $DEV; cairn dev start node-1 $DEV");
        run("[ $(stat -c %U /proc/$(</mnt/disk1/dev/run/node-1.pid)) = eve ]; cairn dev stop $DEV");
    });
}

#[test]
fn only_insecure_opens_a_server_to_other_users() {
    Hosts::with(1, |hosts| {
        let run = |script: &str| hosts.run(1, &format!("{EVE}{script}"));
        // The group counts only for the service.
        run(&format!("{ADD_EVE}; sed -i '/^cairn:/s/$/eve/' /etc/group; start /mnt/disk1; cairn ready --wait; {PUT}"));
        run("refused cairn cat file; stop");

        run("cairn security init /srv/security; printf '%s.plaintext = true\n' master node >/srv/server.toml");
        run("start --config /srv/server.toml --security /srv/security /mnt/disk1; cairn ready --wait");
        run("refused cairn cat file; install -o 4321 -m 600 /srv/security/administrator.pem /tmp/key");
        run("eve cairn cat file --access-key /tmp/key | cmp - /srv/file; stop");

        run("start --insecure /mnt/disk1; cairn ready --wait; eve cairn cat file | cmp - /srv/file");
    });
}
