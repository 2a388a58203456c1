//! Packaging support: manual pages, shell completions, the systemd generator and tests of the packaged files.

mod completions;
mod disk_order;
mod man_pages;
#[cfg(test)]
mod packaged_files;

pub(crate) use completions::CompletionsArguments;
pub(crate) use disk_order::DiskOrderArguments;
pub(crate) use man_pages::ManPagesArguments;
