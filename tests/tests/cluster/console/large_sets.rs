//! Goal: a ZIP is complete or visibly broken, and only a directory up to the stated limit is sent whole.

use std::io::Read;

use cairn_tests::{ClusterOptions, DevCluster};
use serde_json::{Value, json};

use super::files::{create_keys, master_reads};
use super::tab::{Response, Tab, send, text};

fn start_archive(tab: &Tab, fields: &Value) -> Response {
    let response = send(&tab.address, "GET", &text(&tab.ok("POST archive", fields)["url"]), "", &[]);
    assert_eq!(response.status, 200, "{fields}");
    response
}

/// Returns the received bytes, and the number of announced bytes that are missing.
fn receive(mut response: Response) -> (Vec<u8>, usize) {
    let announced = response.head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut bytes = Vec::new();
    let ending = response.body.read_to_end(&mut bytes);
    let missing = announced.parse::<usize>().unwrap() - bytes.len();
    assert!(ending.is_ok() || missing > 0, "{ending:?}");
    (bytes, missing)
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes[bytes.len().saturating_sub(10_000)..].windows(part.len()).any(|window| window == part)
}

#[test]
fn zip_has_one_state_or_ends_before_its_length() {
    let cluster = DevCluster::start(ClusterOptions::small().s3());
    let tab = Tab::of_administrator(&cluster);
    // The buffers of a connection cannot hold the first file, so the last is looked up only after the test has read it.
    tab.upload("set/a", &vec![7; 30 << 20]);
    create_keys(&cluster, 40, |number| format!("set/m{number}"));
    tab.upload("set/z", b"the first contents");
    let whole = json!({"directory": "", "names": ["set/"]});
    let reader = tab.new_user("reader", "set/", &["read", "list"]);
    let started = start_archive(&reader, &whole);
    assert!(started.head.contains("attachment; filename*=utf-8''set.zip") && started.head.contains("policy: sandbox"));
    tab.upload("set/z", b"later");
    let (bytes, missing) = receive(started);
    assert!(missing == 0 && contains(&bytes, b"the first contents") && contains(&bytes, b"PK\x05\x06"));

    for (names, error) in [(json!([]), "invalid"), (json!(["a/b"]), "invalid"), (json!(["a", "gone"]), "not_found")] {
        assert_eq!(tab.error("POST archive", &json!({"directory": "set/", "names": names})), error);
    }
    assert_eq!(tab.new_user("lister", "set/", &["list"]).error("POST archive", &whole), "denied");

    for node in cluster.node_names() {
        cluster.kill(&node);
    }
    let (bytes, missing) = receive(start_archive(&tab, &whole));
    assert!(missing > 0 && !contains(&bytes, b"PK\x05\x06"));
}

#[test]
fn zip_looks_up_its_files_in_batches() {
    let cluster = DevCluster::start(ClusterOptions::small().s3());
    let tab = Tab::of_administrator(&cluster);
    tab.upload("set/0/file", b"contents");
    for number in 1..=8 {
        cluster.run(&["cp", "-r", "set", "half"]).expect_success();
        cluster.run(&["mv", "-r", "half", &format!("set/{number}")]).expect_success();
    }
    let before = master_reads(&cluster);
    let (bytes, missing) = receive(start_archive(&tab, &json!({"directory": "", "names": ["set/"]})));
    assert!(missing == 0 && contains(&bytes, b"PK\x05\x06"));
    let requests = master_reads(&cluster) - before;
    assert!(requests <= 256 / 5, "{requests} requests for 256 files");
}

#[test]
fn directory_is_sent_whole_up_to_the_limit() {
    let cluster = DevCluster::start(ClusterOptions::small().s3());
    let (tab, whole) = (Tab::of_administrator(&cluster), json!({"prefix": "many/", "whole": true}));
    tab.ok("POST directory", &json!({"key": "many/"}));
    let limit = u32::try_from(tab.ok("GET files", &whole)["sorted_limit"].as_u64().unwrap()).unwrap();
    create_keys(&cluster, limit, |number| format!("many/{number:0>250}"));
    let keys = tab.list(&whole);
    assert_eq!((keys.len(), &tab.ok("GET files", &whole)["next"]), (limit as usize, &Value::Null));

    // Proxies accept 8 KiB in the line of a request.
    let names: Vec<_> = keys.iter().step_by(keys.len() / 200).map(|key| &key["many/".len()..]).collect();
    let selection = json!({"directory": "many/", "names": names});
    assert!(text(&tab.ok("POST archive", &selection)["url"]).len() < 4000);
    let (bytes, missing) = receive(start_archive(&tab, &selection));
    assert_eq!((missing, bytes.windows(4).filter(|window| window == b"PK\x01\x02").count()), (0, 200));

    tab.ok("POST directory", &json!({"key": "many/one more/"}));
    assert_eq!(tab.list(&whole), keys[..199]);
}
