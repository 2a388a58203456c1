//! Goal: the killed cluster `queues` keeps its queues, its undelivered event, its log, its copy and the undo of a loop.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use cairn_tests::status::ListedKey;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, wait};
use serde_json::Value;

use super::SAMPLES;
use crate::compatibility::earlier_formats::start_sample;
use crate::compatibility::samples::{as_root_with_mounts, lines, s3_client};
use crate::s3::extra_gateway::ExtraGateway;

const APPENDS: usize = 300;
const APPEND_BYTES: usize = 4096;
const TREE_FILES: usize = 3;

#[test]
fn killed_cluster_keeps_its_queues_event_log_copy_and_undo() {
    as_root_with_mounts(|| {
        let options = ClusterOptions::default().nodes(3).layout("2+1").mounted_with_directories();
        let cluster = start_sample(&SAMPLES.path("queues"), options);
        assert_queued_files_are_processed(&cluster);
        assert_event_is_delivered(&cluster);
        assert_log_continues(&cluster);
        assert_tree(&cluster, "copy");
        assert_loop_is_undone(&cluster);
        cluster.run(&["fsck", "--deep"]).expect_success();
    });
}

fn assert_queued_files_are_processed(cluster: &DevCluster) {
    let created = ["created in/1.dat", "created in/2.dat", "created in/3.dat"];
    assert_eq!(queued(cluster, "sums", "waiting_files"), created);
    assert_eq!(queued(cluster, "sums", "failed_files"), ["created in/failed.dat"]);
    let with_failed = [&created[..], &["created in/failed.dat"]].concat();
    cluster.run(&["queue", "retry", "sums"]).expect_success();
    assert_eq!(process(cluster, "sums"), with_failed);
    assert_eq!(process(cluster, "gone"), [&with_failed[..], &["removed in/removed"]].concat());
}

/// Returns the event and the key of each file in one `list` of a queue, sorted.
fn queued(cluster: &DevCluster, queue: &str, list: &str) -> Vec<String> {
    let shown: Value = cluster.run(&["queue", "show", queue, "--json"]).expect_success().json();
    let describe = |file: &Value| ["event", "key"].map(|field| file[field].as_str().unwrap()).join(" ");
    sorted(shown[list].as_array().unwrap().iter().map(describe))
}

/// Runs a worker until the queue is empty. Returns the event and the key of each run, sorted.
fn process(cluster: &DevCluster, queue: &str) -> Vec<String> {
    let runs = cluster.scratch_dir("runs").join(queue);
    let script = r#"cat >/dev/null; echo "$CAIRN_EVENT $CAIRN_KEY" >>"$0""#;
    let worker = ["queue", "run", queue, "--until-empty", "--", "sh", "-c", script, runs.to_str().unwrap()];
    cluster.run(&worker).expect_success();
    sorted(fs::read_to_string(runs).unwrap().lines().map(str::to_owned))
}

fn sorted(texts: impl Iterator<Item = String>) -> Vec<String> {
    let mut texts: Vec<_> = texts.collect();
    texts.sort_unstable();
    texts
}

fn assert_event_is_delivered(cluster: &DevCluster) {
    let waiting = || queued(cluster, "webhook:index", "waiting_files");
    assert_eq!(waiting(), ["created photos/my cat.jpg"]);
    let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
    let webhooks = format!("webhooks = [{{ name = 'index', url = 'http://{}/' }}]", receiver.local_addr().unwrap());
    let gateway = ExtraGateway::start(cluster, "gateway", &webhooks);
    let event = receive_event(&receiver);
    assert!(event["EventName"] == "s3:ObjectCreated:Put" && event["Key"] == "photos/my cat.jpg", "{event}");
    wait::until_true("the event has left its queue", COMMAND_DEADLINE, || waiting().is_empty());

    let rules = s3_client(cluster, &gateway).subresource("GET", "photos", "notification", &[], "").unwrap();
    assert!(rules.contains(":index:webhook"), "{rules}");
    fs::write(cluster.mount_path().join("photos/later.jpg"), "later").unwrap();
    assert_eq!(receive_event(&receiver)["Key"], "photos/later.jpg");
}

/// Accepts one request, acknowledges it and returns its body.
fn receive_event(receiver: &TcpListener) -> Value {
    receiver.set_nonblocking(true).unwrap();
    let (mut stream, _) = wait::until("the gateway connects", COMMAND_DEADLINE, || receiver.accept().ok());
    stream.set_read_timeout(Some(COMMAND_DEADLINE)).unwrap();
    let mut reader = BufReader::new(&stream);
    let head: Vec<String> = reader.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let event = serde_json::from_reader(reader.take(length.unwrap())).unwrap();
    stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").unwrap();
    event
}

fn assert_log_continues(cluster: &DevCluster) {
    let entry = |number: usize| lines(&format!("entry {number}"), APPEND_BYTES);
    let log = |appends: usize| (1..=appends).map(entry).collect::<String>();
    let path = cluster.mount_path().join("log");
    assert!(fs::read_to_string(&path).unwrap() == log(APPENDS), "the log has other contents");
    let mut file = File::options().append(true).open(path).unwrap();
    file.write_all(entry(APPENDS + 1).as_bytes()).unwrap();
    file.sync_all().unwrap();
    assert!(cluster.run(&["cat", "log"]).expect_success().text() == log(APPENDS + 1), "the append is wrong");
}

/// Checks that `directory` has exactly the files that `tree` had before the loop.
fn assert_tree(cluster: &DevCluster, directory: &str) {
    let keys = files_in(cluster, directory);
    assert_eq!(keys.len(), TREE_FILES, "{keys:?}");
    for (number, key) in (1..).zip(keys) {
        let contents = cluster.run(&["cat", &key]).expect_success().text();
        assert!(contents == lines(&format!("source {number}"), 200_000 * number), "{key} has other contents");
    }
}

fn files_in(cluster: &DevCluster, directory: &str) -> Vec<String> {
    let listed = cluster.run(&["ls", "--json"]).expect_success().json_lines::<ListedKey>();
    let is_inside = |key: &String| key.starts_with(&format!("{directory}/")) && !key.ends_with('/');
    listed.into_iter().map(|file| file.key).filter(is_inside).collect()
}

fn assert_loop_is_undone(cluster: &DevCluster) {
    assert_eq!(files_in(cluster, "tree"), [""; 0]);
    let point = SAMPLES.recorded("queues.point");
    let listing = ["ls", "-l", "tree/?*"];
    let expected = cluster.run(&[&listing[..], &["--at", point.trim()]].concat()).expect_success().text();
    let preview: Vec<Value> = cluster.run(&["undo", "tree", "--all", "--json"]).json_lines();
    cluster.run(&["undo", "tree", "--change", &preview[0]["change"].to_string(), "--yes"]).expect_success();
    assert_eq!(cluster.run(&listing).expect_success().text(), expected);
    assert_tree(cluster, "tree");
}
