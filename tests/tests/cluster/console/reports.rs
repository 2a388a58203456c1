//! Goal: the console's routes replace only what the user has seen, report what applies, and send few requests.

use std::thread;
use std::time::Instant;

use cairn_fs::client::{Attributes, ClientError, Key, Precondition};
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, http, numbered_keys};
use serde_json::{Value, json};

use super::tab::{Tab, send, text};

const BROWSER: &str = "Accept: text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8\r\n";
/// The requests that daemons send by themselves.
const PERIODIC: [&str; 7] = ["GetStats", "Status", "Lifecycle", "Heartbeat", "Touch", "Probe", "Report"];

#[test]
fn routes_replace_only_the_shown_files_and_advise_what_works() {
    let cluster = DevCluster::start(ClusterOptions::small().s3());
    let tab = Tab::of_administrator(&cluster);
    tab.ok("POST buckets", &json!({"name": "photos"}));
    check_requests_per_upload(&cluster, &tab);
    check_replacement(&tab);
    check_copy_beside_a_writer(&cluster, &tab);
    check_state_before_deletion(&cluster, &tab);
    check_preview_of_public_bucket(&tab);
    check_full_bucket(&cluster, &tab);
    check_failed_links(&cluster, &tab);
}

/// Returns the number of requests that the masters and the nodes have served for clients.
fn requests(cluster: &DevCluster) -> u64 {
    let daemons = cluster.daemons().into_iter().filter(|daemon| daemon.name != "s3");
    let metrics: String = daemons.map(|daemon| http::get(&daemon.http, "/metrics").unwrap().body).collect();
    let counts = metrics.lines().filter(|line| line.starts_with("cairn_request_duration_seconds_count"));
    let counts = counts.filter(|line| !PERIODIC.iter().any(|name| line.contains(name)));
    counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

fn check_requests_per_upload(cluster: &DevCluster, tab: &Tab) {
    const UPLOADS: u64 = 50;
    let bytes = vec![7; 16 << 10];
    tab.upload("photos/day/first", &bytes);
    let before = requests(cluster);
    for number in 0..UPLOADS {
        tab.upload(&format!("photos/day/{number}"), &bytes);
    }
    let sent = requests(cluster) - before;
    assert!((UPLOADS..=10 * UPLOADS).contains(&sent), "{sent} requests for {UPLOADS} uploads");
    assert!(tab.download(&json!({"key": "photos/day/7"})).bytes() == bytes);
}

fn check_replacement(tab: &Tab) {
    let (key, id) = ("photos/report", "1".repeat(32));
    let stored = tab.send("PUT file", &json!({"key": key, "id": id}), b"first");
    assert_eq!((stored.0, &stored.1["inside"]), (200, &json!("photos/")));
    assert_eq!(tab.send("PUT file", &json!({"key": key, "id": id}), b"first"), stored, "a repetition must succeed");

    // Another writer replaces the file while the page asks its question.
    let (shown, later) = (&stored.1["blob"], tab.upload(key, b"later"));
    for (route, fields) in [
        ("PUT file", json!({"key": key, "id": id, "replace": shown})),
        ("POST upload", json!({"key": key, "size": 1, "replace": shown})),
    ] {
        let (_, refusal) = tab.call(route, &fields);
        assert_eq!((&refusal["error"], &refusal["blob"]), (&json!("exists"), &later["blob"]), "{route}");
    }
    assert_eq!(tab.download(&json!({"key": key})).bytes(), b"later");
}

/// A writer creates a file in the copy as soon as its directory exists. Either that or the copy must fail.
fn check_copy_beside_a_writer(cluster: &DevCluster, tab: &Tab) {
    tab.upload("source/file", b"copied");
    let masters: Vec<String> = cluster.masters().split(',').map(str::to_owned).collect();
    let write = |client: cairn_fs::client::Client, race: u32| async move {
        let marker = Key::try_from(format!("copy-{race}/")).unwrap();
        let deadline = Instant::now() + COMMAND_DEADLINE;
        while client.entry(&marker).await?.is_none() {
            assert!(Instant::now() < deadline, "the copy has not created its directory");
        }
        let writer = client.writer(Key::try_from(format!("{marker}file")).unwrap(), Precondition::Absent, None);
        match writer.commit(Attributes { mode: 0o644, ..Attributes::default() }).await {
            Ok(_) | Err(ClientError::KeyExists { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    };
    for race in 0..5 {
        let outcome = thread::scope(|scope| {
            scope.spawn(|| numbered_keys::for_each(&masters, race..race + 1, write).unwrap());
            tab.ok("POST copy", &json!({"from": "source/", "to": format!("copy-{race}/")}))
        });
        let versions = tab.ok("GET versions", &json!({"key": format!("copy-{race}/file")}));
        let sizes: Vec<&Value> = versions["history"].as_array().unwrap().iter().map(|it| &it["size"]).collect();
        assert_eq!(sizes, [if outcome["failed"] == 0 { 6 } else { 0 }], "{outcome}");
    }
}

/// One command deletes a draft, writes other files, and deletes their directory.
fn check_state_before_deletion(cluster: &DevCluster, tab: &Tab) {
    let script = Tab { headers: "Cairn-Action: 7\r\n".to_owned(), ..tab.clone() };
    let draft = script.upload("trip/draft", b"1");
    script.ok("POST delete", &json!({"key": "trip/draft", "blob": draft["blob"]}));
    for key in ["trip/a", "trip/b"] {
        script.upload(key, b"2");
    }
    script.ok("POST delete", &json!({"key": "trip/"}));
    let at = &tab.ok("GET deletion", &json!({"key": "trip/"}))["at"];
    assert_eq!(tab.list(&json!({"prefix": "trip/", "at": at})), ["trip/a", "trip/b"]);
    // A second attempt still knows the draft, although the directory is back.
    let mut request = json!({"key": "trip/", "at": at, "only_missing": true, "was_gone": true, "plan": ""});
    tab.ok("POST revert", &request);
    assert_eq!(tab.ok("POST revert/preview", &request)["named"][4], json!(["trip/draft"]));
    request["with_others"] = true.into();
    let restored = tab.ok("POST revert", &request);
    assert_eq!(restored["failed"], 0);
    assert_eq!(cluster.run(&["cat", "trip/draft", "trip/a", "trip/b"]).expect_success().text(), "122");
}

fn check_preview_of_public_bucket(tab: &Tab) {
    tab.upload("leak/file", b"1");
    tab.ok("PUT bucket/public", &json!({"name": "leak", "public": true}));
    tab.ok("POST delete", &json!({"key": "leak/"}));
    let at = &tab.ok("GET deletion", &json!({"key": "leak/"}))["at"];
    for key in ["leak/", "leak/file"] {
        let preview = tab.ok("POST revert/preview", &json!({"key": key, "at": at, "only_missing": true}));
        assert_eq!(preview["settings"], 1, "{key}");
    }
    let fields = json!({"id": tab.id, "disabled": true, "expires_at_ms": 0});
    assert_eq!(tab.error("PUT key/disabled", &fields), "invalid", "a new expiry needs the user's secret");
}

fn check_full_bucket(cluster: &DevCluster, tab: &Tab) {
    tab.ok("POST buckets", &json!({"name": "vault"}));
    tab.ok("PUT bucket/versioning", &json!({"name": "vault", "enabled": true}));
    cluster.run(&["quota", "set", "vault/", "--bytes", "100KiB"]).expect_success();
    let bytes = vec![1; 60_000];
    let old = tab.upload("vault/old", &bytes);
    let replacement =
        tab.call("POST upload", &json!({"key": "vault/old", "size": bytes.len(), "replace": old["blob"]}));
    tab.ok("POST delete", &json!({"key": "vault/old", "blob": old["blob"]}));
    for (_, refusal) in [replacement, tab.send("PUT file", &json!({"key": "vault/new", "id": "2".repeat(32)}), &bytes)]
    {
        let message = text(&refusal["message"]);
        assert!(
            message.contains("cairn rm KEY --version-id ID --yes") && !message.contains("delete files"),
            "{message}"
        );
    }
    let listed = cluster.run(&["versions", "-r", "vault"]).expect_success().text();
    let line = listed.lines().find(|line| line.contains("noncurrent")).unwrap();
    let [key, id] = [0, 1].map(|column| line.split_whitespace().nth(column).unwrap());
    cluster.run(&["rm", key, "--version-id", id, "--yes"]).expect_success();
    tab.upload("vault/new", &bytes);
}

fn check_failed_links(cluster: &DevCluster, tab: &Tab) {
    let (s3, file) = (cluster.address("s3"), tab.upload("photos/shared", b"1"));
    let url = text(&tab.ok("POST share", &json!({"key": "photos/shared", "expires_s": 3600}))["url"]);
    let link = url.strip_prefix(&format!("http://{s3}/")).unwrap();
    let open = |link: &str, headers| String::from_utf8(send(&s3, "GET", link, headers, &[]).bytes()).unwrap();
    assert_eq!(open(link, BROWSER), "1");
    let expired = link.replace("X-Amz-Expires=3600", "X-Amz-Expires=0");
    assert!(open(&expired, BROWSER).contains("<p>This link has expired. Ask its sender for a new one.</p>"));
    for program in ["", "Accept: text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2\r\n"] {
        assert!(open(&expired, program).contains("<Message>Request has expired</Message>"));
    }
    assert!(open(&link[..link.len() - 1], BROWSER).contains("<p>This link is incomplete, or no longer valid."));
    tab.ok("POST delete", &json!({"key": "photos/shared", "blob": file["blob"]}));
    assert!(open(link, BROWSER).contains("<p>The file of this link was deleted or moved."));
}
