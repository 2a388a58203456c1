//! Commands that read and write blobs, keys, their versions and key-value entries.

mod cat;
mod deleted_files;
mod du;
mod get;
mod get_target;
mod kv;
mod ls;
mod mv;
mod purge;
mod put;
mod put_source;
mod recode;
mod revert;
mod rm;
mod stat;
mod undelete;
mod versions;
mod watch;

pub(crate) use cat::CatArguments;
pub(crate) use du::DuArguments;
pub(crate) use get::GetArguments;
pub(crate) use kv::KvArguments;
pub(crate) use ls::{LsArguments, mtime};
pub(crate) use mv::MvArguments;
pub(crate) use put::PutArguments;
pub(crate) use recode::RecodeArguments;
pub(crate) use revert::RevertArguments;
pub(crate) use rm::RmArguments;
pub(crate) use stat::StatArguments;
pub(crate) use undelete::UndeleteArguments;
pub(crate) use versions::VersionsArguments;
pub(crate) use watch::WatchArguments;
