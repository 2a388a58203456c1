//! Restores a file or a directory from an earlier state. The decisions are those of `cairn revert -r --ignore-moves`,
//! or of `cairn undelete --at` if only missing files return.

use cairn_client::{Client, KeyView, Point, Scope};
use cairn_proto::records::{Attributes, Key, bucket_of, prefix_pattern};
use cairn_proto::security::Right;
use cairn_report::Reporter;
use cairn_undo::key_streams::{entries, is_marker, merge};
use cairn_undo::{DeletedFiles, Exactness, PlannedChange, Replaceable, TreeRevert, Undelete, exact_point, revert_file};
use futures_util::TryStreamExt;
use hex_simd::AsciiCase;
use ring::digest::{Context, SHA256};
use serde::Deserialize;
use serde_json::{Value, json};

use super::timeline::has_gaps;
use crate::call::{Call, Shared, User};
use crate::error::{Code, Result};
use crate::input;
use crate::messages::Messages;
use crate::points::At;
use crate::reply::{self, Reply};

/// Maximum number of keys that a preview names for each effect.
const NAMED_LIMIT: usize = 500;
/// Number of returning keys whose S3 settings are looked up together.
const SETTINGS_BATCH: usize = 1000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(clippy::struct_excessive_bools, reason = "the choices are independent")]
struct Wanted {
    key: String,
    at: String,
    only_missing: bool,
    /// Whether the user accepts files whose exact state is no longer known.
    #[serde(default)]
    inexact: bool,
    /// Whether a deleted directory also gets the deleted files that the state lacks.
    #[serde(default)]
    with_others: bool,
    /// Whether the directory was gone before an earlier attempt restored a part of it.
    #[serde(default)]
    was_gone: bool,
    /// The fingerprint of the preview that the user has confirmed.
    plan: Option<String>,
}

/// The effect of a restore on a key, in the order of the lists of a preview.
#[derive(Debug, Clone, Copy)]
enum Effect {
    Delete,
    Replace,
    /// A directory gets another owner or mode.
    Access,
    Return,
    /// The key is deleted, and is not in the state either.
    Other,
}

/// The steps of a restore.
struct Steps {
    counts: [u64; 5],
    named: [Vec<String>; 5],
    /// The number of S3 settings that return.
    settings: u64,
    /// The returning keys whose settings are not counted yet, each with its log index.
    uncounted: Vec<(Key, u64)>,
    hash: Context,
}

impl Steps {
    fn new() -> Self {
        Self {
            counts: [0; 5],
            named: Default::default(),
            settings: 0,
            uncounted: Vec::new(),
            hash: Context::new(&SHA256),
        }
    }

    fn add(&mut self, effect: Effect, key: &Key) {
        self.counts[effect as usize] += 1;
        if self.named[effect as usize].len() < NAMED_LIMIT {
            self.named[effect as usize].push(key.to_string());
        }
        self.hash.update(format!("{effect:?} {key}\0").as_bytes());
    }

    /// Notes that `key` returns from the log `index`, with the public ACL or the bucket settings that it had.
    async fn add_settings(&mut self, client: &Client, key: Key, index: u64) -> Result<()> {
        self.uncounted.push((key, index));
        if self.uncounted.len() < SETTINGS_BATCH { Ok(()) } else { self.count_settings(client).await }
    }

    async fn count_settings(&mut self, client: &Client) -> Result<()> {
        let lost = client.lost_settings(&std::mem::take(&mut self.uncounted)).await?;
        self.settings += lost.iter().map(|lost| lost.bucket_settings.len().max(1) as u64).sum::<u64>();
        Ok(())
    }

    /// Returns the preview if there is no `plan`, and `None` if `plan` confirms these steps.
    fn preview(self, plan: Option<&str>, has_work: bool, has_gaps: bool) -> Result<Option<Value>> {
        let Self { counts, named, settings, mut hash, .. } = self;
        hash.update(&settings.to_be_bytes());
        let fingerprint = hex_simd::encode_to_string(hash.finish(), AsciiCase::Lower);
        match plan {
            None => Ok(Some(json!({
                "counts": counts, "named": named, "settings": settings, "plan": fingerprint,
                "has_work": has_work, "has_gaps": has_gaps,
            }))),
            Some(plan) if plan == fingerprint => Ok(None),
            Some(_) => {
                Err(Code::Changed.because("it has changed since the preview, and was not restored; check it again"))
            }
        }
    }
}

/// Returns the state before the deletion of a directory began. That deletion is the last one that `cairn undelete`
/// would restore.
pub(crate) async fn before_deletion(Call { user, input, .. }: Call) -> Reply {
    let [key] = input.parameters(["key"])?;
    let pattern = prefix_pattern(input::directory_key(&input::required("key", key)?)?.as_str());
    let deleted = DeletedFiles::new(&user.client, &pattern, None).await?;
    let start = deleted.separate_deletions().await?.map_or(0, |found| found.before_last_index);
    let mut state = State::after(&deleted, start).await?;
    // One script can delete a file, write others, and then delete them all.
    if state.last_write_index > state.index {
        let later = State::after(&deleted, state.last_write_index).await?;
        if later.count_files(&deleted).await? >= state.count_files(&deleted).await? {
            state = later;
        }
    }
    Ok(reply::json(&json!({"at": exact_point(state.index), "when": state.ended_at_ms})))
}

/// A state of a directory that a deletion has ended.
struct State {
    index: u64,
    ended_at_ms: Option<u64>,
    /// The index at which the newest of all deleted files was written.
    last_write_index: u64,
}

impl State {
    /// Returns the state before the first deletion after the log index `start`.
    async fn after(deleted: &DeletedFiles<'_>, start: u64) -> Result<Self> {
        let (mut versions, mut first, mut last_write_index) = (deleted.stream(), None, 0);
        while let Some((key, last)) = versions.try_next().await? {
            let end = last.until_index.filter(|index| *index > start).map(|index| (index - 1, last.ended_at_ms));
            first = first.into_iter().chain(end).min();
            if !is_marker(&key) {
                last_write_index = last_write_index.max(last.since_index);
            }
        }
        let (index, ended_at_ms) =
            first.ok_or_else(|| Code::NotFound.because("the history no longer has this deletion; search again"))?;
        Ok(Self { index, ended_at_ms, last_write_index })
    }

    /// Counts the deleted files whose last version the state has.
    async fn count_files(&self, deleted: &DeletedFiles<'_>) -> Result<u64> {
        let (mut versions, mut count) = (deleted.stream(), 0);
        while let Some((key, last)) = versions.try_next().await? {
            count +=
                u64::from(!is_marker(&key) && last.since_index <= self.index && last.until_index > Some(self.index));
        }
        Ok(count)
    }
}

pub(crate) async fn preview(Call { shared, user, mut input, .. }: Call) -> Reply {
    run(&shared, &user, Wanted { plan: None, ..input.document().await? }).await
}

pub(crate) async fn apply(Call { shared, user, mut input, .. }: Call) -> Reply {
    let wanted: Wanted = input.document().await?;
    input::required("plan", wanted.plan.clone())?;
    run(&shared, &user, wanted).await
}

async fn run(shared: &Shared, user: &User, wanted: Wanted) -> Reply {
    let Wanted { key, at, only_missing, inexact, with_others, was_gone, plan } = wanted;
    let key = input::key(&key)?;
    let At::Past(point) = At::parse(Some(&at))? else {
        return Err(Code::Invalid.because("choose a moment or a snapshot to restore from"));
    };
    // A session can hold only one state, and a directory needs two.
    let separate = || shared.clients.separate(user.delegation, None);
    let own = is_marker(&key).then(separate);
    let past = own.as_ref().unwrap_or(&user.client).view_under(key.as_str(), &point).await?;
    // A preview reports the gaps.
    let exactness = Exactness::waived_if(inexact || plan.is_none());
    let restore = Restore { key, point, past, exactness, with_others, was_gone, plan, messages: Messages::default() };
    Ok(reply::json(&if !is_marker(&restore.key) {
        Box::pin(restore.file(only_missing)).await?
    } else if only_missing {
        Box::pin(restore.missing_files()).await?
    } else {
        Box::pin(restore.directory(&separate())).await?
    }))
}

/// One restore. Each method returns its preview if there is no `plan`, and otherwise its outcome.
struct Restore {
    key: Key,
    point: Point,
    past: KeyView,
    exactness: Exactness,
    with_others: bool,
    was_gone: bool,
    plan: Option<String>,
    messages: Messages,
}

impl Restore {
    /// Describes a restore that has left `failed` files and `unrestored` S3 settings behind.
    fn outcome(&self, failed: u64, unrestored: u64) -> Value {
        // Without a failure, the messages only repeat the preview's warning about gaps.
        let problems = if failed + unrestored == 0 { Vec::new() } else { self.messages.take() };
        json!({"failed": failed, "failed_settings": unrestored, "problems": problems})
    }

    async fn file(&self, only_missing: bool) -> Result<Value> {
        let (client, mut steps) = (self.past.client(), Steps::new());
        let absent = || Code::NotFound.because("the file did not exist at that time");
        let Some(wanted) = self.past.entry(&self.key).await? else {
            Exactness::Required.check(&self.past, Scope::Key(&self.key), &self.messages).await?;
            return Err(absent());
        };
        let current = client.view().entry(&self.key).await?;
        let has_work = current.is_none_or(|current| !only_missing && current != wanted);
        if has_work {
            steps.add(if current.is_some() { Effect::Replace } else { Effect::Return }, &self.key);
            steps.hash.update(current.map_or_default(|file| file.entry.blob.to_string()).as_bytes());
            steps.add_settings(client, self.key.clone(), self.index()).await?;
            self.finish_settings(&mut steps).await?;
        }
        let has_gaps = has_gaps(&self.past, Scope::Key(&self.key)).await?;
        if let Some(preview) = steps.preview(self.plan.as_deref(), has_work, has_gaps)? {
            return Ok(preview);
        }
        if !has_work {
            return Ok(self.outcome(0, 0));
        }
        let shown = Replaceable::Shown(current.map(|file| file.entry.blob));
        let report = revert_file(client, &self.messages, &self.key, &self.point, self.exactness, shown).await?;
        Ok(self.outcome(0, report.settings.unrestored))
    }

    /// Replaces nothing, so any plan confirms it.
    async fn missing_files(&self) -> Result<Value> {
        let (client, pattern) = (self.past.client(), prefix_pattern(self.key.as_str()));
        if self.plan.is_none() {
            let mut steps = self.missing().await?;
            let has_work = steps.counts[Effect::Return as usize] > 0;
            self.add_others(&mut steps).await?;
            self.finish_settings(&mut steps).await?;
            let has_gaps = has_gaps(&self.past, Scope::Pattern(&pattern)).await?;
            return Ok(steps.preview(None, has_work, has_gaps)?.unwrap_or_default());
        }
        let undelete = Undelete { client, reporter: &self.messages, named: "" };
        let (report, _) = undelete.restore_state(&pattern, &self.point, self.exactness).await?;
        let Steps { counts, named, .. } = self.missing().await?;
        let failed = report.failed_files + report.skipped_journals;
        if let Some(key) = named[Effect::Return as usize].first().filter(|_| failed == 0) {
            self.messages.warning(&format_args!("{key:?}: another client has deleted it again"));
        }
        self.finish(failed.max(counts[Effect::Return as usize]), report.settings.unrestored).await
    }

    fn index(&self) -> u64 {
        self.past.index().unwrap_or_default()
    }

    /// Counts the remaining S3 settings, with those of a deleted bucket above the key, which returns too.
    async fn finish_settings(&self, steps: &mut Steps) -> Result<()> {
        let client = self.past.client();
        if let Some(bucket) = bucket_of(self.key.as_str()).filter(|bucket| *bucket != self.key.as_str()) {
            let bucket = Key::try_from(bucket)?;
            let is_visible = client.check_rights(&bucket, &[Right::Read, Right::List]).await.is_ok();
            if is_visible && client.view().entry(&bucket).await?.is_none() {
                steps.add_settings(client, bucket, self.index()).await?;
            }
        }
        steps.count_settings(client).await
    }

    /// Lists the keys of the state that do not exist now.
    async fn missing(&self) -> Result<Steps> {
        let (present, pattern, mut steps) =
            (self.past.client().view(), prefix_pattern(self.key.as_str()), Steps::new());
        let mut keys = merge(entries(&self.past, &pattern), entries(&present, &pattern));
        while let Some((key, (_, current))) = keys.try_next().await? {
            if current.is_none() {
                steps.add(Effect::Return, &key);
                steps.add_settings(self.past.client(), key, self.index()).await?;
            }
        }
        Ok(steps)
    }

    /// Adds the deleted keys that the state lacks, if the whole directory is gone. The user then expects all its files.
    async fn add_others(&self, steps: &mut Steps) -> Result<()> {
        let (client, pattern) = (self.past.client(), prefix_pattern(self.key.as_str()));
        let is_gone = self.was_gone || entries(&client.view(), &pattern).try_next().await?.is_none();
        if !is_gone || client.cluster_settings().await?.history_ms() == 0 {
            return Ok(());
        }
        let deleted = DeletedFiles::new(client, &pattern, None).await?;
        let mut keys = merge(entries(&self.past, &pattern), deleted.with_unfinished());
        while let Some((key, states)) = keys.try_next().await? {
            if let (None, Some(last)) = states {
                steps.add(Effect::Other, &key);
                if last.unfinished.is_none() {
                    steps.add_settings(client, key, last.since_index).await?;
                }
            }
        }
        Ok(())
    }

    /// Adds the directories whose owner or mode returns. Their times are no step, because a mount changes them late.
    async fn add_access(&self, steps: &mut Steps) -> Result<()> {
        let (present, pattern) = (self.past.client().view(), prefix_pattern(self.key.as_str()));
        let access = |Attributes { mode, uid, gid, .. }| (mode, uid, gid);
        let mut keys = merge(entries(&self.past, &pattern), entries(&present, &pattern));
        while let Some((key, states)) = keys.try_next().await? {
            if let (Some(former), Some(current)) = states
                && is_marker(&key)
                && access(former.entry.attributes) != access(current.entry.attributes)
            {
                steps.add(Effect::Access, &key);
            }
        }
        Ok(())
    }

    /// Restores the other deleted files of a directory if the user wants them, and returns the whole outcome.
    async fn finish(&self, failed: u64, unrestored: u64) -> Result<Value> {
        if !self.with_others || failed > 0 {
            return Ok(self.outcome(failed, unrestored));
        }
        let (client, pattern) = (self.past.client(), prefix_pattern(self.key.as_str()));
        let deleted = DeletedFiles::new(client, &pattern, None).await?;
        let (report, _) = Undelete { client, reporter: &self.messages, named: "" }.restore_deleted(&deleted).await?;
        Ok(self.outcome(report.failed_files + report.skipped_journals, unrestored + report.settings.unrestored))
    }

    async fn directory(&self, second: &Client) -> Result<Value> {
        let revert =
            Box::pin(TreeRevert::new(&self.past, second, self.key.as_str(), true, self.exactness, &self.messages))
                .await?;
        let (mut steps, mut changes_directory) = (Steps::new(), false);
        let survey = revert.survey(|change| match change {
            PlannedChange::Key { verb: "delete", key } => steps.add(Effect::Delete, key),
            PlannedChange::Key { verb: "restore", key } => steps.add(Effect::Return, key),
            PlannedChange::Key { key, .. } if is_marker(key) => changes_directory = true,
            PlannedChange::Key { key, .. } => steps.add(Effect::Replace, key),
            _ => {}
        });
        let survey = Box::pin(survey).await?;
        survey.check_quotas()?;
        steps.settings = survey.settings;
        if changes_directory {
            self.add_access(&mut steps).await?;
        }
        self.add_others(&mut steps).await?;
        self.finish_settings(&mut steps).await?;
        let result = if let Some(preview) = steps.preview(self.plan.as_deref(), !survey.is_empty(), !revert.is_exact)? {
            preview
        } else {
            // The revert ends by comparing the tree with the wanted state.
            let (_, applied) = Box::pin(revert.apply(&survey)).await?;
            Box::pin(self.finish(applied.failed_keys, applied.settings.unrestored)).await?
        };
        revert.release().await?;
        Ok(result)
    }
}
