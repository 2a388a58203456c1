//! Goal: the `cairn kv` commands stay consistent when the elected master dies.

use std::io::Write;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;

use cairn_tests::{ClusterOptions, DevCluster};
use serde::Deserialize;

const NOT_FOUND: i32 = 3;
const APPENDS: usize = 20;
const APPENDS_BEFORE_THE_KILL: usize = 20;
const WRITERS: usize = 3;

#[derive(Deserialize)]
struct KvOutput {
    key: String,
    size: usize,
    value: Option<String>,
    value_hex: String,
}

#[test]
fn kv_put_append_and_get_preserve_bytes() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let _ = cluster.run(&["kv", "get", "a"]).expect_code(NOT_FOUND);
    cluster.run(&["kv", "put", "a", "-x"]).expect_success();
    cluster.run(&["kv", "append", "a", "y"]).expect_success();
    assert_eq!(cluster.run(&["kv", "get", "a"]).expect_success().text(), "-xy");
    let mut put = cluster.cairn(&["kv", "put", "b", "-"]).stdin(Stdio::piped()).spawn().unwrap();
    put.stdin.take().unwrap().write_all(&[0xff, 0, b'\n']).unwrap();
    assert!(put.wait().unwrap().success());
    let shown = cluster.run(&["kv", "get", "--json", "b"]).expect_success().json::<KvOutput>();
    assert_eq!((shown.key.as_str(), shown.size, shown.value, shown.value_hex.as_str()), ("b", 3, None, "ff000a"));
    let long = "x".repeat(100_000);
    for _ in 0..10 {
        cluster.run(&["kv", "append", "c", &long]).expect_success();
    }
    let refused = cluster.run(&["kv", "append", "c", &long]).expect_failure();
    assert!(refused.to_string().contains("would exceed the limit of 1048576 bytes"), "{refused}");
}

#[test]
#[ignore = "extends history_is_consistent_while_two_of_five_masters_are_killed"]
fn kv_stays_consistent_when_elected_master_is_killed() {
    let cluster = DevCluster::start(ClusterOptions::small().masters(3));
    let elected = cluster.elected();
    let acknowledged: [AtomicUsize; WRITERS] = Default::default();
    std::thread::scope(|scope| {
        let (reached, wait_for_appends) = mpsc::channel();
        let (cluster, elected) = (&cluster, &elected);
        let acknowledged: &[AtomicUsize; WRITERS] = &acknowledged;
        scope.spawn(move || {
            (0..APPENDS_BEFORE_THE_KILL)
                .for_each(|_| wait_for_appends.recv().expect("the writers should reach the kill point"));
            cluster.kill(elected);
        });
        for writer in 0..WRITERS {
            let reached = reached.clone();
            scope.spawn(move || {
                for number in 0..APPENDS {
                    cluster.run(&["kv", "append", "log", &format!("{writer}:{number};")]).expect_success();
                    acknowledged[writer].fetch_add(1, Ordering::SeqCst);
                    let before: Vec<_> = acknowledged.iter().map(|count| count.load(Ordering::SeqCst)).collect();
                    let log = cluster.run(&["kv", "get", "log"]).expect_success().text();
                    for (other, count) in before.into_iter().enumerate() {
                        let seen = entries_of(other, &log).len();
                        assert!(
                            seen >= count,
                            "stale read: {seen} entries of writer {other} after {count} were acknowledged"
                        );
                    }
                    // The receiver is dropped once the master has been killed.
                    let _ = reached.send(());
                }
            });
        }
    });
    assert_ne!(cluster.elected(), elected);
    let log = cluster.run(&["kv", "get", "log"]).expect_success().text();
    for writer in 0..WRITERS {
        let appended: Vec<_> = (0..APPENDS).map(|number| number.to_string()).collect();
        assert_eq!(entries_of(writer, &log), appended, "wrong entries for writer {writer}");
    }
}

/// Returns the entries that `writer` appended to `log`, in order.
fn entries_of(writer: usize, log: &str) -> Vec<&str> {
    let mine = format!("{writer}:");
    log.split_terminator(';').filter_map(|entry| entry.strip_prefix(mine.as_str())).collect()
}
