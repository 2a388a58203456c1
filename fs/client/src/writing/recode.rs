//! Changes the layout or the pool of stored data. The cluster does the work.

use cairn_codec::Layout;
use cairn_proto::ids::{BlobId, CommandId};
use cairn_proto::records::{Key, Pool, wire_layout};
use cairn_proto::wire::recode_request::Target;
use cairn_proto::wire::recoding_client::RecodingClient;
use cairn_proto::wire::{self, RecodeOutcome};

use crate::client::Client;
use crate::error::{ClientError, UNKNOWN_CALL};
use crate::key_filter::KeyFilter;
use crate::master_calls::CallKind;

const OPERATION: &str = "recode the file";

/// The result of [`Client::recode`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Recoded {
    /// The file was rewritten.
    Rewritten,
    /// The file already has these numbers of data and code chunks, or has no data.
    Unchanged,
}

/// The wanted layout and pool of recoded data.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct RecodeGoal {
    pub layout: Layout,
    /// If true, data in a named pool gets that pool's layout instead.
    pub prefers_pool_layout: bool,
    /// If `None`, the data stays in its pool. Masters of 0.7.0 ignore it.
    pub pool: Option<Pool>,
}

impl Client {
    /// Has the cluster rewrite the file under `key` in `layout`, and calls `progress` with the length of each piece
    /// that is done. The client's bandwidth limit applies to what the nodes read.
    ///
    /// The file keeps its number, attributes, version id, lock and pool. A writer that has it open can still commit,
    /// which returns the file to its old layout. Fails with [`ClientError::KeyChanged`] if the file was written
    /// meanwhile, and with [`ClientError::Refused`] if it is locked and would survive fewer failures.
    pub async fn recode(&self, key: &Key, layout: Layout, progress: impl FnMut(u64)) -> Result<Recoded, ClientError> {
        self.recode_key(key, RecodeGoal { layout, prefers_pool_layout: false, pool: None }, progress).await
    }

    /// Like [`Self::recode`], but can also move the file to another pool.
    #[doc(hidden)]
    pub async fn recode_key(
        &self,
        key: &Key,
        goal: RecodeGoal,
        progress: impl FnMut(u64),
    ) -> Result<Recoded, ClientError> {
        let recoded = self.recode_on_nodes(Target::Key(key.to_string()), goal, progress).await;
        self.connection.key_cache.invalidate(key);
        recoded
    }

    /// Like [`Self::recode`], for a blob from [`Self::list_former_blobs`].
    #[doc(hidden)]
    pub async fn recode_blob(
        &self,
        blob: BlobId,
        goal: RecodeGoal,
        progress: impl FnMut(u64),
    ) -> Result<Recoded, ClientError> {
        self.recode_on_nodes(Target::Blob(blob.to_wire()), goal, progress).await
    }

    /// Lists a page of the blobs that only object versions, snapshots or the history keep.
    #[doc(hidden)]
    pub async fn list_former_blobs(
        &self,
        mut request: wire::ListFormerBlobsRequest,
    ) -> Result<wire::ListFormerBlobsResponse, ClientError> {
        let (filter, method) = (KeyFilter::widen(&mut request.pattern)?, RecodingClient::LIST_FORMER_BLOBS);
        let mut page = self.connection.send_as(CallKind::Scan, "list the former versions", method, request).await?;
        page.blobs.retain(|blob| filter.accepts(&blob.key));
        Ok(page)
    }

    /// Polls a recoding until it ends.
    async fn recode_on_nodes(
        &self,
        target: Target,
        goal: RecodeGoal,
        mut progress: impl FnMut(u64),
    ) -> Result<Recoded, ClientError> {
        let request = wire::RecodeRequest {
            id: CommandId::generate().to_wire(),
            target: Some(target),
            layout: Some(wire_layout(&goal.layout)),
            prefers_pool_layout: goal.prefers_pool_layout,
            pool: goal.pool.map_or_default(String::from),
            bytes_per_second: self.connection.options.bandwidth.as_ref().map_or(0, |limit| limit.bytes_per_second()),
        };
        let mut reported = 0;
        loop {
            let response = self.connection.send_idempotent(OPERATION, RecodingClient::RECODE, request.clone()).await?;
            progress(response.done_bytes.saturating_sub(reported));
            reported = response.done_bytes.max(reported);
            match response.outcome() {
                RecodeOutcome::Running => {}
                RecodeOutcome::Rewritten => return Ok(Recoded::Rewritten),
                RecodeOutcome::Unchanged => return Ok(Recoded::Unchanged),
                RecodeOutcome::Unsupported => {
                    return Err(ClientError::Refused { what: OPERATION, why: UNKNOWN_CALL.to_owned() });
                }
            }
        }
    }
}
