//! Finds the settings that do not follow a renamed directory.

use cairn_client::{Client, ClientError};
use cairn_proto::records::{DELIMITER, Key, bucket_of};
use cairn_proto::wire::BucketSettingKind;

/// The settings that stop applying to the files of a directory when it is renamed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LeftBehind {
    /// The names of the bucket's settings. They end with the rename, and its undo restores them.
    pub settings: Vec<&'static str>,
    /// The prefixes of the quotas on the directory and below it. They stay with the old names.
    pub quotas: Vec<String>,
}

impl LeftBehind {
    /// Reads those of `directory`. Needs the right to read it, as the rename does.
    pub async fn read(client: &Client, directory: &Key) -> Result<Self, ClientError> {
        let (prefix, mut left) = (directory.as_str(), Self::default());
        if bucket_of(prefix) == Some(prefix) {
            match client.bucket_settings(directory, BucketSettingKind::ALL).await {
                Ok(found) => left.settings.extend(found.settings.iter().map(|it| name(it.kind()))),
                Err(ClientError::KeyNotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        let quotas = client.quotas().await?;
        let is_own = |quota: &String| quota.starts_with(prefix) || Some(&**quota) == prefix.strip_suffix(DELIMITER);
        left.quotas.extend(quotas.into_iter().map(|quota| quota.prefix).filter(is_own));
        Ok(left)
    }
}

fn name(kind: BucketSettingKind) -> &'static str {
    match kind {
        BucketSettingKind::Acl => "ACL",
        BucketSettingKind::Cors => "CORS rules",
        BucketSettingKind::Lifecycle => "lifecycle rules",
        BucketSettingKind::PublicAccessBlock => "public access block",
        BucketSettingKind::ObjectLock => "object lock",
        BucketSettingKind::Notification => "notification rules",
        other => other.name(),
    }
}
