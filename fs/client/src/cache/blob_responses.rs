//! The responses to recent lookups of blobs, which open a blob again under a lease. They protect nothing from garbage
//! collection. Does no I/O. Times count from the start of the host.

use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::BlobId;
use cairn_proto::wire::{self, NodeState};
use prost::Message;

use super::WeightedLru;

/// Memory limit of the responses, enough for about 15,000 small files.
const RESPONSES_LIMIT_BYTES: u64 = 32 << 20;
/// The size of the largest response that is kept.
const RESPONSE_LIMIT_BYTES: usize = 32 << 10;
/// Memory used by a response in addition to its encoding.
const ENTRY_BYTES: u64 = 128;
/// The age at which the locations of the chunks are fetched again.
const AGE_LIMIT: Duration = Duration::from_mins(5);

/// The responses are encoded, so that none keeps the buffer of a larger message alive.
#[derive(Debug, Default)]
pub(crate) struct BlobResponses(WeightedLru<BlobId, (Duration, Bytes)>);

impl BlobResponses {
    /// Returns the form in which `response` is kept. Returns `None` if it is incomplete or large, or if it names a node
    /// that readers avoid, because that may soon end.
    pub(crate) fn encode(response: &wire::LookUpResponse) -> Option<(BlobId, Bytes)> {
        let blob = response.blob.as_ref().filter(|blob| blob.pages.is_empty() && response.entry.is_some())?;
        let is_avoided = |node: &wire::NodeInfo| {
            !node.slow.is_empty() || !matches!(node.state(), NodeState::Active | NodeState::ReadOnly)
        };
        if response.nodes.iter().any(is_avoided) || response.encoded_len() > RESPONSE_LIMIT_BYTES {
            return None;
        }
        Some((BlobId::from_wire(&blob.id).ok()?, response.encode_to_vec().into()))
    }

    pub(crate) fn insert(&mut self, blob: BlobId, encoded: Bytes, now: Duration) {
        let bytes = ENTRY_BYTES + encoded.len() as u64;
        self.0.put(blob, (now, encoded), bytes);
        self.0.shrink_to(RESPONSES_LIMIT_BYTES, drop);
    }

    pub(crate) fn get(&mut self, blob: BlobId, now: Duration) -> Option<Bytes> {
        let (received_at, encoded) = self.0.promote(&blob)?;
        (now < *received_at + AGE_LIMIT).then(|| encoded.clone())
    }

    pub(crate) fn remove(&mut self, blob: BlobId) {
        self.0.pop(&blob);
    }
}
