//! Packaging support: manual pages, shell completions and tests of the packaged configuration files.

mod completions;
mod man_pages;
#[cfg(test)]
mod packaged_files;

pub(crate) use completions::CompletionsArguments;
pub(crate) use man_pages::ManPagesArguments;
