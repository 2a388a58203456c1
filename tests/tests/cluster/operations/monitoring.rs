//! Goal: each daemon reports its health over HTTP, any master serves the status page, and every metric used by the
//! packaged dashboard and alerts exists.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use cairn_tests::binary::workspace_root;
use cairn_tests::status::DaemonStatus;
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, fuse, http, wait, workload};
use serde_json::Value;

/// Time limit for the page to show a dead node, which takes 5 s and a few heartbeats.
const PAGE_DEADLINE: Duration = Duration::from_secs(20);

/// A browser starts slowly on a busy machine.
const BROWSER_DEADLINE: Duration = Duration::from_mins(3);

/// Returns the body of a daemon's response to `GET path`, and asserts status 200.
#[track_caller]
fn get_body(daemon: &DaemonStatus, path: &str) -> String {
    let response = http::get(&daemon.http, path).unwrap_or_else(|| panic!("{} does not serve HTTP", daemon.name));
    assert_eq!(response.status, 200, "{} at {path}: {}", daemon.name, response.body);
    response.body
}

fn get_status(master: &DaemonStatus) -> Value {
    serde_json::from_str(&get_body(master, "/status")).unwrap()
}

fn state_of(status: &Value, node: &str) -> Option<String> {
    let nodes = status["cluster"]["nodes"].as_array()?;
    let node = nodes.iter().find(|line| line["name"] == node)?;
    Some(node["state"].as_str()?.to_owned())
}

#[test]
fn every_master_shows_a_killed_node_within_seconds() {
    let cluster = DevCluster::start(ClusterOptions::default().nodes(3).layout("2+1"));
    for name in cluster.node_names() {
        cluster.kill(&name);
        let mut start = cluster.cairn(&["dev", "start", "--dir", cluster.dir().to_str().unwrap(), &name]);
        CommandOutput::run(start.env("CAIRN_NODE_LOCALITY", format!("rack={name}")), PAGE_DEADLINE).expect_success();
    }
    cluster.run(&["ready", "--wait", "--redundant"]).expect_success();
    cluster.run(&["quota", "set", "<u>tenant/", "--keys", "5"]).expect_success();
    let daemons = cluster.daemons();
    for daemon in &daemons {
        get_body(daemon, "/livez");
        get_body(daemon, "/readyz");
    }
    let masters: Vec<_> = daemons.iter().filter(|daemon| daemon.name.starts_with("master-")).collect();
    cluster.kill("node-2");
    for master in &masters {
        assert!(get_body(master, "/").starts_with("<!doctype html>"));
        wait::until_true("the page shows the dead node", PAGE_DEADLINE, || {
            state_of(&get_status(master), "node-2").as_deref() == Some("dead")
        });
    }
    let shown = get_status(masters[0]);
    assert_eq!((&shown["trouble"], shown["masters"].as_array().unwrap().len()), (&Value::Null, 3));
    wait::until_true("the page shows the event", PAGE_DEADLINE, || {
        let is_death = |event: &Value| event["what"] == "dead" && event["node"] == "node-2";
        get_status(masters[0])["events"].as_array().is_some_and(|events| events.iter().any(is_death))
    });

    // The browser's load can cause an election, after which the node is suspect for some seconds.
    let shows_death = |page: &String| {
        page.contains(">Too few nodes accept writes</h1>") && page.contains(">dead<") && page.contains("tenant/")
    };
    let rendered = wait::until("the browser shows the dead node", 2 * BROWSER_DEADLINE, || {
        Some(render_status_page(masters[0])).filter(|page| page.as_ref().is_none_or(shows_death))
    });
    if let Some(page) = rendered {
        assert!(page.contains("node-2"), "{page}");
        assert_eq!(page.matches(r#"<li class="host""#).count(), 1, "the nodes must share one host: {page}");
        assert!(page.contains(">&lt;u&gt;tenant/</bdi>"), "a prefix must stay text: {page}");
    }

    for master in &masters[1..] {
        cluster.kill(&master.name);
    }
    wait::until_true("the remaining master reports that it lacks a majority", PAGE_DEADLINE, || {
        let response = http::get(&masters[0].http, "/readyz").expect("the master serves HTTP");
        response.status == 503 && response.body.contains("majority")
    });
    assert_eq!(get_status(masters[0])["cluster"], Value::Null);
    assert!(get_status(masters[0])["trouble"].is_string());
    let health = &get_status(masters[0])["health"];
    assert!(health["level"] == "critical" && health["problems"][0]["kind"] == "no_master", "{health}");
}

#[test]
fn status_page_lists_devices_and_an_idle_gateway() {
    let cluster = DevCluster::start(ClusterOptions::small().s3());
    let master = cluster.daemons().into_iter().find(|daemon| daemon.name == "master-1").unwrap();
    let shown = wait::until("the page lists the gateway", PAGE_DEADLINE, || {
        Some(get_status(&master)).filter(|shown| shown["gateways"]["total"] == 1 && shown["trouble"].is_null())
    });
    assert_eq!(shown["gateways"]["items"][0]["address"], cluster.address("s3"));
    let node = &shown["cluster"]["nodes"][0];
    assert_eq!(shown["devices"][node["id"].as_str().unwrap()][0]["limit_bytes"], node["limit_bytes"]);
}

/// Returns the status page as rendered by a browser, or `None` if no browser is installed.
fn render_status_page(master: &DaemonStatus) -> Option<String> {
    let profile = tempfile::tempdir().unwrap();
    let mut browser = Command::new("chromium");
    browser.args([
        "--headless",
        "--disable-gpu",
        "--disable-quic",
        "--no-first-run",
        "--disable-background-networking",
        "--no-proxy-server",
        "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    ]);
    browser.args(["--disable-component-update", "--disable-sync", "--virtual-time-budget=3000", "--dump-dom"]);
    if nix::unistd::geteuid().is_root() {
        browser.arg("--no-sandbox");
    }
    browser.arg(format!("--user-data-dir={}", profile.path().display())).arg(format!("http://{}", master.http));
    if Command::new("chromium").arg("--version").output().is_err() {
        fuse::notice("partly skipped: the status page needs chromium");
        return None;
    }
    Some(CommandOutput::run(&mut browser, BROWSER_DEADLINE).expect_success().text())
}

/// Returns the names of metrics in expressions, except those of recording rules, which start with `job`.
fn metrics_in(expression: &str) -> impl Iterator<Item = &str> {
    let words = expression.split(|letter: char| !letter.is_ascii_alphanumeric() && !['_', ':'].contains(&letter));
    words.filter(|word| word.starts_with("cairn_") || word.starts_with("process_"))
}

/// Returns the query expressions of a dashboard.
fn expressions(dashboard: &Value) -> Vec<&str> {
    match dashboard {
        Value::Object(fields) => {
            let own = fields.get("expr").and_then(Value::as_str);
            own.into_iter().chain(fields.values().flat_map(expressions)).collect()
        }
        Value::Array(items) => items.iter().flat_map(expressions).collect(),
        _ => Vec::new(),
    }
}

#[test]
fn dashboard_and_alerts_use_only_exported_metrics() {
    let options = ClusterOptions::small().s3();
    let is_mounted = fuse::is_usable();
    let cluster = DevCluster::start(if is_mounted { options.mounted() } else { options });
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 1_000_000, 1);
    if is_mounted {
        fs::copy(&file.path, cluster.mount_path().join("file")).unwrap();
    } else {
        cluster.run(&["put", file.path.to_str().unwrap()]).expect_success();
    }
    cluster.run(&["queue", "create", "ocr", "scans/"]).expect_success();
    assert_eq!(http::get(&cluster.address("s3"), "/").unwrap().status, 403);
    let texts: Vec<String> = cluster.daemons().iter().map(|daemon| get_body(daemon, "/metrics")).collect();
    let mut exported = BTreeSet::new();
    for line in texts.iter().flat_map(|text| text.lines()).filter(|line| !line.starts_with('#')) {
        exported.extend(line.split(['{', ' ']).next());
    }

    let package = workspace_root().join("fs/package");
    let alerts = fs::read_to_string(package.join("alerts.yml")).unwrap();
    let dashboard: Value = serde_json::from_str(&fs::read_to_string(package.join("dashboard.json")).unwrap()).unwrap();
    let used: BTreeSet<&str> =
        metrics_in(&alerts).chain(expressions(&dashboard).into_iter().flat_map(metrics_in)).collect();
    assert!(used.len() > 30, "{used:?}");
    let of_mounts = |name: &&&str| !is_mounted && name.starts_with("cairn_mount_");
    let missing: Vec<_> = used.difference(&exported).filter(|name| !of_mounts(name)).collect();
    assert!(missing.is_empty(), "{missing:?} are not among the exported metrics {exported:?}");
    for text in &texts {
        assert_valid_metrics(text);
    }
}

/// Checks the metrics with `promtool`, if it is installed.
fn assert_valid_metrics(text: &str) {
    let mut check = Command::new("promtool");
    check.args(["check", "metrics"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let Ok(mut checking) = check.spawn() else {
        fuse::notice("partly skipped: the check of metric names and types needs promtool");
        return;
    };
    checking.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let checked = checking.wait_with_output().unwrap();
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
}
