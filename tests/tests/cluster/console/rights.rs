//! Goal: the console can do only what the signed-in access key can, with and without cluster credentials.

use std::collections::BTreeSet;
use std::fs;

use cairn_fs::client::{Client, ClientError, ClientOptions, Credentials, Protection};
use cairn_proto::security::Delegation;
use cairn_tests::binary::workspace_root;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, wait};
use ring::hmac;
use serde_json::{Value, json};

use super::tab::{Tab, send, text};

/// The name and the contents of the things that the restricted access key may not see.
const HIDDEN: &str = "hidden";
const ALL_RIGHTS: [&str; 6] = ["read", "write", "delete", "list", "publish", "manage_versions"];

/// The result of a request by an access key that has all rights on another bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Restricted {
    /// The masters refuse it.
    Denied,
    /// It succeeds, without the things that the access key may not see.
    Filtered,
    /// It is authenticated by its fields, not by a token.
    Open,
}

/// Returns a valid request for each route. It aims at the bucket `hidden`, and confirms with `secret`.
fn requests(administrator: &Tab, upload: &Value, secret: &str) -> Vec<(&'static str, Value, Restricted)> {
    use Restricted::{Denied, Filtered, Open};
    let (key, id) = ("hidden/file", &administrator.id);
    let unfinished = administrator.ok("GET uploads", &json!({"prefix": "hidden/"}))["uploads"][0].clone();
    let blob = administrator.ok("GET file", &json!({"key": key}))["blob"].clone();
    let change = administrator.ok("GET changes", &json!({"prefix": key, "all": true}))["changes"][0]["change"].clone();
    let plan = administrator.ok("POST undo/preview", &json!({"prefix": key, "change": change}))["plan"].clone();
    vec![
        ("POST session", json!({"id": id, "secret": secret}), Open),
        ("GET content", json!({}), Open),
        ("GET session", json!({}), Filtered),
        ("GET overview", json!({}), Filtered),
        ("GET snapshots", json!({}), Filtered),
        ("GET buckets", json!({}), Filtered),
        ("GET files", json!({"prefix": ""}), Filtered),
        ("GET files", json!({"prefix": "hidden/"}), Denied),
        ("GET files", json!({"prefix": "hidden/", "at": "snapshot:all"}), Denied),
        ("GET file", json!({"key": key}), Denied),
        ("GET preview", json!({"key": key}), Denied),
        ("GET versions", json!({"key": key}), Denied),
        ("GET changes", json!({"prefix": "hidden/", "all": true}), Denied),
        ("POST undo/preview", json!({"prefix": "hidden/", "change": change}), Denied),
        ("POST undo", json!({"prefix": "hidden/", "change": change, "plan": plan}), Denied),
        ("POST restore", json!({"key": key, "at": "snapshot:all", "blob": blob}), Denied),
        ("POST download", json!({"key": key}), Denied),
        ("POST download", json!({"key": key, "at": "object:null"}), Denied),
        ("GET search", json!({"prefix": "", "text": "file"}), Denied),
        ("GET search", json!({"prefix": "hidden/", "text": "file", "at": "snapshot:all"}), Denied),
        ("GET search", json!({"prefix": "hidden/", "text": "file", "among": "history"}), Denied),
        ("GET search", json!({"prefix": "hidden/", "text": "file", "among": "versions"}), Denied),
        ("GET size", json!({"prefix": "hidden/"}), Denied),
        ("POST copy", json!({"from": key, "to": "own/taken"}), Denied),
        ("POST copy", json!({"from": "hidden/", "to": "own/taken/", "at": "snapshot:all"}), Denied),
        ("POST copy", json!({"from": "own/", "to": "hidden/planted/"}), Denied),
        ("GET archive", json!({}), Open),
        ("POST archive", json!({"directory": "", "names": ["hidden/", "own/"]}), Denied),
        ("POST archive", json!({"directory": "hidden/", "names": ["file"], "at": "snapshot:all"}), Denied),
        ("POST revert/preview", json!({"key": "hidden/", "at": "snapshot:all", "only_missing": true}), Denied),
        ("POST revert/preview", json!({"key": "hidden/", "at": "snapshot:all", "only_missing": false}), Denied),
        ("POST revert", json!({"key": "hidden/", "at": "snapshot:all", "only_missing": true, "plan": ""}), Denied),
        ("POST revert", json!({"key": key, "at": "snapshot:all", "only_missing": false, "plan": ""}), Denied),
        ("GET deletion", json!({"key": "hidden/"}), Denied),
        ("GET queues", json!({}), Filtered),
        ("GET queue", json!({"name": HIDDEN}), Denied),
        ("POST queue/retry", json!({"name": HIDDEN}), Denied),
        ("PUT file", json!({"key": "hidden/new", "id": "0".repeat(32)}), Denied),
        ("POST share", json!({"key": key, "expires_s": 60}), Denied),
        ("POST directory", json!({"key": "hidden/new/"}), Denied),
        ("POST rename", json!({"from": key, "to": "own/taken", "blob": blob}), Denied),
        ("POST rename", json!({"from": "hidden/", "to": "own/taken/"}), Denied),
        ("POST delete", json!({"key": key, "blob": blob}), Denied),
        ("POST delete", json!({"key": "hidden/"}), Denied),
        ("POST upload", json!({"key": "hidden/new", "size": 1}), Denied),
        ("PUT upload", json!({"upload": upload["upload"], "part": 1}), Denied),
        ("POST upload/complete", upload.clone(), Denied),
        ("DELETE upload", upload.clone(), Denied),
        ("GET uploads", json!({"prefix": "own/"}), Filtered),
        ("GET uploads", json!({"prefix": ""}), Denied),
        ("GET uploads", json!({"prefix": "hidden/"}), Denied),
        ("DELETE uploads", json!({"key": unfinished["key"], "id": unfinished["id"]}), Denied),
        ("POST buckets", json!({"name": "another"}), Denied),
        ("PUT bucket/quota", json!({"name": "own", "limit_bytes": 1}), Denied),
        ("PUT bucket/versioning", json!({"name": HIDDEN, "enabled": true}), Denied),
        ("PUT bucket/public", json!({"name": HIDDEN, "public": true}), Denied),
        ("GET keys", json!({}), Denied),
        ("POST keys", json!({"name": "mine", "administrator": true, "confirm": secret}), Denied),
        ("POST key/rotate", json!({"id": id, "confirm": secret}), Denied),
        ("PUT key/disabled", json!({"id": id, "disabled": true}), Denied),
    ]
}

/// Returns the routes in the console's table, such as `GET files`.
fn routes() -> BTreeSet<String> {
    let source = fs::read_to_string(workspace_root().join("fs/console/src/routes.rs")).unwrap();
    let table = source.split_once("\nroutes! {\n").unwrap().1;
    table.lines().filter_map(|line| line.split_once(" => ")).map(|(route, _)| route.trim().replace('"', "")).collect()
}

/// Returns the token of `tab` with another expiry. Its holder can sign that, because it knows the secret.
fn with_expiry(tab: &Tab, expires_at_ms: u64) -> Tab {
    use base64::Engine;
    let base64 = base64::engine::general_purpose::URL_SAFE_NO_PAD;
    let mut claims: Value =
        serde_json::from_slice(&base64.decode(tab.token.split('.').next().unwrap()).unwrap()).unwrap();
    claims["expires_at_ms"] = expires_at_ms.into();
    let (claims, key) = (base64.encode(claims.to_string()), hmac::Key::new(hmac::HMAC_SHA256, tab.secret.as_bytes()));
    let tag = hmac::sign(&key, format!("cairn console sign-in\n{claims}").as_bytes());
    Tab { token: format!("{claims}.{}", base64.encode(tag)), ..tab.clone() }
}

/// Returns the tabs whose tokens must not work, and download links that they got while those did.
fn ended_tabs(cluster: &DevCluster, administrator: &Tab) -> (Vec<(&'static str, Tab)>, Vec<String>) {
    let [disabled, expired, rotated] =
        ["disabled", "expired", "rotated"].map(|it| administrator.new_user(it, "", &ALL_RIGHTS));
    let link = |tab: &Tab| text(&tab.ok("POST download", &json!({"key": "hidden/file"}))["url"]);
    let links = [&disabled, &expired, &rotated].map(link).to_vec();
    administrator.ok("PUT key/disabled", &json!({"id": disabled.id, "disabled": true}));
    administrator.ok("POST key/rotate", &json!({"id": rotated.id, "confirm": administrator.secret}));
    cluster.run(&["access-key", "enable", "expired", "--expires", "5s"]).expect_success();
    wait::until_true("the access key expires", COMMAND_DEADLINE, || expired.call("GET snapshots", &json!({})).0 == 401);
    with_expiry(administrator, u64::MAX).ok("GET session", &json!({}));
    let with_token = |token: &str| Tab { token: token.to_owned(), ..administrator.clone() };
    let tabs = vec![
        ("no token", with_token("")),
        ("a ticket as the token", with_token(link(administrator).split_once('=').unwrap().1)),
        ("a forged token", with_expiry(&Tab { secret: "guess".to_owned(), ..administrator.clone() }, u64::MAX)),
        ("an expired token", with_expiry(administrator, 1)),
        ("a disabled key", disabled),
        ("an expired key", expired),
        ("a rotated key", rotated),
    ];
    (tabs, links)
}

fn check_every_route(cluster: &DevCluster) {
    let administrator = Tab::of_administrator(cluster);
    for name in [HIDDEN, "own"] {
        administrator.ok("POST buckets", &json!({"name": name}));
    }
    administrator.upload("hidden/file", HIDDEN.as_bytes());
    administrator.ok("PUT bucket/quota", &json!({"name": HIDDEN, "limit_keys": 100}));
    cluster.run(&["snapshot", "create", "all"]).expect_success();
    cluster.run(&["queue", "create", HIDDEN, "hidden/"]).expect_success();
    let upload = administrator.send_parts("hidden/unfinished", b"x");
    let restricted = administrator.new_user("restricted", "own/", &ALL_RIGHTS);
    let (ended, links) = ended_tabs(cluster, &administrator);
    let requests = requests(&administrator, &upload, &restricted.secret);
    assert_eq!(requests.iter().map(|(route, ..)| (*route).to_owned()).collect::<BTreeSet<_>>(), routes());

    let state = || {
        let files = cluster.run(&["ls", "-l"]).expect_success().text();
        (
            files,
            administrator.ok("GET keys", &json!({})),
            administrator.ok("GET buckets", &json!({}))["buckets"][1].clone(),
        )
    };
    let before = state();
    for (route, fields, expected) in &requests {
        let (status, body) = restricted.call(route, fields);
        match expected {
            Restricted::Denied => {
                assert_eq!((status, &body["error"]), (403, &json!("denied")), "{route} {fields}: {body}");
            }
            Restricted::Filtered => {
                assert!(status == 200 && !body.to_string().contains("\"hidden/"), "{route}: {body}");
            }
            Restricted::Open => assert!([401, 403].contains(&status), "{route}: {body}"),
        }
        for (case, tab) in ended.iter().filter(|_| *expected != Restricted::Open) {
            assert_eq!(tab.call(route, fields).0, 401, "{route} with {case}");
        }
    }
    for link in links.into_iter().chain([format!("api/content?ticket={}", administrator.token)]) {
        assert_eq!(send(&administrator.address, "GET", &link, "", &[]).status, 401);
    }
    for (case, tab) in &ended[4..] {
        assert_eq!(tab.error("POST session", &json!({"id": tab.id, "secret": tab.secret})), "wrong_secret", "{case}");
    }
    assert_eq!(state(), before);
    let audit = cluster.log(&cluster.elected());
    assert!(
        audit.lines().any(|line| line.contains("a request was refused") && line.contains(&restricted.id)),
        "{audit}"
    );

    assert_eq!(restricted.list(&json!({"prefix": ""})), ["own/"]);
    check_writer_without_other_rights(&administrator);
    administrator.ok("POST upload/complete", &upload);
    check_failed_sign_ins(cluster, &restricted);
}

/// The masters open the parts of an upload to a writer, but neither the file nor its replacement.
fn check_writer_without_other_rights(administrator: &Tab) {
    let writer = administrator.new_user("writer", "own/drop/", &["write"]);
    let bytes = vec![7; 300_000];
    let file = writer.upload("own/drop/a", &bytes);
    assert_eq!(writer.error("POST download", &json!({"key": "own/drop/a"})), "denied");
    assert_eq!(writer.error("POST delete", &json!({"key": "own/drop/a", "blob": file["blob"]})), "denied");
    assert_eq!(writer.error("PUT file", &json!({"key": "own/drop/a", "id": "0".repeat(32)})), "changed");
    let second = writer.send_parts("own/drop/a", b"other");
    assert_eq!(writer.error("POST upload/complete", &second), "changed");
    writer.ok("DELETE upload", &second);
    assert!(administrator.download(&json!({"key": "own/drop/a"})).bytes() == bytes);
    assert_eq!(administrator.error("GET files", &json!({"prefix": ".s3/parts/"})), "invalid");
}

fn check_failed_sign_ins(cluster: &DevCluster, tab: &Tab) {
    let from_s3 = format!("Origin: {}\r\n", cluster.s3_environment()["AWS_ENDPOINT_URL"]);
    let right = json!({"id": tab.id, "secret": tab.secret});
    assert_eq!(Tab { headers: from_s3, ..tab.clone() }.error("POST session", &right), "denied");
    // A window of the limit may end meanwhile.
    let guess = json!({"id": tab.id, "secret": "a-guessed-secret"});
    let failures = (0..21).take_while(|_| tab.error("POST session", &guess) == "wrong_secret").count();
    assert!((10..=20).contains(&failures), "{failures}");
    assert_eq!(tab.error("POST session", &json!({"id": tab.secret, "secret": tab.id})), "wrong_secret");
    tab.ok("GET session", &json!({}));
    let log = cluster.log("s3");
    assert!(log.lines().any(|line| line.contains("ConsoleSignIn") && line.contains("wrong secret")), "{log}");
    assert!([&tab.secret, &tab.token, "a-guessed-secret"].iter().all(|secret| !log.contains(secret)), "{log}");
}

#[test]
fn every_route_checks_the_access_key_without_cluster_credentials() {
    check_every_route(&DevCluster::start(ClusterOptions::small().s3()));
}

#[test]
fn every_route_checks_the_access_key_in_a_secure_cluster() {
    let cluster = DevCluster::start(ClusterOptions::small().s3().secure());
    check_every_route(&cluster);
    check_only_administrators_delegate(&cluster);
}

fn check_only_administrators_delegate(cluster: &DevCluster) {
    let (file, authority) = (cluster.scratch_dir("keys").join("app.pem"), cluster.credentials("authority"));
    let files = ["--output", file.to_str().unwrap(), "--authority", authority.to_str().unwrap()];
    cluster.run(&[&["access-key", "create", "app", "--all", ""], &files[..]].concat()).expect_success();
    let mut options = ClientOptions::new(cluster.masters().split(',').map(str::to_owned).collect(), "test");
    options.protection = Some(Protection::new(&Credentials::read(&file).unwrap(), false).unwrap());
    let key = cluster.s3_environment()["AWS_ACCESS_KEY_ID"].parse().unwrap();
    let delegation = Delegation { key, address: "127.0.0.1:1".parse().unwrap() };
    let listed = tokio::runtime::Runtime::new().unwrap().block_on(async {
        Client::open(options).await.unwrap().acting_as(delegation, "test".to_owned()).access_keys().await
    });
    assert!(matches!(listed, Err(ClientError::AccessDenied { .. })), "{listed:?}");
}
