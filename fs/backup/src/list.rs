//! The list of one backup: its files, key-value entries and checksum.

pub(crate) mod cluster_settings;
pub(crate) mod format;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz_target;
pub(crate) mod reader;
pub(crate) mod saved_file;
pub(crate) mod saved_rule;
pub(crate) mod saved_setting;
pub(crate) mod saved_version;
pub(crate) mod writer;
