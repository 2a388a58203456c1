//! `cairn server`: runs and supervises all daemons of one host of a production cluster.

mod agreement;
mod arrival;
mod backups;
mod config;
mod daemon;
mod daemon_config;
mod device;
mod disk;
mod disk_plan;
mod drives;
mod encryption;
mod failure;
mod generation;
mod greeting;
mod host;
mod host_list;
mod install;
mod label;
mod master;
mod master_directory;
mod master_ports;
mod membership;
mod ownership;
mod recovery;
mod relay;
mod replacement;
mod retirement;
mod retry;
mod startup;
mod state;
mod stray_hosts;
mod summary;
mod supervisor;
mod upkeep;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::invocation::Invocation;
use crate::logging::LogArguments;
use crate::output::{ExitStatus, Failure};
use crate::process::{StopSignals, prepare_process};
use config::ConfigFlags;
use daemon::Launcher;
use host::Host;

pub(crate) use config::ServerConfig;

/// Arguments of `cairn server`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
#[command(after_help = "Examples:\n  \
    cairn server /mnt/disk{1..4}\n  \
    cairn server --hosts a,b,c --security /etc/cairn/security /mnt/disk{1..4}\n  \
    cairn server --config /etc/cairn/server.toml")]
pub(crate) struct ServerArguments {
    #[command(subcommand)]
    command: Option<ServerCommand>,

    /// Configuration file, which the other arguments override; `cairn config reference server` lists its settings
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    #[command(flatten)]
    flags: ConfigFlags,

    #[command(flatten)]
    log: LogArguments,
}

#[derive(Debug, Subcommand)]
enum ServerCommand {
    /// Run the server as the systemd service `cairn-server`, or change the service's settings and restart it
    ///
    /// Saves the arguments in /etc/cairn/server.toml, whose other settings stay. Copies the daemons' credentials to
    /// /etc/cairn/security, and makes the user `cairn` the owner of the disks. Copies an encryption key to /etc/cairn,
    /// unless that user owns it. Needs root.
    #[command(after_help = "Example:\n  \
        cairn server install --hosts a,b,c --security ./cairn-security /mnt/disk{1..4}")]
    Install(ConfigFlags),
    /// Move all data and masters off hosts or disks, and permanently remove them from the cluster
    ///
    /// Runs on any client, and returns once the hardware can be switched off. It also retires failed hardware, and
    /// refuses if data would be lost. Run it again to resume, or cancel it with `cairn node undrain`.
    #[command(after_help = "Examples:\n  cairn server retire a --yes\n  cairn server retire b-disk1 --yes")]
    Retire(retirement::RetireArguments),
    /// Recover the metadata after most or all masters are lost
    ///
    /// Creates a master from the newest metadata on this host: a surviving master, or else an automatic backup. Stop
    /// this host's server first. Unless it is installed as a service, pass the arguments with which it runs.
    Recover(recovery::RecoverArguments),
    /// Allow an empty disk to replace the lost disk that was mounted at the same path
    ///
    /// The server needs no restart. The lost disk's chunks, and its master if it had one, are rebuilt from the rest of
    /// the cluster.
    #[command(after_help = "Example:\n  cairn server replace-disk /mnt/disk2")]
    ReplaceDisk {
        /// Mount point of the new, empty disk
        #[arg(value_name = "DISK", required = true)]
        disks: Vec<PathBuf>,

        /// Accept a directory that is not a mount point; its data goes to the parent directory's disk
        #[arg(long)]
        force: bool,
    },
}

impl ServerArguments {
    pub(crate) fn invocation(self) -> Invocation {
        match self.command {
            None => Invocation::new("server", self.serve()).daemon(),
            Some(ServerCommand::Install(flags)) => Invocation::new("server install", install::run(flags)),
            Some(ServerCommand::Retire(arguments)) => Invocation::new("server retire", arguments.run()),
            Some(ServerCommand::Recover(arguments)) => Invocation::new("server recover", arguments.run()),
            Some(ServerCommand::ReplaceDisk { disks, force }) => {
                Invocation::new("server replace-disk", replacement::run(disks, force))
            }
        }
    }

    async fn serve(self) -> Result<ExitStatus, Failure> {
        prepare_process()?;
        let config = self.flags.apply(ServerConfig::load(self.config.as_deref())?)?;
        self.log.install()?;
        let launcher = Launcher::new(self.log)?;
        let mut signals = StopSignals::listen()?;
        let state = tokio::select! {
            state = Box::pin(startup::start(config)) => state?,
            () = signals.next() => return Ok(ExitStatus::Done),
        };
        Box::pin(supervisor::run(&state, &launcher, signals.first())).await.map(|()| ExitStatus::Done)
    }
}

/// Fails if a server cannot start with `config` on this host. Does not access the disks or the other hosts.
pub(crate) async fn check(config: ServerConfig) -> Result<(), Failure> {
    let host = Host::resolve(config).await?;
    host.disks()?;
    daemon_config::check(&host)
}
