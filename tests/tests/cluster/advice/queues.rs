//! Queues whose files fail, whose worker is blocked, or that drop removals.

use cairn_fs::client::{Client, ClientOptions, FileOutcome, QueueWorker};
use cairn_tests::{ClusterOptions, DevCluster, http, numbered_keys, wait};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::daemons::{configure, start};
use super::message::Advice;
use super::operator::{DEADLINE, Operator};

fn status(operator: &Operator) -> Value {
    serde_json::from_str(&operator.run("cairn status --json").0).unwrap()
}

fn wait_for_warning(operator: &Operator) -> Advice {
    let warning = || Some(status(operator)["queue_warnings"][0].as_str()?.to_owned());
    Advice(wait::until("the status warns of the queue", DEADLINE, warning))
}

#[test]
fn failed_files_are_retried_or_skipped() {
    let mut cluster = configure(2, "1+1");
    let operator = start(&mut cluster);
    operator.run("cairn queue create ocr 's*' --existing --attempts 1 --settle 0");
    let fail_all = "cairn queue run ocr --until-empty -- sh -c 'echo no ink >&2; exit 1' || [ $? = 5 ]";
    operator.run(fail_all);
    let advice = wait_for_warning(&operator);
    operator.assert_healthy();
    operator.run("cairn status").says("Warning: the queue ocr has 1 failed file");
    operator.follow(&advice, "cairn queue show", &[]).says("no ink");
    operator.follow(&advice, "cairn queue retry", &[]);
    let shown = status(&operator);
    assert_eq!([&shown["queues"][0]["oldest_key"], &shown["warnings"]], [&json!("small"), &json!([])]);
    operator.run("cairn status | grep -E '^ ocr +1 +0 +0 +[01] .* small$'");

    operator.run(fail_all);
    operator.follow(&wait_for_warning(&operator), "cairn queue skip", &[]);
    let shown = status(&operator);
    assert_eq!([&shown["queues"][0]["failed"], &shown["warnings"]], [&json!(0), &json!([])]);
    operator.assert_healthy();
}

#[test]
fn blocked_worker_is_named_in_the_status_and_the_metrics() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let operator = Operator::local(cluster.cairn(&[]));
    operator.store("secret", 1, "");
    operator.run("cairn queue create index 'secret*' --existing --settle 0");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = runtime.block_on(Client::connect(ClientOptions::new(cluster.addresses(), "test"))).unwrap();
    let ((problem, cause), stop) = (watch::channel("secret host is down".to_owned()), CancellationToken::new());
    let worker =
        QueueWorker { client, queue: "index".to_owned(), jobs: 0, ends_when_empty: false, stop, problem: cause };
    runtime.spawn(worker.run(|_| async { FileOutcome::Done }));

    let advice = wait_for_warning(&operator);
    operator.follow(&advice, "cairn queue show", &[]).says("secret host is down");
    operator.run("cairn status").says("Latest error of the queue index: secret host is down");
    let master = cluster.daemons().into_iter().find(|daemon| daemon.name == "master-1").unwrap();
    let metrics = wait::until("the metrics count the file", DEADLINE, || {
        let text = http::get(&master.http, "/metrics")?.body;
        text.contains("cairn_queue_waiting_files{queue=\"index\"} 1").then_some(text)
    });
    assert!(metrics.contains("cairn_queue_blocked{queue=\"index\"} 1") && !metrics.contains("secret"), "{metrics}");
    problem.send_replace(String::new());
    wait::until_true("the warning ends", DEADLINE, || status(&operator)["queue_warnings"] == json!([]));
}

#[test]
#[ignore = "full size"]
fn dropped_removals_are_acknowledged() {
    let mut cluster = configure(2, "1+1");
    let operator = start(&mut cluster);
    numbered_keys::create_keys(&cluster.addresses(), 0..20_000).unwrap();
    let first = numbered_keys::key(0);
    let (directory, _) = first.as_str().split_once('/').unwrap();
    operator.run(&format!("cairn mv {directory}/ 0/; cairn queue create index '*' --removals"));
    for round in 0..51 {
        operator.run(&format!("cairn mv {round}/ {}/", round + 1));
    }
    let advice = operator.wait_for("removals_dropped");
    operator.run_until_success("cairn ready --redundant");
    advice.says("index; start their workers or receivers");
    operator.follow(&advice, "cairn queue retry", &[("NAME", "index")]);
    operator.assert_healthy();
}
