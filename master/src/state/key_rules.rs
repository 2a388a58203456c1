//! The record that every change of a key reads.
//!
//! A command that starts the history or a rename in batches, steps the date, or changes a snapshot, a quota, a
//! queue, a placement rule, or a bucket's versioning or webhooks, writes this record. Key changes that were planned
//! before it are therefore planned again, and need no condition on those other records.

use cairn_proto::records::bucket_of;

use crate::state::failure::StateError;
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// The rules for changes of keys. An absent record has the default values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
#[allow(clippy::struct_excessive_bools, reason = "the fields of a stored record")]
pub(crate) struct KeyRules {
    /// Whether former versions are recorded, because the setting `history` is on or a snapshot exists.
    #[prost(bool, tag = "1")]
    pub keeps_history: bool,
    /// The distinct lengths of the quotas' prefixes, in ascending order.
    #[prost(uint32, repeated, tag = "2")]
    pub quota_lengths: Vec<u32>,
    /// A Bloom filter of the buckets that have had versioning. It spares most other buckets the read of that setting.
    #[prost(fixed64, tag = "3")]
    pub versioned_buckets: u64,
    /// The distinct lengths of the literal prefixes of the queues' patterns.
    #[prost(uint32, repeated, tag = "4")]
    pub queue_lengths: Vec<u32>,
    /// A Bloom filter of the buckets that have had rules for webhooks.
    #[prost(fixed64, tag = "5")]
    pub webhook_buckets: u64,
    /// The distinct lengths of the placement rules' prefixes, in ascending order.
    #[prost(uint32, repeated, tag = "6")]
    pub placement_lengths: Vec<u32>,
    /// Whether blobs outside their pools are queued. It outlasts the last placement rule, as its files may.
    #[prost(bool, tag = "7")]
    pub queues_moves: bool,
    /// Whether any placement rule has `only`.
    #[prost(bool, tag = "8")]
    pub has_borders: bool,
    /// Whether unfinished versions follow their keys, which needs state format 12. The first such version sets it.
    #[prost(bool, tag = "9")]
    pub tracks_unfinished: bool,
}

fn filter_bit(marker: &str) -> u64 {
    1 << (crc32c::crc32c(marker.as_bytes()) % u64::BITS)
}

impl KeyRules {
    /// Returns the rules with versioning for the bucket of `marker`.
    pub(crate) fn with_versioned_bucket(self, marker: &str) -> Self {
        Self { versioned_buckets: self.versioned_buckets | filter_bit(marker), ..self }
    }

    /// Returns false if `key` is certainly not in a bucket with versioning.
    pub(crate) fn may_have_versions(&self, key: &str) -> bool {
        bucket_of(key).is_some_and(|marker| self.versioned_buckets & filter_bit(marker) != 0)
    }

    /// Returns the rules with webhooks for the bucket of `marker`.
    pub(crate) fn with_webhook_bucket(self, marker: &str) -> Self {
        Self { webhook_buckets: self.webhook_buckets | filter_bit(marker), ..self }
    }

    /// Returns false if `key` is certainly not in a bucket with webhooks.
    pub(crate) fn may_have_webhooks(&self, key: &str) -> bool {
        bucket_of(key).is_some_and(|marker| self.webhook_buckets & filter_bit(marker) != 0)
    }

    /// Returns false if no change can join a queue.
    pub(crate) fn has_queues(&self) -> bool {
        !self.queue_lengths.is_empty() || self.webhook_buckets != 0
    }

    /// Reads the rules.
    pub(crate) fn read(state: &State<'_>) -> Result<Self, StateError> {
        Ok(state.message(keys::KEY_RULES)?.map_or_default(|found| found.record))
    }

    /// Writes the rules, even if they are unchanged.
    pub(crate) fn write(&self, session: &mut StoreSession) {
        session.put(keys::KEY_RULES, encode(self));
    }
}
