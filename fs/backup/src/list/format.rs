//! The file format of a backup list: one JSON object per line.
//!
//! Format 1, written by release 7cf1506, has only file lines. Format 2 begins with a [`Header`] and ends with the
//! checksum of all earlier lines. Format 3 adds object versions; earlier releases refuse it, and then prune nothing.
//! Format 4 adds the notification rules of buckets, format 5 placement rules that a restore must not ignore, and
//! format 6 unfinished versions. These numbers are independent of the cluster's data format.

use cairn_client::{Client, ClientError};
use cairn_proto::ids::ClusterId;
use cairn_proto::records::bucket_of;
use serde::{Deserialize, Serialize};

use super::cluster_settings::SettingTexts;
use super::saved_file::{SavedFile, from_hex, to_hex};
use super::saved_rule::SavedRule;
use super::saved_setting::suspends_acls;
use super::saved_version::{SavedBucket, SavedDeletion};
use crate::scope::Scope;

/// The first list format with a header.
pub(crate) const HEADER_FORMAT: u32 = 2;
/// The first list format with object versions.
pub(crate) const VERSIONS_FORMAT: u32 = 3;
/// The first list format with notification rules, and that of a new list.
pub(crate) const NOTIFICATIONS_FORMAT: u32 = 4;
/// The format of a list whose header has a placement rule with `only`.
pub(crate) const PLACEMENT_FORMAT: u32 = 5;
/// The format of a list with unfinished versions, and the highest one.
pub(crate) const UNFINISHED_FORMAT: u32 = 6;

/// The first line of a list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) format: u32,
    pub(crate) cluster: String,
    pub(crate) scope: Scope,
    /// False if an earlier release wrote the list, which omits object versions.
    #[serde(default)]
    pub(crate) covers_versions: bool,
    #[serde(default)]
    pub(crate) settings: SettingTexts,
    /// Whether the scope lies in a bucket that suspends public ACLs. The list may lack that bucket's marker.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) suspends_acls: bool,
    /// The placement rules for the keys in the scope.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) placement: Vec<SavedRule>,
}

/// A data line of a backup list, between the header and the checksum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Record {
    /// An entry of the key-value service.
    Value(SavedValue),
    /// Data that could not be backed up.
    Unsaved(Unsaved),
    /// The versioning and object lock of a bucket.
    Bucket(SavedBucket),
    /// An object version that is not the current file. It always has a `version`.
    Noncurrent(SavedFile),
    DeleteMarker(SavedDeletion),
    /// The saved contents of a file that was still open, or whose writer had left.
    Unfinished(SavedFile),
    /// A file. Serialized without a tag, as in format 1.
    #[serde(untagged, skip_deserializing)]
    File(SavedFile),
}

/// The header or trailer line of a list since format 2.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Frame {
    Backup(Header),
    End { blake3: String },
}

/// An entry of the key-value service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedValue {
    pub(crate) key: String,
    hex: String,
}

/// A record of data that could not be saved. Its presence marks the backup as partial.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unsaved {
    /// The affected key, or `None` if any key in the backup's scope may be affected.
    pub(crate) key: Option<String>,
    pub(crate) why: String,
}

impl Header {
    /// Returns the header of a new list, without the state of the cluster.
    pub(crate) fn new(cluster: String, scope: Scope) -> Self {
        Self { format: NOTIFICATIONS_FORMAT, cluster, scope, covers_versions: true, ..Self::default() }
    }

    pub(crate) async fn of_cluster(client: &Client, cluster: ClusterId, scope: &Scope) -> Result<Self, ClientError> {
        let suspends_acls = match bucket_of(scope.start()) {
            Some(marker) => suspends_acls(client, marker).await?,
            None => false,
        };
        let settings = SettingTexts::of_cluster(client).await?;
        let placement = SavedRule::read_all(client, scope).await?;
        let format = if placement.iter().any(|rule| rule.only) { PLACEMENT_FORMAT } else { NOTIFICATIONS_FORMAT };
        Ok(Self { format, settings, suspends_acls, placement, ..Self::new(cluster.to_string(), scope.clone()) })
    }
}

impl Record {
    pub(crate) fn key(&self) -> Option<&str> {
        match self {
            Self::File(file) | Self::Noncurrent(file) | Self::Unfinished(file) => Some(&file.key),
            Self::Bucket(bucket) => Some(&bucket.key),
            Self::DeleteMarker(marker) => Some(&marker.key),
            Self::Value(value) => Some(&value.key),
            Self::Unsaved(unsaved) => unsaved.key.as_deref(),
        }
    }

    /// Returns the record, or the reason that a restore would refuse it.
    pub(crate) fn validated(self) -> Result<Self, String> {
        match &self {
            Self::Noncurrent(file) if file.version.is_none() => return Err("the version is missing".to_owned()),
            Self::File(file) | Self::Noncurrent(file) | Self::Unfinished(file) => file.validate()?,
            Self::Bucket(bucket) => bucket.validate()?,
            Self::DeleteMarker(marker) => marker.validate()?,
            Self::Value(value) => drop(value.bytes()?),
            Self::Unsaved(_) => {}
        }
        Ok(self)
    }
}

impl SavedValue {
    pub(crate) fn new(key: String, value: &[u8]) -> Self {
        Self { key, hex: to_hex(value) }
    }

    /// Decodes the value. Fails with the reason if it is not hexadecimal.
    pub(crate) fn bytes(&self) -> Result<Vec<u8>, String> {
        from_hex(&self.hex).ok_or_else(|| format!("the value of {:?} is not hexadecimal", self.key))
    }
}

impl std::fmt::Display for Unsaved {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.key {
            Some(key) => write!(formatter, "{key:?} was not saved: {}", self.why),
            None => formatter.write_str(&self.why),
        }
    }
}
