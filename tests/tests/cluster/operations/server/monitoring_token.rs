//! Goal: in a cluster with credentials, other machines get only the probes without a monitoring token.

use super::Hosts;

/// `get STATUS URL [OPTION...]` expects a response, and leaves its body in `/tmp/body`.
const GET: &str = r#"get() { [ $1 = $(curl -s --noproxy '*' -o /tmp/body -w '%{http_code}' "${@:2}") ]; }
token() { cairn security monitoring-token --authority /srv/$1/authority.pem -o /srv/$2 "${@:3}"; }
"#;

#[test]
fn other_machines_need_a_token_for_all_but_the_probes() {
    Hosts::with(2, |hosts| {
        let run = |host, script: &str| hosts.run(host, &format!("{GET}{script}"));
        let client = "export CAIRN_MASTERS=h1:7001 CAIRN_ACCESS_KEY_FILE=/srv/own/administrator.pem";
        run(1, "cairn security init /srv/own; cairn security init /srv/other");
        run(1, "token own valid; token other foreign; token own expired --expires 1s");
        run(1, "for disk in /mnt/disk?; do mount -t tmpfs disk $disk; done");
        run(1, &format!("{client}; start --hosts h1 --security /srv/own --s3 /mnt/disk{{1..4}}; {}", super::REDUNDANT));
        hosts.wait_until(2, "curl -sf --noproxy '*' h1:7092/readyz");
        let check_master = || {
            run(
                2,
                "for path in '' status metrics log; do get 401 h1:7091/$path; done; grep monitoring-token /tmp/body",
            );
            run(2, "get 200 'h1:7091/readyz?require=writes'; [ $(</tmp/body) = ready ]");
            run(2, "get 200 h1:7091/status -u any:$(</srv/valid); grep disk2 /tmp/body");
            run(1, "get 200 10.0.0.31:7091/status; get 401 10.0.0.31:7091/status -H 'X-Forwarded-For: 10.0.0.32'");
        };
        check_master();
        for port in [7091, 7092, 7101] {
            run(2, &format!("get 200 h1:{port}/livez; get 401 h1:{port}/metrics -i; grep -i 'te: Basic' /tmp/body"));
            run(2, &format!("get 200 h1:{port}/metrics --oauth2-bearer $(</srv/valid); grep process_open /tmp/body"));
            run(2, &format!("get 401 h1:{port}/metrics --oauth2-bearer $(</srv/foreign); grep 'another cl' /tmp/body"));
            run(2, &format!("get 403 h1:{port}/log -X PUT -d off --oauth2-bearer $(</srv/valid)"));
        }
        hosts.wait_until(2, "curl -s --noproxy '*' -u :$(</srv/expired) h1:7101/metrics | grep 'has expired'");

        // Without the first master, the server forwards port 7091.
        run(1, &format!("{client}; cairn server retire h1-disk1 --yes"));
        hosts.wait_until(1, "[ -e /mnt/disk1/master.removed ] && curl -sf --noproxy '*' h1:7091/readyz?require=writes");
        check_master();
        run(1, "! grep -F -f /srv/valid $LOG");
    });
}
