//! The configuration file of clients.

use std::path::{Path, PathBuf};

use cairn_daemon::config_file::{ConfigFileError, parse};
use cairn_node::locality::{self, Locality};
use cairn_proto::values::field;
use serde::Deserialize;

use super::dev_section::DevSettings;
use super::invitation_section::InvitedMount;

/// The client configuration file, `cairn.toml`.
#[derive(Debug, Default, Deserialize, serde::Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClientConfigFile {
    /// Master addresses, as host:port; the port defaults to 7001.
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
    /// Defaults for mounts, in a file that `cairn mount --join` has written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) invitation: Option<InvitedMount>,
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
    use std::path::Path;

    use cairn_daemon::config_file::{ConfigFileError, load, parse};

    use super::ClientConfigFile;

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
    fn marks_and_crlf_are_accepted_but_other_encodings_fail() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("cairn.toml");
        let text = "masters = [\"a:1\"]\r\nlocality = \"dc=ä, rack=r1\"";
        let marked = format!("\u{feff}{text}");
        for bytes in [marked.encode_utf16().flat_map(u16::to_le_bytes).collect(), marked.into_bytes()] {
            std::fs::write(&path, bytes).unwrap();
            let file: ClientConfigFile = load(&path).unwrap();
            assert_eq!(file.locality, ["dc=ä".parse().unwrap(), "rack=r1".parse().unwrap()]);
        }
        std::fs::write(&path, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
        let message = load::<ClientConfigFile>(&path).unwrap_err().to_string();
        assert!(message.ends_with("UTF-16 without a byte order mark does; save it as UTF-8"), "{message}");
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
