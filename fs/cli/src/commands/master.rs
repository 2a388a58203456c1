//! `cairn master`: runs a master, or manages the group of masters.

mod accept_older_state;
mod backup;
mod daemon;
mod leader;
mod list;
mod membership;
mod recover;
mod restore;
mod verify;

use std::num::NonZeroUsize;
use std::path::PathBuf;

use cairn_daemon::process::{StopSignals, prepare_process};
use cairn_daemon::{config_file, startup_checks};
use cairn_proto::values;
use cairn_report::{ExitStatus, Failure};
use clap::{Args, Subcommand};

use crate::connection::QueryArguments;
use crate::invocation::Invocation;
use crate::logging::LogArguments;
use accept_older_state::AcceptOlderStateArguments;
use backup::BackupArguments;
use leader::TransferLeaderArguments;
use membership::{AddArguments, RemoveArguments};
use recover::RecoverArguments;
use restore::RestoreArguments;
use verify::VerifyArguments;

pub(crate) use backup::download_metadata;
pub(crate) use restore::RestoredBackup;
pub(crate) use verify::SUSPENDED_KEYS;

/// Arguments of `cairn master`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(after_help = "Examples:\n  \
    cairn master --config /etc/cairn/master-1.toml\n  \
    cairn master list")]
pub(crate) struct MasterArguments {
    #[command(subcommand)]
    command: Option<MasterCommand>,

    /// Configuration file
    #[arg(long, value_name = "FILE", required = true)]
    config: Option<PathBuf>,

    /// Serve every local user, and allow a non-loopback address, without encryption or authentication
    #[arg(long)]
    insecure: bool,

    /// Address for metrics, health checks and the status page; overrides the configuration file
    #[arg(long, value_name = "HOST:PORT", value_parser = values::listen_address)]
    http: Option<String>,

    /// Allow the unencrypted HTTP server to listen on a non-loopback address
    #[arg(long)]
    public_http: bool,

    /// Number of worker threads [default: one per CPU]
    #[arg(long, value_name = "N")]
    threads: Option<NonZeroUsize>,

    #[command(flatten)]
    log: LogArguments,
}

#[derive(Debug, Subcommand)]
enum MasterCommand {
    /// Show the elected master and the expiry of its lease
    #[command(after_help = "Example:\n  cairn master leader")]
    Leader(QueryArguments),
    /// List the masters
    #[command(after_help = "Example:\n  cairn master list")]
    List(QueryArguments),
    /// Add a running master that is configured with `join` to the group
    Add(AddArguments),
    /// Permanently remove a master from the group; its id and data directory cannot be used again
    Remove(RemoveArguments),
    /// Transfer leadership to another master
    TransferLeader(TransferLeaderArguments),
    /// Write a verified backup of the metadata to a file
    Backup(BackupArguments),
    /// Check that a metadata backup can be restored
    Verify(VerifyArguments),
    /// Restore a metadata backup into a new single-master group
    Restore(RestoreArguments),
    /// Force a single-master group after quorum is lost; permanently excludes all other masters and discards changes
    /// that only they have
    Recover(RecoverArguments),
    /// Accept outdated metadata and permanently delete the files that are missing from it; same as `cairn orphans
    /// delete`
    AcceptOlderState(AcceptOlderStateArguments),
}

impl MasterArguments {
    pub(crate) fn invocation(self) -> Invocation {
        let Some(command) = self.command else {
            let config = self.config.clone().expect("clap requires --config without a subcommand");
            let subject = format!("master {}", config.display());
            let threads = self.threads;
            return Invocation::new(subject, self.run_daemon(config)).daemon_with_database(threads);
        };
        match command {
            MasterCommand::Leader(query) => Invocation::new("master leader", leader::run(query)),
            MasterCommand::List(query) => Invocation::new("master list", list::run(query)),
            MasterCommand::Add(add) => Invocation::new(format!("master add {}", add.address), add.run()),
            MasterCommand::Remove(remove) => Invocation::new(format!("master remove {}", remove.master), remove.run()),
            MasterCommand::TransferLeader(transfer) => {
                Invocation::new(format!("master transfer-leader {}", transfer.master), transfer.run())
            }
            MasterCommand::Backup(backup) => {
                Invocation::new(format!("master backup {}", backup.file.display()), backup.run())
            }
            MasterCommand::Verify(verify) => {
                Invocation::new(format!("master verify {}", verify.file.display()), verify.run())
            }
            MasterCommand::Restore(restore) => {
                Invocation::new(format!("master restore {}", restore.backup.display()), restore.run())
            }
            MasterCommand::Recover(recover) => {
                Invocation::new(format!("master recover {}", recover.config.display()), recover.run())
            }
            MasterCommand::AcceptOlderState(accept) => Invocation::new("master accept-older-state", accept.run()),
        }
    }

    async fn run_daemon(self, file: PathBuf) -> Result<ExitStatus, Failure> {
        prepare_process()?;
        let cairn_master::ConfigFile { mut config, memory, expected_masters, .. } =
            config_file::load_daemon(&file, "master")?;
        config.insecure |= self.insecure;
        config.public_http |= self.public_http;
        config.http = self.http.or(config.http);
        self.log.install()?;
        let signals = StopSignals::listen()?;
        startup_checks::master(&config).await?;
        daemon::run(&config, memory, expected_masters, signals).await?;
        Ok(ExitStatus::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::MasterArguments;
    use clap::{Args, Command, FromArgMatches};

    fn parse(words: &[&str]) -> MasterArguments {
        let matches = MasterArguments::augment_args(Command::new("master")).get_matches_from(words);
        MasterArguments::from_arg_matches(&matches).unwrap()
    }

    #[test]
    fn only_config_flag_starts_daemon() {
        let daemon = parse(&["master", "--config", "/f.toml", "--insecure"]);
        assert!(daemon.insecure);
        let daemon = daemon.invocation();
        assert!(daemon.is_daemon);
        assert_eq!(daemon.subject, "master /f.toml");
        let leader = parse(&["master", "leader"]).invocation();
        assert!(!leader.is_daemon);
        assert_eq!(leader.subject, "master leader");
    }
}
