//! The messages that commands print as JSON without conversion.
//!
//! A new field of these messages appears in `--json` and on the status page, unless it is skipped here.

use prost_build::Config;

const MESSAGES: [&str; 19] = [
    "BackupCheck",
    "BackupNumbers",
    "CollectionProgress",
    "Device",
    "DomainLevel",
    "DrainTarget",
    "FailingJob",
    "FileBackupStatus",
    "FsckProgress",
    "GetHealStatusResponse",
    "GetRebalanceResponse",
    "NewerMaster",
    "OlderState",
    "PublicObjects",
    "ScrubStatus",
    "SettingContradiction",
    "SiblingRight",
    "StartHealingResponse",
    "StartScrubsResponse",
];

/// The fields that differ in JSON, each with its serde attribute.
const FIELDS: [(&str, &str); 15] = [
    ("Device.file_system", "skip"),
    ("Device.lacks_inodes", r#"skip_serializing_if = "std::ops::Not::not""#),
    ("Device.write_error", r#"skip_serializing_if = "String::is_empty""#),
    ("DomainLevel.label", r#"rename = "level""#),
    ("DrainTarget.node", "skip"),
    ("FsckProgress.finished", "skip"),
    ("GetHealStatusResponse.collection", r#"skip_serializing_if = "Option::is_none""#),
    ("GetHealStatusResponse.items", "skip"),
    ("GetHealStatusResponse.unmovable", "skip"),
    ("OlderState.cause", r#"skip_serializing_if = "String::is_empty""#),
    ("OlderState.may_be_current", "skip"),
    ("PublicObjects.has_more", r#"rename = "truncated""#),
    ("PublicObjects.marker", r#"rename = "prefix""#),
    ("ScrubStatus.ordered", "skip"),
    ("ScrubStatus.running", "skip"),
];

/// Returns a configuration that derives `Serialize` for these messages.
pub(crate) fn config() -> Config {
    let mut config = Config::new();
    for message in MESSAGES {
        config.message_attribute(format!(".cairn.v1.{message}"), "#[derive(serde::Serialize)]");
    }
    // The server reads these from the output of its child process.
    for message in ["BackupCheck", "BackupNumbers"] {
        config.message_attribute(format!(".cairn.v1.{message}"), "#[derive(serde::Deserialize)]");
    }
    for (field, attribute) in FIELDS {
        config.field_attribute(format!(".cairn.v1.{field}"), format!("#[serde({attribute})]"));
    }
    config
}
