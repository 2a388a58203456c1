//! The output of the `cairn queue` commands.

use std::time::Duration;

use cairn_client::{Client, ClientError};
use cairn_health::QueueLine;
use cairn_proto::ids::AccessKeyId;
use cairn_proto::records::VersionId;
use cairn_proto::wire;
use cairn_report::{duration, escape, exact_duration, id_text, precise_time};
use comfy_table::Cell;
use serde::Serialize;

use crate::output::{console, number, plain_table};

/// The JSON output of `queue list`.
#[derive(Debug, Serialize)]
pub(super) struct QueueList {
    queues: Vec<QueueLine>,
}

/// The JSON output of `queue retry` and `queue skip`.
#[derive(Debug, Serialize)]
pub(super) struct ChangedFiles {
    pub(super) files: u64,
}

/// The JSON output of `queue create` and `queue show`.
#[derive(Debug, Serialize)]
pub(super) struct QueueDetails {
    #[serde(flatten)]
    line: QueueLine,
    /// The id of the access key that may work on the queue.
    worker: Option<String>,
    removals: bool,
    settle_ms: u64,
    attempts: u32,
    retry_delay_ms: u64,
    waiting_files: Vec<FileLine>,
    failed_files: Vec<FileLine>,
}

#[derive(Debug, Serialize)]
struct FileLine {
    key: String,
    version_id: Option<String>,
    event: &'static str,
    changed_at: String,
    running: bool,
    failures: u32,
    error: Option<String>,
}

impl From<Vec<wire::QueueStatus>> for QueueList {
    fn from(queues: Vec<wire::QueueStatus>) -> Self {
        Self { queues: queues.into_iter().map(QueueLine::from).collect() }
    }
}

impl From<wire::QueuedFile> for FileLine {
    fn from(file: wire::QueuedFile) -> Self {
        Self {
            version_id: VersionId::from_wire(file.version_id).map(|id| id.to_string()),
            event: file.event().name(),
            changed_at: precise_time(file.at_ms),
            running: file.is_running,
            failures: file.failures,
            error: Some(file.error).filter(|error| !error.is_empty()),
            key: file.key,
        }
    }
}

fn selection(line: &QueueLine) -> String {
    match line.pattern.as_deref() {
        None => "(rules of buckets)".to_owned(),
        Some("") => "(all keys)".to_owned(),
        Some(pattern) => console::name(pattern).into_owned(),
    }
}

impl QueueList {
    pub(super) fn text(&self) -> String {
        if self.queues.is_empty() {
            return "No queues".to_owned();
        }
        let mut table = plain_table(&["QUEUE", "PATTERN", "WAITING", "RUNNING", "FAILED", "OLDEST", "WORKERS"]);
        for line in &self.queues {
            table.add_row([
                Cell::new(&line.name),
                Cell::new(selection(line)),
                number(format!("{}{}", line.waiting, if line.adding_existing { "+" } else { "" })),
                number(line.running),
                number(line.failed),
                number(line.oldest_age_s.map_or_else(|| "-".to_owned(), duration)),
                number(line.workers),
            ]);
        }
        table.trim_fmt()
    }
}

impl QueueDetails {
    /// Fetches a queue with up to `limit` of its waiting and of its failed files.
    pub(super) async fn fetch(client: &Client, name: &str, limit: usize) -> Result<Self, ClientError> {
        let status = client.queue(name).await?;
        let queue = status.queue.clone().unwrap_or_default();
        let files = async |is_failed| {
            let files = client.queued_files(name, is_failed, limit).await?;
            Ok::<_, ClientError>(files.into_iter().map(FileLine::from).collect())
        };
        Ok(Self {
            line: status.into(),
            worker: (!queue.worker.is_empty()).then(|| id_text(AccessKeyId::from_wire(&queue.worker))),
            removals: queue.counts_removals,
            settle_ms: queue.settle_ms,
            attempts: queue.attempts,
            retry_delay_ms: queue.retry_delay_ms,
            waiting_files: files(false).await?,
            failed_files: files(true).await?,
        })
    }

    pub(super) fn text(&self) -> String {
        let (line, name) = (&self.line, &self.line.name);
        let [settle, delay] = [self.settle_ms, self.retry_delay_ms].map(|ms| exact_duration(Duration::from_millis(ms)));
        let removals = if self.removals && line.pattern.is_some() { ", and their removals" } else { "" };
        let allowed =
            self.worker.as_ref().map_or_else(String::new, |id| format!("access key {id}, those with its name, and "));
        let adding = if line.adding_existing { "; the existing files are still being added" } else { "" };
        let mut rows = vec![
            format!("Queue:    {name}"),
            format!("Files:    {}{removals}, once unchanged for {settle}", selection(line)),
            format!("Attempts: {}, with a first delay of {delay}", self.attempts),
            format!("Workers:  {} running; allowed are {allowed}administrators", line.workers),
            format!("Waiting:  {}, of which {} running{adding}", line.waiting, line.running),
            format!("Failed:   {}", line.failed),
        ];
        if line.dropped > 0 {
            rows.push(format!("Dropped:  {} removals; to reset this, run cairn queue retry {name}", line.dropped));
        }
        rows.extend(line.problem.as_ref().map(|problem| format!("Problem:  {}", escape(problem, &[]))));
        rows.extend(file_table("WAITING", &self.waiting_files, line.waiting));
        rows.extend(file_table("FAILED", &self.failed_files, line.failed));
        if line.workers == 0 && line.waiting > 0 {
            rows.push(match line.pattern {
                Some(_) => format!("\nTo process the waiting files, run cairn queue run {name} -- COMMAND"),
                None => "\nNo running gateway has this webhook; add it to the setting `webhooks`".to_owned(),
            });
        }
        if line.failed > 0 {
            rows.push(format!("\nTo try the failed files again, run cairn queue retry {name}"));
        }
        rows.join("\n")
    }
}

/// Returns the table of the listed `files`, of which the queue has `count`.
fn file_table(title: &str, files: &[FileLine], count: u64) -> Option<String> {
    let mut table = plain_table(&[title, "EVENT", "CHANGED", "FAILURES", "LAST ERROR"]);
    for file in files {
        let version = file.version_id.as_ref().map_or_default(|id| format!(" ({id})"));
        table.add_row([
            Cell::new(format!("{}{version}", console::name(&file.key))),
            Cell::new(if file.running { format!("{}, running", file.event) } else { file.event.to_owned() }),
            Cell::new(&file.changed_at),
            number(file.failures),
            Cell::new(escape(file.error.as_deref().unwrap_or("-"), &[])),
        ]);
    }
    let more = match count.saturating_sub(files.len() as u64) {
        0 => String::new(),
        omitted => format!("\nand {omitted} more; raise --limit to list them"),
    };
    (!files.is_empty()).then(|| format!("\n{}{more}", table.trim_fmt()))
}

#[test]
fn json_fields_are_stable() {
    let list = serde_json::to_string(&QueueList::from(vec![wire::QueueStatus::default()])).unwrap();
    assert_eq!(
        list,
        concat!(
            r#"{"queues":[{"name":"","pattern":null,"waiting":0,"running":0,"failed":0,"dropped":0,"oldest_key":null,"#,
            r#""oldest_age_s":null,"workers":0,"adding_existing":false,"problem":null}]}"#
        )
    );
    let file = serde_json::to_value(FileLine::from(wire::QueuedFile::default())).unwrap();
    let mut fields: Vec<&String> = file.as_object().unwrap().keys().collect();
    fields.sort();
    assert_eq!(fields, ["changed_at", "error", "event", "failures", "key", "running", "version_id"]);
}
