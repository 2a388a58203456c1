//! Requests to the elected master: which master is asked, and how often.

mod call;
mod call_history;
mod master_client;
mod master_ring;
mod outage;

pub(crate) use call::{Call, CallError, CallKind, UnansweredLimits};
pub(crate) use master_client::MasterClient;
