//! Sends S3 event notifications: the gateway is a worker on the queue of each of its webhooks.

mod delivery;
mod endpoint;

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{Client, ClientError, QueueWorker};
use cairn_proto::wire::Queue;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use delivery::{Delivery, REQUEST_STOP_GRACE};
pub(crate) use endpoint::Webhook;

/// Maximum number of concurrent requests of one gateway to one webhook.
const REQUESTS_LIMIT: usize = 16;
/// Interval at which a gateway checks whether a webhook has a queue. The first rule that names the webhook creates it.
const QUEUE_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Time in which the last results may reach the masters, after the requests have ended.
const REPORT_STOP_GRACE: Duration = Duration::from_secs(2);

/// Sends the events of `webhooks`. Returns soon after `stop`, even if the masters do not respond.
pub(crate) async fn run(client: &Client, webhooks: Vec<Webhook>, region: &str, stop: &CancellationToken) {
    let deadline = async {
        stop.cancelled().await;
        sleep(REQUEST_STOP_GRACE + REPORT_STOP_GRACE).await;
    };
    tokio::select! {
        _ = join_all(webhooks.into_iter().map(|webhook| serve(client, Arc::new(webhook), region, stop))) => {}
        () = deadline => tracing::warn!("the masters do not respond, so the latest events may be sent again"),
    }
}

/// Works on the queue of `webhook` whenever it exists.
async fn serve(client: &Client, webhook: Arc<Webhook>, region: &str, stop: &CancellationToken) {
    let queue = Queue::for_webhook(&webhook.name).name;
    while stop.run_until_cancelled(wait_for_queue(client, &queue)).await.is_some() {
        let (sender, problem) = watch::channel(String::new());
        let delivery =
            Delivery { webhook: Arc::clone(&webhook), region: region.to_owned(), problem: sender, stop: stop.clone() };
        let worker = QueueWorker {
            client: client.clone(),
            queue: queue.clone(),
            jobs: REQUESTS_LIMIT,
            ends_when_empty: false,
            stop: stop.clone(),
            problem,
        };
        match worker.run(|file| delivery.clone().run(file)).await {
            Ok(()) => return,
            Err(ClientError::KeyNotFound { .. }) => tracing::info!(queue, "the queue of a webhook was deleted"),
            Err(error) => tracing::warn!(queue, %error, "cannot work on the queue of a webhook"),
        }
        stop.run_until_cancelled(sleep(QUEUE_POLL_INTERVAL)).await;
    }
}

async fn wait_for_queue(client: &Client, queue: &str) {
    while let Err(error) = client.queue(queue).await {
        // The first rule creates the queue, and `/readyz` reports an outage or a refused access key.
        if !matches!(error, ClientError::KeyNotFound { .. }) {
            tracing::debug!(queue, %error, "cannot read the queue of a webhook; retrying");
        }
        sleep(QUEUE_POLL_INTERVAL).await;
    }
}
