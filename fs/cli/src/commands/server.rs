//! `cairn server`: runs and administers one host of a production cluster. The supervisor is in `cairn_server`.

mod flags;
mod recovery;
mod retirement;

use std::io::Write;
use std::path::{Path, PathBuf};

use cairn_daemon::process::prepare_process;
use cairn_disk::parent_of;
use cairn_report::{ExitStatus, Failure};
use cairn_server::{Admission, CONFIG_FILE, ConfigOverrides, Installer, ServerConfig, ServerOutput};
use clap::{Args, Subcommand};

use crate::connection::redemption::Redemption;
use crate::invocation::Invocation;
use crate::logging::{LogArguments, LogFormat};
use crate::output::{LeveledStderr, console};
use flags::ConfigFlags;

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
    /// With empty disks and no other option, creates a secured cluster of one host, which `cairn invite` extends.
    ///
    /// Saves the arguments in /etc/cairn/server.toml, whose other settings stay. Copies the daemons' credentials to
    /// /etc/cairn/security, and makes the user `cairn` the owner of the disks. Copies an encryption key to /etc/cairn,
    /// unless that user owns it. Needs root.
    #[command(after_help = "Examples:\n  \
        cairn server install /mnt/disk{1..4}\n  \
        cairn server install --join TOKEN /mnt/disk{1..4}\n  \
        cairn server install --hosts a,b,c --security ./cairn-security /mnt/disk{1..4}")]
    Install {
        /// Join the cluster of a token from `cairn invite host`; - reads the token from standard input
        #[arg(long, value_name = "TOKEN", conflicts_with_all = ["hosts", "security", "insecure", "layout", "base_port"])]
        join: Option<String>,

        #[command(flatten)]
        flags: ConfigFlags,
    },
    /// Move all data and masters off hosts or disks, and permanently remove them from the cluster
    ///
    /// Runs on any client, and returns once the hardware can be switched off. It also retires failed hardware, and
    /// refuses if data would be lost or survive fewer failures. Run it again to resume, or cancel it with
    /// `cairn node undrain`.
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
            Some(ServerCommand::Install { join, flags }) => Invocation::new("server install", install(join, flags)),
            Some(ServerCommand::Retire(arguments)) => Invocation::new("server retire", arguments.run()),
            Some(ServerCommand::Recover(arguments)) => Invocation::new("server recover", arguments.run()),
            Some(ServerCommand::ReplaceDisk { disks, force }) => {
                Invocation::new("server replace-disk", replace_disks(disks, force))
            }
        }
    }

    async fn serve(self) -> Result<ExitStatus, Failure> {
        prepare_process()?;
        let config = ConfigOverrides::from(self.flags).apply(ServerConfig::load(self.config.as_deref())?)?;
        self.log.install()?;
        if cairn_daemon::memory::is_small() {
            tracing::info!("this host or its cgroup has little memory, so the default memory budgets are halved");
        }
        let output = ServerOutput {
            is_json: self.log.log_format == LogFormat::Json,
            log_filter: self.log.log,
            // A failure to log cannot be reported anywhere.
            daemon_log: |level, line| drop(LeveledStderr(level).write_all(line.as_bytes())),
            summary: |text| console::line(text),
        };
        cairn_server::serve(config, output).await.map(|()| ExitStatus::Done)
    }
}

async fn install(join: Option<String>, flags: ConfigFlags) -> Result<ExitStatus, Failure> {
    let installer = Installer::new(flags.into()).await?;
    let redemption = join.map(|token| Redemption::of(&token, true, parent_of(Path::new(CONFIG_FILE)))).transpose()?;
    let admission = match &redemption {
        Some(it) if !it.is_begun() && Box::pin(installer.is_member(&it.token.masters)).await => {
            let why = "this host is already in the token's cluster, so nothing was changed; run the command on a new \
                       host, or omit --join to change this one's settings";
            return Err(Failure::new(ExitStatus::Exists, why));
        }
        Some(it) => Some(Admission { masters: it.token.masters.clone(), credentials: it.redeem().await?.0 }),
        None => None,
    };
    let message = Box::pin(installer.run(admission)).await?;
    redemption.iter().try_for_each(Redemption::finish)?;
    console::line(message).map(|()| ExitStatus::Done)
}

async fn replace_disks(disks: Vec<PathBuf>, force: bool) -> Result<ExitStatus, Failure> {
    for path in disks {
        let disk = cairn_server::replace_disk(&path, force).await?;
        console::line(format_args!(
            "cairn server may now initialize {}; follow the rebuild with: cairn heal status",
            disk.display()
        ))?;
    }
    Ok(ExitStatus::Done)
}
