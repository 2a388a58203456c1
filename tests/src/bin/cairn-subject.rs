//! `cairn-subject`: a test-only master and node binary with failpoints, disabled syncs and a shifted clock.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use cairn_master::Environment;
use cairn_master::store::LogWriting;
use cairn_node::store::WalSyncMode;
use cairn_tests::offset_clock::OffsetClock;
use clap::{Args, Parser, Subcommand};
use serde::de::DeserializeOwned;

/// The same log filter as in the `cairn` daemons.
const LOG_FILTER: &str = "info,openraft=warn";

/// Run a master or node with test-only options that the configuration file does not offer
#[derive(Debug, Parser)]
struct Arguments {
    /// Abort the process at this failpoint once the --crash-when file exists
    #[arg(long, requires = "crash_when")]
    crash_at: Option<String>,
    /// File whose existence enables the failpoint
    #[arg(long)]
    crash_when: Option<PathBuf>,
    /// Instead of aborting, block the thread for as long as the file exists
    #[arg(long, requires = "crash_at")]
    pause: bool,
    #[command(subcommand)]
    daemon: Daemon,
}

#[derive(Debug, Subcommand)]
enum Daemon {
    /// Run a master
    Master(MasterArguments),
    /// Run a storage node
    Node(NodeArguments),
}

#[derive(Debug, Args)]
struct MasterArguments {
    /// Configuration file, in the format of `cairn master`
    #[arg(long)]
    config: PathBuf,
    /// Never sync writes to disk
    #[arg(long)]
    unsynced: bool,
    /// File that holds the wall clock offset in milliseconds
    #[arg(long)]
    clock_offset: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct NodeArguments {
    /// Configuration file, in the format of `cairn node`
    #[arg(long)]
    config: PathBuf,
    /// Never sync writes to disk
    #[arg(long)]
    unsynced: bool,
}

/// A failure to start or run the daemon.
#[derive(Debug, thiserror::Error)]
enum DaemonError {
    #[error("cannot read {}: {source}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    #[error("{} is not valid: {source}", path.display())]
    Config { path: PathBuf, source: toml::de::Error },
    #[error("--crash-at {point}: {why}")]
    CrashPoint { point: String, why: String },
    #[error("cannot create a Tokio runtime: {0}")]
    Runtime(std::io::Error),
    #[error(transparent)]
    Master(#[from] cairn_master::RunError),
    #[error(transparent)]
    Node(#[from] cairn_node::RunError),
}

fn main() -> ExitCode {
    let lines = tracing_subscriber::fmt().with_env_filter(LOG_FILTER).with_writer(std::io::stderr);
    lines.with_ansi(false).init();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let arguments = Arguments::parse();
    let armed = arguments.configure_failpoint();
    let runtime = armed.and_then(|()| runtime.map_err(DaemonError::Runtime));
    let ended = runtime.and_then(|runtime| runtime.block_on(arguments.daemon.run()));
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error}");
            ExitCode::FAILURE
        }
    }
}

impl Arguments {
    /// Configures the failpoint given by `--crash-at`, if any.
    fn configure_failpoint(&self) -> Result<(), DaemonError> {
        let (Some(point), Some(file)) = (self.crash_at.clone(), self.crash_when.clone()) else { return Ok(()) };
        let failed = |why: String| DaemonError::CrashPoint { point: point.clone(), why };
        if !fail::has_failpoints() {
            return Err(failed("this binary was built without failpoints; build it with `make test`".to_owned()));
        }
        let pauses = self.pause;
        let crash = move || {
            while file.exists() {
                if !pauses {
                    std::process::abort();
                }
                cairn_tests::wait::pause(std::time::Duration::from_millis(20));
            }
        };
        fail::cfg_callback(&point, crash).map_err(failed)
    }
}

impl Daemon {
    /// Runs the daemon until it fails or is killed.
    async fn run(self) -> Result<(), DaemonError> {
        match self {
            Self::Master(arguments) => {
                let environment = arguments.environment();
                Ok(cairn_master::run_in(environment, load(&arguments.config)?, std::future::pending()).await?)
            }
            Self::Node(arguments) => {
                let syncing = if arguments.unsynced { WalSyncMode::Unsynced } else { WalSyncMode::Synced };
                Ok(cairn_node::run_with(syncing, load(&arguments.config)?, std::future::pending()).await?)
            }
        }
    }
}

impl MasterArguments {
    fn environment(&self) -> Environment {
        let mut environment = Environment::default();
        if self.unsynced {
            environment.log_writing = LogWriting::Unsynced;
        }
        if let Some(offset) = &self.clock_offset {
            environment.clock = Arc::new(OffsetClock::new(offset.clone()));
        }
        environment
    }
}

fn load<T: DeserializeOwned>(path: &Path) -> Result<T, DaemonError> {
    let text = fs::read_to_string(path).map_err(|source| DaemonError::File { path: path.to_owned(), source })?;
    toml::from_str(&text).map_err(|source| DaemonError::Config { path: path.to_owned(), source })
}
