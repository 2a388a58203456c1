//! The kernel's inodes of files: the version that each shows, its cached pages and its readers.

mod pages;
mod reader;
mod table;

pub(crate) use pages::Pages;
pub(crate) use pages::{WriterRecord, extends};
pub(crate) use reader::Reader;
pub(crate) use table::{InodeFile, InodeTable, ReadSource, SwitchCause, VersionSwitch};
