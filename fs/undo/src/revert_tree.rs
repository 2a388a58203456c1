//! Makes a tree what it was at an earlier point.
//!
//! Each step streams the differences between that point and the state at the start. A file is replaced only if it still
//! has the blob of that state, so the undo point has all contents that the command removes.

mod border;

use std::collections::BTreeSet;

use cairn_client::{Client, ClientError, DirectoryChange, KeyView, Point, Scope};
use cairn_health::lacks_space_for_history;
use cairn_proto::records::{Attributes, CLOSED_MODE, Key, Precondition, Usage, parent_markers, prefix_pattern};
use cairn_proto::security::Right;
use cairn_proto::wire::Quota;
use cairn_report::{Counter, ExitStatus, Failure, KeyLoop, Reporter, plural, stops_every_command};
use futures_util::{StreamExt, TryStreamExt, future, stream};
use serde::Serialize;

use self::border::BorderMoves;
use crate::key_streams::{Batches, CONCURRENT_KEYS, Keys, children_first, entries, is_marker, pages, parents_first};
use crate::parents::{ParentRestorer, restore_key};
use crate::settings::{ReturningSetting, SettingCounts, SettingsRestorer};
use crate::states::{Comparison, Difference, HeldState};

/// Number of the newest snapshots that are compared with the tree to find an undo point.
const UNDO_SNAPSHOTS_LIMIT: usize = 16;
/// Number of failed keys at which the command starts no further batch.
const FAILED_KEYS_LIMIT: u64 = 10_000;

/// The steps, in their order. Quota is freed before it is used, and no file is ever in a directory that is more open
/// than in the state to which the file belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// Deletes the new files, and the new directories that become empty.
    Delete,
    /// Restores the missing markers, and restricts the others to the access that both states allow.
    Protect,
    Shrink,
    Grow,
    /// Reverts the remaining markers. Mounts set their times with a delay, so it compares with the present.
    Finish,
}

impl Step {
    /// Returns the first step that changes `key`.
    fn of(key: &Key, difference: &Difference) -> Self {
        let Some(wanted) = difference.wanted else { return Self::Delete };
        match difference.current {
            Some(current) if is_marker(key) => {
                let old = current.entry.attributes;
                if common_access(old, wanted.entry.attributes) == old { Self::Finish } else { Self::Protect }
            }
            None if is_marker(key) => Self::Protect,
            Some(current) if wanted.stored_bytes() <= current.stored_bytes() => Self::Shrink,
            _ => Self::Grow,
        }
    }
}

/// Returns `current` without the access that `wanted` does not allow.
fn common_access(current: Attributes, wanted: Attributes) -> Attributes {
    let shared = if (current.uid, current.gid) == (wanted.uid, wanted.gid) { wanted.mode } else { 0 };
    let uid = if current.uid == wanted.uid { current.uid } else { 0 };
    Attributes { mode: current.mode & (shared | CLOSED_MODE), uid, ..current }
}

/// Numbers of keys, including markers.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct Counts {
    #[serde(rename = "created_keys")]
    pub created: u64,
    #[serde(rename = "changed_keys")]
    pub changed: u64,
    #[serde(rename = "deleted_keys")]
    pub deleted: u64,
}

impl Counts {
    /// Counts a key, and returns the verb for its change.
    fn add(&mut self, difference: &Difference) -> &'static str {
        let (verb, count) = match (difference.wanted, difference.current) {
            (None, _) => ("delete", &mut self.deleted),
            (_, None) => ("restore", &mut self.created),
            _ => ("change", &mut self.changed),
        };
        *count += 1;
        verb
    }

    fn total(&self) -> u64 {
        self.created + self.changed + self.deleted
    }
}

/// One line of the preview of a revert.
#[derive(Debug, Clone, Copy)]
pub enum PlannedChange<'a> {
    /// The revert will `restore`, `change` or `delete` the key.
    Key {
        verb: &'static str,
        key: &'a Key,
    },
    Setting(&'a ReturningSetting),
    /// A file moves back across the border of the tree.
    Move {
        from: &'a Key,
        to: &'a Key,
    },
    /// A file that was moved out of the tree stays at this key.
    Keep(&'a Key),
}

/// The differences, before any is reverted.
#[derive(Default)]
pub struct Survey {
    pub counts: Counts,
    /// The files that move back across the border of the tree.
    pub moved_keys: u64,
    steps: BTreeSet<Step>,
    /// Whether any contents are deleted or replaced.
    removes_contents: bool,
    /// The size of the contents that return.
    restored_bytes: u64,
    /// The number of public ACLs and bucket settings that return.
    pub settings: u64,
    /// Each affected quota after all deletions, with the growth that follows them.
    quotas: Vec<(Quota, Usage)>,
}

impl Survey {
    /// Returns true if the revert has nothing to do.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.moved_keys + self.settings == 0
    }

    /// Fails if the reverted tree would exceed a quota.
    pub fn check_quotas(&self) -> Result<(), ClientError> {
        for (quota, growth) in &self.quotas {
            quota.check(*growth).map_err(|refusal| ClientError::from_refusal("revert the tree", refusal))?;
        }
        Ok(())
    }
}

/// The result of a revert that has run all its steps.
#[derive(Debug)]
pub struct RevertedTree {
    pub counts: Counts,
    pub failed_keys: u64,
    pub settings: SettingCounts,
    /// The exit code of the last failed key, or success.
    pub status: ExitStatus,
}

/// The results of the steps so far.
struct Outcome {
    counts: Counts,
    progress: Box<dyn Counter>,
    failed: BTreeSet<String>,
    /// The failed keys that exist. Their directories must not become more open.
    remaining: BTreeSet<String>,
}

impl Outcome {
    /// Records the result of [`TreeRevert::change`]. Fails only once for each key, unless the command must stop.
    fn count(&mut self, key: &Key, difference: &Difference, result: Result<bool, ClientError>) -> Result<(), Failure> {
        match result {
            Ok(true) => {
                self.counts.add(difference);
                self.progress.set(self.counts.total());
            }
            Ok(false) => {}
            Err(error) => {
                self.remaining.extend(difference.current.map(|_| key.to_string()));
                if self.failed.insert(key.to_string()) || stops_every_command(&error) {
                    let why = "another client changed the key meanwhile; stop it and resume";
                    return Err(Failure::of_conditional_change(error, why));
                }
            }
        }
        Ok(())
    }

    /// Fails if changing `key` in `step` could expose a file, because of an earlier failure.
    fn check(&self, step: Step, key: &Key, difference: &Difference) -> Result<(), ClientError> {
        let access = |file: Attributes| (file.mode, file.uid, file.gid);
        let [wanted, current] =
            [difference.wanted, difference.current].map(|file| file.map(|file| access(file.entry.attributes)));
        let above = parent_markers(key.as_str()).find(|marker| wanted.is_some() && self.failed.contains(*marker));
        let below = self.remaining.range(key.to_string()..).next().map(String::as_str);
        let below = below.filter(|other| step == Step::Finish && wanted != current && other.starts_with(key.as_str()));
        let Some(other) = above.or(below) else { return Ok(()) };
        Err(ClientError::Refused { what: "revert the key", why: format!("{other:?} must be reverted first") })
    }
}

/// Fails once too many keys have failed, because [`Outcome`] keeps them all in memory.
fn check_failed_keys(key_loop: &KeyLoop<'_>) -> Result<(), Failure> {
    match key_loop.failed_keys() {
        ..FAILED_KEYS_LIMIT => Ok(()),
        count => Err(Failure::new(key_loop.status(), format!("stopped after {count} failed keys; see their errors"))),
    }
}

/// The revert of one tree.
pub struct TreeRevert<'a> {
    client: &'a Client,
    reporter: &'a dyn Reporter,
    pub prefix: &'a str,
    pattern: String,
    target: HeldState,
    start: HeldState,
    /// Whether the history has the exact state of all keys in `target`.
    pub is_exact: bool,
    pub ignores_moves: bool,
    moves: BorderMoves,
}

impl<'a> TreeRevert<'a> {
    /// Holds the state `target` and, in the session of `second`, the present.
    pub async fn new(
        target: &'a KeyView,
        second: &Client,
        prefix: &'a str,
        ignores_moves: bool,
        reporter: &'a dyn Reporter,
    ) -> Result<Self, Failure> {
        let (client, pattern) = (target.client(), prefix_pattern(prefix));
        let (target, start) =
            (HeldState::new(target, &pattern).await?, HeldState::new(&second.view(), &pattern).await?);
        let first = entries(&start.view, &pattern).chain(entries(&target.view, &pattern)).try_next().await?;
        if prefix.is_empty() || first.is_some() {
            let is_exact = target.check_exact(&pattern, reporter).await?;
            let states = Comparison { wanted: &target.view, current: &start.view };
            let moves = if ignores_moves || prefix.is_empty() {
                BorderMoves::default()
            } else {
                BorderMoves::find(states, prefix, reporter).await?
            };
            return Ok(Self { client, reporter, prefix, pattern, target, start, is_exact, ignores_moves, moves });
        }
        let why = "no such directory exists now or existed at that point; omit -r for a file, or write '' for all keys";
        Err(Failure::NotFound(why.to_owned()))
    }

    /// Returns the value for `--at` that selects the wanted state.
    pub fn target_point(&self) -> String {
        self.target.point()
    }

    /// Returns the value for `--at` that selects the state before the revert.
    pub fn start_point(&self) -> String {
        self.start.point()
    }

    /// Releases both states. Fails if the wanted state expired early.
    pub async fn release(&self) -> Result<(), Failure> {
        // On older masters, a temporary snapshot outlasts its session, and keeps versions from the next purge.
        self.target.release().await?;
        self.start.view.clone().release().await?;
        Ok(())
    }

    /// Returns a point that keeps the present tree, or the reason why none does. Fails if the history is on, but would
    /// drop contents that the revert removes.
    pub async fn undo_point(&self, survey: &Survey) -> Result<Result<String, String>, Failure> {
        let Survey { restored_bytes, removes_contents, .. } = *survey;
        let has_history = self.client.cluster_settings().await?.history_ms() > 0;
        let why = if has_history {
            match self.client.status().await {
                Ok(status) if !lacks_space_for_history(&status, restored_bytes) => return Ok(Ok(self.start.point())),
                Ok(_) => "the cluster is nearly full".to_owned(),
                Err(error) => format!("the free space is unknown ({error})"),
            }
        } else {
            "the history is off".to_owned()
        };
        let named = self.client.snapshots().await?.into_iter().filter(|snapshot| !snapshot.name.is_empty());
        for snapshot in named.rev().filter(|snapshot| snapshot.covers(self.prefix)).take(UNDO_SNAPSHOTS_LIMIT) {
            let held = self.client.view_at(&Point::State(snapshot.index)).await?;
            let comparison = Comparison { wanted: &held, current: &self.start.view };
            if comparison.differences(&self.pattern, |_, _| true).try_next().await?.is_none() {
                return Ok(Ok(snapshot.name));
            }
        }
        if has_history && removes_contents {
            return Err(Failure::Incomplete(format!(
                "{why}, so the history may drop the replaced files within seconds; nothing was changed; to keep them, stop \
                 the writers, run cairn snapshot create NAME and repeat this command; to lose them, add --no-undo"
            )));
        }
        Ok(Err(why))
    }

    /// Examines the differences, and passes each to `preview`. Fails if a right or `worm` forbids one of them.
    pub async fn survey(&self, mut preview: impl FnMut(PlannedChange<'_>)) -> Result<Survey, Failure> {
        let mut survey = Survey::default();
        let below = self.client.quotas().await?.into_iter().filter(|quota| quota.prefix.starts_with(self.prefix));
        let quotas = below.chain(self.client.quotas_over(self.prefix).await?);
        let mut quotas: Vec<_> = quotas.map(|quota| (quota, Usage::default())).collect();
        let mut progress = self.reporter.counter("keys differ");
        let mut differences = self.differences(&self.start.view, |_, _| true);
        while let Some((key, difference)) = differences.try_next().await? {
            if difference.wanted.is_none() {
                self.client.check_rights(&key, &[Right::Delete]).await?;
            } else if difference.current.is_none() || difference.is_in_attributes {
                self.client.check_rights(&key, &[Right::Write]).await?;
            } else {
                self.client.check_replace(&key, "revert the tree").await?;
            }
            survey.steps.insert(Step::of(&key, &difference));
            if !difference.is_in_attributes {
                let [wanted, current] = [difference.wanted, difference.current].map(|file| Usage::of(file.as_ref()));
                survey.removes_contents |= difference.current.is_some();
                survey.restored_bytes = survey.restored_bytes.saturating_add_signed(wanted.bytes);
                // All keys that shrink go first. A tree that is over its quota may be unable to grow back even so.
                let Usage { bytes, keys } = wanted.minus(current);
                for (quota, growth) in quotas.iter_mut().filter(|(quota, _)| key.as_str().starts_with(&quota.prefix)) {
                    quota.used_bytes = quota.used_bytes.saturating_add_signed(bytes.min(0));
                    quota.used_keys = quota.used_keys.saturating_add_signed(keys.min(0));
                    if self.moves.returning.get(&key).is_none_or(|outside| !outside.as_str().starts_with(&quota.prefix))
                    {
                        *growth = growth.plus(Usage { bytes: bytes.max(0), keys: keys.max(0) });
                    }
                }
            }
            preview(PlannedChange::Key { verb: survey.counts.add(&difference), key: &key });
            progress.set(survey.counts.total());
        }
        drop(progress);
        let (settings, mut keys) = (SettingsRestorer::new(self.client, self.reporter), self.former_keys());
        while let Some(batch) = keys.try_next().await? {
            for setting in settings.preview(&batch).await? {
                survey.settings += 1;
                preview(PlannedChange::Setting(&setting));
            }
        }
        for (from, to) in self.moves.files() {
            survey.moved_keys += 1;
            preview(PlannedChange::Move { from, to });
        }
        for key in &self.moves.staying {
            preview(PlannedChange::Keep(key));
        }
        Ok(Survey { quotas, ..survey })
    }

    /// Lists the keys of the target, each with its log index. Even an equal entry may have lost its ACL, to a rename.
    fn former_keys(&self) -> Batches<'_, u64> {
        pages(entries(&self.target.view, &self.pattern).map_ok(|(key, _)| (key, self.target.index)).boxed_local())
    }

    /// Lists the differences that remain once the files that were moved in have left.
    fn differences<'b>(
        &'b self,
        current: &'b KeyView,
        selects: impl Fn(&Key, &Difference) -> bool + 'b,
    ) -> Keys<'b, Difference> {
        let moves = &self.moves;
        let selects =
            move |key: &Key, listed: &Difference| moves.remaining(key, *listed).is_some_and(|rest| selects(key, &rest));
        let keys = self.compare(current).differences(&self.pattern, selects);
        keys.try_filter_map(move |(key, found)| future::ok(moves.remaining(&key, found).map(|rest| (key, rest))))
            .boxed_local()
    }

    fn compare<'b>(&'b self, current: &'b KeyView) -> Comparison<'b> {
        Comparison { wanted: &self.target.view, current }
    }

    /// Reverts the tree. The caller must first call [`Survey::check_quotas`].
    pub async fn apply(&self, survey: &Survey) -> Result<RevertedTree, Failure> {
        let parents = ParentRestorer::new(self.client, self.reporter);
        let (counts, key_loop) = self.run_steps(&survey.counts, &survey.steps, &parents).await?;
        let mut keys = self.former_keys();
        while survey.settings > 0
            && let Some(batch) = keys.try_next().await?
        {
            parents.settings.restore(&batch).await?;
        }
        let (failed_keys, status) = (key_loop.failed_keys(), key_loop.status());
        Ok(RevertedTree { counts, failed_keys, settings: parents.settings.counts(), status })
    }

    async fn run_steps(
        &self,
        planned: &Counts,
        steps: &BTreeSet<Step>,
        parents: &ParentRestorer<'_>,
    ) -> Result<(Counts, KeyLoop<'a>), Failure> {
        let mut key_loop = KeyLoop::new(self.reporter, "revert", CONCURRENT_KEYS);
        let mut outcome = Outcome {
            counts: Counts::default(),
            progress: self.reporter.counter(&format!("of {} reverted", plural(planned.total(), "key"))),
            failed: BTreeSet::new(),
            remaining: BTreeSet::new(),
        };
        self.moves.move_out(self.client, parents).await?;
        if !self.prefix.is_empty() && planned.created + planned.changed > 0 {
            parents.restore_above(&Key::try_from(self.prefix)?, self.target.index).await?;
        }
        for step in steps.range(..Step::Finish) {
            self.run_step(*step, &self.start.view, &mut key_loop, &mut outcome).await?;
        }
        let present = self.client.view();
        let mut files = self.compare(&present).differences(&self.pattern, |key, _| !is_marker(key));
        while let Some((key, difference)) = files.try_next().await? {
            let changed = Err(ClientError::KeyChanged { key: key.to_string() });
            outcome.count(&key, &difference, changed).or_else(|failure| key_loop.fail(key.as_str(), failure))?;
            check_failed_keys(&key_loop)?;
        }
        self.run_step(Step::Finish, &present, &mut key_loop, &mut outcome).await?;
        self.moves.remove_empty_directories(self.client).await?;
        Ok((outcome.counts, key_loop))
    }

    async fn run_step(
        &self,
        step: Step,
        current: &KeyView,
        key_loop: &mut KeyLoop<'_>,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        let keys = self.differences(current, move |key, difference| {
            if step == Step::Finish { is_marker(key) } else { Step::of(key, difference) == step }
        });
        let mut batches = if step == Step::Delete { children_first(keys) } else { parents_first(keys) };
        while let Some(batch) = batches.try_next().await? {
            let checked: Vec<_> = batch
                .iter()
                .map(|(key, difference)| (key, (*difference, outcome.check(step, key, difference))))
                .collect();
            let change = async |key: &&Key, (difference, check)| match check {
                Ok(()) => (difference, self.change(step, key, &difference).await),
                Err(error) => (difference, Err(error)),
            };
            let count = |key: &&Key, (difference, result)| outcome.count(key, &difference, result);
            key_loop.run(stream::iter(checked), change, count).await?;
            check_failed_keys(key_loop)?;
        }
        Ok(())
    }

    /// Returns whether `key` is a marker whose state at the target is no longer known.
    async fn is_unknown_marker(&self, key: &Key) -> Result<bool, ClientError> {
        Ok(!self.is_exact
            && is_marker(key)
            && self.target.view.gaps(Scope::Key(key), "").await?.is_some_and(|page| !page.gaps.is_empty()))
    }

    /// Changes one key. Returns false if the key still differs.
    async fn change(&self, step: Step, key: &Key, difference: &Difference) -> Result<bool, ClientError> {
        let client = self.client;
        let [wanted, current] = [difference.wanted, difference.current].map(|file| file.map(|file| file.entry));
        let unchanged = current.map_or(Precondition::Absent, |current| Precondition::Blob(current.blob));
        match (wanted, current) {
            // The directory may have been private, and would be open without its marker.
            (None, Some(current)) if self.is_unknown_marker(key).await? => {
                let closed = Attributes { mode: current.attributes.mode & CLOSED_MODE, ..current.attributes };
                client.set_attributes(key, current.blob, closed).await.map(|_| false)
            }
            (None, _) if step == Step::Delete && is_marker(key) => {
                Ok(client.allows_links_and_user_attributes().await?
                    && client.remove_directory(key).await? == DirectoryChange::Done)
            }
            (None, _) => client.delete(key, unchanged).await.map(|()| true),
            (Some(wanted), Some(current)) if step == Step::Protect => {
                let common = common_access(current.attributes, wanted.attributes);
                client.set_attributes(key, current.blob, common).await?;
                Ok(difference.is_in_attributes && common == wanted.attributes)
            }
            (Some(wanted), Some(current)) if difference.is_in_attributes => {
                client.set_attributes(key, current.blob, wanted.attributes).await.map(|_| true)
            }
            (Some(_), None) if !is_marker(key) && self.moves.returning.contains_key(key) => {
                client.rename_into(&self.moves.returning[key], key, true, None).await.map(|()| true)
            }
            (Some(_), _) => restore_key(client, self.reporter, key, self.target.index, unchanged).await.map(|_| true),
        }
    }
}
