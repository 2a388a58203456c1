//! The file system on a store in memory.

mod appends;
mod bounds;
mod commands;
mod copies;
mod directory;
mod faults;
mod following;
mod kernel;
mod late;
mod model;
mod other_mounts;
mod readers;
mod sessions;
mod write_once;
