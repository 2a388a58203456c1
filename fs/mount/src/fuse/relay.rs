//! Lets the commands of the history use this mount's connection, with the permissions of the user who runs them.
//!
//! The command is not trusted. The mount passes on only the calls that have a rule in `reads` or `changes`, and removes
//! from each response what the user may not see. `permissions` has the decisions.

mod changes;
mod command_end;
mod connection;
mod connections;
mod key_history;
mod permissions;
mod reads;
mod sessions;

pub use command_end::MountRelay;
pub(super) use command_end::{CONNECT, EXCHANGE, WRITE_PROOF};
pub(super) use connection::Caller;
pub(super) use connections::Connections;
