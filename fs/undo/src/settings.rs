//! Restores the public ACLs and bucket settings of keys that have returned. The ordinary calls set them, so the
//! ordinary rights apply.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use cairn_backup::{disable_past_rules, lifecycle_date};
use cairn_client::{Client, ClientError};
use cairn_proto::records::{Key, StampedEntry};
use cairn_proto::wire::{BucketSettingKind, LostSettings};
use cairn_report::{ExitStatus, Reporter, plural};
use futures_util::TryStreamExt;
use serde::Serialize;

use crate::key_streams::concurrently;
use crate::point::exact_point;

/// Numbers of public ACLs and bucket settings.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct SettingCounts {
    #[serde(rename = "restored_settings")]
    pub restored: u64,
    #[serde(rename = "unrestored_settings")]
    pub unrestored: u64,
}

impl SettingCounts {
    /// Returns the exit code of a command whose keys alone give `status`.
    pub fn exit_status(self, status: ExitStatus) -> ExitStatus {
        if status == ExitStatus::Done && self.unrestored > 0 { ExitStatus::NotReady } else { status }
    }

    /// Returns the end of a command's summary, which is empty if there are no settings.
    pub fn suffix(self) -> String {
        let part = |count, state| match count {
            0 => String::new(),
            count => format!("; {} {state}", plural(count, "S3 setting")),
        };
        part(self.restored, "restored") + &part(self.unrestored, "NOT restored")
    }
}

/// A public ACL or a bucket setting that a key would get back.
#[derive(Debug)]
pub struct ReturningSetting {
    pub key: String,
    /// The name of the bucket setting, or `None` for the public ACL.
    pub name: Option<&'static str>,
}

/// Restores settings, and names each one that is refused.
pub(crate) struct SettingsRestorer<'a> {
    client: &'a Client,
    reporter: &'a dyn Reporter,
    restored: AtomicU64,
    unrestored: AtomicU64,
}

impl<'a> SettingsRestorer<'a> {
    pub(crate) fn new(client: &'a Client, reporter: &'a dyn Reporter) -> Self {
        let (restored, unrestored) = Default::default();
        Self { client, reporter, restored, unrestored }
    }

    pub(crate) fn counts(&self) -> SettingCounts {
        SettingCounts {
            restored: self.restored.load(Ordering::Relaxed),
            unrestored: self.unrestored.load(Ordering::Relaxed),
        }
    }

    /// Lists each setting that `keys` had at their log indexes and would get back.
    pub(crate) async fn preview(&self, keys: &[(Key, u64)]) -> Result<Vec<ReturningSetting>, ClientError> {
        let mut settings = Vec::new();
        for lost in self.client.lost_settings(keys).await? {
            let setting = |name| ReturningSetting { key: lost.key.clone(), name };
            settings.extend(lost.bucket_settings.iter().map(|one| setting(Some(one.kind().name()))));
            settings.extend(lost.bucket_settings.is_empty().then(|| setting(None)));
        }
        Ok(settings)
    }

    /// Restores the settings of those `keys` that have the contents of their log indexes.
    pub(crate) async fn restore(&self, keys: &[(Key, u64)]) -> Result<(), ClientError> {
        let lost = self.client.lost_settings(keys).await?;
        concurrently(lost.into_iter().map(|lost| self.restore_one(lost))).try_collect().await
    }

    async fn restore_one(&self, lost: LostSettings) -> Result<(), ClientError> {
        let refused = |why: String| ClientError::Refused { what: "restore the setting", why };
        let Some(current) = lost.current.clone() else { return Ok(()) };
        let blob = StampedEntry::try_from(current).map_err(|error| refused(error.to_string()))?.entry.blob;
        let (key, name) = (Key::try_from(lost.key.as_str())?, self.reporter.name(&lost.key));
        if lost.bucket_settings.is_empty() {
            let result = if lost.refuses_acls {
                Err(refused("the bucket refuses ACLs".to_owned()))
            } else {
                self.client.set_public(&key, blob, true, None).await
            };
            return self.count(&lost, &format!("{name} was public, and stays private"), result);
        }
        for saved in &lost.bucket_settings {
            let mut setting = saved.clone();
            if setting.kind() == BucketSettingKind::Lifecycle {
                let date = lifecycle_date(self.client, &lost.key, SystemTime::now()).await?;
                setting.document = disable_past_rules(&saved.document, date);
            }
            if setting != *saved {
                self.reporter.warning(&format_args!(
                    "the lifecycle rules of {name} with a past Date are disabled, because they would delete the restored objects"
                ));
            }
            let result = self.client.restore_bucket_setting(&key, &setting).await;
            self.count(&lost, &format!("the bucket {name} stays without its {}", setting.kind().name()), result)?;
        }
        Ok(())
    }

    fn count(&self, lost: &LostSettings, effect: &str, result: Result<(), ClientError>) -> Result<(), ClientError> {
        match result {
            Ok(()) => _ = self.restored.fetch_add(1, Ordering::Relaxed),
            Err(error) if error.is_no_answer() => return Err(error),
            Err(error) => {
                self.unrestored.fetch_add(1, Ordering::Relaxed);
                let (point, key) = (exact_point(lost.at_index), self.reporter.operand(&lost.key));
                self.reporter
                    .warning(&format_args!("{effect}: {error} (to try again: cairn revert --at {point} {key})"));
            }
        }
        Ok(())
    }
}
