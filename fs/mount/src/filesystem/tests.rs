//! Tests of the file system on an in-memory store.

mod appends;
mod buffered_rows;
mod cluster_locks;
mod commands;
mod copies;
mod directory;
mod extents;
mod faults;
mod kernel;
mod logs;
mod memory_limits;
mod model;
mod other_mounts;
mod prefetch;
mod readers;
mod saves;
mod sessions;
mod short_forms;
mod symlinks;
mod timeouts;
mod tree;
mod tree_kernel;
mod tree_model;
mod waiting_files;
mod watch_events;
mod write_once;
