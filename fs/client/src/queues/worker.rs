//! The loop of a worker: it claims the files of a queue, has them processed, and reports the results.

use std::collections::BTreeSet;
use std::panic::resume_unwind;
use std::time::Duration;

use cairn_proto::records::QUEUE_BATCH_LIMIT;
use cairn_proto::wire;
use cairn_proto::wire::queues_client::QueuesClient;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::client::Client;
use crate::error::ClientError;

/// Interval between the requests of a worker that has finished no file. They also restore its claims after an election.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The result of processing a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileOutcome {
    /// The file leaves the queue, unless it has changed meanwhile.
    Done,
    /// The file has used one of its attempts, for this cause.
    Failed(String),
    /// The file returns to the queue as it was.
    Abandoned,
}

/// A worker of one queue. A client must not run two for the same queue, because claims belong to its session.
#[derive(Debug)]
pub struct QueueWorker {
    /// The client whose session holds the claims.
    pub client: Client,
    /// The name of the queue.
    pub queue: String,
    /// The maximum number of files in process, up to 256.
    pub jobs: usize,
    /// If true, the worker ends once no file is waiting.
    pub ends_when_empty: bool,
    /// Ends the worker once its running files are finished.
    pub stop: CancellationToken,
    /// The reason why no file can be finished now, for the queue's status; otherwise empty.
    pub problem: watch::Receiver<String>,
}

/// The files that a worker holds.
#[derive(Default)]
struct HeldFiles {
    running: JoinSet<(wire::FileResult, FileOutcome)>,
    running_keys: BTreeSet<String>,
    unreported: Vec<wire::FileResult>,
    /// The worker's latest problem, unless the queue has been empty since.
    problem: String,
}

impl QueueWorker {
    /// Runs `process` in a task for each file. It outlasts outages, and fails only if the queue is deleted, the access
    /// key is refused, or the results cannot be reported while it stops. The running tasks are then cancelled.
    pub async fn run<F>(mut self, mut process: impl FnMut(wire::QueuedFile) -> F) -> Result<(), ClientError>
    where
        F: Future<Output = FileOutcome> + Send + 'static,
    {
        let (mut held, mut is_failing) = (HeldFiles::default(), false);
        held.problem.clone_from(&self.problem.borrow_and_update());
        loop {
            if self.problem.borrow().has_changed() {
                held.problem.clone_from(&self.problem.borrow_and_update());
            }
            match self.exchange(&mut held).await {
                Ok(response) => {
                    if response.is_empty {
                        held.problem.clear();
                    }
                    if std::mem::take(&mut is_failing) {
                        tracing::warn!(queue = self.queue, "the masters respond again");
                    }
                    for file in response.files {
                        held.start(&mut process, file);
                    }
                    let has_ended = self.stop.is_cancelled() || (self.ends_when_empty && response.is_empty);
                    if has_ended && held.running.is_empty() {
                        return Ok(());
                    }
                }
                Err(error) if is_permanent(&error) => return Err(error),
                Err(error) if self.stop.is_cancelled() && held.running.is_empty() => {
                    return if held.unreported.is_empty() { Ok(()) } else { Err(error) };
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(queue = self.queue, %error, "cannot reach the queue; retrying");
                    }
                }
            }
            held.collect_results().await;
        }
    }

    /// Reports the results, renews the claims, and claims as many files as can start.
    async fn exchange(&self, held: &mut HeldFiles) -> Result<wire::ClaimFilesResponse, ClientError> {
        let (client, name) = (&self.client, || self.queue.clone());
        if !held.unreported.is_empty() {
            let request = wire::FinishFilesRequest { name: name(), results: held.unreported.clone() };
            client.connection.send_idempotent("report the results", QueuesClient::FINISH_FILES, request).await?;
            held.unreported.clear();
        }
        let free = self.jobs.min(QUEUE_BATCH_LIMIT).saturating_sub(held.running.len());
        let request = wire::ClaimFilesRequest {
            session: client.connection.session().await?.id.0,
            name: name(),
            held_keys: held.running_keys.iter().cloned().collect(),
            limit: if self.stop.is_cancelled() { 0 } else { u32::try_from(free).expect("a batch is small") },
            problem: held.problem.clone(),
        };
        let response = client.connection.send_idempotent("claim files", QueuesClient::CLAIM_FILES, request).await?;
        // A lookup of a claimed key must not return an earlier state.
        client.connection.open_segments.observe_index(response.applied_index);
        Ok(response)
    }
}

impl HeldFiles {
    fn start<F>(&mut self, process: &mut impl FnMut(wire::QueuedFile) -> F, file: wire::QueuedFile)
    where
        F: Future<Output = FileOutcome> + Send + 'static,
    {
        let wire::QueuedFile { version_id, revision, .. } = file;
        let result = wire::FileResult { key: file.key.clone(), version_id, revision, error: String::new() };
        // The master offers a running key again if another session had claimed it. That file returns to the queue.
        if self.running_keys.insert(file.key.clone()) {
            let outcome = process(file);
            self.running.spawn(async move { (result, outcome.await) });
        }
    }

    /// Waits up to [`POLL_INTERVAL`] for a file to end, and takes the results of all that have.
    async fn collect_results(&mut self) {
        let first = tokio::select! {
            Some(ended) = self.running.join_next() => Some(ended),
            () = sleep(POLL_INTERVAL) => None,
        };
        for ended in first.into_iter().chain(std::iter::from_fn(|| self.running.try_join_next())) {
            let (result, outcome) = match ended {
                Ok(ended) => ended,
                Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
                // Only a runtime that shuts down cancels a task.
                Err(_) => continue,
            };
            self.running_keys.remove(&result.key);
            match outcome {
                FileOutcome::Done => self.unreported.push(result),
                FileOutcome::Failed(cause) => {
                    let error = if cause.is_empty() { "unknown cause".to_owned() } else { cause };
                    self.unreported.push(wire::FileResult { error, ..result });
                }
                FileOutcome::Abandoned => {}
            }
        }
    }
}

/// Returns whether waiting cannot remove the cause of `error`.
const fn is_permanent(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::KeyNotFound { .. }
            | ClientError::AccessDenied { .. }
            | ClientError::NotAuthenticated { .. }
            | ClientError::InvalidRequest { .. }
    )
}
