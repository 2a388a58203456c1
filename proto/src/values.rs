//! Parsers for user-supplied values, shared by configuration files, flags, environment variables and mount options.
//!
//! Each parser is a pure function that accepts common spellings. Ambiguous input fails with a message that shows the
//! correct form. [`field`] adapts the parsers to serde. Layouts are parsed by [`cairn_codec::Layout`].

mod address;
mod duration;
pub mod field;
mod labels;
mod size;

pub use address::{address, addresses, listen_address, listen_socket};
pub use duration::{duration, period, retention};
pub use labels::{label_keys, labels};
pub use size::{bandwidth, block_size, capacity, size, storage_limit};

/// Error returned for an invalid value. The message gives the cause and the correct form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} {why}")]
pub struct InvalidValue {
    text: String,
    why: String,
}

impl InvalidValue {
    /// Creates an error. The message is `text` in quotes, followed by `why`.
    fn new(text: &str, why: impl Into<String>) -> Self {
        Self { text: text.to_owned(), why: why.into() }
    }
}

#[cfg(test)]
mod property_tests;

/// Normalizes the name of an enum variant: trimmed, in lower case, with `-` between words.
pub fn choice(text: &str) -> String {
    text.trim().to_ascii_lowercase().replace(['_', ' '], "-")
}

/// Parses `true`, `yes`, `on`, `1` and their opposites, in any case.
pub fn switch(text: &str) -> Result<bool, InvalidValue> {
    match choice(text).as_str() {
        "true" | "t" | "yes" | "y" | "on" | "1" => Ok(true),
        "false" | "f" | "no" | "n" | "off" | "0" => Ok(false),
        _ => Err(InvalidValue::new(text, "is neither on nor off; write true or false")),
    }
}

#[cfg(test)]
mod tests;
