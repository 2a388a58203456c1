//! Requests to the elected master: master selection and retries.

mod call;
mod call_history;
mod master_client;
mod master_release;
mod outage;
mod relayed_call;
mod rename_progress;

pub(crate) use call::{Call, CallError, CallKind, UnansweredLimits};
pub(crate) use master_client::{MasterClient, decode};
pub use relayed_call::Relay;
pub(crate) use relayed_call::exchange;
