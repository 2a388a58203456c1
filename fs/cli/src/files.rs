//! Commands that read and write blobs, keys, their versions and key-value entries.

mod cat;
mod deleted_files;
mod directory_note;
mod du;
mod get;
mod history;
mod key_streams;
mod kv;
mod local_attributes;
mod ls;
mod mv;
mod put;
mod recode;
mod rm;
mod stat;
mod tree_copy;
mod watch;

pub(crate) use cat::CatArguments;
pub(crate) use du::DuArguments;
pub(crate) use get::GetArguments;
pub(crate) use history::{ChangesArguments, RevertArguments, UndeleteArguments, VersionsArguments};
pub(crate) use kv::KvArguments;
pub(crate) use ls::{LsArguments, mtime};
pub(crate) use mv::MvArguments;
pub(crate) use put::PutArguments;
pub(crate) use recode::RecodeArguments;
pub(crate) use rm::RmArguments;
pub(crate) use stat::StatArguments;
pub(crate) use watch::WatchArguments;
