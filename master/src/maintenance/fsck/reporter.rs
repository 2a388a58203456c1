use std::time::Duration;

use cairn_proto::wire;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;

use super::problem::Problem;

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
