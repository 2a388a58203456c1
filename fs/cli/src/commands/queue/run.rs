//! `cairn queue run`: a worker that runs a command for each file.

use std::cell::Cell;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{Client, QueueWorker};
use cairn_daemon::process::{StopSignals, notify_ready};
use cairn_proto::records::QUEUE_BATCH_LIMIT;
use cairn_proto::values;
use cairn_report::{ExitStatus, Failure, plural};
use clap::Args;
use clap::builder::RangedU64ValueParser;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::command::FileCommand;
use super::failure;
use crate::connection::ClusterArguments;
use crate::output::console;

/// Arguments of `cairn queue run`.
#[derive(Debug, Args)]
pub(super) struct RunArguments {
    /// The queue's name
    pub(super) name: String,

    /// Maximum number of files to process at the same time
    #[arg(long, short, value_name = "N", default_value = "1")]
    #[arg(value_parser = RangedU64ValueParser::<usize>::new().range(1..=QUEUE_BATCH_LIMIT as u64))]
    jobs: usize,

    /// Kill a command that runs for longer, and count that as a failure; 0 for no limit
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = values::duration)]
    timeout: Duration,

    /// Exit once no file is waiting: with code 0, or 5 if the queue has failed files
    #[arg(long)]
    until_empty: bool,

    /// The program and its arguments, after --; no shell interprets them
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl RunArguments {
    pub(super) async fn run(self) -> Result<ExitStatus, Failure> {
        self.cluster.with_client("queue run", async |client| self.work(client).await).await
    }

    async fn work(&self, client: &Client) -> Result<ExitStatus, Failure> {
        let queue = client.queue(&self.name).await.map_err(failure)?.queue.unwrap_or_default();
        if queue.webhook_target().is_some() {
            return Err(Failure::usage("the S3 gateways work on the queue of a webhook; create another for a command"));
        }
        let stop = CancellationToken::new();
        let timeout = Some(self.timeout).filter(|timeout| !timeout.is_zero());
        let (words, cluster) = (self.command.clone(), &self.cluster);
        let command = Arc::new(FileCommand::new(client.clone(), queue, words, cluster, timeout, stop.clone())?);
        let jobs = self.jobs.min(command.jobs_limit());
        if jobs < self.jobs {
            console::warning(format_args!(
                "running up to {jobs} commands at once; for more, raise the hard limit of open files (ulimit -Hn)"
            ));
        }
        let worker = QueueWorker {
            client: client.clone(),
            queue: self.name.clone(),
            jobs,
            ends_when_empty: self.until_empty,
            stop: stop.clone(),
            problem: watch::channel(String::new()).1,
        };
        let (mut signals, is_signalled) = (StopSignals::listen()?, Cell::new(false));
        let on_signal = || {
            if !is_signalled.replace(true) && command.is_running() {
                console::message("Waiting for the running commands; interrupt again to kill them");
            }
            stop.cancel();
        };
        notify_ready();
        tokio::select! {
            ended = worker.run(|file| Arc::clone(&command).process(file)) => ended.map_err(failure)?,
            () = signals.repeated(on_signal) => {
                return Err(Failure::other("killed the running commands; their files are waiting again"));
            }
        }
        command.check_started().await?;
        match (self.until_empty, is_signalled.get()) {
            (false, _) => Ok(ExitStatus::Done),
            (true, false) => self.check_all_processed(client).await,
            (true, true) => Err(Failure::other("interrupted before the queue was empty")),
        }
    }

    async fn check_all_processed(&self, client: &Client) -> Result<ExitStatus, Failure> {
        match client.queue(&self.name).await.map_err(failure)?.failed {
            0 => Ok(ExitStatus::Done),
            failed => Err(Failure::Incomplete(format!(
                "the queue has {}; for the errors, run cairn queue show {}",
                plural(failed, "failed file"),
                self.name
            ))),
        }
    }
}
