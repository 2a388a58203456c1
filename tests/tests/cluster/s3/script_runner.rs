//! Runs the Python scripts against a cluster with two gateways. `scripts/fixture.py` reads the variables set here.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use cairn_tests::binary::{cairn_binary, workspace_root};
use cairn_tests::tools::assert_installed;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster};

use super::extra_gateway::ExtraGateway;

/// The name of the mount that the scripts use.
pub(super) const MOUNT: &str = "bucket-mount";
/// Timeout for the scripts of one test at full size. It ends before the cluster's watchdog does.
const SCRIPTS_DEADLINE: Duration = Duration::from_mins(25);
/// The only variables that scripts inherit. Others could direct a client to the developer's proxy or account.
const INHERITED: [&str; 3] = ["PATH", "CAIRN_FULL", "CAIRN_SEED"];

/// A cluster with the HTTP gateway of `cairn dev` and a second gateway that serves HTTPS.
pub(super) struct ScriptRunner {
    https: ExtraGateway,
    certificate: PathBuf,
    python: PathBuf,
    pub(super) cluster: DevCluster,
}

impl ScriptRunner {
    pub(super) fn start(options: ClusterOptions) -> Self {
        let python = python_with_clients();
        let cluster = DevCluster::start(options.s3());
        let [certificate, key] = ["certificate.pem", "key.pem"].map(|name| cluster.scratch_dir("tls").join(name));
        create_certificate(&certificate, &key);
        let settings = format!("tls_certificate = '{}'\ntls_key = '{}'", certificate.display(), key.display());
        let settings = settings + "\ncors_origins = ['https://default.test']";
        Self { https: ExtraGateway::start(&cluster, "https", &settings), certificate, python, cluster }
    }

    /// Runs `unittest` modules or single tests, and panics with their report if any fails.
    #[track_caller]
    pub(super) fn run(&self, tests: &[&str]) {
        self.run_with(tests, &[]);
    }

    /// Like [`Self::run`], with further variables.
    #[track_caller]
    pub(super) fn run_with(&self, tests: &[&str], variables: &[(&str, String)]) {
        let home = self.cluster.scratch_dir("client-home");
        let cairn = self.cluster.cairn(&[]);
        // The shell reads `s3.env`, because a failure prints the command with its variables.
        let mut command = Command::new("bash");
        command
            .args(["-c", r#". "$TEST_DEV_DIR/s3.env" && exec "$@""#, "bash"])
            .arg(&self.python)
            .args(["-B", "-m", "unittest", "--verbose"])
            .args(tests)
            .current_dir(workspace_root().join("tests/tests/cluster/s3/scripts"))
            .env_clear()
            .envs(INHERITED.into_iter().filter_map(|name| Some((name, env::var_os(name)?))))
            .envs(cairn.get_envs().filter_map(|(name, value)| Some((name, value?))))
            .envs([("HOME", &home), ("TMPDIR", &home)])
            .envs([("AWS_EC2_METADATA_DISABLED", "true"), ("LC_ALL", "C.UTF-8")])
            .envs(variables.iter().cloned())
            .env("TEST_CAIRN", cairn_binary())
            .env("TEST_DEV_DIR", self.cluster.dir())
            .env("TEST_MOUNT", self.cluster.mount_path().with_file_name(MOUNT))
            .env("TEST_HTTPS_ENDPOINT", format!("https://{}", self.https.address()))
            .env("TEST_CERTIFICATE", &self.certificate);
        println!("{}", CommandOutput::run(&mut command, SCRIPTS_DEADLINE).expect_success().stderr);
    }
}

/// Returns the interpreter of the virtual environment that `.setup/s3-clients` creates.
pub(crate) fn python_with_clients() -> PathBuf {
    let default = || env::home_dir().unwrap().join(".cache/cairn/s3-clients");
    let python = env::var_os("CAIRN_S3_CLIENTS").map_or_else(default, PathBuf::from).join("venv/bin/python");
    assert!(python.exists(), "{} is missing; run `make setup` to install the S3 clients", python.display());
    python
}

/// Creates a self-signed certificate for the loopback address.
fn create_certificate(certificate: &Path, key: &Path) {
    assert_installed("openssl");
    let mut command = Command::new("openssl");
    command.args(["req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]);
    command.args(["-subj", "/CN=gateway", "-addext", "subjectAltName=IP:127.0.0.1"]);
    CommandOutput::run(command.arg("-out").arg(certificate).arg("-keyout").arg(key), COMMAND_DEADLINE).expect_success();
}
