//! Goal: `status`, `ready`, `/readyz`, the status page and the alerts give the same verdict in each state of a cluster.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use cairn_tests::binary::workspace_root;
use cairn_tests::{
    COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, ForegroundDaemon, http, wait, workload,
};
use serde_json::{Value, json};

const STATE_DEADLINE: Duration = Duration::from_secs(40);
/// In the order of the values of `cairn_health`.
const LEVELS: [&str; 3] = ["healthy", "degraded", "critical"];

/// A cluster of three masters and four nodes with layout 2+2, which writes with three nodes and reads with two.
struct Fixture {
    limited_nodes: Vec<ForegroundDaemon>,
    cluster: DevCluster,
    follower: String,
}

/// A cluster state, reached from the previous one, and the verdict that every view must report.
struct State {
    enter: fn(&mut Fixture),
    level: &'static str,
    /// The kind of one expected problem.
    problem: Option<&'static str>,
    writes: bool,
    redundant: bool,
}

const STATES: [State; 9] = [
    State { enter: Fixture::store_file, level: "healthy", problem: None, writes: true, redundant: true },
    State {
        enter: Fixture::kill_follower,
        level: "degraded",
        problem: Some("masters_down"),
        writes: true,
        redundant: false,
    },
    State {
        enter: Fixture::kill_one_node,
        level: "degraded",
        problem: Some("nodes_down"),
        writes: true,
        redundant: false,
    },
    State {
        enter: Fixture::kill_two_more_nodes,
        level: "critical",
        problem: Some("files_lost"),
        writes: false,
        redundant: false,
    },
    State { enter: Fixture::revive_nodes, level: "healthy", problem: None, writes: true, redundant: true },
    State {
        enter: Fixture::restore_one_master,
        level: "critical",
        problem: Some("older_state"),
        writes: false,
        redundant: false,
    },
    State {
        enter: Fixture::accept_without_a_node,
        level: "degraded",
        problem: Some("recovery_unfinished"),
        writes: true,
        redundant: false,
    },
    State {
        enter: Fixture::review_the_node,
        level: "degraded",
        problem: Some("single_master"),
        writes: true,
        redundant: true,
    },
    State {
        enter: Fixture::fill_nodes,
        level: "critical",
        problem: Some("nodes_full"),
        writes: false,
        redundant: false,
    },
];

impl Fixture {
    fn put(&self, key: &str) -> CommandOutput {
        let file = workload::random_file(&self.cluster.scratch_dir("source"), key, 3 << 20, 1);
        self.cluster.run(&["put", file.path.to_str().unwrap()])
    }

    fn store_file(&mut self) {
        self.put("file").expect_success();
    }

    fn kill_follower(&mut self) {
        let elected = self.cluster.elected();
        self.follower = self.cluster.master_names().into_iter().find(|name| *name != elected).unwrap();
        self.cluster.kill(&self.follower);
        assert_not_redundant(&self.cluster);
    }

    fn kill_one_node(&mut self) {
        self.cluster.kill("node-1");
        self.cluster.dev_start(&self.follower).expect_success();
        self.cluster.wait_nodes(STATE_DEADLINE, "dead", &["node-1"]);
        // A rolling restart script would continue after the first command.
        self.cluster.run(&["ready", "--wait"]).expect_success();
        let waited = self.cluster.run(&["ready", "--wait", "--redundant", "--timeout", "300ms"]);
        assert_eq!(waited.code(), Some(5), "{waited}");
    }

    fn kill_two_more_nodes(&mut self) {
        self.cluster.kill("node-2");
        self.cluster.kill("node-3");
    }

    fn revive_nodes(&mut self) {
        std::thread::scope(|scope| {
            let waiting = scope.spawn(|| {
                self.cluster.run(&["ready", "--wait", "--redundant", "--timeout", "50s"]).expect_success();
                self.cluster.status()
            });
            self.cluster.restart_daemons(&["node-1", "node-2", "node-3"]);
            assert!(waiting.join().unwrap().nodes.iter().all(|node| node.state == "active"));
        });
    }

    fn restore_one_master(&mut self) {
        let (backup, config) =
            (self.cluster.scratch_dir("backup").join("masters"), self.cluster.dir().join("config/master-1.toml"));
        let [backup, config] = [&backup, &config].map(|path| path.to_str().unwrap());
        self.cluster.run(&["master", "backup", backup]).expect_success();
        for name in self.cluster.master_names() {
            self.cluster.kill(&name);
            fs::remove_dir_all(self.cluster.data(&name)).unwrap();
        }
        self.cluster.run(&["master", "restore", "--config", config, backup]).expect_success();
        self.cluster.dev_start("master-1").expect_success();
    }

    fn accept_without_a_node(&mut self) {
        self.cluster.kill("node-1");
        self.cluster.run(&["orphans", "delete", "--yes", "--force"]).expect_success();
    }

    fn review_the_node(&mut self) {
        self.cluster.restart_daemons(&["node-1"]);
        self.cluster.run(&["orphans", "list"]).expect_success();
        self.cluster.run(&["orphans", "delete", "--yes"]).expect_success();
    }

    /// Restarts the nodes with a limit below what they store.
    fn fill_nodes(&mut self) {
        let directory = self.cluster.scratch_dir("limited");
        for name in self.cluster.node_names() {
            let masters: Vec<_> = self.cluster.masters().split(',').collect();
            let (dir, listen) = (self.cluster.data(&name), self.cluster.address(&name));
            let config = json!({"name": name, "dir": dir, "listen": listen, "masters": masters, "limit": "1MiB"});
            let file = directory.join(format!("{name}.toml"));
            fs::write(&file, toml::to_string(&config).unwrap()).unwrap();
            self.cluster.dev_kill(&name).expect_success();
            let arguments = ["node", "--config", file.to_str().unwrap()];
            self.limited_nodes.push(ForegroundDaemon::start(&arguments, &file.with_extension("log")));
        }
        wait::until_true("the nodes are active with the new limit", STATE_DEADLINE, || {
            self.cluster.status().nodes.iter().all(|node| node.state == "active" && node.limit_bytes == 1 << 20)
        });
        let refused = self.put("more").expect_code(1);
        assert!(refused.stderr.contains("space"), "{refused}");
    }
}

/// Returns the elected master's metrics if all views report `state`, and otherwise the first difference.
fn compare_views(cluster: &DevCluster, state: &State) -> Result<String, String> {
    let expect = |holds: bool, view: &dyn std::fmt::Debug| if holds { Ok(()) } else { Err(format!("{view:?}")) };
    let status: Value = cluster.run(&["status", "--json"]).expect_success().json();
    let health = &status["health"];
    let problems = health["problems"].as_array().expect("status has a verdict");
    let has_problem = state.problem.is_none_or(|kind| problems.iter().any(|problem| problem["kind"] == kind));
    expect(health["level"] == state.level && has_problem, health)?;
    let has_messages = |text: &str| problems.iter().all(|problem| text.contains(problem["message"].as_str().unwrap()));

    let text = cluster.run(&["status"]).expect_success().text();
    expect(text.contains(state.level) && has_messages(&text), &text)?;

    let elected = cluster.elected();
    let address = cluster.daemons().into_iter().find(|daemon| daemon.name == elected).unwrap().http;
    let get = |path: &str| http::get(&address, path).expect("the elected master serves HTTP");
    let page: Value = serde_json::from_str(&get("/status").body).unwrap();
    expect(page["health"] == *health, &page["health"])?;

    for (command, path, is_met) in [
        (&["ready", "--json"][..], "/readyz?require=writes", state.writes),
        (&["ready", "--json", "--redundant"], "/readyz?require=redundancy", state.redundant),
    ] {
        let (ready, probe) = (cluster.run(command), get(path));
        expect(ready.code() == Some(if is_met { 0 } else { 5 }) && ready.json::<Value>()["health"] == *health, &ready)?;
        expect(probe.status == if is_met { 200 } else { 503 } && has_messages(&probe.body), &probe)?;
    }
    let probe = get("/readyz");
    assert_eq!(probe.status, 200, "a working master must pass the load balancer's probe: {probe:?}");
    expect(has_messages(&probe.body) && (probe.body == "elected\n") == problems.is_empty(), &probe)?;

    let metrics = get("/metrics").body;
    expect(metrics.contains(&format!("\ncairn_health {}\n", level_number(state))), &metrics)?;
    Ok(metrics)
}

/// Asserts that a daemon's crash is reported without a wait for its heartbeats to time out.
#[track_caller]
fn assert_not_redundant(cluster: &DevCluster) {
    let ready = cluster.run(&["ready", "--redundant"]);
    assert!(matches!(ready.code(), Some(5 | 6)), "{ready}");
}

fn level_number(state: &State) -> usize {
    LEVELS.iter().position(|level| *level == state.level).unwrap()
}

/// Returns a `promtool` test: if `metrics` stay for two hours, the worst alert has the level of `state`.
fn alert_test(metrics: &str, state: &State) -> Value {
    let samples = metrics.lines().filter(|line| line.starts_with("cairn_") && !line.starts_with("cairn_request"));
    let samples = samples.map(|line| line.rsplit_once(' ').unwrap());
    let series: Vec<_> = samples.map(|(name, value)| json!({"series": name, "values": format!("{value}x4")})).collect();
    let worst = r#"2 * group(ALERTS{alertstate="firing",severity="critical"}) or group(ALERTS{alertstate="firing"}) or vector(0)"#;
    json!({
        "name": state.problem.unwrap_or("healthy"),
        "interval": "30m",
        "input_series": series,
        "promql_expr_test": [{"expr": worst, "eval_time": "2h", "exp_samples": [{"labels": "{}", "value": level_number(state)}]}],
    })
}

fn package_file(name: &str) -> PathBuf {
    workspace_root().join("fs/package").join(name)
}

/// Needs `promtool`, which `make setup` installs.
fn test_rules(files: &[PathBuf]) {
    CommandOutput::run(Command::new("promtool").args(["test", "rules"]).args(files), COMMAND_DEADLINE * 3)
        .expect_success();
}

#[test]
#[ignore = "extends every_master_shows_a_killed_node_within_seconds"]
fn all_five_views_agree_in_each_state() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(4).layout("2+2"));
    let mut fixture = Fixture { limited_nodes: Vec::new(), cluster, follower: String::new() };
    let mut alert_tests = Vec::new();
    for state in &STATES {
        (state.enter)(&mut fixture);
        let mut difference = String::new();
        let agreed = wait::within(STATE_DEADLINE, || {
            compare_views(&fixture.cluster, state).map_err(|view| difference = view).ok()
        });
        let metrics =
            agreed.unwrap_or_else(|| panic!("expected {} with {:?}, found {difference}", state.level, state.problem));
        alert_tests.push(alert_test(&metrics, state));
    }
    let file = fixture.cluster.scratch_dir("alerts").join("test.yml");
    let tests = json!({"rule_files": [package_file("alerts.yml")], "evaluation_interval": "30m", "tests": alert_tests});
    fs::write(&file, tests.to_string()).unwrap();
    test_rules(&[file]);
}

#[test]
fn alert_rules_pass_their_tests() {
    test_rules(&["alerts_test.yml", "alerts_hours_test.yml"].map(package_file));
}

#[test]
fn ready_redundant_waits_for_a_wiped_node_to_be_repaired() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 3 << 20, 1);
    cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    cluster.kill("node-2");
    fs::remove_dir_all(cluster.data("node-2").join("db")).unwrap();
    cluster.dev_start("node-2").expect_success();
    cluster.run(&["ready", "--wait", "--redundant", "--timeout", "50s"]).expect_success();
    cluster.kill("node-1");
    assert_not_redundant(&cluster);
    cairn_tests::tools::assert_get_matches(&cluster, &file);
}
