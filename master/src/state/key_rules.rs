//! The record that every change of a key reads.
//!
//! A command that starts the history or a rename in batches, steps the date, or changes a snapshot or a quota, writes
//! this record. Key changes that were planned before it are therefore planned again, and need no condition on those
//! other records.

use crate::state::failure::StateError;
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// The rules for changes of keys. An absent record has the default values.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct KeyRules {
    /// Whether former versions are recorded, because the setting `history` is on or a snapshot exists.
    #[prost(bool, tag = "1")]
    pub keeps_history: bool,
    /// The distinct lengths of the quotas' prefixes, in ascending order.
    #[prost(uint32, repeated, tag = "2")]
    pub quota_lengths: Vec<u32>,
}

impl KeyRules {
    /// Reads the rules.
    pub(crate) fn read(state: &State<'_>) -> Result<Self, StateError> {
        Ok(state.message(keys::KEY_RULES)?.map(|found| found.record).unwrap_or_default())
    }

    /// Writes the rules, even if they are unchanged.
    pub(crate) fn write(&self, session: &mut StoreSession) {
        session.put(keys::KEY_RULES, encode(self));
    }
}
