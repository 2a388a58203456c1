use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::VersionId;
use cairn_proto::wire::FsckProblemKind;
use cairn_proto::{Refusal, wire};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;

use crate::state::State;
use crate::state::failure::{DamagedRecord, Failure, StateError};
use crate::store::{ReadError, View};

/// Maximum number of problems per response message.
const PROBLEMS_PER_MESSAGE: usize = 256;
/// Interval between progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

/// The client closed the response stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the fsck client disconnected")]
pub(super) struct Disconnected;

/// Streams problems and progress to the client in bounded messages. Blocks while the client is slow to read them.
pub(super) struct Reporter {
    messages: mpsc::Sender<Result<wire::FsckResponse, Status>>,
    problems: Vec<wire::FsckProblem>,
    pub(super) progress: wire::FsckProgress,
    last_sent_at: Instant,
}

impl Reporter {
    pub(super) fn new(messages: mpsc::Sender<Result<wire::FsckResponse, Status>>) -> Self {
        let (problems, progress) = (Vec::new(), wire::FsckProgress::default());
        Self { messages, problems, progress, last_sent_at: Instant::now() }
    }

    pub(super) async fn report(&mut self, problems: impl IntoIterator<Item = Problem>) -> Result<(), Disconnected> {
        for problem in problems {
            self.problems.push(problem.into());
            if self.problems.len() >= PROBLEMS_PER_MESSAGE {
                self.send().await?;
            }
        }
        if self.last_sent_at.elapsed() >= PROGRESS_INTERVAL {
            self.send().await?;
        }
        Ok(())
    }

    /// Sends the final message.
    pub(super) async fn finish(mut self) -> Result<(), Disconnected> {
        self.progress.finished = true;
        self.send().await
    }

    pub(super) async fn fail(self, status: Status) {
        // The client may have disconnected.
        let _ = self.messages.send(Err(status)).await;
    }

    async fn send(&mut self) -> Result<(), Disconnected> {
        self.last_sent_at = Instant::now();
        let problems = std::mem::take(&mut self.problems);
        let message = wire::FsckResponse { problems, progress: Some(self.progress) };
        self.messages.send(Ok(message)).await.map_err(|_| Disconnected)
    }
}

/// An inconsistency that fsck found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Problem {
    pub(super) kind: FsckProblemKind,
    pub(super) key: Option<String>,
    /// Whether the blob is only a former version of the key.
    pub(super) is_former_version: bool,
    /// The noncurrent version of the key that has the blob.
    pub(super) version: Option<VersionId>,
    pub(super) blob: Option<BlobId>,
    pub(super) segment: Option<SegmentId>,
    pub(super) chunk: Option<usize>,
    /// Name of the node.
    pub(super) node: Option<String>,
    /// A human-readable description.
    pub(super) detail: String,
}

impl Problem {
    pub(super) fn new(kind: FsckProblemKind, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self {
            kind,
            key: None,
            is_former_version: false,
            version: None,
            blob: None,
            segment: None,
            chunk: None,
            node: None,
            detail,
        }
    }

    pub(super) fn of_blob(kind: FsckProblemKind, blob: BlobId, key: Option<String>, detail: impl Into<String>) -> Self {
        Self { blob: Some(blob), key, ..Self::new(kind, detail) }
    }

    pub(super) fn of_segment(kind: FsckProblemKind, segment: SegmentId, detail: impl Into<String>) -> Self {
        Self { segment: Some(segment), ..Self::new(kind, detail) }
    }
}

impl From<DamagedRecord> for Problem {
    fn from(damaged: DamagedRecord) -> Self {
        Self::new(FsckProblemKind::DamagedRecord, damaged.to_string())
    }
}

impl From<Problem> for wire::FsckProblem {
    fn from(problem: Problem) -> Self {
        Self {
            kind: problem.kind.into(),
            key: problem.key.unwrap_or_default(),
            blob: problem.blob.map_or_default(BlobId::to_wire),
            segment: problem.segment.map_or_default(SegmentId::to_wire),
            chunk_index: problem.chunk.map(|chunk| u32::try_from(chunk).expect("a layout has at most 255 chunks")),
            node: problem.node.unwrap_or_default(),
            detail: problem.detail,
            former_version: problem.is_former_version,
            version_id: problem.version.map_or_default(|id| id.to_string()),
        }
    }
}

/// An error that ends a consistency check early.
#[derive(Debug, thiserror::Error)]
pub(super) enum FsckError {
    #[error(transparent)]
    Disconnected(#[from] Disconnected),
    #[error(transparent)]
    Failed(#[from] Failure),
}

impl From<StateError> for FsckError {
    fn from(error: StateError) -> Self {
        Self::Failed(error.into())
    }
}

impl From<ReadError> for FsckError {
    fn from(error: ReadError) -> Self {
        Self::Failed(error.into())
    }
}

/// Runs `step` on the blocking thread pool, with `counts` moved there and back.
pub(super) async fn run_step<C: Send + 'static, T: Send + 'static>(
    view: &Arc<dyn View>,
    mut counts: C,
    step: impl FnOnce(&mut C, &State<'_>) -> Result<T, StateError> + Send + 'static,
) -> Result<(C, T), FsckError> {
    let view = Arc::clone(view);
    Ok(run_blocking(move || step(&mut counts, &State(view.as_ref())).map(|result| (counts, result))).await??)
}

/// Runs a long scan on the blocking thread pool. Fails with `NotReady` if the task panics or is cancelled.
pub(super) async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, FsckError> {
    let done = cairn_proto::spawn_blocking(work).await;
    done.map_err(|error| FsckError::Failed(Refusal::NotReady { why: error.to_string() }.into()))
}
