//! Queues of changed files. `queue.proto` describes the calls. A missing queue is a [`ClientError::KeyNotFound`].

mod worker;

use bytes::Bytes;
use cairn_proto::records::QUEUE_BATCH_LIMIT;
use cairn_proto::wire;
use cairn_proto::wire::queues_client::QueuesClient;

pub use self::worker::{FileOutcome, QueueWorker};
use crate::client::Client;
use crate::error::ClientError;

const READ: &str = "read the queues";

#[doc(hidden)]
impl Client {
    /// Ends the wait of the file with the number `file` in its queues, or makes it a failed one if it `is_incomplete`.
    /// Sends no request unless this client's last commit of the file has made it wait.
    pub async fn end_write(&self, file: u64, is_incomplete: bool) -> Result<(), ClientError> {
        let Some(session) = self.connection.sessions.holder_of(file) else { return Ok(()) };
        let request = wire::EndWriteRequest { session: session.0, file, is_incomplete };
        let sent = self.connection.send_idempotent("close the queued file", QueuesClient::END_WRITE, request).await;
        self.connection.sessions.set_held(file, false);
        sent.map(drop)
    }

    /// Creates a queue. With `adds_existing`, the masters also add the present files. Needs an administrator.
    pub async fn create_queue(&self, queue: &wire::Queue, adds_existing: bool) -> Result<(), ClientError> {
        const OPERATION: &str = "create the queue";
        let request = |id| wire::CreateQueueRequest { request: Some(id), queue: Some(queue.clone()), adds_existing };
        self.connection.mutate(OPERATION, QueuesClient::CREATE_QUEUE, request).await.map(drop)
    }

    /// Deletes a queue with its waiting and failed files. Needs an administrator.
    pub async fn delete_queue(&self, name: &str) -> Result<(), ClientError> {
        const OPERATION: &str = "delete the queue";
        let request = |id| wire::DeleteQueueRequest { request: Some(id), name: name.to_owned() };
        self.connection.mutate(OPERATION, QueuesClient::DELETE_QUEUE, request).await.map(drop)
    }

    /// Lists the queues that this client may work on.
    pub async fn queues(&self) -> Result<Vec<wire::QueueStatus>, ClientError> {
        let mut queues: Vec<wire::QueueStatus> = Vec::new();
        loop {
            let last = queues.last().and_then(|status| status.queue.as_ref());
            let start_after = last.map_or_default(|queue| queue.name.clone());
            let request = wire::ListQueuesRequest { name: String::new(), start_after };
            let page = self.connection.send_idempotent(READ, QueuesClient::LIST_QUEUES, request).await?;
            queues.extend(page.queues);
            if !page.has_more {
                return Ok(queues);
            }
        }
    }

    /// Returns the status of one queue.
    pub async fn queue(&self, name: &str) -> Result<wire::QueueStatus, ClientError> {
        let request = wire::ListQueuesRequest { name: name.to_owned(), start_after: String::new() };
        let listed = self.connection.send_idempotent(READ, QueuesClient::LIST_QUEUES, request).await?.queues;
        let is_named = |status: &wire::QueueStatus| status.queue.as_ref().is_some_and(|queue| queue.name == name);
        listed.into_iter().find(is_named).ok_or_else(|| ClientError::KeyNotFound { key: name.to_owned() })
    }

    /// Lists up to `limit` of a queue's failed files by key, or of its waiting files in the order of their turns.
    pub async fn queued_files(
        &self,
        name: &str,
        is_failed: bool,
        limit: usize,
    ) -> Result<Vec<wire::QueuedFile>, ClientError> {
        let (mut files, mut start) = (Vec::new(), Bytes::new());
        while files.len() < limit {
            let limit = u32::try_from((limit - files.len()).min(QUEUE_BATCH_LIMIT)).expect("a batch is small");
            let request = wire::ListQueuedFilesRequest { name: name.to_owned(), is_failed, start, limit };
            let page = self.connection.send_idempotent(READ, QueuesClient::LIST_QUEUED_FILES, request).await?;
            files.extend(page.files);
            start = page.next;
            if start.is_empty() {
                break;
            }
        }
        Ok(files)
    }

    /// Returns the failed file `key`, or all failed files, to their queue. With `skips`, they leave it unprocessed
    /// instead. Returns their number.
    pub async fn retry_files(&self, name: &str, key: Option<&str>, skips: bool) -> Result<u64, ClientError> {
        let (name, key) = (name.to_owned(), key.unwrap_or_default().to_owned());
        let (mut request, mut count) = (wire::RetryFilesRequest { name, key, skips, start: Bytes::new() }, 0);
        loop {
            let page = self
                .connection
                .send_idempotent("change the failed files", QueuesClient::RETRY_FILES, request.clone())
                .await?;
            (count, request.start) = (count + page.files, page.next);
            if request.start.is_empty() {
                return Ok(count);
            }
        }
    }
}
