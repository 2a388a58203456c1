//! Commands on files: `put`, `get`, `cat`, `ls`, `find`, `stat`, `rm`, `cp`, `mv`, `du`, `watch` and `recode`.

mod cat;
mod cp;
mod du;
mod find;
mod get;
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
pub(crate) use cp::CpArguments;
pub(crate) use du::DuArguments;
pub(crate) use find::FindArguments;
pub(crate) use get::GetArguments;
pub(crate) use ls::LsArguments;
pub(crate) use mv::MvArguments;
pub(crate) use put::PutArguments;
pub(crate) use recode::RecodeArguments;
pub(crate) use rm::RmArguments;
pub(crate) use stat::StatArguments;
pub(crate) use watch::WatchArguments;
