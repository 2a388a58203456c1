//! Loading of configuration files, with environment overrides for daemons.

#[doc(hidden)]
pub mod durations;
mod environment;
#[cfg(feature = "s3")]
pub mod gateway;
pub mod reference;
pub mod schema;

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use cairn_proto::text::{self, TextError};
use cairn_report::{Failure, hide_secrets};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use toml::value::Datetime;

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
    /// The file is not text in a known encoding.
    #[error("cannot read {}: {source}", .path.display())]
    Encoding { path: PathBuf, source: TextError },
    /// The file's contents are invalid. The message includes the line and key.
    #[error("{} is not valid: {}{hint}", .path.display(), describe(.source))]
    Invalid { path: PathBuf, source: Box<toml::de::Error>, hint: String },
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

/// Reads a configuration file. Fails if its encoding is unknown.
pub fn read(path: &Path) -> Result<String, ConfigFileError> {
    let bytes = std::fs::read(path).map_err(|source| ConfigFileError::Unreadable { path: path.to_owned(), source })?;
    let text = text::decode(&bytes).map_err(|source| ConfigFileError::Encoding { path: path.to_owned(), source })?;
    Ok(text.into_owned())
}

/// Parses the text of the configuration file at `path`.
pub fn parse<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T, ConfigFileError> {
    toml::from_str(text).map_err(|source| {
        let cause = source.span().and_then(|span| hidden_cause(text, span));
        let hint = cause.map_or_else(|| suggestion(source.message()), |cause| format!("\n  {cause}"));
        ConfigFileError::Invalid { path: path.to_owned(), source: Box::new(source), hint }
    })
}

/// Returns the cause of an error at `span` if it is one that the parser's message does not name.
fn hidden_cause(text: &str, span: Range<usize>) -> Option<String> {
    // The parser calls a time a map.
    if text.get(span.clone())?.parse::<Datetime>().is_ok() {
        return Some("a time or date needs quotes, as in \"02:30:00\"".to_owned());
    }
    text::unusual_space(text, span.start)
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use super::parse;

    #[test]
    fn errors_name_a_no_break_space_and_an_unquoted_time() {
        for (line, cause) in [
            ("\u{a0}at = 'a'", "column 1 has a no-break space (U+00A0)"),
            ("at\u{a0}= 'a'", "column 3 has a no-break space"),
            ("at =\u{a0}'a'", "column 5 has a no-break space"),
            ("at = 'a'\u{a0}", "column 9 has a no-break space"),
            ("\u{a0}", "column 1 has a no-break space"),
            ("at = 02:30:00", "needs quotes"),
            ("at = 02:30", "needs quotes"),
        ] {
            let text = format!("[backup]\r\n{line}\r\n");
            let parsed = parse::<BTreeMap<String, BTreeMap<String, Option<String>>>>(Path::new("a.toml"), &text);
            let message = parsed.unwrap_err().to_string();
            assert!(message.contains("line 2") && message.contains(cause), "{line}: {message}");
        }
    }
}
