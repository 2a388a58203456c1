//! State that all clones of a client share.

mod activity;
mod cell_slot;
mod client;
mod connection;
mod key_cache;
mod memory_budget;
mod own_changes;

pub(crate) use cell_slot::{CellSlot, SlotFiller};
pub use client::Client;
pub(crate) use connection::Connection;
