//! The open files of a mount.

mod handles;

pub(crate) use handles::{Handle, HandleTable, Writer};
