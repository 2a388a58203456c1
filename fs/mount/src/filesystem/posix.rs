//! The terms of requests and replies: attributes, inode numbers, open flags, errors, and the calling process.

mod attributes;
mod caller;
mod caller_table;
mod error;
mod inode_number;
mod killed_writer;
mod lineage;
mod open_mode;
mod permission;
mod process;
mod system_call;
mod typed_lines;

pub(crate) use attributes::{AttributeChange, FileAttributes};
pub(crate) use attributes::{
    PERMISSION_BITS, new_attributes, next_change_time, with_current_mtime, with_mtime, without_privileges,
};
pub(crate) use caller::run_for_caller;
pub(crate) use caller::{calling_command, calling_thread, check_caller, release_caller, while_caller_waits};
pub use caller_table::origin_of_this_process;
pub(crate) use caller_table::{CallerTable, ChangingThread, Opener};
pub use error::FsError;
pub(crate) use error::{file_is_waiting, map_key_error, stale_if_key_changed, writes_lost};
pub(crate) use inode_number::Inode;
pub(crate) use killed_writer::{is_being_killed, terminating_signal};
pub(crate) use open_mode::NO_CALLER;
pub(crate) use open_mode::OpenMode;
pub(crate) use permission::{READ, SEARCH, STICKY_BIT, User, WRITE};
pub(crate) use process::{
    has_writable_descriptor, last_process, may_have_descriptor, parent_of, process_field, process_of, read_process_file,
};
pub(crate) use system_call::{is_changing_name, is_only_examining};
