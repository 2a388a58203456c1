//! Sends one event until its webhook accepts or refuses it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_client::FileOutcome;
use cairn_proto::wire::QueuedFile;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::endpoint::{SendError, Webhook};
use crate::model::event::event_of;

/// The delay after the first request to an unavailable webhook. Each further one doubles it, up to the limit.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(250);
const RETRY_DELAY_LIMIT: Duration = Duration::from_secs(10);
/// Time after which an event that reaches an unavailable webhook gives way to others, in case only it is the cause.
const TURN_LIMIT: Duration = Duration::from_secs(5);
/// Time in which a request may finish after the stop signal, so that a restart rarely repeats an event.
pub(super) const REQUEST_STOP_GRACE: Duration = Duration::from_secs(2);

/// The state that the events of one webhook share.
#[derive(Clone)]
pub(super) struct Delivery {
    pub webhook: Arc<Webhook>,
    pub region: String,
    /// The cause for which the webhook was last unavailable; empty once it has processed an event.
    pub problem: watch::Sender<String>,
    pub stop: CancellationToken,
}

impl Delivery {
    /// Retries without limit while the webhook is unreachable, so that an outage uses none of the event's attempts.
    pub(super) async fn run(self, file: QueuedFile) -> FileOutcome {
        let event = match event_of(&file, &self.region) {
            Ok(event) => Bytes::from(event.to_string()),
            Err(refusal) => return FileOutcome::Failed(format!("cannot describe the change: {refusal}")),
        };
        let grace = async || {
            self.stop.cancelled().await;
            sleep(REQUEST_STOP_GRACE).await;
        };
        if self.stop.run_until_cancelled(self.webhook.wait_for_pause()).await.is_none() {
            return FileOutcome::Abandoned;
        }
        let (mut delay, turn_ends) = (FIRST_RETRY_DELAY, Instant::now() + TURN_LIMIT);
        let outcome = loop {
            let sent = tokio::select! {
                sent = self.webhook.send(event.clone()) => sent,
                () = grace() => return FileOutcome::Abandoned,
            };
            let failure = match sent {
                Ok(()) => break FileOutcome::Done,
                Err(SendError::Refused(cause)) => break FileOutcome::Failed(cause),
                Err(SendError::Unreachable(cause)) => {
                    self.report_problem(&cause);
                    None
                }
                Err(SendError::Unavailable(cause)) => {
                    self.report_problem(&cause);
                    Some(cause)
                }
            };
            // The event keeps its claim during a pause, so that no other gateway sends it.
            let wait = async {
                sleep(delay).await;
                self.webhook.wait_for_pause().await;
            };
            if self.stop.run_until_cancelled(wait).await.is_none() {
                return FileOutcome::Abandoned;
            }
            if let Some(cause) = failure.filter(|_| Instant::now() + delay > turn_ends) {
                return FileOutcome::Failed(cause);
            }
            delay = RETRY_DELAY_LIMIT.min(2 * delay);
        };
        if !self.problem.send_replace(String::new()).is_empty() {
            tracing::info!(webhook = self.webhook.name, "the webhook responds again");
        }
        tracing::debug!(webhook = self.webhook.name, key = ?file.key, ?outcome, "sent an event");
        outcome
    }

    fn report_problem(&self, cause: &str) {
        if self.problem.send_replace(cause.to_owned()).is_empty() {
            tracing::warn!(webhook = self.webhook.name, cause, "cannot send events; retrying");
        }
    }
}
