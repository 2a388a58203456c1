//! Commands that read and write blobs, keys and key-value entries.

mod cat;
mod get;
mod get_target;
mod kv;
mod ls;
mod mv;
mod put;
mod put_source;
mod rm;
mod stat;
mod watch;

pub(crate) use cat::CatArguments;
pub(crate) use get::GetArguments;
pub(crate) use kv::KvArguments;
pub(crate) use ls::{LsArguments, mtime};
pub(crate) use mv::MvArguments;
pub(crate) use put::PutArguments;
pub(crate) use rm::RmArguments;
pub(crate) use stat::StatArguments;
pub(crate) use watch::WatchArguments;
