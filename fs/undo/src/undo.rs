//! Reverses one recent change, and keeps all other work.
//!
//! `reader` reads the events, `lanes` and `grouping` form changes of them, and `choice` selects one. `survey` and
//! `plan` reverse exactly its events. This module upholds two rules. An undo succeeds only if everything that the chosen
//! change did in the place is reversed, and nothing else. And it replaces or removes data only if the user has named the
//! change or confirmed its preview.

pub(crate) mod activity;
mod change;
mod choice;
pub(crate) mod elsewhere;
mod events;
mod grouping;
mod lanes;
mod moved_parents;
pub(crate) mod outcome;
mod own_files;
mod plan;
mod reader;
pub(crate) mod report;
mod runs;
pub(crate) mod search;
mod survey;
#[cfg(test)]
mod tests;
pub(crate) mod uncommitted;

use cairn_client::{ChangedKey, Client, Scope};
use cairn_health::lacks_space_for_history;
use cairn_proto::records::{Key, prefix_pattern};
use cairn_proto::security::Right;
use cairn_proto::wire::OpenFile;
use cairn_report::{Failure, Reporter, plural};
use futures_util::TryStreamExt;

use self::change::Change;
use self::choice::counts;
use self::elsewhere::{OtherKeys, find_other_keys};
use self::events::{Events, open_event};
use self::outcome::{Outcome, Remainder};
use self::plan::Plan;
use self::reader::{EVENTS_LIMIT, Source};
use self::report::{ListedChange, Report};
use self::search::Search;
use self::survey::Survey;
use crate::action::{Action, Operation, access};
use crate::actor::undo_purpose;
use crate::exactness::Exactness;
use crate::executor::Executor;
use crate::key_streams::concurrently;
use crate::settings::{ReturningSetting, SettingsRestorer};
use crate::states::HeldState;

/// Number of actions whose directories are examined together.
const BATCH_ACTIONS: usize = 1000;
/// The time before a change from which its plan needs the events. They show the state of a database's journals.
const PLAN_MARGIN_MS: u64 = 120_000;
const NO_HISTORY: &str = "the cluster keeps no history, so no change can be undone; restore from a snapshot \
    (cairn snapshot list), a bucket's versions (cairn revert -r DIR --at TIME) or a backup; turning the history on \
    records only later changes";

/// The recent changes of a file or a directory.
pub struct RecentChanges {
    search: Search,
    source: Source,
    events: Events,
    /// Whether everyone's changes are listed only because the caller has none.
    is_substitute: bool,
}

impl RecentChanges {
    /// Reads the changes of the key `name` and of the keys that begin with `prefix`, as far back as `search` needs.
    /// They include the `open` files of the caller's mount, which have their whole keys.
    ///
    /// The session of `client` holds their present state, until that client is closed.
    pub async fn read(
        client: &Client,
        reporter: &dyn Reporter,
        (name, prefix): (&str, &str),
        open: Vec<OpenFile>,
        search: Search,
    ) -> Result<Self, Failure> {
        if client.cluster_settings().await?.history_ms() == 0 {
            return Err(Failure::NotFound(NO_HISTORY.to_owned()));
        }
        let start = if may_be_file(client, name).await? { name } else { prefix };
        let now = HeldState::new(&client.view(), &prefix_pattern(start)).await?.index;
        let mut open: Vec<ChangedKey> = open.into_iter().filter_map(open_event).collect();
        open.sort_by_key(|file| file.at_ms);
        let source = Source { name: name.to_owned(), prefix: prefix.to_owned(), start: start.to_owned(), now, open };
        let mut recent = Self { search, source, events: Events::default(), is_substitute: false };
        loop {
            let (search, owners) = (&recent.search, recent.search.owners());
            recent.events = recent.source.read(client, reporter, &owners, |read, _| search.is_satisfied(read)).await?;
            if owners.is_empty() || recent.default_or_named(&search.changes(&recent.events)).is_some() {
                return Ok(recent);
            }
            (recent.search.of_everyone, recent.is_substitute) = (true, search.number.is_none());
        }
    }

    /// Returns whether the list has the changes of other users only because the caller has none.
    pub const fn is_substitute(&self) -> bool {
        self.is_substitute
    }

    /// Lists the changes that can be chosen, newest first.
    pub fn list(&self) -> Vec<ListedChange<'_>> {
        self.listed(&self.search.changes(&self.events), None).iter().map(|change| self.describe(change)).collect()
    }

    /// Returns the number of the newest listed change whose origin has `command`.
    pub fn number_of(&self, command: u64) -> Option<u64> {
        let listed = self.listed(&self.search.changes(&self.events), None);
        listed.iter().find(|change| change.first().origin.command == command).map(Change::number)
    }

    /// Selects the changes to show, newest first. They include `chosen`.
    fn listed<'a>(&self, changes: &[Change<'a>], chosen: Option<&Change<'a>>) -> Vec<Change<'a>> {
        let mut room = self.search.limit.saturating_sub(chosen.iter().len());
        let is_listed = |change: &&Change<'a>| {
            let is_chosen = chosen.is_some_and(|chosen| std::ptr::eq(chosen, *change));
            let fits = !is_chosen && room > 0 && self.search.is_complete(&self.events, change);
            room -= usize::from(fits);
            is_chosen || fits
        };
        changes.iter().filter(is_listed).cloned().collect()
    }

    fn describe<'a>(&self, change: &Change<'a>) -> ListedChange<'a> {
        ListedChange::new(change, &self.events, self.source.now)
    }

    /// Returns the number that the undo gets as a change.
    pub const fn undo_number(&self) -> u64 {
        self.source.now
    }

    /// Returns the change that the search selects, if there is one. Fails if it is too large.
    pub fn choose(&self) -> Result<Option<Chosen<'_>>, Failure> {
        let Self { search, events, .. } = self;
        let changes = search.changes(events);
        let other =
            || changes.iter().find(|change| search.number.is_none() && !change.is_undo() && change.has_effect());
        let Some((change, is_safe)) = self.default_or_named(&changes).or_else(|| Some((other()?, false))) else {
            return if events.all.len() >= EVENTS_LIMIT { Err(too_many_events()) } else { Ok(None) };
        };
        if !search.is_complete(events, change) {
            return Err(too_many_events());
        }
        let listed = self.listed(&changes, Some(change));
        let is_pending = |other: &&Change<'_>| !other.is_undo() && other.has_effect() && !other.is_undone(events);
        let newer =
            listed.iter().take_while(|other| search.number.is_none() && !std::ptr::eq(other.start, change.start));
        let older = changes.iter().skip_while(|other| !std::ptr::eq(*other, change)).skip(1);
        // Undoing the accident again would reverse what the user has just asked for.
        let mut older = older.filter(|other| !change.is_undo() && counts(other, events, &search.caller));
        Ok(Some(Chosen {
            recent: self,
            change: change.clone(),
            is_safe: is_safe && !self.is_substitute,
            passed_over: newer.filter(is_pending).map(Change::number).collect(),
            older: older.find(is_pending).filter(|it| it.number() != 0 && search.is_complete(events, it)).cloned(),
            listed,
            elsewhere: None,
        }))
    }

    /// Like [`Search::choose`]. If all changes that count are undone, returns the newest.
    fn default_or_named<'a, 'b>(&self, changes: &'b [Change<'a>]) -> Option<(&'b Change<'a>, bool)> {
        let Self { search, events, .. } = self;
        let newest = || changes.iter().find(|change| search.number.is_none() && counts(change, events, &search.caller));
        search.choose(changes, events).or_else(|| newest().map(|change| (change, change.only_deletes())))
    }
}

fn too_many_events() -> Failure {
    Failure::Incomplete(format!(
        "more than {EVENTS_LIMIT} keys have changed here; name a subdirectory, or use cairn changes and cairn revert -r"
    ))
}

/// Returns whether a file has or had the key `name`. If not, the search can skip the siblings that begin with it.
async fn may_be_file(client: &Client, name: &str) -> Result<bool, Failure> {
    if name.is_empty() {
        return Ok(false);
    }
    // The rights may begin at the directory.
    let key = Key::try_from(name)?;
    Ok(client.check_rights(&key, &[Right::List, Right::Read]).await.is_ok() && !client.versions(&key).await?.is_empty())
}

/// The change to undo.
pub struct Chosen<'a> {
    recent: &'a RecentChanges,
    change: Change<'a>,
    /// Whether the user has named it, or it is their newest change and only deleted files.
    is_safe: bool,
    /// The numbers of the newer changes that do not count.
    passed_over: Vec<u64>,
    listed: Vec<Change<'a>>,
    older: Option<Change<'a>>,
    elsewhere: Option<OtherKeys>,
}

impl<'a> Chosen<'a> {
    /// Returns the purpose with which the writer must connect. It marks the keys that the undo changes as one change,
    /// and records which change that reverses.
    pub fn writer_purpose(&self) -> String {
        undo_purpose(self.recent.undo_number(), &(self.change.first().index..=self.change.last().index))
    }

    /// Finds what the change did to the keys that begin with `scope` and are outside the place.
    pub async fn look_around(&mut self, client: &Client, reporter: &dyn Reporter, scope: &str) -> Result<(), Failure> {
        let RecentChanges { search, source, .. } = self.recent;
        if source.prefix != scope && !self.change.is_undo() && !self.change.events.is_empty() {
            self.elsewhere = find_other_keys(client, reporter, (search, source), &self.change, scope).await?;
        }
        Ok(())
    }

    /// Reads what everyone has done to the keys of the change since shortly before it.
    async fn read_context(&self, client: &Client, reporter: &dyn Reporter) -> Result<Events, Failure> {
        let first = self.change.first();
        if self.change.events.is_empty() {
            return Ok(Events::default());
        }
        let is_early =
            |(index, at_ms): (u64, u64)| index < first.index && at_ms.abs_diff(first.at_ms) >= PLAN_MARGIN_MS;
        let source = self.recent.source.narrowed_to(&self.change);
        let events = source.read(client, reporter, &[], |events, _| events.reached.is_some_and(is_early)).await?;
        if events.reached.is_some_and(|(index, _)| index >= first.index) { Err(too_many_events()) } else { Ok(events) }
    }

    /// Plans the reversal. With `overwrites`, it also replaces later work.
    ///
    /// `writer` is a second client with the [`Self::writer_purpose`]. Its session holds the former state.
    pub async fn preview(
        &'a self,
        writer: &'a Client,
        reporter: &'a dyn Reporter,
        overwrites: bool,
    ) -> Result<Preview<'a>, Failure> {
        let (Source { start, now, .. }, change) = (&self.recent.source, &self.change);
        let (pattern, before) = (prefix_pattern(start), change.first().index.checked_sub(1).unwrap_or(*now));
        let past = HeldState::new(&writer.view_at_index(before), &pattern).await?;
        let events = Box::pin(self.read_context(writer, reporter)).await?;
        let changes_access = change
            .events
            .iter()
            .any(|event| event.before.zip(event.after).is_some_and(|(old, new)| access(&old) != access(&new)));
        if changes_access && !Exactness::Waived.check(&past.view, Scope::Pattern(&pattern), reporter).await? {
            reporter.warning(&"check the modes and owners of these keys afterwards");
        }
        let survey = writer.in_batches(Survey::take(writer, &events, change, *now)).await?;
        let mut plan = Plan::new(&survey, &events, overwrites);
        let needs_overwrite = !overwrites
            && !plan.conflicts.is_empty()
            && Plan::new(&survey, &events, true).conflicts.len() < plan.conflicts.len();
        plan.settings = SettingsRestorer::new(writer, reporter).preview(&plan.returned).await?;
        let is_safe = self.is_safe && (!overwrites || self.recent.search.number.is_some());
        Ok(Preview { chosen: self, writer, reporter, events, plan, needs_overwrite, is_safe })
    }
}

/// The decisions of the user.
#[derive(Debug, Clone, Copy, Default)]
pub struct Consent {
    /// Whether the user sees the preview and agrees before it is applied.
    pub confirms_preview: bool,
    /// Whether a nearly full cluster may permanently drop the contents that the undo removes.
    pub waives_undo: bool,
}

/// The steps that reverse the chosen change.
pub struct Preview<'a> {
    chosen: &'a Chosen<'a>,
    writer: &'a Client,
    reporter: &'a dyn Reporter,
    events: Events,
    plan: Plan,
    needs_overwrite: bool,
    /// Whether it may be applied without a confirmation.
    is_safe: bool,
}

impl Preview<'_> {
    pub fn report(&self) -> Report<'_> {
        let Chosen { recent, change, passed_over, listed, older, elsewhere, .. } = self.chosen;
        Report {
            position: listed.iter().take_while(|other| !std::ptr::eq(other.start, change.start)).count(),
            ambiguous: !self.is_safe,
            alternatives: passed_over.clone(),
            changes: listed.iter().map(|change| recent.describe(change)).collect(),
            older: older.as_ref().map(|change| recent.describe(change)),
            elsewhere: elsewhere.clone(),
            ..Report::new(change, &self.plan, &self.events)
        }
    }

    /// Returns the keys that the steps change.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.plan.actions.iter().flat_map(|action| action.source().into_iter().chain([&action.key]))
    }

    /// Returns the public ACLs and bucket settings that return.
    pub fn settings(&self) -> &[ReturningSetting] {
        &self.plan.settings
    }

    pub const fn has_work(&self) -> bool {
        !self.plan.actions.is_empty() || !self.plan.settings.is_empty()
    }

    /// Returns whether [`Self::check`] fails because the user must name the change.
    pub const fn needs_number(&self, consent: Consent) -> bool {
        !self.is_safe && !consent.confirms_preview
    }

    /// Fails if the change must be named, if a step is forbidden, or if the history would not keep the contents that
    /// the steps remove.
    pub async fn check(&self, consent: Consent) -> Result<CheckedUndo<'_>, Failure> {
        if self.needs_number(consent) {
            let next_step = match self.chosen.change.number() {
                0 => "stop the program that still writes, and run cairn undo again".to_owned(),
                number => format!("check the preview, and add --change {number} or the number of an earlier change"),
            };
            let why = if self.chosen.is_safe {
                "--overwrite needs the number of a change"
            } else {
                "--yes alone only reverses your newest change if that just deleted files"
            };
            return Err(Failure::usage(format!("nothing was changed, because {why}; {next_step}")));
        }
        for action in &self.plan.actions {
            action.check(self.writer, "undo the change").await?;
        }
        // One unreadable file of a colleague must not prevent the return of a deleted tree.
        if !self.plan.actions.iter().all(|action| matches!(action.operation, Operation::Restore(None))) {
            let checks = self.plan.actions.iter().map(|action| action.check_modes(self.writer, "undo the change"));
            concurrently(checks.collect::<Vec<_>>()).try_collect::<()>().await?;
        }
        if !consent.waives_undo
            && self.plan.actions.iter().any(Action::removes_contents)
            && lacks_space_for_history(&self.writer.status().await?, self.plan.restored_bytes)
        {
            let why = "the cluster is nearly full, so the history may drop the replaced files within seconds; nothing \
                       was changed; run cairn undo with --no-undo, after cairn snapshot create NAME if you want to \
                       keep them";
            return Err(Failure::Incomplete(why.to_owned()));
        }
        Ok(CheckedUndo(self))
    }
}

/// A preview that may be applied.
pub struct CheckedUndo<'a>(&'a Preview<'a>);

impl CheckedUndo<'_> {
    /// Applies the steps, and reports each failed key.
    pub async fn apply(self) -> Result<Outcome, Failure> {
        self.apply_announcing(|| {}).await
    }

    /// Like [`Self::apply`], and calls `announce` as soon as a step has changed a key, or may have.
    pub async fn apply_announcing(self, announce: impl FnOnce() + Send + Sync) -> Result<Outcome, Failure> {
        let Preview { chosen, writer, reporter, plan, needs_overwrite, .. } = self.0;
        let subject = format!("of {} done", plural(plan.actions.len() as u64, "step"));
        let mut executor = Executor::new(writer, *reporter, "undo", &subject);
        executor.on_first_change = Some(Box::new(announce));
        let batches: Vec<&[Action]> = plan
            .actions
            .chunk_by(|one, next| one.rank() == next.rank())
            .flat_map(|rank| rank.chunks(BATCH_ACTIONS))
            .collect();
        for batch in batches {
            writer.in_batches(executor.run_with_parents(batch)).await?;
        }
        if !plan.settings.is_empty() {
            executor.parents.settings.restore(&plan.returned).await?;
        }
        let (applied, RecentChanges { search, events, .. }) = (executor.applied(), chosen.recent);
        let remainders = [
            (!plan.conflicts.is_empty()).then_some(Remainder::Conflicts {
                count: plan.conflicts.len() as u64,
                needs_overwrite: *needs_overwrite,
            }),
            (applied.settings.unrestored > 0).then_some(Remainder::Settings),
            search.may_be_cut(events, &chosen.change).then_some(Remainder::DroppedStart),
        ];
        Ok(Outcome { applied, remainders: remainders.into_iter().flatten().collect() })
    }
}
