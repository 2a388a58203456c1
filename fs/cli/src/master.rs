//! `cairn master`: runs a master, or manages the group of masters.

mod accept_older_state;
mod add;
mod backup;
mod backup_summary;
mod leader;
mod list;
mod recover;
mod remove;
mod restore;
mod transfer_leader;
mod verify;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::Arc;

use cairn_proto::values;
use clap::{Args, Subcommand};

use crate::config::preflight;
use crate::config_file;
use crate::monitoring::{HttpServer, MasterMonitor};
use crate::output::{ExitStatus, Failure};
use crate::service::{LogArguments, StopSignals, prepare_process, systemd};
use accept_older_state::AcceptOlderStateArguments;
use add::AddArguments;
use backup::BackupArguments;
use leader::LeaderArguments;
use list::ListArguments;
use recover::RecoverArguments;
use remove::RemoveArguments;
use restore::RestoreArguments;
use transfer_leader::TransferLeaderArguments;
use verify::VerifyArguments;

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

    /// Allow listening on a non-loopback address without encryption or authentication
    #[arg(long)]
    insecure: bool,

    /// Address for metrics, health checks and the status page; overrides the configuration file
    #[arg(long, value_name = "HOST:PORT", value_parser = values::listen_address)]
    http: Option<String>,

    /// Allow the unencrypted HTTP server to listen on a non-loopback address
    #[arg(long)]
    public_http: bool,

    /// Number of worker threads; with 1, a second thread serves connections beyond the first 32 [default: one per CPU]
    #[arg(long, value_name = "N")]
    threads: Option<NonZeroUsize>,

    #[command(flatten)]
    log: LogArguments,
}

#[derive(Debug, Subcommand)]
enum MasterCommand {
    /// Show the elected master and the expiry of its lease
    Leader(LeaderArguments),
    /// List the masters
    List(ListArguments),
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
    /// Accept outdated metadata and permanently delete the files that are missing from it
    AcceptOlderState(AcceptOlderStateArguments),
}

impl MasterArguments {
    pub(crate) fn subject(&self) -> String {
        match (&self.command, &self.config) {
            (Some(MasterCommand::Leader(_)), _) => "master leader".to_owned(),
            (Some(MasterCommand::List(_)), _) => "master list".to_owned(),
            (Some(MasterCommand::Add(add)), _) => add.subject(),
            (Some(MasterCommand::Remove(remove)), _) => remove.subject(),
            (Some(MasterCommand::TransferLeader(transfer)), _) => transfer.subject(),
            (Some(MasterCommand::Backup(backup)), _) => backup.subject(),
            (Some(MasterCommand::Verify(verify)), _) => verify.subject(),
            (Some(MasterCommand::Restore(restore)), _) => restore.subject(),
            (Some(MasterCommand::Recover(recover)), _) => recover.subject(),
            (Some(MasterCommand::AcceptOlderState(_)), _) => "master accept-older-state".to_owned(),
            (None, Some(config)) => format!("master {}", config.display()),
            (None, None) => "master".to_owned(),
        }
    }

    /// Returns whether the command runs a master daemon instead of a subcommand.
    pub(crate) fn is_daemon(&self) -> bool {
        self.command.is_none()
    }

    /// Returns the value of `--threads`, if given.
    pub(crate) fn threads(&self) -> Option<NonZeroUsize> {
        self.threads
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        match self.command {
            Some(MasterCommand::Leader(leader)) => leader.run().await,
            Some(MasterCommand::List(list)) => list.run().await,
            Some(MasterCommand::Add(add)) => add.run().await,
            Some(MasterCommand::Remove(remove)) => remove.run().await,
            Some(MasterCommand::TransferLeader(transfer)) => transfer.run().await,
            Some(MasterCommand::Backup(backup)) => backup.run().await,
            Some(MasterCommand::Verify(verify)) => verify.run().await,
            Some(MasterCommand::Restore(restore)) => restore.run().await,
            Some(MasterCommand::Recover(recover)) => recover.run().await,
            Some(MasterCommand::AcceptOlderState(accept)) => accept.run().await,
            None => self.run_daemon().await,
        }
    }

    async fn run_daemon(self) -> Result<ExitStatus, Failure> {
        prepare_process()?;
        let mut config: cairn_master::Config =
            config_file::load_daemon(&self.config.expect("clap requires --config"), "master")?;
        config.insecure |= self.insecure;
        config.public_http |= self.public_http;
        config.http = self.http.or(config.http);
        self.log.install()?;
        let signals = StopSignals::listen()?;
        preflight::master(&config).await?;
        let is_public = config.public_http || config.insecure;
        let http = HttpServer::start(config.http.as_deref(), is_public, config.credentials.is_some()).await?;
        let master = cairn_master::ListeningMaster::start(&config).await?;
        if let Some(http) = &http {
            http.started(MasterMonitor::start(&config, Arc::clone(master.store()), master.backup_status()).await?);
        }
        systemd::notify_ready();
        master.run_until(signals.first()).await?;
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
        assert!(daemon.is_daemon() && daemon.insecure);
        assert_eq!(daemon.subject(), "master /f.toml");
        let leader = parse(&["master", "leader"]);
        assert!(!leader.is_daemon());
        assert_eq!(leader.subject(), "master leader");
    }
}
