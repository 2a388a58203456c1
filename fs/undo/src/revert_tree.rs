//! Makes a tree what it was at an earlier point.
//!
//! Each phase streams the differences between that point and the state at the start. A file is replaced only if it
//! still has the blob of that state, so the undo point has all contents that the command removes.

mod border;

use std::collections::BTreeSet;

use cairn_client::{Client, ClientError, KeyView, Point, Scope};
use cairn_health::lacks_space_for_history;
use cairn_proto::records::{Key, Usage, prefix_pattern};
use cairn_proto::wire::Quota;
use cairn_report::{Failure, Reporter, plural};
use futures_util::{StreamExt, TryStreamExt, future};
use serde::Serialize;

use self::border::BorderMoves;
use crate::action::{Action, Outcome, Phase};
use crate::decision::{Extent, KeyCase, Obstacles, Pass, decide, refusal};
use crate::exactness::Exactness;
use crate::executor::{Applied, Executor};
use crate::key_streams::{Batches, Keys, children_first, entries, is_marker, pages, parents_first};
use crate::namesakes::find_taken_names;
use crate::parents::span_at;
use crate::settings::{ReturningSetting, SettingsRestorer};
use crate::states::{Comparison, Difference, HeldState};

/// Number of the newest snapshots that are compared with the tree to find an undo point.
const UNDO_SNAPSHOTS_LIMIT: usize = 16;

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
    phases: BTreeSet<Phase>,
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
        self.phases.is_empty() && self.moved_keys + self.settings == 0
    }

    /// Fails if the reverted tree would exceed a quota.
    pub fn check_quotas(&self) -> Result<(), ClientError> {
        for (quota, growth) in &self.quotas {
            quota.check(*growth).map_err(|refusal| ClientError::from_refusal("revert the tree", refusal))?;
        }
        Ok(())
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
    /// The state `start` through `client`, so that one batch has the lookups of both states.
    before: KeyView,
    /// Whether the history has the exact state of all keys in `target`.
    pub is_exact: bool,
    pub ignores_moves: bool,
    moves: BorderMoves,
    /// The names at and above the tree that files have. Those in the tree are freed by the revert.
    obstacles: Obstacles,
}

impl<'a> TreeRevert<'a> {
    /// Holds the state `target` and, in the session of `second`, the present.
    pub async fn new(
        target: &'a KeyView,
        second: &Client,
        prefix: &'a str,
        ignores_moves: bool,
        exactness: Exactness,
        reporter: &'a dyn Reporter,
    ) -> Result<Self, Failure> {
        let (client, pattern) = (target.client(), prefix_pattern(prefix));
        let (target, start) =
            (HeldState::new(target, &pattern).await?, HeldState::new(&second.view(), &pattern).await?);
        let first = entries(&start.view, &pattern).chain(entries(&target.view, &pattern)).boxed().try_next().await?;
        if prefix.is_empty() || first.is_some() {
            let is_exact = exactness.check(&target.view, Scope::Pattern(&pattern), reporter).await?;
            let before = client.view_at_index(start.index);
            let states = Comparison { wanted: &target.view, current: &before };
            let moves = if ignores_moves || prefix.is_empty() {
                BorderMoves::default()
            } else if target.view.versioned_point().is_some() {
                reporter.warning(&"versions record no renames, so files that were moved in since then count as new");
                BorderMoves::default()
            } else {
                client.in_batches(BorderMoves::find(states, prefix, reporter)).await?
            };
            let top = if prefix.is_empty() { None } else { Some(Key::try_from(prefix)?) };
            let taken_names = find_taken_names(client, top.as_ref().map(|top| (top, span_at(target.index)))).await?;
            let obstacles = Obstacles { taken_names, ..Obstacles::default() };
            return Ok(Self {
                client,
                reporter,
                prefix,
                pattern,
                target,
                start,
                before,
                is_exact,
                ignores_moves,
                moves,
                obstacles,
            });
        }
        let why =
            "no such directory exists now or existed at that point; omit -r for a file, or write s3:// for all keys";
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
        let mut named = self.client.snapshots().await?;
        named.retain(|snapshot| !snapshot.name.is_empty() && snapshot.covers(self.prefix));
        for snapshot in named.into_iter().rev().take(UNDO_SNAPSHOTS_LIMIT) {
            let held = self.client.view_under("", &Point::State(snapshot.index)).await?;
            let comparison = Comparison { wanted: &held, current: &self.before };
            let mut differences = comparison.differences(&self.pattern, |_, _| true);
            if self.client.in_batches(differences.try_next()).await?.is_none() {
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

    /// Examines the differences, and passes each to `preview`. Fails if a right or `worm` forbids one of them, or if
    /// the tree would hide a file.
    pub async fn survey(&self, preview: impl FnMut(PlannedChange<'_>)) -> Result<Survey, Failure> {
        self.client.in_batches(self.examine(preview)).await
    }

    async fn examine(&self, mut preview: impl FnMut(PlannedChange<'_>)) -> Result<Survey, Failure> {
        let mut survey = Survey::default();
        let mut quotas = self.client.quotas().await?;
        quotas.retain(|quota| quota.prefix.starts_with(self.prefix));
        quotas.extend(self.client.quotas_over(self.prefix).await?);
        let mut quotas: Vec<_> = quotas.into_iter().map(|quota| (quota, Usage::default())).collect();
        let mut progress = self.reporter.counter("keys differ");
        let mut differences = self.differences(&self.before, |_, _| true);
        while let Some((key, difference)) = differences.try_next().await? {
            let Some(action) = self.action(&key, &difference, Pass::default())? else { continue };
            action.check(self.client, "revert the tree").await?;
            action.check_modes(self.client, "revert the tree").await?;
            survey.phases.insert(action.phase);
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
        pages(entries(&self.target.view, &self.pattern).map_ok(|(key, _)| (key, self.target.index)).boxed())
    }

    /// Lists the differences that remain once the files that were moved in have left.
    fn differences<'b>(
        &'b self,
        current: &'b KeyView,
        selects: impl Fn(&Key, &Difference) -> bool + Send + 'b,
    ) -> Keys<'b, Difference> {
        let moves = &self.moves;
        let selects =
            move |key: &Key, listed: &Difference| moves.remaining(key, *listed).is_some_and(|rest| selects(key, &rest));
        let keys = self.compare(current).differences(&self.pattern, selects);
        keys.try_filter_map(move |(key, found)| future::ok(moves.remaining(&key, found).map(|rest| (key, rest))))
            .boxed()
    }

    fn compare<'b>(&'b self, current: &'b KeyView) -> Comparison<'b> {
        Comparison { wanted: &self.target.view, current }
    }

    /// Reverts the tree, and counts the reverted keys. The caller must first call [`Survey::check_quotas`].
    pub async fn apply(&self, survey: &Survey) -> Result<(Counts, Applied), Failure> {
        self.client.in_batches(self.run_phases(survey)).await
    }

    async fn run_phases(&self, survey: &Survey) -> Result<(Counts, Applied), Failure> {
        let subject = format!("of {} reverted", plural(survey.counts.total(), "key"));
        let (mut executor, mut counts) =
            (Executor::new(self.client, self.reporter, "revert", &subject), Counts::default());
        self.moves.move_out(&mut executor).await?;
        if !self.prefix.is_empty() && survey.counts.created + survey.counts.changed > 0 {
            executor.parents.restore_above(&Key::try_from(self.prefix)?, self.target.index).await?;
        }
        for phase in survey.phases.range(..Phase::Finish) {
            self.run_phase(*phase, &self.before, &mut executor, &mut counts).await?;
        }
        let present = self.client.view();
        let mut files = self.compare(&present).differences(&self.pattern, |key, _| !is_marker(key));
        while let Some((key, difference)) = files.try_next().await? {
            executor.fail(&key, difference.current.is_some(), ClientError::KeyChanged { key: key.to_string() })?;
        }
        // Mounts set the times of directories with a delay, so the last phase compares with the present.
        self.run_phase(Phase::Finish, &present, &mut executor, &mut counts).await?;
        self.moves.remove_empty_directories(&mut executor).await?;
        let mut keys = self.former_keys();
        while survey.settings > 0
            && let Some(batch) = keys.try_next().await?
        {
            executor.parents.settings.restore(&batch).await?;
        }
        Ok((counts, executor.applied()))
    }

    async fn run_phase(
        &self,
        phase: Phase,
        current: &KeyView,
        executor: &mut Executor<'_>,
        counts: &mut Counts,
    ) -> Result<(), Failure> {
        let keys = self.differences(current, move |key, one| {
            if phase == Phase::Finish { is_marker(key) } else { Phase::of(key, one.wanted, one.current) == phase }
        });
        let mut batches = if phase == Phase::Delete { children_first(keys) } else { parents_first(keys) };
        while let Some(batch) = batches.try_next().await? {
            let (mut actions, mut differences) = (Vec::new(), Vec::new());
            for (key, difference) in batch {
                let is_new_directory = difference.wanted.is_none() && is_marker(&key);
                let is_wanted_unknown = is_new_directory && self.is_unknown(&key).await?;
                let pass = Pass { is_last: phase == Phase::Finish, is_wanted_unknown };
                let Some(action) = self.action(&key, &difference, pass)? else { continue };
                actions.push(action);
                differences.push(difference);
            }
            let outcomes = executor.run(&actions).await?;
            for ((action, difference), outcome) in actions.iter().zip(&differences).zip(outcomes) {
                if action.is_final && matches!(outcome, Outcome::Done { .. }) {
                    counts.add(difference);
                }
            }
        }
        Ok(())
    }

    /// Returns whether the state of `key` at the target is no longer known.
    async fn is_unknown(&self, key: &Key) -> Result<bool, ClientError> {
        Ok(!self.is_exact && !self.target.view.gaps(Scope::Key(key), "").await?.gaps.is_empty())
    }

    fn action(&self, key: &Key, difference: &Difference, pass: Pass) -> Result<Option<Action>, Failure> {
        let states = [difference.wanted, difference.current];
        let case = KeyCase {
            has_wanted_contents: difference.is_in_attributes,
            source: self.moves.returning.get(key).filter(|_| !is_marker(key)),
            ..KeyCase::new(key, span_at(self.target.index), states, Extent::Everything(pass))
        };
        decide(&case, &self.obstacles).map_err(|conflict| refusal(key, conflict, self.reporter))
    }
}
