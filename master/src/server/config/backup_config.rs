use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_proto::values::field;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::InvalidConfig;

/// Minimum backup interval. File names have a resolution of one second.
const SHORTEST_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum backup interval.
const LONGEST_INTERVAL: Duration = Duration::from_hours(365 * 24);

/// Rotating backups of the masters' state.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct BackupConfig {
    /// Directory to which this master writes verified backups while it is elected. Prefer a network share that all
    /// masters use. If omitted, no backups are written.
    pub dir: Option<PathBuf>,
    /// Interval between backups, from `1s` to `365d`.
    #[serde(deserialize_with = "field::duration", serialize_with = "humantime_serde::serialize")]
    #[schemars(with = "String")]
    pub every: Duration,
    /// Number of this cluster's backups to keep in the directory. Older ones are deleted after a new one is verified.
    pub keep: usize,
}

impl Default for BackupConfig {
    fn default() -> Self {
        Self { dir: None, every: Duration::from_hours(1), keep: 24 }
    }
}

impl BackupConfig {
    /// Validates the backup settings. `data_dir` is the master's data directory.
    pub(crate) fn check(&self, data_dir: &Path) -> Result<(), InvalidConfig> {
        if !(SHORTEST_INTERVAL..=LONGEST_INTERVAL).contains(&self.every) {
            return Err(InvalidConfig::Backup("every must be between 1s and 365d"));
        }
        if self.keep == 0 {
            return Err(InvalidConfig::Backup("keep must be at least 1; remove dir to write no backups"));
        }
        match &self.dir {
            Some(dir) if dir.as_os_str().is_empty() => {
                Err(InvalidConfig::Backup("dir is empty; specify a directory or remove the setting"))
            }
            Some(dir) if dir.starts_with(data_dir) => Err(InvalidConfig::Backup(
                "dir is inside the master's own directory and would be lost with it; use another disk",
            )),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BackupConfig, Path};

    #[test]
    fn invalid_backup_settings_are_refused() {
        let check = |text| toml::from_str::<BackupConfig>(text).unwrap().check(Path::new("/data/m"));
        check("").unwrap();
        check("dir = '/data/m-backups'\nevery = '1s'\nkeep = 1").unwrap();
        for text in ["every = '0s'", "every = '2y'", "keep = 0", "dir = ''", "dir = '/data/m/backups'"] {
            check(text).expect_err(text);
        }
    }
}
