//! Goal: a server's declared buckets and S3 access keys work as soon as its gateway listens, and follow the file.

use cairn_tests::binary::workspace_root;

use super::Hosts;

/// `serve` starts the server and waits for the gateway's port. `s3 STATUS ID METHOD PATH` sends a request, signed with
/// the secret in `/srv/secret`.
const FUNCTIONS: &str = r#"
serve() {
    start --s3 /mnt/disk1 "$@"
    until (: </dev/tcp/127.0.0.1/9000) 2>/dev/null; do [ ! -e /tmp/exit ]; sleep 0.1; done
}
s3() {
    [ $1 = $(curl -s --noproxy '*' -o /dev/null -w '%{http_code}' --aws-sigv4 aws:amz:us-east-1:s3 \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' -H 'Content-Length: 0' -u "$2:$(</srv/secret)" \
        -X $3 http://127.0.0.1:9000/$4) ]
}
"#;
const VARIABLES: &str = r#"export CAIRN_S3_BUCKETS=photos,logs CAIRN_S3_KEYS='[
    { id = "app", secret_file = "/srv/secret", all = ["photos/"] },
    { id = "disabled", secret_file = "/srv/secret", all = [""] },
    { id = "removed", secret_file = "/srv/secret", all = [""] }]'"#;
const FILE: &str = r#"[gateway]
buckets = ["logs", "videos"]
keys = [
    { id = "app", secret_file = "secret", read = ["photos/"], write = ["videos/"] },
    { id = "disabled", secret_file = "secret", all = ["photos/"] },
    { id = "removed", secret_file = "secret", all = ["photos/"] }]"#;

#[test]
fn declarations_are_applied_but_delete_and_enable_nothing() {
    Hosts::with(1, |hosts| {
        let run = |script: &str| hosts.run(1, &format!("{FUNCTIONS}{script}"));
        hosts.set_masters(1, "127.0.0.1:7001");
        run(&format!("echo first-0123456789abcdef >/srv/secret; {VARIABLES}; serve; s3 200 app PUT photos/a"));
        run("s3 403 app PUT logs/a; s3 200 disabled PUT logs/a; s3 200 removed GET logs/a");
        run("cairn access-key disable disabled; cairn access-key s3-secret removed --remove; stop");

        run(&format!("echo second-0123456789abcdef >/srv/secret; echo '{FILE}' >/srv/server.toml"));
        run("serve --config /srv/server.toml; s3 200 app GET photos/a; s3 200 app PUT videos/a");
        run("s3 403 app PUT photos/b; s3 403 disabled GET photos/a; s3 403 removed GET photos/a");
        run("echo first-0123456789abcdef >/srv/secret; s3 403 app GET photos/a");
        run("[ $(cairn access-key list | grep -cw app) = 1 ]; ! grep -r 0123456789abcdef $LOG /mnt/disk1/run");
    });
}

#[test]
fn key_works_only_while_it_is_declared() {
    Hosts::with(1, |hosts| {
        let sign_in =
            r#"curl -sf --noproxy '*' -d '{"id": "app", "secret": "0123456789abcdef"}' 127.0.0.1:9001/api/session"#;
        let declare =
            r#"CAIRN_S3_BUCKETS=photos CAIRN_S3_KEYS='[{ id = "app", secret_file = "/srv/secret", all = [""] }]'"#;
        let run = |script: &str| hosts.run(1, &format!("{FUNCTIONS}{script}"));
        hosts.set_masters(1, "127.0.0.1:7001");
        // The access key is older than its declaration, like one that 0.7.0 has created.
        run("echo 0123456789abcdef >/srv/secret; serve; cairn ready --wait");
        run(
            "printf 'AWS_%s\\n' ACCESS_KEY_ID=app SECRET_ACCESS_KEY=$(</srv/secret) | cairn access-key import app --all photos/; stop",
        );
        run(&format!("{declare} serve --console; s3 200 app PUT photos/a; {sign_in}; stop"));

        run("serve --console; cairn ready --wait; s3 403 app GET photos/a; s3 403 app DELETE photos/a");
        run(r#"s3 403 $(cairn access-key list --json | sed 's/^{"id":"\([^"]*\).*/\1/') GET photos/a"#);
        run(&format!("cairn access-key list | grep 'where declared'; ! {sign_in}"));
        run(&format!("stop; {declare} serve; s3 200 app GET photos/a"));
    });
}

#[test]
fn declared_key_that_is_newer_than_the_backup_is_suspended() {
    Hosts::with(1, |hosts| {
        let run = |script: &str| hosts.run(1, &format!("{FUNCTIONS}{script}"));
        hosts.set_masters(1, "127.0.0.1:7001");
        run(
            "echo 0123456789abcdef >/srv/secret; CAIRN_S3_BUCKETS=photos,logs serve; cairn master backup /srv/old; stop",
        );
        run(&format!("{VARIABLES}; serve; s3 200 disabled GET photos; cairn access-key disable disabled; stop"));
        run("rm -r /mnt/disk1/master; cairn server recover --yes --backup /srv/old /mnt/disk1");
        run(&format!("{VARIABLES}; serve"));
        run("s3 403 disabled GET photos; [ $(cairn access-key list | grep -c suspended) = 3 ]");
        hosts.wait_until(1, "cairn orphans delete --yes 2>&1 | grep 'suspended since the recovery: 3'");
        run("cairn access-key enable app; s3 200 app GET photos");
    });
}

#[test]
fn declared_administrator_sees_the_disks_and_backups_but_cannot_rotate_its_secret() {
    Hosts::with(1, |hosts| {
        let key = r#"[{ id = "ann", secret_file = "/srv/secret", administrator = true }]"#;
        hosts.run(1, &format!("{FUNCTIONS}echo 0123456789abcdef >/srv/secret; CAIRN_S3_KEYS='{key}' serve --console"));
        hosts.run(
            1,
            r#"curl -sf --noproxy '*' -d '{"id": "ann", "secret": "0123456789abcdef"}' 127.0.0.1:9001/api/session |
            sed 's/.*"token":"\([^"]*\).*/Authorization: Bearer \1/' >/tmp/header"#,
        );
        for text in [r#""/mnt/disk1""#, r#""metadata_backups":\[{[^]]*"age_s":[0-9]"#] {
            hosts.wait_until(
                1,
                &format!("curl -sf --noproxy '*' -H @/tmp/header 127.0.0.1:9001/api/overview | grep '{text}'"),
            );
        }
        hosts.run(
            1,
            r#"api() { curl -s --noproxy '*' -H @/tmp/header "${@:2}" 127.0.0.1:9001/api/$1; }
            id=$(api session | sed 's/.*"id":"\([^"]*\).*/\1/')
            api key/rotate -d "{\"id\": \"$id\", \"confirm\": \"$(</srv/secret)\"}" | grep 'change its secret_file'"#,
        );
    });
}

#[test]
fn invalid_declarations_are_refused_before_a_disk_is_changed() {
    Hosts::with(1, |hosts| {
        hosts.run(1, "echo hunter2 >/srv/short; echo hunter2-0123456789 >/srv/long");
        let valid = "id = 'app', secret_file = 'long', all = ['']";
        for (key, cause) in [
            ("id = 'a/b', secret_file = 'short', all = ['']", "set id to"),
            ("id = 'app', secret = 'hunter2', all = ['']", "unknown field `secret`"),
            ("id = 'app', secret_file = 'short'", "no rights"),
            ("id = 'app', secret_file = 'short', all = ['photos']", "not a prefix in a bucket"),
            ("id = 'app', secret_file = 'short', all = ['photos/*/a/']", "not a prefix in a bucket"),
            ("id = 'app', secret_file = 'short', all = ['photos/2026']", "is ambiguous"),
            (&format!("{valid} }}, {{ {valid}"), "listed twice"),
        ] {
            hosts.run(1, &format!("echo \"gateway.keys = [{{ {key} }}]\" >/srv/server.toml"));
            hosts.refuses(1, "--s3 --config /srv/server.toml /mnt/disk1", 2, cause);
            hosts.run(1, "! cairn server --s3 --config /srv/server.toml /mnt/disk1 2>&1 | grep hunter2");
        }
        for (file, cause) in [("hunter2-pasted", "cannot use secret_file"), ("short", "16 to 128")] {
            let key = format!("id = 'app', secret_file = '/srv/{file}', all = ['']");
            hosts.run(1, &format!("echo \"gateway.keys = [{{ {key} }}]\" >/etc/cairn/server.toml"));
            hosts.run(1, "! cairn server install --s3 /mnt/disk1 2>&1 | grep hunter2");
            hosts.refuses(1, "install --s3 /mnt/disk1", 2, cause);
        }
        hosts.run(1, "CAIRN_S3_BUCKETS=Photos cairn server --s3 /mnt/disk1 2>&1 | grep 'not a bucket name'");
        hosts.run(1, "rmdir /mnt/disk1");
    });
}

#[test]
fn late_secret_delays_only_the_gateway() {
    Hosts::with(1, |hosts| {
        hosts.set_masters(1, "127.0.0.1:7001");
        hosts.0.share(&workspace_root().join("fs/package/cairn-health"));
        hosts.run(1, &format!("{VARIABLES}; start --s3 /mnt/disk1"));
        hosts.wait_for_log(1, "cannot use secret_file");
        hosts.wait_until(1, "active 1");
        hosts.run(1, "! bash /srv/cairn-health");
        hosts.run(1, "echo first-0123456789abcdef >/srv/secret");
        hosts.wait_until(1, "bash /srv/cairn-health");
        hosts.run(1, &format!("{FUNCTIONS}s3 200 app PUT photos/a"));
    });
}

#[test]
fn chart_accepts_every_right_of_a_declared_key() {
    let read = |file: &str| std::fs::read_to_string(workspace_root().join(file)).unwrap();
    let source = read("fs/s3/src/daemon/declared_key.rs");
    let rights: Vec<&str> = source.lines().filter_map(|line| line.trim().strip_suffix(": Vec<String>,")).collect();
    let pattern = format!("^({})$", rights.join("|"));
    assert!(read("fs/package/chart/values.schema.json").contains(&pattern), "the schema lacks {pattern}");
}
