//! Goal: `cairn s3` starts, reports its health, limits its connections and stops like the other daemons, and the
//! commands that manage S3 secrets take effect on it.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use cairn_proto::security::{Authority, Peer};
use cairn_proto::transport::ReservedAddress;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, ForegroundDaemon, http, wait};
use nix::sys::signal::Signal;
use serde_json::Value;

/// The credentials of an S3 client.
#[derive(Debug, PartialEq)]
pub(crate) struct Signer {
    id: String,
    secret: String,
}

impl Signer {
    pub(crate) fn of_cluster(cluster: &DevCluster) -> Self {
        let environment = cluster.s3_environment();
        Self { id: environment["AWS_ACCESS_KEY_ID"].clone(), secret: environment["AWS_SECRET_ACCESS_KEY"].clone() }
    }

    /// Parses the text output of a key command, which must hold only the two assignments.
    #[track_caller]
    fn of_text(output: &CommandOutput) -> Self {
        let text = output.text();
        let values =
            text.strip_prefix("AWS_ACCESS_KEY_ID=").and_then(|rest| rest.split_once("\nAWS_SECRET_ACCESS_KEY="));
        let (id, secret) = values.unwrap_or_else(|| panic!("{output}"));
        assert_eq!(secret.trim_end().len(), 40, "{output}");
        Self { id: id.to_owned(), secret: secret.trim_end().to_owned() }
    }

    fn of_json(output: &Value) -> Self {
        let field = |name: &str| output[name].as_str().unwrap().to_owned();
        Self { id: field("s3_access_key_id"), secret: field("s3_secret_access_key") }
    }

    /// Sends a signed `ListBuckets` request with further `options` for curl. Returns the status, or 0 without a
    /// response.
    pub(crate) fn list_buckets(&self, endpoint: &str, options: &[&str]) -> u16 {
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--silent", "--noproxy", "*", "--output", "/dev/null", "--write-out", "%{http_code}"]);
        curl.args(["--aws-sigv4", "aws:amz:us-east-1:s3", "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]);
        curl.args(["--user", &format!("{}:{}", self.id, self.secret)]).args(options).arg(format!("{endpoint}/"));
        CommandOutput::run(&mut curl, COMMAND_DEADLINE).text().parse().unwrap()
    }
}

/// A gateway with a configuration of the test's own.
struct OwnGateway {
    daemon: ForegroundDaemon,
    listen: ReservedAddress,
    http: ReservedAddress,
}

impl OwnGateway {
    fn spawn(cluster: &DevCluster, name: &str, settings: &str) -> Self {
        let (listen, http) = (ReservedAddress::on_loopback().unwrap(), ReservedAddress::on_loopback().unwrap());
        let file = cluster.scratch_dir("gateways").join(format!("{name}.toml"));
        let addresses = format!("listen = '{}'\nhttp = '{}'", listen.address(), http.address());
        fs::write(&file, format!("masters = '{}'\n{addresses}\n{settings}", cluster.masters())).unwrap();
        let log = cluster.scratch_dir("test-logs").join(format!("{name}.log"));
        let arguments = ["s3", "--config", file.to_str().unwrap(), "--log", "info,s3s=trace,s3s::service=trace"];
        Self { daemon: ForegroundDaemon::start(&arguments, &log), listen, http }
    }

    fn start(cluster: &DevCluster, name: &str, settings: &str) -> Self {
        let gateway = Self::spawn(cluster, name, settings);
        gateway.wait_for_line("/readyz", "serving S3 at ");
        gateway
    }

    /// Waits until a line of the monitoring page `path` starts with `start`.
    #[track_caller]
    fn wait_for_line(&self, path: &str, start: &str) {
        wait::until_true(&format!("{path} shows {start:?}"), COMMAND_DEADLINE, || {
            let page = http::get(&self.http.address().to_string(), path);
            page.is_some_and(|page| page.body.split_inclusive('\n').any(|line| line.starts_with(start)))
        });
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.listen.address()).unwrap();
        stream.set_read_timeout(Some(COMMAND_DEADLINE)).unwrap();
        stream
    }
}

#[test]
#[ignore = "extends gateway_works_in_a_secure_cluster"]
fn gateway_works_in_a_cluster_without_credentials() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let endpoint = check_gateway_is_added_to_running_cluster(&cluster);
    check_key_commands(&cluster, &endpoint);
    check_connection_limit_and_metrics(&cluster);
    check_start_without_masters(&cluster, &endpoint);
}

fn check_gateway_is_added_to_running_cluster(cluster: &DevCluster) -> String {
    let directory = cluster.dir();
    let dev = |arguments: &[&str]| cluster.run(&[&["dev", "--dir", directory.to_str().unwrap()], arguments].concat());
    let others =
        || cluster.daemons().into_iter().take(4).map(|daemon| (daemon.pid, daemon.address)).collect::<Vec<_>>();
    let before = others();
    let started = dev(&["--daemon", "--s3"]).expect_success();
    assert_eq!(others(), before);

    let (file, signer) = (directory.join("s3.env"), Signer::of_cluster(cluster));
    assert!(started.text().contains(&format!("source {}", file.display())), "{started}");
    assert!(!started.to_string().contains(&signer.secret));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let endpoint = cluster.s3_environment()["AWS_ENDPOINT_URL"].clone();
    assert_eq!(dev(&["status", "--json"]).expect_success().json::<Value>()["s3_endpoint"], endpoint.as_str());
    assert_eq!(signer.list_buckets(&endpoint, &[]), 200);
    let refused = dev(&["--daemon", "--no-s3"]).expect_code(1);
    assert!(refused.stderr.contains("gateway is running"), "{refused}");
    endpoint
}

fn check_key_commands(cluster: &DevCluster, endpoint: &str) {
    let key = |arguments: &[&str]| cluster.run(&[&["key"], arguments].concat());
    let status = |signer: &Signer| signer.list_buckets(endpoint, &[]);
    let has_secret = |signer: &Signer| {
        let keys: Vec<Value> = key(&["list", "--json"]).expect_success().json_lines();
        keys.iter().find(|key| key["id"] == signer.id.as_str()).unwrap()["has_s3_secret"].as_bool().unwrap()
    };
    let first = Signer::of_text(&key(&["create", "web", "--all", "", "--s3"]).expect_success());
    assert!(!cluster.scratch_dir("").join("web.pem").exists());
    assert_eq!((status(&first), has_secret(&first)), (200, true));

    let second = Signer::of_json(&key(&["s3-secret", "web", "--json"]).expect_success().json());
    assert_eq!((&second.id, status(&first), status(&second)), (&first.id, 403, 200));

    let rotated = Signer::of_json(&key(&["rotate", "web", "--s3", "--json"]).expect_success().json());
    assert!(rotated.id != second.id && rotated.secret != second.secret);
    assert_eq!((status(&second), status(&rotated)), (200, 200));

    key(&["s3-secret", &second.id, "--remove"]).expect_success();
    assert_eq!((status(&second), has_secret(&second), status(&rotated)), (403, false, 200));
    assert_eq!(key(&["s3-secret", "nobody"]).code(), Some(3));
    for text in [key(&["list"]).expect_success().text(), cluster.log("master-1"), cluster.log("s3")] {
        assert!(!text.contains(&rotated.secret), "{text}");
    }
}

fn check_connection_limit_and_metrics(cluster: &DevCluster) {
    let mut gateway = OwnGateway::start(cluster, "limited", "max_connections = 1\nclient_timeout = '10m'");
    let mut admitted = gateway.connect();
    gateway.wait_for_line("/metrics", "cairn_s3_open_connections 1\n");
    let refused = http::get(&gateway.listen.address().to_string(), "/").unwrap();
    assert!(refused.status == 503 && refused.body.contains("<Code>SlowDown</Code>"), "{refused:?}");
    gateway.wait_for_line("/metrics", "cairn_s3_refused_connections_total 1\n");

    admitted.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    let mut response = String::new();
    admitted.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 403 "), "{response}");
    drop(admitted);
    gateway.wait_for_line("/metrics", "cairn_s3_open_connections 0\n");
    let endpoint = format!("http://{}", gateway.listen.address());
    assert_eq!(Signer::of_cluster(cluster).list_buckets(&endpoint, &[]), 200);
    gateway.wait_for_line("/metrics", "cairn_s3_requests_total{operation=\"ListBuckets\",status=\"200\"} 1\n");
    let metrics = http::get(&gateway.http.address().to_string(), "/metrics").unwrap().body;
    for name in ["cairn_s3_received_bytes_total", "cairn_s3_sent_bytes_total"] {
        assert!(metrics.contains(&format!("\n{name} ")) && !metrics.contains(&format!("\n{name} 0\n")), "{metrics}");
    }

    gateway.daemon.process().signal(Signal::SIGTERM);
    assert!(gateway.daemon.wait_for_exit(COMMAND_DEADLINE).success());
    assert!(!gateway.daemon.read_log().contains("s3s"), "{}", gateway.daemon.read_log());
}

fn check_start_without_masters(cluster: &DevCluster, endpoint: &str) {
    let signer = Signer::of_cluster(cluster);
    cluster.dev_stop().expect_success();
    cluster.dev_start("s3").expect_success();
    let monitoring = cluster.daemons().into_iter().find(|daemon| daemon.name == "s3").unwrap().http;
    let status = |path| http::get(&monitoring, path).unwrap().status;
    assert_eq!((status("/livez"), status("/readyz")), (200, 503));
    cluster.restart();
    wait::until_true("the gateway is ready", COMMAND_DEADLINE, || status("/readyz") == 200);
    assert_eq!(Signer::of_cluster(cluster), signer);
    assert_eq!(signer.list_buckets(endpoint, &[]), 200);
}

#[test]
fn gateway_works_in_a_secure_cluster() {
    let cluster = DevCluster::start(ClusterOptions::small().secure().s3());
    assert_eq!(Signer::of_cluster(&cluster).list_buckets(&cluster.s3_environment()["AWS_ENDPOINT_URL"], &[]), 200);
    check_only_administrators_run_gateways(&cluster);
    check_https(&cluster);
}

fn check_only_administrators_run_gateways(cluster: &DevCluster) {
    let authority = cluster.credentials("authority");
    let create = ["key", "create", "web", "--all", "", "--s3", "--json", "--authority", authority.to_str().unwrap()];
    assert_eq!(cluster.run(&create).expect_success().json::<Value>()["file"], "web.pem");
    let node = format!("access_key = '{}'", cluster.credentials("node").display());
    for (name, settings, reason) in [
        ("ordinary", "access_key = '../web.pem'", "web.pem is not an administrator's"),
        ("node", &node, "node.pem holds the credentials of a master or node"),
        ("anonymous", "", "access_key is not set"),
    ] {
        let mut daemon = OwnGateway::spawn(cluster, name, settings).daemon;
        let (code, log) = (daemon.wait_for_exit(COMMAND_DEADLINE).code(), daemon.read_log());
        assert!(code == Some(2) && log.contains(reason), "exit code {code:?}: {log}");
    }
}

/// Writes a certificate for the host `node.cairn` with its private key, and the authority that signed it.
fn write_certificate(file: &Path, authority_file: &Path) {
    let authority = Authority::create().unwrap();
    fs::write(file, authority.issue(Peer::Node).unwrap()).unwrap();
    fs::write(authority_file, authority.to_pem()).unwrap();
}

fn check_https(cluster: &DevCluster) {
    let [file, old, new] = ["tls.pem", "old.pem", "new.pem"].map(|name| cluster.scratch_dir("gateways").join(name));
    write_certificate(&file, &old);
    let settings = format!(
        "access_key = '{}'\ntls_certificate = 'tls.pem'\ntls_key = 'tls.pem'",
        cluster.credentials("administrator").display()
    );
    let gateway = OwnGateway::start(cluster, "https", &settings);
    let impatient = OwnGateway::start(cluster, "impatient", &format!("{settings}\nclient_timeout = '1s'"));
    let mut without_handshake = impatient.connect();

    let (signer, host) = (Signer::of_cluster(cluster), format!("node.cairn:{}", gateway.listen.address().port()));
    let status = |authority: &Path, version: &str| {
        let trust = ["--cacert", authority.to_str().unwrap(), "--resolve", &format!("{host}:127.0.0.1")];
        signer.list_buckets(&format!("https://{host}"), &[&trust[..], &["--tls-max", version]].concat())
    };
    assert_eq!((status(&old, "1.2"), status(&old, "1.3")), (200, 200));
    assert_eq!(signer.list_buckets(&format!("http://{}", gateway.listen.address()), &[]), 0);
    write_certificate(&file, &new);
    assert_eq!((status(&old, "1.3"), status(&new, "1.3")), (0, 200));
    assert_eq!(without_handshake.read(&mut [0]).unwrap(), 0, "the gateway must close a silent connection");
}

#[test]
fn expired_certificate_is_logged_and_exported() {
    let cluster = DevCluster::start(ClusterOptions::small());
    let script = "openssl req -x509 -nodes -newkey ed25519 -subj /CN=gateway -keyout key.pem -out valid.pem \
                  && openssl x509 -in valid.pem -signkey key.pem -days 0 -out expired.pem";
    cairn_tests::tools::shell(script, &cluster.scratch_dir("gateways"), COMMAND_DEADLINE).expect_success();
    let gateway = OwnGateway::start(&cluster, "expired", "tls_certificate = 'expired.pem'\ntls_key = 'key.pem'");
    wait::until_true("the gateway warns", COMMAND_DEADLINE, || {
        gateway.daemon.read_log().lines().any(|line| line.contains("WARN") && line.contains("certificate expired at"))
    });
    let metrics = http::get(&gateway.http.address().to_string(), "/metrics").unwrap().body;
    let expiry = metrics.lines().find_map(|line| line.strip_prefix("cairn_s3_certificate_expiry_timestamp_seconds "));
    assert!(expiry.is_some_and(|seconds| seconds != "0"), "{metrics}");
}
