//! The applied state in RocksDB, with its snapshots and change history.

pub(super) mod change_history;
pub(super) mod known_masters;
pub(super) mod state_database;
pub(super) mod state_directory;
pub(super) mod state_store;
mod state_view;
mod value_cache;
pub(super) mod verification;
pub(super) mod write_watch;
