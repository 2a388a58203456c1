//! Queries about keys that several families of commands share.

pub(crate) mod directory_note;
pub(crate) mod object_versions;
pub(crate) mod read_file;
