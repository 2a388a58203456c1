//! Loading of configuration files, with environment overrides for daemons.

#[doc(hidden)]
pub mod durations;
mod environment;
#[cfg(feature = "s3")]
pub mod gateway;
pub mod reference;
pub mod schema;

use std::io;
use std::path::{Path, PathBuf};

use cairn_report::{Failure, hide_secrets};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;

use crate::memory;
use environment::apply_environment;
use schema::settings_of;

/// Minimum similarity (0 to 1) for a "did you mean" suggestion. clap uses the same threshold.
const MIN_SIMILARITY: f64 = 0.7;

/// An error in reading or parsing a configuration file.
#[derive(Debug, thiserror::Error)]
pub enum ConfigFileError {
    /// The file cannot be read.
    #[error("cannot read {}: {source}", .path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    /// The file is not UTF-8, which TOML requires.
    #[error("{} is saved as {encoding}; save it as UTF-8", .path.display())]
    Encoding {
        path: PathBuf,
        /// The detected encoding.
        encoding: &'static str,
    },
    /// The file's contents are invalid. The message includes the line and key.
    #[error("{} is not valid: {}{}", .path.display(), describe(.source), suggestion(.source.message()))]
    Invalid { path: PathBuf, source: Box<toml::de::Error> },
    /// The configuration is invalid after environment overrides are applied.
    #[error("{} with {variables} is not valid: {}{}", .path.display(), describe(.source),
        suggestion(.source.message()))]
    InvalidWithOverrides {
        path: PathBuf,
        /// Names of the environment variables that override settings.
        variables: String,
        source: Box<toml::de::Error>,
    },
}

impl From<ConfigFileError> for Failure {
    fn from(error: ConfigFileError) -> Self {
        Self::usage(error)
    }
}

/// Reads and parses a configuration file.
pub fn load<T: DeserializeOwned>(path: &Path) -> Result<T, ConfigFileError> {
    parse(path, &read(path)?)
}

/// Loads the configuration of a daemon (`master`, `node` or `s3`). Environment variables override the file, and a
/// host with little memory has smaller defaults.
pub fn load_daemon<T: DeserializeOwned + JsonSchema>(path: &Path, daemon: &str) -> Result<T, ConfigFileError> {
    let text = read(path)?;
    let mut file: toml::Table = parse(path, &text)?;
    let overrides = apply_variables::<T>(&mut file, daemon);
    if overrides.is_empty() {
        // Parse the original text first, so that errors include line numbers.
        parse::<T>(path, &text)?;
    }
    if memory::is_small() {
        memory::add_small_defaults(&mut file, daemon);
    }
    let invalid = |source| ConfigFileError::InvalidWithOverrides {
        path: path.to_owned(),
        variables: overrides.join(", "),
        source: Box::new(source),
    };
    file.try_into().map_err(invalid)
}

/// Overrides a daemon's settings with this process's environment. Returns the names of the variables that are set.
pub fn apply_variables<T: JsonSchema>(settings: &mut toml::Table, daemon: &str) -> Vec<String> {
    apply_environment(settings, daemon, &settings_of::<T>(), |name| std::env::var(name).ok())
}

/// Reads a configuration file. Fails if it is not UTF-8.
pub fn read(path: &Path) -> Result<String, ConfigFileError> {
    let bytes = std::fs::read(path).map_err(|source| ConfigFileError::Unreadable { path: path.to_owned(), source })?;
    let other = |encoding| ConfigFileError::Encoding { path: path.to_owned(), encoding };
    if bytes.contains(&0) {
        return Err(other("UTF-16"));
    }
    String::from_utf8(bytes).map_err(|_| other("an unknown encoding"))
}

/// Parses the text of the configuration file at `path`.
pub fn parse<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T, ConfigFileError> {
    toml::from_str(text).map_err(|source| ConfigFileError::Invalid { path: path.to_owned(), source: Box::new(source) })
}

/// Formats a parser's error with its line and its setting. It never quotes the file, in which any line may hold a
/// misplaced secret.
#[doc(hidden)]
pub fn describe(error: &toml::de::Error) -> String {
    let quoting = error.to_string();
    let place = quoting.lines().next().and_then(|first| first.strip_prefix("TOML parse error at "));
    // Without its input, the error names the setting instead of quoting the line.
    let mut plain = error.clone();
    plain.set_input(None);
    let message = without_value(plain.to_string().trim_end()).replace('\n', " ");
    hide_secrets(&place.map(|place| format!("{place}: {message}")).unwrap_or(message))
}

/// Removes the value from an error such as `invalid type: string "a", expected a boolean`.
fn without_value(message: &str) -> String {
    let found = ["invalid type: ", "invalid value: "].into_iter().find_map(|start| {
        let (unexpected, expected) = message.split_at(message.rfind(", expected ")?);
        let kind = unexpected.find(start)?;
        let value = kind + unexpected[kind..].find(['"', '`'])?;
        Some(format!("{}{expected}", unexpected[..value].trim_end()))
    });
    found.unwrap_or_else(|| message.to_owned())
}

/// Returns a "did you mean" hint for a parser error such as "unknown field `a`, expected one of `b`, `c`". Returns an
/// empty string if no name is similar.
fn suggestion(message: &str) -> String {
    let mut names = message.split('`').skip(1).step_by(2);
    let Some(unknown) = names.next().filter(|_| message.starts_with("unknown ")) else { return String::new() };
    let similarity = names
        .map(|name| (strsim::jaro_winkler(unknown, name), name))
        .filter(|(similarity, _)| *similarity > MIN_SIMILARITY);
    let nearest = similarity.max_by(|(one, _), (other, _)| one.total_cmp(other));
    nearest.map_or_else(String::new, |(_, name)| format!("\n  did you mean `{name}`?"))
}
