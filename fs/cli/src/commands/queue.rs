//! `cairn queue`: manages the queues of changed files, and runs a command for each file.

mod command;
mod report;
mod run;

use std::time::Duration;

use cairn_client::{Client, ClientError};
use cairn_proto::records::{check_queue_name, prefix_pattern};
use cairn_proto::{values, wire};
use cairn_report::{ExitStatus, Failure, plural};
use clap::{Args, Subcommand};

use self::report::{ChangedFiles, QueueDetails, QueueList};
use self::run::RunArguments;
use super::security::find_access_key;
use crate::connection::{ClusterArguments, QueryArguments};
use crate::invocation::Invocation;
use crate::names::{Role, resolve, resolve_all};
use crate::output::console;

/// Arguments of `cairn queue`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    cairn queue create ocr 'scans/*.png'\n  \
    cairn queue run ocr -- ./ocr.sh\n  \
    cairn queue show ocr")]
pub(crate) struct QueueArguments {
    #[command(subcommand)]
    command: QueueCommand,
}

#[derive(Debug, Subcommand)]
enum QueueCommand {
    /// Start a queue of the files that match a pattern
    ///
    /// From then on, a matching file joins the queue whenever it gets new contents or that key, from any client.
    #[command(after_help = "Example:\n  cairn queue create ocr 'scans/*.{png,jpg}' --existing")]
    Create(CreateArguments),
    /// Run a command for each file of a queue
    ///
    /// The command reads the contents from standard input, and the key from CAIRN_KEY. Exit code 0 finishes the file;
    /// after any other, it is retried. Any number of workers can share a queue. A file can run twice, so the command
    /// must tolerate that.
    ///
    /// The first SIGINT or SIGTERM lets the running commands finish. A second kills them, and their files wait again.
    #[allow(clippy::doc_markdown, reason = "the help is plain text")]
    #[command(after_help = "Example:\n  cairn queue run ocr --jobs 4 -- ./ocr.sh")]
    Run(RunArguments),
    /// List the queues, with their waiting and failed files counted
    #[command(after_help = "Example:\n  cairn queue list --json")]
    List(QueryArguments),
    /// Show a queue, its next files, and its failed files with their errors
    #[command(after_help = "Example:\n  cairn queue show ocr --limit 1000")]
    Show {
        /// The queue's name
        name: String,

        /// Maximum number of waiting files, and of failed files, to list
        #[arg(long, value_name = "N", default_value = "20")]
        limit: usize,

        #[command(flatten)]
        query: QueryArguments,
    },
    /// Return failed files to their queue
    #[command(after_help = "Examples:\n  cairn queue retry ocr\n  cairn queue retry ocr scans/1.png")]
    Retry {
        /// The queue's name
        name: String,

        /// Failed files [default: all]
        keys: Vec<String>,

        #[command(flatten)]
        query: QueryArguments,
    },
    /// Remove failed files from their queue without processing them; the files stay
    #[command(after_help = "Example:\n  cairn queue skip ocr scans/broken.png")]
    Skip {
        /// The queue's name
        name: String,

        /// Failed files
        #[arg(required_unless_present = "all")]
        keys: Vec<String>,

        /// Skip all failed files
        #[arg(long, conflicts_with = "keys")]
        all: bool,

        #[command(flatten)]
        query: QueryArguments,
    },
    /// Delete a queue, and its record of the unprocessed files; the files stay
    #[command(after_help = "Example:\n  cairn queue delete ocr --yes")]
    Delete {
        /// The queue's name
        name: String,

        /// Delete the queue even if it has waiting or failed files
        #[arg(long)]
        yes: bool,

        #[command(flatten)]
        cluster: ClusterArguments,
    },
}

#[derive(Debug, Args)]
struct CreateArguments {
    /// A name of up to 64 letters, digits, '-', '_' and '.'
    #[arg(value_parser = parse_name)]
    name: String,

    /// A directory, or a pattern in which * also matches /
    pattern: String,

    /// Also queue the matching files that exist now
    #[arg(long)]
    existing: bool,

    /// Name or id of the access key that may work on the queue [default: only administrators may]
    #[arg(long, value_name = "ACCESS_KEY")]
    worker: Option<String>,

    /// Also queue the removal of a file; the command then gets no contents
    #[arg(long)]
    removals: bool,

    /// Time for which a file must be unchanged before it runs
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = values::duration)]
    settle: Duration,

    /// Number of failures after which a file is set aside
    #[arg(long, value_name = "N", default_value = "5")]
    attempts: u32,

    /// Delay after a file's first failure; each further one doubles it, up to an hour
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = values::duration)]
    retry_delay: Duration,

    #[command(flatten)]
    query: QueryArguments,
}

impl QueueArguments {
    pub(crate) fn invocation(self) -> Invocation {
        let subject = |verb: &str, name: &str| format!("queue {verb} {}", console::name_in_message(name));
        match self.command {
            QueueCommand::Create(create) => Invocation::new(subject("create", &create.name), create.run()),
            QueueCommand::Run(run) => Invocation::new(subject("run", &run.name), run.run()).single_threaded(),
            QueueCommand::List(query) => query.invocation("queue list", Client::queues, QueueList::text),
            QueueCommand::Show { name, limit, query } => Invocation::new(subject("show", &name), async move {
                let fetch = async |client: &Client| QueueDetails::fetch(client, &name, limit).await.map_err(failure);
                let details = query.cluster.with_client("queue show", fetch).await?;
                query.print(&details, || details.text())
            }),
            QueueCommand::Retry { name, keys, query } => {
                Invocation::new(subject("retry", &name), change_failed(name, keys, false, query))
            }
            QueueCommand::Skip { name, keys, query, .. } => {
                Invocation::new(subject("skip", &name), change_failed(name, keys, true, query))
            }
            QueueCommand::Delete { name, yes, cluster } => Invocation::new(subject("delete", &name), async move {
                cluster.with_client("queue delete", async |client| delete(client, &name, yes).await).await
            }),
        }
    }
}

impl CreateArguments {
    async fn run(mut self) -> Result<ExitStatus, Failure> {
        let files = resolve(&mut self.query.cluster, &self.pattern, Role::PatternRule).await?;
        let whole_ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let mut queue = wire::Queue {
            name: self.name.clone(),
            pattern: Some(files.tree_pattern()).filter(|it| !it.is_empty()).unwrap_or_else(|| "*".to_owned()),
            counts_removals: self.removals,
            settle_ms: whole_ms(self.settle),
            attempts: self.attempts,
            retry_delay_ms: whole_ms(self.retry_delay),
            ..Default::default()
        };
        queue.check().map_err(Failure::usage)?;
        let create = async |client: &Client| {
            let files = files.or_directory(&client.view()).await?;
            if !files.has_wildcard() && files.may_be_directory() && !files.has_directory_form() {
                files.check_rule(client).await?;
                queue.pattern = prefix_pattern(files.prefix());
            }
            let pattern = queue.pattern.clone();
            let worker = match &self.worker {
                Some(name) => find_access_key(client, name).await?.id,
                None => bytes::Bytes::new(),
            };
            client.create_queue(&wire::Queue { worker, ..queue }, self.existing).await.map_err(failure)?;
            QueueDetails::fetch(client, &self.name, 0).await.map(|details| (details, pattern)).map_err(failure)
        };
        let (details, pattern) = Box::pin(self.query.cluster.with_client("queue create", create)).await?;
        let (name, pattern, options) = (&self.name, console::name(&pattern), self.query.cluster.options_of_mount());
        self.query.print(&details, || {
            format!(
                "Created queue {name} for {pattern}. Start a worker with: cairn queue run {name} {options}-- COMMAND"
            )
        })
    }
}

fn parse_name(text: &str) -> Result<String, String> {
    check_queue_name(text).map(|()| text.to_owned()).map_err(|refusal| refusal.to_string())
}

/// Describes an error of a request that names a queue.
fn failure(error: ClientError) -> Failure {
    match error {
        ClientError::KeyNotFound { .. } => {
            Failure::NotFound("no queue has this name (see cairn queue list)".to_owned())
        }
        ClientError::KeyExists { .. } => {
            Failure::Exists("a queue with this name exists; choose another, or run cairn queue delete".to_owned())
        }
        other => other.into(),
    }
}

/// Retries or skips the failed files with `keys`, or all of them.
async fn change_failed(
    name: String,
    keys: Vec<String>,
    skips: bool,
    mut query: QueryArguments,
) -> Result<ExitStatus, Failure> {
    let names = resolve_all(&mut query.cluster, &keys, Role::Entry).await?;
    names.iter().try_for_each(|name| name.key().map(drop))?;
    let mut status = ExitStatus::Done;
    let change = async |client: &Client| {
        let mut files =
            if keys.is_empty() { client.retry_files(&name, None, skips).await.map_err(failure)? } else { 0 };
        for file in &names {
            let changed = client.retry_files(&name, Some(file.text()), skips).await.map_err(failure)?;
            if changed == 0 {
                let why = format!("the file has not failed (see cairn queue show {name})");
                status = console::key_failure(
                    if skips { "queue skip" } else { "queue retry" },
                    file.given(),
                    &Failure::NotFound(why),
                );
            }
            files += changed;
        }
        Ok::<_, Failure>(ChangedFiles { files })
    };
    let changed = query.cluster.with_client("queue retry", change).await?;
    let verb = if skips { "Skipped" } else { "Retrying" };
    query.print(&changed, || format!("{verb} {}", plural(changed.files, "failed file")))?;
    Ok(status)
}

async fn delete(client: &Client, name: &str, is_confirmed: bool) -> Result<ExitStatus, Failure> {
    let wire::QueueStatus { waiting, failed, .. } = client.queue(name).await.map_err(failure)?;
    if waiting + failed > 0 && !is_confirmed {
        let lost = format!(
            "the queue has {} and {failed} failed, which would not be processed",
            plural(waiting, "waiting file")
        );
        return Err(Failure::Unconfirmed(lost));
    }
    client.delete_queue(name).await.map_err(failure)?;
    Ok(ExitStatus::Done)
}
