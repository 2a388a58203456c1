//! Goal: the console's routes change exactly the files that they name, at a cost that does not grow with a directory or
//! a file.

use std::io::Read;

use cairn_fs::client::{Attributes, Key, Precondition};
use cairn_tests::scale::sized;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, http, numbered_keys, resident_memory, wait};
use serde_json::{Value, json};

use super::tab::{Tab, send, text};

const ODD_NAME: &str = "<b>'\"%2F +?&#*[\n\u{202e}жук.html";

fn stored_keys(cluster: &DevCluster, pattern: &str) -> Vec<String> {
    let lines: Vec<Value> = cluster.run(&["ls", "--json", pattern]).json_lines();
    lines.iter().map(|line| text(&line["key"])).collect()
}

pub(super) fn create_keys(cluster: &DevCluster, count: u32, name: fn(u32) -> String) {
    let masters: Vec<String> = cluster.masters().split(',').map(str::to_owned).collect();
    let create = move |client: cairn_fs::client::Client, number| async move {
        let writer = client.writer(Key::try_from(name(number)).unwrap(), Precondition::Absent, None);
        writer.commit(Attributes { mode: 0o644, ..Attributes::default() }).await.map(drop)
    };
    numbered_keys::for_each(&masters, 0..count, create).unwrap();
}

#[test]
fn routes_change_exactly_the_named_files() {
    let cluster = DevCluster::start(ClusterOptions::small().s3());
    let tab = Tab::of_administrator(&cluster);
    tab.ok("POST buckets", &json!({"name": "photos"}));
    check_pages(&tab);
    for key in [ODD_NAME.to_owned(), format!("photos/{ODD_NAME}")] {
        check_file(&cluster, &tab, &key);
    }
    check_directory_deletion(&cluster, &tab);
    check_paths(&cluster, &tab);
    check_versioned_bucket(&tab);
    check_unfinished_uploads(&cluster, &tab);
    check_sharing(&cluster, &tab);
}

#[test]
fn upload_fails_instead_of_creating_a_renamed_directory_again() {
    let cluster = DevCluster::start(ClusterOptions::small().s3());
    let tab = Tab::of_administrator(&cluster);
    tab.ok("POST directory", &json!({"key": "home/private/"}));
    let begun = tab.send_parts("home/private/new/diary", b"secret");
    cluster.run(&["mv", "-r", "home/private", "home/moved"]).expect_success();
    assert_eq!(tab.error("POST upload/complete", &begun), "changed");
    let next = json!({"key": "home/private/next", "size": 1, "inside": "home/private/"});
    assert_eq!(tab.error("POST upload", &next), "changed");
    let small = json!({"key": "home/private/next", "id": "0".repeat(32), "inside": "home/private/"});
    assert_eq!(tab.error("PUT file", &small), "changed");
    assert_eq!(
        tab.error("POST directory", &json!({"key": "home/private/empty/", "inside": "home/private/"})),
        "changed"
    );
    assert_eq!(stored_keys(&cluster, "home/*"), ["home/", "home/moved/"]);
}

#[test]
fn upload_completes_although_its_parts_have_different_layouts() {
    let cluster = DevCluster::start(ClusterOptions::small().s3());
    let (tab, bytes) = (Tab::of_administrator(&cluster), cairn_tests::workload::random_bytes(1, (16 << 20) + 100_000));
    let begun = tab.send_parts("large", &bytes);
    cluster.run(&["recode", ".s3/parts/*/00002", "--layout", "1+2"]).expect_success();
    tab.ok("POST upload/complete", &begun);
    assert!(cluster.run(&["cat", "large"]).expect_success().stdout == bytes);
}

fn check_pages(tab: &Tab) {
    let page = send(&tab.address, "GET", "", "", &[]);
    assert!(page.status == 200 && page.head.contains("require-trusted-types-for") && !page.head.contains("cookie"));
    let tag = page.head.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap();
    assert_eq!(send(&tab.address, "GET", "status_page.js", &format!("If-None-Match: {tag}\r\n"), &[]).status, 304);
    assert_eq!(send(&tab.address, "GET", "../Cargo.toml", "", &[]).status, 404);
    assert_eq!(tab.ok("GET overview", &json!({}))["gateways"]["total"], 1);
}

fn check_file(cluster: &DevCluster, tab: &Tab, key: &str) {
    let html = "<script>alert(1)</script>";
    let first = tab.upload(key, html.as_bytes());
    assert_eq!(cluster.run(&["cat", key]).expect_success().text(), html);
    assert_eq!(tab.ok("GET preview", &json!({"key": key}))["text"], html);
    let download = tab.download(&json!({"key": key}));
    for header in ["application/octet-stream", "disposition: attachment", "policy: sandbox", "nosniff"] {
        assert!(download.head.contains(header), "{}", download.head);
    }
    assert_eq!(download.bytes(), html.as_bytes());

    assert_eq!(tab.error("POST upload", &json!({"key": key, "size": 1})), "exists");
    let (second, to) = (tab.upload(key, b""), format!("{key}2"));
    assert_eq!(tab.error("POST delete", &json!({"key": key, "blob": first["blob"]})), "changed");
    assert_eq!(tab.error("POST rename", &json!({"from": key, "to": to, "blob": first["blob"]})), "changed");
    let versions = tab.ok("GET versions", &json!({"key": key}));
    let old = &versions["history"][1];
    assert_eq!((&old["ended_by"]["user"], &old["ended_by"]["program"]), (&json!("dev-s3"), &json!("console")));
    assert_eq!(tab.download(&json!({"key": key, "at": old["at"]})).bytes(), html.as_bytes());
    for shown in [&first["blob"], &Value::Null] {
        assert_eq!(tab.error("POST restore", &json!({"key": key, "at": old["at"], "blob": shown})), "changed");
    }
    assert_eq!(tab.download(&json!({"key": key})).bytes(), b"");

    tab.ok("POST rename", &json!({"from": key, "to": to, "blob": second["blob"]}));
    let (prefix, filter) = key.split_at(key.find('<').unwrap());
    assert_eq!(tab.list(&json!({"prefix": prefix, "filter": filter})), [to.as_str()]);
    tab.ok("POST delete", &json!({"key": to, "blob": second["blob"]}));
    assert_eq!(tab.error("GET file", &json!({"key": to})), "not_found");
}

fn check_directory_deletion(cluster: &DevCluster, tab: &Tab) {
    for key in ["a/", "a/b/", "a/b/0/", "a/b/empty/", "a/*/"] {
        tab.ok("POST directory", &json!({"key": key}));
    }
    for key in ["a/bc", "a/b0/x"] {
        tab.upload(key, b"kept");
    }
    create_keys(cluster, 1, |_| "a/b".to_owned());
    create_keys(cluster, 1200, |number| format!("a/b/{}/{number}", number / 1100));
    cluster.run(&["snapshot", "create", "full"]).expect_success();
    assert_eq!(tab.ok("POST delete", &json!({"key": "a/*/"})), json!({"deleted": 1, "done": true}));
    assert_eq!(tab.ok("POST delete", &json!({"key": "a/b/"}))["done"], false);
    assert_eq!(stored_keys(cluster, "a/b/*")[..2], ["a/b/", "a/b/0/"], "a marker must outlast its contents");
    assert_eq!(tab.ok("POST delete", &json!({"key": "a/b/"}))["done"], true);
    assert_eq!(stored_keys(cluster, "a/*"), ["a/", "a/b", "a/b0/", "a/b0/x", "a/bc"]);
    assert_eq!(tab.error("POST delete", &json!({"key": "a/b/"})), "not_found");
    assert_eq!(tab.list(&json!({"prefix": "a/b/", "at": "snapshot:full"})), ["a/b/0/", "a/b/1/", "a/b/empty/"]);
    assert_eq!(tab.error("POST delete", &json!({"key": ""})), "invalid");
}

fn check_paths(cluster: &DevCluster, tab: &Tab) {
    let blob = tab.upload("tree/deep/file", b"1")["blob"].clone();
    for (route, fields) in [
        ("POST upload", json!({"key": "tree/deep", "size": 1})),
        ("POST upload", json!({"key": "tree/deep/file/a/b", "size": 1})),
        ("PUT file", json!({"key": "tree/deep", "id": "0".repeat(32)})),
        ("PUT file", json!({"key": "tree/deep/file/a", "id": "0".repeat(32)})),
        ("POST directory", json!({"key": "tree/deep/file/"})),
        ("POST directory", json!({"key": "tree/deep/file/a/"})),
        ("POST rename", json!({"from": "tree/deep/file", "to": "tree", "blob": blob})),
        ("POST rename", json!({"from": "tree/deep/file", "to": "a/bc/file", "blob": blob})),
        ("POST rename", json!({"from": "tree/deep/", "to": "a/bc/deep/"})),
    ] {
        assert_eq!(tab.error(route, &fields), "refused", "{route} {fields}");
    }
    assert_eq!(tab.error("POST rename", &json!({"from": "tree/", "to": "tree/new/tree/"})), "invalid");
    let overtaken = tab.send_parts("tree/late", b"1");
    tab.ok("POST rename", &json!({"from": "tree/deep/", "to": "tree/late/deep/"}));
    assert_eq!(tab.error("POST upload/complete", &overtaken), "refused");
    tab.ok("DELETE upload", &overtaken);
    assert_eq!(stored_keys(cluster, "tree*"), ["tree/", "tree/late/", "tree/late/deep/", "tree/late/deep/file"]);

    let shown = tab.ok("GET files", &json!({"prefix": "tree/late/"}))["directories"][0].clone();
    tab.ok("POST rename", &json!({"from": shown["key"], "to": "tree/p/q/moved/", "blob": shown["blob"]}));
    let change = tab.ok("GET changes", &json!({"prefix": "tree/"}))["changes"][0]["change"].clone();
    let preview = tab.ok("POST undo/preview", &json!({"prefix": "tree/", "change": change}));
    assert_eq!((&preview["total_actions"], &preview["total_conflicts"]), (&json!(3), &json!(0)), "{preview}");
    assert_eq!(tab.error("POST rename", &json!({"from": shown["key"], "to": "tree/left/over/dir/"})), "not_found");
    assert_eq!(stored_keys(cluster, "tree/left*"), [""; 0]);
    tab.ok("POST directory", &json!({"key": shown["key"]}));
    assert_eq!(tab.error("POST delete", &json!({"key": shown["key"], "blob": shown["blob"]})), "changed");

    let deleted = tab.upload("taken/file", b"1");
    let at = tab.ok("GET versions", &json!({"key": "taken/file"}))["history"][0]["at"].clone();
    tab.ok("POST delete", &json!({"key": "taken/file", "blob": deleted["blob"]}));
    tab.ok("POST directory", &json!({"key": "taken/file/"}));
    assert_eq!(tab.error("POST restore", &json!({"key": "taken/file", "at": at})), "refused");

    let writer = tab.new_user("writer", "tree/", &["write"]);
    assert_eq!(writer.list(&json!({"prefix": "tree/"})), [""; 0]);
    writer.upload("tree/inbox", b"1");
    let hidden = writer.send_parts("tree/late", b"1");
    assert_eq!(writer.error("POST upload/complete", &hidden), "changed");
    writer.ok("DELETE upload", &hidden);
}

fn check_versioned_bucket(tab: &Tab) {
    tab.ok("POST buckets", &json!({"name": "vault"}));
    tab.ok("PUT bucket/versioning", &json!({"name": "vault", "enabled": true}));
    tab.upload("vault/file", b"1");
    let (_, refusal) = tab.call("POST delete", &json!({"key": "vault/"}));
    assert!(text(&refusal["message"]).contains("keeps the deleted files as versions"), "{refusal}");
    assert_eq!(refusal["deleted"], 1);
}

fn check_unfinished_uploads(cluster: &DevCluster, tab: &Tab) {
    let (cancelled, overtaken) = (tab.send_parts("photos/new", b"one"), tab.send_parts("photos/new", b"two"));
    let part = json!({"upload": cancelled["upload"], "part": 1});
    assert_eq!(
        [b"on".as_slice(), b"once", b"eno"].map(|bytes| tab.send("PUT upload", &part, bytes).0),
        [400, 400, 200]
    );
    assert_eq!(tab.list(&json!({"prefix": "photos/"})), [""; 0]);
    tab.ok("DELETE upload", &cancelled);
    assert_eq!(tab.error("POST upload/complete", &cancelled), "not_found");
    // An upload is stored in the cluster, so another gateway process can continue it.
    let resumed = tab.send_parts("photos/new", b"three");
    cluster.restart_daemons(&["s3"]);
    tab.ok("POST upload/complete", &resumed);
    assert_eq!(tab.error("POST upload/complete", &overtaken), "changed");
    tab.ok("DELETE upload", &overtaken);
    wait::until_true("the parts are deleted", COMMAND_DEADLINE, || stored_keys(cluster, ".s3/*").is_empty());
    assert_eq!(cluster.run(&["cat", "photos/new"]).expect_success().text(), "three");

    cluster.run(&["quota", "set", "photos/", "--bytes", "1MiB"]).expect_success();
    assert_eq!(tab.error("POST upload", &json!({"key": "photos/large", "size": 2 << 20})), "no_space");
    let unfinished = tab.send_parts("photos/first", &vec![1; 600_000]);
    assert_eq!(tab.error("POST upload", &json!({"key": "photos/second", "size": 600_000})), "no_space");
    tab.ok("DELETE upload", &unfinished);

    // Under `worm`, only a mount may replace the files of its own session.
    let first = tab.upload("once", b"first");
    let replacement = tab.send_parts("once", b"second");
    cluster.run(&["settings", "set", "--overwrite", "worm"]).expect_success();
    assert_ne!(tab.call("POST upload/complete", &replacement).0, 200);
    assert_ne!(tab.call("PUT file", &json!({"key": "once", "id": "0".repeat(32), "replace": first["blob"]})).0, 200);
    assert_eq!(cluster.run(&["cat", "once"]).expect_success().text(), "first");
    cluster.run(&["settings", "set", "--overwrite", "replace"]).expect_success();
}

fn check_sharing(cluster: &DevCluster, tab: &Tab) {
    let (s3, key) = (cluster.address("s3"), format!("photos/{ODD_NAME}"));
    let reader = tab.new_user("reader", "photos/", &["read"]);
    tab.upload(&key, b"shared");
    let url = text(&reader.ok("POST share", &json!({"key": key, "expires_s": 600}))["url"]);
    let path = url.strip_prefix(&format!("http://{s3}")).unwrap();
    assert_eq!(http::get(&s3, path).unwrap().body, "shared");
    tab.ok("PUT key/disabled", &json!({"id": reader.id, "disabled": true}));
    assert_eq!(http::get(&s3, path).unwrap().status, 403);
    assert_eq!(tab.error("POST share", &json!({"key": "a/bc", "expires_s": 600})), "refused");
    for (is_public, status, access) in [(true, 200, "read"), (false, 403, "private")] {
        tab.ok("PUT bucket/public", &json!({"name": "photos", "public": is_public}));
        assert_eq!(http::get(&s3, "/photos/new").unwrap().status, status);
        assert_eq!(tab.ok("GET buckets", &json!({}))["buckets"][0]["public"], access);
    }
}

/// Returns the number of listings and lookups that the elected master has served.
pub(super) fn master_reads(cluster: &DevCluster) -> u64 {
    let elected = cluster.elected();
    let master = cluster.daemons().into_iter().find(|daemon| daemon.name == elected).unwrap();
    let metrics = http::get(&master.http, "/metrics").unwrap().body;
    let is_read = |line: &&str| {
        ["\"List\"", "ListDirectory", "LookUp", "FindName", "ReadKeys"].iter().any(|it| line.contains(it))
    };
    let counts =
        metrics.lines().filter(|line| line.starts_with("cairn_request_duration_seconds_count")).filter(is_read);
    counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[test]
fn cost_does_not_grow_with_a_directory_or_a_file() {
    let cluster = DevCluster::start(ClusterOptions::small().s3());
    let tab = Tab::of_administrator(&cluster);
    create_keys(&cluster, 1000, |number| format!("small/{number}"));
    create_keys(&cluster, sized(5000, 100_000), |number| format!("large/{number}"));
    let [small, large] = ["small/", "large/"].map(|prefix| {
        let before = master_reads(&cluster);
        assert_eq!(tab.list(&json!({"prefix": prefix})).len(), 200);
        master_reads(&cluster) - before
    });
    assert!(small > 0 && small == large, "{small} and {large} requests");

    let (parts, part_bytes) = (sized(14_u8, 128), 16 << 20);
    let part = |number: u8| vec![number; if number == parts { part_bytes - 1 } else { part_bytes }];
    let size_bytes = u64::from(parts) * part_bytes as u64 - 1;
    let before = resident_memory::peak_bytes(cluster.process("s3"));
    let upload = tab.ok("POST upload", &json!({"key": "big", "size": size_bytes}))["upload"].clone();
    for number in 1..=parts {
        assert_eq!(tab.send("PUT upload", &json!({"upload": upload, "part": number}), &part(number)), (200, json!({})));
    }
    tab.ok("POST upload/complete", &json!({"upload": upload}));
    let mut download = tab.download(&json!({"key": "big"})).body;
    for number in 1..=parts {
        let mut received = Vec::new();
        download.by_ref().take(part_bytes as u64).read_to_end(&mut received).unwrap();
        assert!(received == part(number), "part {number} differs");
    }
    let growth = resident_memory::peak_bytes(cluster.process("s3")) - before;
    assert!(growth < 160 << 20, "the gateway grew by {growth} bytes for a file of {size_bytes}");
    // This verifies the digest, which the completion has added up from those of the parts.
    cluster.run(&["get", "big", cluster.scratch_dir("copies").join("big").to_str().unwrap()]).expect_success();
}
