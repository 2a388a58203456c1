//! The schema of the replicated state: its keys and records, typed reads, and the ledger that commits changes.

pub(crate) mod backlog;
pub(crate) mod blob_record;
pub(crate) mod buckets;
pub(crate) mod cluster_clock;
pub(crate) mod default_layouts;
pub(crate) mod derived;
pub(crate) mod failure;
pub(crate) mod file_index;
pub(crate) mod file_numbers;
pub(crate) mod format;
pub(crate) mod garbage;
pub(crate) mod history;
pub(crate) mod host;
pub(crate) mod job;
pub(crate) mod key_reservations;
pub(crate) mod key_rules;
pub mod keys;
pub(crate) mod lazy_cursor;
pub(crate) mod ledger;
pub(crate) mod lineage;
pub(crate) mod locks;
pub(crate) mod long_scan;
pub(crate) mod moves;
pub(crate) mod objects;
pub(crate) mod overwrite;
pub(crate) mod pending_rename;
pub(crate) mod placement;
pub(crate) mod queues;
pub(crate) mod quota;
mod reader;
pub(crate) mod recoding;
pub(crate) mod records;
pub(crate) mod serials;
pub(crate) mod session_clients;
pub(crate) mod settings_record;
pub(crate) mod time_format;
pub(crate) mod totals;
pub(crate) mod trim;
pub(crate) mod uploads;

pub(crate) use reader::{
    State, Stored, damaged, decode, decode_blob, decode_deleted, decode_entry, decode_key, decode_segment,
    decode_stamped_entry, encode,
};
