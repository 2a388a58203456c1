//! File system semantics of a mount.

mod admin_tools;
mod bad_names;
mod change_times;
mod cross_mount_copies;
mod deferred_changes;
mod directories;
mod file_guarantees;
mod followed_files;
mod fstab;
mod killed_mount;
mod late_responses;
mod links_and_attributes;
mod locks;
mod one_version;
mod open_files;
mod ordinary_users;
mod programs;
mod renames;
mod request_deadline;
mod shell;
mod sparse_files;
mod stable_listing;
mod visibility;
mod write_once;
mod writer_promises;
