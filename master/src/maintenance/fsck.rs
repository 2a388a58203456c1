//! Consistency check of the metadata against itself and against the nodes' chunk listings.
//!
//! All records are read from one view, so concurrent commands cannot cause false reports. A mismatch with a node is
//! reported only if it persists in a second listing and a newer view. The number of records read is proportional to
//! the number stored.

mod affected_files;
mod checked_page;
mod comparison;
mod extent_pages;
mod history;
mod inventories;
mod keys_and_blobs;
mod merge;
mod objects;
mod paged_list;
mod references;
mod reporter;
mod runner;
mod segments;
#[cfg(test)]
mod tests;

pub(crate) use runner::{FSCK_CHANNEL_CAPACITY, FsckRunner};
