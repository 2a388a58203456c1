use std::io;
use std::path::{Path, PathBuf};

use cairn_node::locality::{self, Locality};
use cairn_proto::values::field;
use schemars::JsonSchema;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::cli::config::{overlay, settings_of};
use crate::cli::dev::settings::DevSettings;

/// How alike, from 0 to 1, a name must be to what was written to be proposed; as in the help of the command line.
const LEAST_ALIKE: f64 = 0.7;

/// A configuration file that cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigFileError {
    /// It cannot be read.
    #[error("cannot read {}: {source}", .path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// What the system says.
        source: io::Error,
    },
    /// It was saved in another encoding than TOML has.
    #[error("{} is saved as {encoding}; save it as UTF-8", .path.display())]
    Encoding {
        /// The file.
        path: PathBuf,
        /// What it seems to be.
        encoding: &'static str,
    },
    /// It is not what it should be; the text names line and key.
    #[error("{} is not valid: {}{}", .path.display(), .source.to_string().trim_end().replace('\n', "\n  "),
        suggestion(.source.message()))]
    Invalid {
        /// The file.
        path: PathBuf,
        /// What the parser says.
        source: Box<toml::de::Error>,
    },
    /// The same, where the environment says something else than the file.
    #[error("{} with {variables} is not valid: {}{}", .path.display(), .source.to_string().trim_end(),
        suggestion(.source.message()))]
    InvalidWith {
        /// The file.
        path: PathBuf,
        /// The variables that are set.
        variables: String,
        /// What the parser says.
        source: Box<toml::de::Error>,
    },
}

/// No master addresses are configured.
#[derive(Debug, thiserror::Error)]
#[error("no masters are known: neither --masters nor CAIRN_MASTERS is set, and none of {} names any",
    .looked_at.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(", "))]
pub(crate) struct NoMasters {
    /// In this order.
    pub(crate) looked_at: Vec<PathBuf>,
}

/// Reads a configuration file in full.
pub(crate) fn load<T: DeserializeOwned>(path: &Path) -> Result<T, ConfigFileError> {
    parse(path, &read(path)?)
}

/// Reads the configuration of a daemon, `master` or `node`: what the environment says counts in place of the file.
pub(crate) fn load_daemon<T: DeserializeOwned + JsonSchema>(path: &Path, daemon: &str) -> Result<T, ConfigFileError> {
    let text = read(path)?;
    let mut file: toml::Table = parse(path, &text)?;
    let said = overlay(&mut file, daemon, &settings_of::<T>(), |name| std::env::var(name).ok());
    if said.is_empty() {
        // From the text, so that an error names its line.
        return parse(path, &text);
    }
    let invalid = |source| ConfigFileError::InvalidWith {
        path: path.to_owned(),
        variables: said.join(", "),
        source: Box::new(source),
    };
    file.try_into().map_err(invalid)
}

/// The text of a configuration file.
pub(crate) fn read(path: &Path) -> Result<String, ConfigFileError> {
    let bytes = std::fs::read(path).map_err(|source| ConfigFileError::Unreadable { path: path.to_owned(), source })?;
    let other = |encoding| ConfigFileError::Encoding { path: path.to_owned(), encoding };
    if bytes.contains(&0) {
        return Err(other("UTF-16"));
    }
    String::from_utf8(bytes).map_err(|_| other("something else than UTF-8"))
}

/// Parses the text of the configuration file at `path`.
pub(crate) fn parse<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T, ConfigFileError> {
    toml::from_str(text).map_err(|source| ConfigFileError::Invalid { path: path.to_owned(), source: Box::new(source) })
}

/// What is known and looks most like an unknown name, of a message such as "unknown field `a`, expected one of `b`, `c`".
fn suggestion(message: &str) -> String {
    let mut names = message.split('`').skip(1).step_by(2);
    let Some(unknown) = names.next().filter(|_| message.starts_with("unknown ")) else { return String::new() };
    let alike = names.map(|name| (strsim::jaro_winkler(unknown, name), name)).filter(|(alike, _)| *alike > LEAST_ALIKE);
    let nearest = alike.max_by(|(one, _), (other, _)| one.total_cmp(other));
    nearest.map_or_else(String::new, |(_, name)| format!("\n  did you mean `{name}`?"))
}

/// `cairn.toml`: where a client finds its cluster.
#[derive(Debug, Default, Deserialize, serde::Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientConfigFile {
    /// Addresses of masters, host:port.
    #[serde(default, deserialize_with = "field::addresses")]
    pub(crate) masters: Vec<String>,
    /// Where this machine is, widest failure domain first: nodes that share more labels are read from first.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "locality::labels")]
    pub(crate) locality: Vec<Locality>,
    /// File with the access key that the masters ask for; beside this file, unless its path says otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) access_key: Option<PathBuf>,
    /// Only in the file of a `cairn dev` cluster: how it was started.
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
    fn files_are_read_as_editors_save_them() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("cairn.toml");
        let text = "masters = [\"a:1\"]\r\nlocality = \"dc=ä, rack=r1\"";
        std::fs::write(&path, format!("\u{feff}{text}")).unwrap();
        let file: ClientConfigFile = load(&path).unwrap();
        assert_eq!(file.locality, ["dc=ä".parse().unwrap(), "rack=r1".parse().unwrap()]);
        std::fs::write(&path, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
        let said = load::<ClientConfigFile>(&path).unwrap_err().to_string();
        assert!(said.ends_with("is saved as UTF-16; save it as UTF-8"), "{said}");
        std::fs::write(&path, b"masters = [\"\xe4:1\"]").unwrap();
        assert!(matches!(load::<ClientConfigFile>(&path).unwrap_err(), ConfigFileError::Encoding { .. }));
    }

    #[test]
    fn missing_file_is_reported_by_name() {
        let error = load::<ClientConfigFile>(Path::new("/nowhere/cairn.toml")).unwrap_err();
        assert!(matches!(&error, ConfigFileError::Unreadable { .. }));
        assert!(error.to_string().contains("/nowhere/cairn.toml"), "{error}");
    }
}
