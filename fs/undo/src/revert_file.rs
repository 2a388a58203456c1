//! Returns one file to an earlier state.

use cairn_client::{Client, ClientError, KeyVersion, Point, Precondition, Scope};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{Key, KeyEntry, StampedEntry, VersioningMode, bucket_of};
use cairn_proto::wire::VersionEnd;
use cairn_report::{Failure, Reporter, size};
use serde::Serialize;

use crate::action::Action;
use crate::decision::{Extent, KeyCase, Obstacles, Pass, decide, refusal};
use crate::exactness::Exactness;
use crate::namesakes::find_taken_names;
use crate::parents::{ParentRestorer, Span, span_at};
use crate::point::{VERSION_PREFIX, check_version, uncommitted_version};
use crate::settings::SettingCounts;
use crate::states::Comparison;
use crate::undelete::is_newer;

/// The output of `revert --json`.
#[derive(Debug, Serialize)]
pub struct RevertReport {
    pub key: String,
    pub size: u64,
    pub uuid: String,
    /// False if the key already had that version.
    pub changed: bool,
    /// The value for `--at` that undoes the change; null if no version was replaced or none is kept, and with
    /// `--version-id`.
    pub replaced: Option<String>,
    #[serde(flatten)]
    pub settings: SettingCounts,
}

impl RevertReport {
    pub fn new(key: &Key, entry: &KeyEntry, changed: bool) -> Self {
        let (uuid, settings) = (entry.blob.to_string(), SettingCounts::default());
        Self { key: key.to_string(), size: entry.size_bytes, uuid, changed, replaced: None, settings }
    }
}

/// The current files that the revert of one file may replace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replaceable {
    /// Those that stay available as versions.
    Kept,
    Any,
    /// Only the contents that the user has seen, or none.
    Shown(Option<BlobId>),
}

impl Replaceable {
    pub const fn any_if(is_confirmed: bool) -> Self {
        if is_confirmed { Self::Any } else { Self::Kept }
    }

    /// Fails if the `current` file is not the shown one. Returns whether the user accepts its loss.
    pub(crate) fn confirms(self, key: &Key, current: Option<&StampedEntry>) -> Result<bool, ClientError> {
        match self {
            Self::Shown(shown) if shown != current.map(|file| file.entry.blob) => {
                Err(ClientError::KeyChanged { key: key.to_string() })
            }
            _ => Ok(self != Self::Kept),
        }
    }
}

/// Gives `key` the version that it had at `at`. Fails unless the current file is `replaceable`.
pub async fn revert_file(
    client: &Client,
    reporter: &dyn Reporter,
    key: &Key,
    at: &Point,
    exactness: Exactness,
    replaceable: Replaceable,
) -> Result<RevertReport, Failure> {
    if let Some(saved) = uncommitted_version(client, key, Some(at)).await?.filter(|it| it.end == VersionEnd::Unfinished)
    {
        return restore_unfinished(client, reporter, &saved, replaceable).await;
    }
    let view = client.view_under(key.as_str(), at).await?;
    let absent = || Failure::NotFound("the key did not exist at that point (see cairn versions)".to_owned());
    let wanted = view.entry(key).await?;
    check_version(client, key, Some(at)).await?;
    // A version number names one version, whose existence is checked above.
    if !matches!(at, Point::Index(_)) {
        exactness.check(&view, Scope::Key(key), reporter).await?;
    }
    let (wanted, at_index) = wanted.zip(view.index()).ok_or_else(absent)?;
    let current = client.versions(key).await?.into_iter().find(|version| version.end == VersionEnd::Current);
    let is_confirmed = replaceable.confirms(key, current.as_ref().map(|version| &version.entry))?;
    let parents = ParentRestorer::new(client, reporter);
    let finish = async |entry: KeyEntry, changed: bool, replaced: Option<String>| {
        parents.settings.restore(&[(key.clone(), at_index)]).await?;
        let settings = parents.settings.counts();
        Ok::<_, Failure>(RevertReport { replaced, settings, ..RevertReport::new(key, &entry, changed) })
    };
    let (comparison, mut is_same) = (Comparison { wanted: &view, current: &client.view() }, false);
    if let Some(current) = current.as_ref().filter(|it| it.entry.entry.attributes == wanted.entry.attributes) {
        is_same = comparison.has_same_contents(key, &wanted, &current.entry).await?;
    }
    let states = [Some(wanted), current.as_ref().map(|version| version.entry)];
    let Some(action) = plan_file(client, reporter, (key, span_at(at_index)), states, is_same).await? else {
        return finish(states[1].unwrap_or(wanted).entry, false, None).await;
    };
    let replaced = check_replaceable(client, current.as_ref(), is_confirmed).await?;
    parents.restore_above(key, at_index).await?;
    finish(action.restore(client, reporter).await?, true, replaced).await
}

/// Commits the unfinished version `saved`, which the masters then drop unless a snapshot holds it.
async fn restore_unfinished(
    client: &Client,
    reporter: &dyn Reporter,
    saved: &KeyVersion,
    replaceable: Replaceable,
) -> Result<RevertReport, Failure> {
    let (key, number) = (&saved.key, saved.since_index);
    let current = client.versions(key).await?.into_iter().find(|version| version.end == VersionEnd::Current);
    let is_confirmed = replaceable.confirms(key, current.as_ref().map(|version| &version.entry))?;
    // The version has followed each change of the mode or owner, so those need no question.
    let has_changed = |current: &KeyVersion| {
        let has_arrived = current.since_index > number && current.entry.entry.file != saved.entry.entry.file;
        has_arrived || is_newer(&current.entry, &saved.entry)
    };
    if !is_confirmed && current.as_ref().is_some_and(has_changed) {
        let why = "the file has changed since this version was saved, and cairn get --at reads the version without a \
                   change; this would replace the newer contents";
        return Err(Failure::Unconfirmed(why.to_owned()));
    }
    let replaced = check_replaceable(client, current.as_ref(), is_confirmed).await?;
    ParentRestorer::new(client, reporter).restore(&[(key.clone(), saved.uncommitted_span())]).await.check(key)?;
    let precondition = current.map_or(Precondition::Absent, |current| Precondition::Blob(current.entry.entry.blob));
    let entry = client.restore_unfinished(key, number, precondition).await?;
    Ok(RevertReport { replaced, ..RevertReport::new(key, &entry, true) })
}

/// Fails if the `current` file may not be replaced, or would be lost without a confirmation. Returns the value for
/// `--at` that selects it afterwards.
async fn check_replaceable(
    client: &Client,
    current: Option<&KeyVersion>,
    is_confirmed: bool,
) -> Result<Option<String>, Failure> {
    let Some(current) = current else { return Ok(None) };
    client.check_replace(&current.key, "revert the file").await?;
    let is_kept = !current.snapshots.is_empty() || client.cluster_settings().await?.history_ms() > 0;
    if !is_kept && !is_confirmed && !keeps_versions(client, current.key.as_str()).await? {
        let size = size(current.entry.entry.size_bytes);
        return Err(Failure::Unconfirmed(format!("the history is off, so the current file ({size}) would be lost")));
    }
    Ok(is_kept.then(|| format!("{VERSION_PREFIX}{}", current.since_index)))
}

/// Returns the restore that gives `key` the first of its `states`, which it had during `span`, in place of the second.
/// Returns `None` if both are the same file with the same attributes. Fails if the key has a conflict.
pub(crate) async fn plan_file(
    client: &Client,
    reporter: &dyn Reporter,
    (key, span): (&Key, Span),
    states: [Option<StampedEntry>; 2],
    is_same: bool,
) -> Result<Option<Action>, Failure> {
    let arrival = states[1].is_none().then(|| (key, span.clone()));
    let obstacles = Obstacles { taken_names: find_taken_names(client, arrival).await?, ..Obstacles::default() };
    let extent = Extent::Everything(Pass { is_last: true, ..Pass::default() });
    let case = KeyCase { has_wanted_contents: is_same, ..KeyCase::new(key, span, states, extent) };
    decide(&case, &obstacles).map_err(|conflict| refusal(key, conflict, reporter))
}

/// Returns whether the bucket of `key` is known to keep every deleted or replaced file as a version.
pub async fn keeps_versions(client: &Client, key: &str) -> Result<bool, Failure> {
    let Some(marker) = bucket_of(key) else { return Ok(false) };
    match client.bucket_versioning(&Key::try_from(marker)?).await {
        // The directory may be no bucket, and the rights of an access key may begin below it.
        Err(
            ClientError::KeyNotFound { .. } | ClientError::InvalidRequest { .. } | ClientError::AccessDenied { .. },
        ) => Ok(false),
        bucket => Ok(bucket?.mode == Some(VersioningMode::Enabled)),
    }
}
