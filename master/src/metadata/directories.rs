//! The keys as a tree. The directory `a/b/` exists if any key begins with `a/b/`, and its optional marker is the key
//! `a/b/` itself.

mod key_walk;
mod list;
mod manager;
mod marker;
mod remove;
mod rename;
mod rename_check;
mod rename_job;
#[cfg(test)]
mod tests;
mod touch;

pub(crate) use manager::Directories;
pub(crate) use remove::plan_batched_removal;
