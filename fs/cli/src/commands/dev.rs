//! `cairn dev`: a local development cluster, with one process per daemon.

mod control;
mod daemon;
mod daemon_config;
mod directory;
mod failure;
mod observer;
mod ports;
mod s3_access;
mod settings;
mod startup_display;
mod status;
mod supervisor;
mod up;

use std::path::PathBuf;

use cairn_report::{ExitStatus, Failure};
use clap::{Args, Subcommand};

use directory::{ClusterDirectory, DEFAULT_DIRECTORY};
use up::UpArguments;

/// Arguments of `cairn dev`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn dev --mount ./blobs\n  cairn dev --mount ./files --directories\n  \
                        cairn dev --s3\n  cairn dev --daemon --layout 6+3\n  cairn dev stop")]
pub(crate) struct DevArguments {
    /// Directory for the cluster's configuration, data and logs
    #[arg(long, global = true, value_name = "DIR", default_value = DEFAULT_DIRECTORY)]
    dir: PathBuf,

    #[command(flatten)]
    up: UpArguments,

    #[command(subcommand)]
    command: Option<DevCommand>,
}

#[derive(Debug, Subcommand)]
enum DevCommand {
    /// Stop the cluster gracefully: first the mount and the S3 gateway, then the nodes, then the masters
    #[command(after_help = "Examples:\n  cairn dev stop\n  cairn dev stop --dir /tmp/cluster")]
    Stop,
    /// Show the state of each daemon
    #[command(after_help = "Example:\n  cairn dev status")]
    Status {
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
    /// Kill one daemon with SIGKILL to simulate a process crash
    ///
    /// This does not simulate a power failure: unsynced writes survive in the page cache.
    #[command(after_help = "Example:\n  cairn dev kill node-3")]
    Kill {
        /// Daemon name, such as `master-1`, `node-3`, `mount` or `s3`
        name: String,
    },
    /// Start one stopped or killed daemon
    #[command(after_help = "Example:\n  cairn dev start node-3")]
    Start {
        /// Daemon name, such as `master-1`, `node-3`, `mount` or `s3`
        name: String,
    },
}

impl DevArguments {
    pub(crate) fn subject(&self) -> String {
        match &self.command {
            None => "dev".to_owned(),
            Some(DevCommand::Stop) => "dev stop".to_owned(),
            Some(DevCommand::Status { .. }) => "dev status".to_owned(),
            Some(DevCommand::Kill { name }) => format!("dev kill {name}"),
            Some(DevCommand::Start { name }) => format!("dev start {name}"),
        }
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let directory = ClusterDirectory::at(&self.dir)?;
        match self.command {
            None => up::run(&directory, self.up).await,
            Some(DevCommand::Stop) => control::stop(&directory).await,
            Some(DevCommand::Status { json }) => status::run(&directory, json).await,
            Some(DevCommand::Kill { name }) => control::kill(&directory, &name).await,
            Some(DevCommand::Start { name }) => control::start(&directory, &name).await,
        }
    }
}
