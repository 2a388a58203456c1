use cairn_master::BackupContents;
use cairn_proto::ids::AccessKeyId;
use cairn_proto::wire::AccessKey;
use serde::Serialize;

/// Summary of a backup, printed by `master verify` and `master restore`.
#[derive(Debug, Serialize)]
pub(super) struct BackupSummary {
    #[serde(skip)]
    made_at: String,
    /// Creation time, in milliseconds since the Unix epoch.
    made_at_ms: u64,
    cluster: Option<String>,
    files: u64,
    enabled_access_keys: Vec<EnabledKey>,
}

#[derive(Debug, Serialize)]
struct EnabledKey {
    id: String,
    name: String,
    administrator: bool,
}

impl From<BackupContents> for BackupSummary {
    fn from(contents: BackupContents) -> Self {
        let key = |key: AccessKey| EnabledKey {
            id: AccessKeyId::from_wire(&key.id).map_or_else(|error| error.to_string(), |id| id.to_string()),
            name: key.name,
            administrator: key.administrator,
        };
        Self {
            made_at: contents.made_at,
            made_at_ms: contents.made_at_ms,
            cluster: contents.cluster.map(|cluster| cluster.to_string()),
            files: contents.files,
            enabled_access_keys: contents.enabled_access_keys.into_iter().map(key).collect(),
        }
    }
}

impl BackupSummary {
    /// Returns a one-line description with the backup's date, cluster id and number of files.
    pub(super) fn description(&self) -> String {
        let cluster = self.cluster.as_deref().unwrap_or("unknown");
        format!("backup of {} (cluster {cluster}, files: {})", self.made_at, self.files)
    }

    /// Returns a warning that lists the access keys that restoring this backup enables.
    pub(super) fn access_key_warning(&self) -> String {
        if self.enabled_access_keys.is_empty() {
            return "No access key is enabled in the backup. Recreate any newer access keys.".to_owned();
        }
        let lines = self.enabled_access_keys.iter().map(|key| {
            format!("  {}  {}{}", key.id, key.name, if key.administrator { " (administrator)" } else { "" })
        });
        format!(
            "Access keys that were disabled since the backup are enabled again, with the rights they had then.\n\
             Access keys enabled in the backup:\n{}\n\
             Disable the revoked ones as soon as the master runs: cairn key disable ID. Access keys created since must \
             be created again.",
            lines.collect::<Vec<_>>().join("\n")
        )
    }
}
