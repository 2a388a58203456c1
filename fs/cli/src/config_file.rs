//! Loading of configuration files, with environment overrides for daemons.

pub(crate) mod dev_section;
mod environment;
#[cfg(feature = "s3")]
pub(crate) mod gateway;
pub(crate) mod reference;
pub(crate) mod schema;

use std::io;
use std::path::{Path, PathBuf};

use cairn_node::locality::{self, Locality};
use cairn_proto::values::field;
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::output::Failure;
use dev_section::DevSettings;
use environment::apply_environment;
use schema::settings_of;

/// Minimum similarity (0 to 1) for a "did you mean" suggestion. clap uses the same threshold.
const MIN_SIMILARITY: f64 = 0.7;

/// An error in reading or parsing a configuration file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigFileError {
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
    #[error("{} is not valid: {}{}", .path.display(), .source.to_string().trim_end().replace('\n', "\n  "),
        suggestion(.source.message()))]
    Invalid { path: PathBuf, source: Box<toml::de::Error> },
    /// The configuration is invalid after environment overrides are applied.
    #[error("{} with {variables} is not valid: {}{}", .path.display(), .source.to_string().trim_end(),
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
pub(crate) fn load<T: DeserializeOwned>(path: &Path) -> Result<T, ConfigFileError> {
    parse(path, &read(path)?)
}

/// Loads the configuration of a daemon (`master`, `node` or `s3`). Environment variables override the file.
pub(crate) fn load_daemon<T: DeserializeOwned + JsonSchema>(path: &Path, daemon: &str) -> Result<T, ConfigFileError> {
    let text = read(path)?;
    let mut file: toml::Table = parse(path, &text)?;
    let overrides = apply_variables::<T>(&mut file, daemon);
    if overrides.is_empty() {
        // Parse the original text, so that errors include line numbers.
        return parse(path, &text);
    }
    let invalid = |source| ConfigFileError::InvalidWithOverrides {
        path: path.to_owned(),
        variables: overrides.join(", "),
        source: Box::new(source),
    };
    file.try_into().map_err(invalid)
}

/// Overrides a daemon's settings with this process's environment. Returns the names of the variables that are set.
pub(crate) fn apply_variables<T: JsonSchema>(settings: &mut toml::Table, daemon: &str) -> Vec<String> {
    apply_environment(settings, daemon, &settings_of::<T>(), |name| std::env::var(name).ok())
}

/// Reads a configuration file. Fails if it is not UTF-8.
pub(crate) fn read(path: &Path) -> Result<String, ConfigFileError> {
    let bytes = std::fs::read(path).map_err(|source| ConfigFileError::Unreadable { path: path.to_owned(), source })?;
    let other = |encoding| ConfigFileError::Encoding { path: path.to_owned(), encoding };
    if bytes.contains(&0) {
        return Err(other("UTF-16"));
    }
    String::from_utf8(bytes).map_err(|_| other("an unknown encoding"))
}

/// Parses the text of the configuration file at `path`.
pub(crate) fn parse<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T, ConfigFileError> {
    toml::from_str(text).map_err(|source| ConfigFileError::Invalid { path: path.to_owned(), source: Box::new(source) })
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

/// The client configuration file, `cairn.toml`.
#[derive(Debug, Default, Deserialize, serde::Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientConfigFile {
    /// Master addresses, as host:port.
    #[serde(default, deserialize_with = "field::addresses")]
    pub(crate) masters: Vec<String>,
    /// Locality labels of this machine, widest failure domain first. Reads prefer nodes that share more labels.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "locality::labels")]
    pub(crate) locality: Vec<Locality>,
    /// Path of the access key file. A relative path is resolved against the configuration file's directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) access_key: Option<PathBuf>,
    /// Settings of a `cairn dev` cluster. `None` in all other configuration files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) dev: Option<DevSettings>,
}

impl ClientConfigFile {
    /// Parses the text of the file at `path`, and resolves `access_key` against that file's directory.
    pub(crate) fn parse(path: &Path, text: &str) -> Result<Self, ConfigFileError> {
        let mut file: Self = parse(path, text)?;
        file.access_key = file.access_key.map(|key| path.parent().unwrap_or(Path::new("")).join(key));
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use super::{ClientConfigFile, ConfigFileError, load, parse};
    use std::path::Path;

    #[test]
    fn unknown_setting_is_reported_with_its_file() {
        let error = parse::<ClientConfigFile>(Path::new("/etc/cairn.toml"), "master = [\"a:1\"]").unwrap_err();
        let text = error.to_string();
        assert!(text.contains("/etc/cairn.toml") && text.contains("unknown field `master`"), "{text}");
        assert!(text.ends_with("did you mean `masters`?"), "{text}");
        let error = parse::<ClientConfigFile>(Path::new("/etc/cairn.toml"), "colour = 1").unwrap_err();
        assert!(!error.to_string().contains("did you mean"), "{error}");
    }

    #[test]
    fn bom_and_crlf_are_accepted_but_other_encodings_fail() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cairn.toml");
        let text = "masters = [\"a:1\"]\r\nlocality = \"dc=ä, rack=r1\"";
        std::fs::write(&path, format!("\u{feff}{text}")).unwrap();
        let file: ClientConfigFile = load(&path).unwrap();
        assert_eq!(file.locality, ["dc=ä".parse().unwrap(), "rack=r1".parse().unwrap()]);
        std::fs::write(&path, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
        let message = load::<ClientConfigFile>(&path).unwrap_err().to_string();
        assert!(message.ends_with("is saved as UTF-16; save it as UTF-8"), "{message}");
        std::fs::write(&path, b"masters = [\"\xe4:1\"]").unwrap();
        assert!(matches!(load::<ClientConfigFile>(&path).unwrap_err(), ConfigFileError::Encoding { .. }));
    }

    #[test]
    fn missing_file_is_reported_by_name() {
        let error = load::<ClientConfigFile>(Path::new("/nowhere/cairn.toml")).unwrap_err();
        assert!(matches!(&error, ConfigFileError::Unreadable { .. }));
        assert!(error.to_string().contains("/nowhere/cairn.toml"), "{error}");
    }

    #[cfg(feature = "s3")]
    #[test]
    fn gateway_paths_are_relative_to_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("s3.toml");
        std::fs::write(&path, "masters = 'a:1'\naccess_key = 'key.pem'\ntls_key = '/etc/tls.pem'").unwrap();
        let config = super::gateway::GatewayFile::load(&path).unwrap().config;
        assert_eq!(config.access_key, Some(directory.path().join("key.pem")));
        assert_eq!(config.tls_key.as_deref(), Some(Path::new("/etc/tls.pem")));
    }
}
