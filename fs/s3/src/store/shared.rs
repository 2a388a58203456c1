use std::sync::Arc;
use std::time::Duration;

use cairn_client::{Client, ClientError, FoundBlob, Key, NameChange, NameChangeKind};
use futures_util::future::join;
use s3s::S3Result;

use super::memory::Budget;
use crate::error::{no_such_bucket, to_s3};
use crate::model::names::ObjectName;
use crate::model::version::{Versioned, require_found};

const BUFFERS_LIMIT_BYTES: usize = 64 << 20;
/// The limit of the documents that are arriving, and that of the parsed ones.
pub(crate) const REQUEST_DOCUMENTS_LIMIT_BYTES: usize = 32 << 20;
const RESPONSE_DOCUMENTS_LIMIT_BYTES: usize = 64 << 20;
/// Smaller documents are not charged to a budget, so that slow clients with large ones cannot block them.
pub(crate) const SMALL_DOCUMENT_BYTES: usize = 64 << 10;
const PART_RECORDS_LIMIT_BYTES: usize = 128 << 20;

/// The settings of a gateway.
#[derive(Debug, Clone)]
pub(crate) struct GatewayOptions {
    /// The region that buckets report. Signatures may name any region.
    pub region: String,
    /// The domains under which a host name selects a bucket.
    pub domains: Vec<String>,
    /// The origins that may use the buckets without CORS rules.
    pub cors_origins: Vec<String>,
    pub is_https: bool,
    /// The ids in the setting `keys`.
    pub declared_ids: Vec<String>,
    /// The time after which an upload without new parts is deleted.
    pub upload_expiry: Duration,
    /// The longest pause in a request's body.
    pub client_timeout: Duration,
    /// The names of the webhooks that the rules of a bucket may select.
    pub webhooks: Vec<String>,
}

/// The state that all requests share. Cloning is cheap.
#[derive(Debug, Clone)]
pub(crate) struct Store {
    pub client: Client,
    pub options: Arc<GatewayOptions>,
    /// Large buffers that make transfers faster. A transfer that gets none uses small ones, so slow clients that hold
    /// them all block nobody.
    pub buffers: Budget,
    /// Large XML bodies of requests, until they are complete.
    pub arriving_documents: Budget,
    /// The values that are parsed from those bodies. No client can delay their release.
    pub parsed_documents: Budget,
    /// Large XML bodies of responses, until they are sent.
    pub response_documents: Budget,
    /// The metadata of the parts of uploads that are being completed.
    pub part_records: Budget,
}

impl Store {
    pub(crate) fn new(client: Client, options: GatewayOptions) -> Self {
        Self {
            client,
            options: Arc::new(options),
            buffers: Budget::new(BUFFERS_LIMIT_BYTES),
            arriving_documents: Budget::new(REQUEST_DOCUMENTS_LIMIT_BYTES),
            parsed_documents: Budget::new(REQUEST_DOCUMENTS_LIMIT_BYTES),
            response_documents: Budget::new(RESPONSE_DOCUMENTS_LIMIT_BYTES),
            part_records: Budget::new(PART_RECORDS_LIMIT_BYTES),
        }
    }

    /// Fails unless the bucket with `marker` exists.
    pub(crate) async fn require_bucket(&self, marker: &Key) -> S3Result {
        self.client.entry(marker).await.map_err(to_s3)?.map(drop).ok_or_else(no_such_bucket)
    }

    /// Runs a read while it checks that the bucket with `marker` exists.
    pub(crate) async fn in_bucket<T>(&self, marker: &Key, read: impl Future<Output = S3Result<T>>) -> S3Result<T> {
        let (bucket, result) = join(self.require_bucket(marker), read).await;
        bucket.and(result)
    }

    /// Like [`Self::in_bucket`], for a lookup. Both share one request to the masters.
    pub(crate) async fn find_in_bucket<T>(&self, marker: &Key, find: impl Future<Output = S3Result<T>>) -> S3Result<T> {
        self.client.in_batches(self.in_bucket(marker, find)).await
    }

    /// Looks up an object for reading.
    pub(crate) async fn open(&self, name: &ObjectName) -> S3Result<Versioned<Arc<FoundBlob>>> {
        let find = async {
            require_found(
                self.client.look_up_object_version(&name.key, name.version).await.map_err(to_s3)?,
                name.version,
            )
        };
        let (blob, version) = self.find_in_bucket(&name.marker, find).await?;
        Ok((Arc::new(blob), version))
    }

    /// Deletes `keys` in batches, and returns the result of each. A key that does not exist counts as deleted.
    pub(crate) async fn delete_all(&self, keys: impl IntoIterator<Item = Key>) -> Vec<Result<(), ClientError>> {
        let changes: Vec<_> = keys.into_iter().map(Self::deletion).collect();
        let forgive_absence = |result| match result {
            Err(ClientError::KeyNotFound { .. }) => Ok(()),
            result => result,
        };
        self.client.change_names(&changes).await.into_iter().map(forgive_absence).collect()
    }

    /// Returns the unconditional deletion of `key`.
    pub(crate) const fn deletion(key: Key) -> NameChange {
        NameChange { kind: NameChangeKind::Delete(key), file: 0, serial: 0 }
    }
}
