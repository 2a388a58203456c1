//! The stored format: column families, keys and records. This module does no I/O.

pub(super) mod chunk_record;
pub(super) mod families;
pub(super) mod key;
pub(super) mod placement;
pub(super) mod rebuild_transaction;
pub(super) mod totals;
