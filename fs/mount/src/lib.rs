//! Mounts a Cairn cluster: the file system, and its FUSE adapter. Programs use this crate through `cairn-fs`.

pub mod filesystem;
pub mod fuse;
#[doc(hidden)]
pub mod tree_names;
