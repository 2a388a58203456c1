//! Restores the settings of `cairn settings`. A restore never makes a cluster less strict, because it may hold other
//! data already.

use cairn_client::Client;
use cairn_proto::values;
use cairn_proto::wire::{ClusterSettings, OverwritePolicy};
use cairn_report::{Failure, duration_in_words};

use super::options::WantedSettings;
use super::report::{RestoreProblem, SettingCounts};
use crate::error::{Notify, affects_every_key};
use crate::list::cluster_settings::{PUBLIC_ACCESS, SettingTexts};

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
    ("encryption", Rule::Strict("required", |change| change.requires_encryption = Some(true))),
    ("log_deletions", Rule::Strict("on", |change| change.log_deletions = Some(true))),
    ("history", Rule::Longer(|change, time_ms| change.history_ms = Some(time_ms))),
    ("collection_grace", Rule::Longer(|change, time_ms| change.collection_grace_ms = Some(time_ms))),
    ("repair_grace", Rule::AnyTime(|change, time_ms| change.repair_grace_ms = Some(time_ms))),
    ("layout", Rule::Hardware),
    ("cell_size", Rule::Hardware),
    ("stripe_size", Rule::Hardware),
    (LAST, Rule::Strict("worm", |change| change.overwrite = Some(OverwritePolicy::Worm.into()))),
];
/// The setting that follows the files, because `worm` would refuse those that replace another.
pub(super) const LAST: &str = "overwrite";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    BeforeFiles,
    AfterFiles,
}

#[derive(Debug, PartialEq)]
enum Step {
    Present,
    /// The change, and its value in words.
    Apply(ClusterSettings, String),
    /// The reason.
    Skip(&'static str),
}

fn choose_step(rule: Rule, saved: &str, current: &str) -> Step {
    let (mut change, time) = (ClusterSettings::default(), values::duration(saved).ok());
    let words = match (rule, time) {
        _ if saved == current => return Step::Present,
        (Rule::Hardware, _) => return Step::Skip("it must fit this cluster's hardware"),
        (Rule::Strict(strict, set), _) if saved == strict => {
            set(&mut change);
            saved.to_owned()
        }
        (Rule::Strict(..), _) => return Step::Skip("this cluster is stricter"),
        (Rule::Longer(_), _) if time <= values::duration(current).ok() => {
            return Step::Skip("this cluster's time is longer");
        }
        (Rule::Longer(set) | Rule::AnyTime(set), Some(time)) => {
            set(&mut change, u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
            duration_in_words(time)
        }
        (_, None) => return Step::Skip("its value is no duration"),
    };
    Step::Apply(change, words)
}

/// Returns the names of the `saved` settings that `--settings` would change.
pub(super) async fn restorable(client: &Client, saved: &SettingTexts) -> Result<Vec<&'static str>, Failure> {
    let current = SettingTexts::of_cluster(client).await?;
    let applies = |(name, rule): &(&str, Rule)| {
        let texts = saved.get(name).zip(current.get(name));
        texts.is_some_and(|(saved, current)| matches!(choose_step(*rule, saved, current), Step::Apply(..)))
    };
    Ok(RULES.into_iter().filter(applies).map(|(name, _)| name).collect())
}

/// Applies the `saved` settings that are due at `moment`, and names each `wanted` one that the cluster does not get.
pub(super) async fn restore(
    client: &Client,
    saved: &SettingTexts,
    (wanted, moment): (WantedSettings, Moment),
    notify: Notify,
    counts: &mut SettingCounts,
    mut on_problem: impl FnMut(RestoreProblem),
) -> Result<(), Failure> {
    let current = SettingTexts::of_cluster(client).await?;
    for (name, rule) in RULES.into_iter().filter(|(name, _)| (*name == LAST) == (moment == Moment::AfterFiles)) {
        let Some(text) = saved.get(name) else { continue };
        let command = format!("cairn settings set --{} '{text}'", name.replace('_', "-"));
        match choose_step(rule, text, current.get(name).unwrap_or_default()) {
            Step::Present => counts.present += 1,
            step if wanted != WantedSettings::All
                && (matches!(step, Step::Skip(_)) || matches!(rule, Rule::AnyTime(_))) =>
            {
                counts.skipped += 1;
            }
            Step::Skip(why) => {
                counts.skipped += 1;
                notify(format_args!("backup restore: skipped the setting {name}: {why}; to apply it, run: {command}"));
            }
            Step::Apply(change, words) => match store(client, change, name, text).await {
                Ok(()) => {
                    counts.restored += 1;
                    notify(format_args!("backup restore: the setting {name} is now {words}"));
                }
                Err(Failure::Client(error)) if affects_every_key(&error) => return Err(error.into()),
                Err(error) => {
                    counts.left += 1;
                    on_problem(RestoreProblem::NotStored(format!("setting {name} = {text}"), error));
                    notify(format_args!("backup restore: to restore without the settings, use --no-settings"));
                }
            },
        }
    }
    if moment == Moment::AfterFiles {
        let absent = RULES.iter().map(|(name, _)| *name).filter(|name| saved.get(name).is_none());
        let unknown = saved.0.keys().map(String::as_str).filter(|name| RULES.iter().all(|(known, _)| known != name));
        for (names, why) in [
            (absent.collect::<Vec<_>>(), "the backup lacks these settings, so check them with cairn settings"),
            (unknown.collect(), "skipped these settings of a later release"),
        ] {
            counts.skipped += names.len() as u64;
            if !names.is_empty() {
                notify(format_args!("backup restore: {why}: {}", names.join(", ")));
            }
        }
    }
    Ok(())
}

/// Fails also if the master does not store this value.
async fn store(client: &Client, change: ClusterSettings, name: &str, text: &str) -> Result<(), Failure> {
    if SettingTexts::of(client.change_cluster_settings(change).await?).get(name) == Some(text) {
        return Ok(());
    }
    Err(Failure::NotReady("the masters have stored another value; see cairn settings".to_owned()))
}

#[test]
fn every_setting_is_restored_or_skipped() {
    let mut names = RULES.map(|(name, _)| name);
    names.sort_unstable();
    assert!(SettingTexts::of(ClusterSettings::default()).0.keys().eq(names));
}
