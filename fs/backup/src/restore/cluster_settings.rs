//! Restores the settings of `cairn settings`. A restore never makes a cluster less strict, because it may hold other
//! data already.

use cairn_client::{Client, ClientError};
use cairn_proto::values;
use cairn_proto::wire::{ClusterSettings, OverwritePolicy};
use cairn_report::{Failure, duration_in_words};

use super::report::SettingCounts;
use crate::error::{Notify, affects_every_key};
use crate::list::cluster_settings::{PUBLIC_ACCESS, SettingTexts};

pub(super) const ENCRYPTION: &str = "encryption";
/// The setting that follows the files, because `worm` would refuse those that replace another.
const OVERWRITE: &str = "overwrite";

#[derive(Clone, Copy)]
enum Rule {
    /// Only this value is restored.
    Strict(&'static str, fn(&mut ClusterSettings)),
    /// Only a longer time is restored.
    Longer(fn(&mut ClusterSettings, u64)),
    AnyTime(fn(&mut ClusterSettings, u64)),
    Hardware,
}

/// The settings in the order of their restore. A new one needs a row here, or a test fails.
const RULES: [(&str, Rule); 10] = [
    (PUBLIC_ACCESS, Rule::Strict("off", |change| change.public_access = Some(false))),
    (ENCRYPTION, Rule::Strict("required", |change| change.requires_encryption = Some(true))),
    ("log_deletions", Rule::Strict("on", |change| change.log_deletions = Some(true))),
    ("history", Rule::Longer(|change, time_ms| change.history_ms = Some(time_ms))),
    ("collection_grace", Rule::Longer(|change, time_ms| change.collection_grace_ms = Some(time_ms))),
    ("repair_grace", Rule::AnyTime(|change, time_ms| change.repair_grace_ms = Some(time_ms))),
    ("layout", Rule::Hardware),
    ("cell_size", Rule::Hardware),
    ("stripe_size", Rule::Hardware),
    (OVERWRITE, Rule::Strict("worm", |change| change.overwrite = Some(OverwritePolicy::Worm.into()))),
];

/// The differences between the saved settings and those of the cluster.
#[derive(Default)]
pub(super) struct SettingChanges {
    /// The names of the settings that a restore changes, with their new values in words.
    pub(super) values: Vec<(&'static str, String)>,
    change: ClusterSettings,
    /// The messages about the settings that the cluster does not get.
    notes: Vec<String>,
    counts: SettingCounts,
}

/// Adds the `saved` value to `change`, and returns it in words. Fails with the reason to keep the `current` one.
fn choose(rule: Rule, saved: &str, current: &str, change: &mut ClusterSettings) -> Result<String, &'static str> {
    let time = values::duration(saved).ok();
    match (rule, time) {
        (Rule::Hardware, _) => Err("it must fit this cluster's hardware"),
        (Rule::Strict(strict, set), _) if saved == strict => {
            set(change);
            Ok(saved.to_owned())
        }
        (Rule::Strict(..), _) => Err("this cluster is stricter"),
        (Rule::Longer(_), _) if time <= values::duration(current).ok() => Err("this cluster's time is longer"),
        (Rule::Longer(set) | Rule::AnyTime(set), Some(time)) => {
            set(change, u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
            Ok(duration_in_words(time))
        }
        (_, None) => Err("its value is no duration"),
    }
}

impl SettingChanges {
    /// Compares the settings. Without `is_all`, considers only those that protect data.
    pub(super) async fn find(client: &Client, saved: &SettingTexts, is_all: bool) -> Result<Self, Failure> {
        let (current, mut found) = (SettingTexts::of_cluster(client).await?, Self::default());
        for (name, rule) in RULES {
            let Some((text, current)) = saved.get(name).zip(current.get(name)) else { continue };
            if text == current {
                found.counts.present += 1;
            } else if !is_all && matches!(rule, Rule::AnyTime(_)) {
                found.counts.skipped += 1;
            } else {
                match choose(rule, text, current, &mut found.change) {
                    Ok(words) => found.values.push((name, words)),
                    Err(why) => {
                        found.counts.skipped += 1;
                        let command = format!("cairn settings set --{} '{text}'", name.replace('_', "-"));
                        let note = format!("skipped the setting {name}: {why}; to apply it, run: {command}");
                        found.notes.extend(is_all.then_some(note));
                    }
                }
            }
        }
        let absent = RULES.iter().map(|(name, _)| *name).filter(|name| saved.get(name).is_none());
        let unknown = saved.0.keys().map(String::as_str).filter(|name| RULES.iter().all(|(known, _)| known != name));
        for (names, why) in [
            (absent.collect::<Vec<_>>(), "the backup lacks these settings, so check them with cairn settings"),
            (unknown.collect(), "skipped these settings of a later release"),
        ] {
            found.counts.skipped += names.len() as u64;
            found.notes.extend((!names.is_empty()).then(|| format!("{why}: {}", names.join(", "))));
        }
        Ok(found)
    }

    pub(super) fn names(&self) -> String {
        self.values.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ")
    }

    /// Applies all changes except `worm`, or none. The request also shows whether the masters will accept `worm`.
    pub(super) async fn apply_before_files(
        &self,
        client: &Client,
        notify: Notify,
        counts: &mut SettingCounts,
    ) -> Result<(), Failure> {
        if !self.values.is_empty() {
            let change = ClusterSettings { overwrite: None, ..self.change };
            client.change_cluster_settings(change).await.map_err(|error| self.refusal(error))?;
        }
        for (name, words) in self.values.iter().filter(|(name, _)| *name != OVERWRITE) {
            counts.restored += 1;
            notify(format_args!("backup restore: the setting {name} is now {words}"));
        }
        for note in &self.notes {
            notify(format_args!("backup restore: {note}"));
        }
        counts.present += self.counts.present;
        counts.skipped += self.counts.skipped;
        Ok(())
    }

    fn refusal(&self, error: ClientError) -> Failure {
        let next_step = match error {
            _ if affects_every_key(&error) => return error.into(),
            ClientError::AccessDenied { .. } => "Restore as an administrator, or",
            _ if self.change.requires_encryption() => {
                "To store the files unencrypted, add --allow-unencrypted-disks; or"
            }
            _ => "You can",
        };
        Failure::other(format!(
            "no file was restored, because the cluster refuses the saved settings ({}): {error}. {next_step} omit all \
             settings with --no-settings",
            self.names()
        ))
    }

    /// Applies `worm` if the cluster lacks it, unless that `must_wait`.
    pub(super) async fn apply_after_files(
        &self,
        client: &Client,
        must_wait: bool,
        notify: Notify,
        counts: &mut SettingCounts,
    ) -> Result<(), Failure> {
        let overwrite = self.change.overwrite;
        if overwrite.is_some() && must_wait {
            notify(format_args!("backup restore: overwrite = worm returns once no key is left, or with --settings"));
        } else if overwrite.is_some() {
            client.change_cluster_settings(ClusterSettings { overwrite, ..ClusterSettings::default() }).await?;
            counts.restored += 1;
            notify(format_args!("backup restore: the setting overwrite is now worm"));
        }
        Ok(())
    }
}

#[test]
fn every_setting_is_restored_or_skipped() {
    let mut names = RULES.map(|(name, _)| name);
    names.sort_unstable();
    assert!(SettingTexts::of(ClusterSettings::default()).0.keys().eq(names));
}
