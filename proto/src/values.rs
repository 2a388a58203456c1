//! Parsers for the values that people type, shared by files, flags, environment variables and mount options.
//!
//! Each parser is a pure function of a text. An ordinary spelling gives the value that its writer meant; an ambiguous
//! one fails with the cause and the right spelling. [`field`] adapts the parsers to serde. Layouts are parsed by
//! [`cairn_codec::Layout`].

mod address;
mod choice;
mod duration;
pub mod field;
mod labels;
mod size;

pub use address::{address, addresses, listen_address, listen_socket};
pub use choice::{choice, switch};
pub use duration::{duration, period};
pub use labels::{label_keys, labels};
pub use size::{bandwidth, block_size, capacity, size, storage_limit};

/// A text that is not a valid value. The message gives the cause and the right spelling.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} {why}")]
pub struct InvalidValue {
    text: String,
    why: String,
}

impl InvalidValue {
    /// `why` continues a sentence whose subject is the text.
    fn new(text: &str, why: impl Into<String>) -> Self {
        Self { text: text.to_owned(), why: why.into() }
    }
}

#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod tests;
