//! Reverses one recent change, and keeps all other work.
//!
//! `search` reads the events, `lanes` and `grouping` form changes of them, and `choice` selects one. `survey` and
//! `plan` reverse exactly its events. This module upholds the rule: an undo succeeds only if everything that the chosen
//! change did in the place is reversed, and nothing else.

mod choice;
pub(crate) mod elsewhere;
mod events;
mod grouping;
mod lanes;
mod moved_parents;
pub(crate) mod outcome;
mod own_files;
mod plan;
pub(crate) mod report;
pub(crate) mod search;
mod survey;
#[cfg(test)]
mod tests;
pub(crate) mod uncommitted;

use std::collections::HashSet;

use cairn_client::{Client, Scope};
use cairn_health::lacks_space_for_history;
use cairn_proto::records::{Key, prefix_pattern};
use cairn_proto::security::Right;
use cairn_report::{Failure, Reporter, plural};

use self::choice::Doubt;
use self::elsewhere::Elsewhere;
use self::events::Events;
use self::grouping::Change;
use self::outcome::{Outcome, Remainder};
use self::plan::Plan;
use self::report::{ListedChange, Report};
use self::search::Search;
use self::survey::Survey;
use crate::action::{Action, access};
use crate::actor::UNDO_PROGRAM;
use crate::exactness::Exactness;
use crate::executor::Executor;
use crate::settings::{ReturningSetting, SettingsRestorer};
use crate::states::HeldState;

/// Number of actions whose directories are examined together.
const BATCH_ACTIONS: usize = 1000;
const NO_HISTORY: &str = "the cluster keeps no history, so no change can be undone; restore from a snapshot \
    (cairn snapshot list), a bucket's versions (cairn revert -r DIR --at TIME) or a backup; turning the history on \
    records only later changes";

/// The recent changes of a file or a directory.
pub struct RecentChanges {
    search: Search,
    events: Events,
    /// Matches the keys of the place.
    pattern: String,
    /// The log index of the present.
    now: u64,
}

impl RecentChanges {
    /// Reads the changes of the key `name` and of the keys that begin with `prefix`, as far back as `search` needs.
    ///
    /// The session of `client` holds their present state, until that client is closed.
    pub async fn read(
        client: &Client,
        reporter: &dyn Reporter,
        (name, prefix): (&str, &str),
        search: Search,
    ) -> Result<Self, Failure> {
        if client.cluster_settings().await?.history_ms() == 0 {
            return Err(Failure::NotFound(NO_HISTORY.to_owned()));
        }
        let start = if may_be_file(client, name).await? { name } else { prefix };
        let pattern = prefix_pattern(start);
        let now = HeldState::new(&client.view(), &pattern).await?.index;
        let events = search.read(client, reporter, (name, prefix), start, now).await?;
        Ok(Self { search, events, pattern, now })
    }

    /// Returns true if the history has no change there, not even a harmless one.
    pub const fn is_empty(&self) -> bool {
        self.events.all.is_empty()
    }

    /// Lists the changes that can be chosen, newest first.
    pub fn list(&self) -> Vec<ListedChange<'_>> {
        let changes = self.search.changes(&self.events);
        self.search.listed(&changes, &self.events, None).iter().map(ListedChange::new).collect()
    }

    /// Returns the number of the newest listed change whose origin has `command`.
    pub fn number_of(&self, command: u64) -> Option<u64> {
        let changes = self.search.changes(&self.events);
        let mut listed = self.search.listed(&changes, &self.events, None).into_iter();
        listed.find(|change| change.first().origin.command == command).as_ref().map(Change::number)
    }

    /// Returns the numbers of the listed changes whose keys have all returned to their former state.
    pub fn undone(&self) -> Vec<u64> {
        let changes = self.search.changes(&self.events);
        let listed = self.search.listed(&changes, &self.events, None);
        listed.iter().filter(|change| change.is_undone(&self.events)).map(Change::number).collect()
    }

    /// Returns the number that the undo gets as a change.
    pub const fn undo_number(&self) -> u64 {
        self.now
    }

    /// Returns the purpose with which the writer must connect. It marks the keys that the undo changes as one change.
    pub fn writer_purpose(&self) -> String {
        format!("{UNDO_PROGRAM}{}", self.now)
    }

    /// Returns the change that the search selects, if there is one.
    pub fn choose(&self) -> Option<Chosen<'_>> {
        let (search, changes) = (&self.search, self.search.changes(&self.events));
        let choice = search.choose(&changes, &self.events)?;
        Some(Chosen {
            recent: self,
            doubt: choice.doubt,
            alternatives: choice.alternatives.iter().map(Change::number).collect(),
            listed: search.listed(&changes, &self.events, Some(&choice)),
            parts: search.parts(&changes, &choice.change).into_iter().cloned().collect(),
            neighbor: Search::neighbor(&changes, &choice.change).map(Change::number),
            older: search.older(&changes, &self.events, &choice.change).cloned(),
            elsewhere: Elsewhere::default(),
            change: choice.change,
        })
    }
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
    doubt: Option<Doubt>,
    /// The numbers of the other changes that the user may mean.
    alternatives: Vec<u64>,
    listed: Vec<Change<'a>>,
    /// The other changes that may belong to its command.
    parts: Vec<Change<'a>>,
    neighbor: Option<u64>,
    older: Option<Change<'a>>,
    elsewhere: Elsewhere,
}

impl<'a> Chosen<'a> {
    /// Examines the keys that begin with `scope` and are outside the place. If the user has not named the place, a
    /// later change there makes it unclear whether data may be replaced here.
    pub async fn look_around(&mut self, client: &Client, scope: &str, is_named: bool) -> Result<(), Failure> {
        let RecentChanges { search, events, now, .. } = self.recent;
        if events.prefix == scope || self.change.is_undo() {
            return Ok(());
        }
        let checks_later = !is_named && search.number.is_none() && !search.includes_all && !self.change.only_deletes();
        self.elsewhere = Elsewhere::read(client, (search, events), &self.change, (scope, *now), checks_later).await?;
        self.doubt = self.doubt.or(self.elsewhere.may_have_later.then_some(Doubt::Elsewhere));
        Ok(())
    }

    /// Plans the reversal. With `overwrites`, it also replaces later work.
    ///
    /// `writer` is a second client with the [`RecentChanges::writer_purpose`]. Its session holds the former state.
    pub async fn preview(
        &'a self,
        writer: &'a Client,
        reporter: &'a dyn Reporter,
        overwrites: bool,
    ) -> Result<Preview<'a>, Failure> {
        let (RecentChanges { events, pattern, now, .. }, change) = (self.recent, &self.change);
        let past = HeldState::new(&writer.view_at_index(change.first().index - 1), pattern).await?;
        let changes_access = change
            .events
            .iter()
            .any(|event| event.before.zip(event.after).is_some_and(|(old, new)| access(&old) != access(&new)));
        if changes_access && !Exactness::Waived.check(&past.view, Scope::Pattern(pattern), reporter).await? {
            reporter.warning(&"check the modes and owners of these keys afterwards");
        }
        let survey = Survey::take(writer, events, change, *now).await?;
        let mut plan = Plan::new(&survey, events, overwrites);
        let needs_overwrite = !overwrites
            && !plan.conflicts.is_empty()
            && Plan::new(&survey, events, true).conflicts.len() < plan.conflicts.len();
        plan.settings = SettingsRestorer::new(writer, reporter).preview(&plan.returned).await?;
        Ok(Preview { chosen: self, writer, reporter, past, plan, needs_overwrite })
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
    past: HeldState,
    plan: Plan,
    needs_overwrite: bool,
}

impl Preview<'_> {
    pub fn report(&self) -> Report<'_> {
        let Chosen { recent, change, doubt, alternatives, listed, older, elsewhere, .. } = self.chosen;
        Report {
            ambiguous: doubt.is_some(),
            alternatives: alternatives.clone(),
            older: older.as_ref().map(ListedChange::new),
            elsewhere: elsewhere.rest.clone(),
            ..Report::new(listed, change, &self.plan, &recent.events)
        }
    }

    /// Returns the reason why the choice is unclear, if it is.
    pub fn doubt(&self) -> Option<&'static str> {
        self.chosen.doubt.map(Doubt::text)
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

    /// Returns the number of the nearest change of the same program, which only a pause has separated.
    pub const fn neighbor(&self) -> Option<u64> {
        self.chosen.neighbor
    }

    /// Returns whether [`Self::check`] fails because the user must name a change.
    pub const fn needs_number(&self, consent: Consent) -> bool {
        self.chosen.doubt.is_some() && !(consent.confirms_preview && self.has_work())
    }

    /// Fails if the choice is unclear, if a step is forbidden, or if the history would not keep the contents that the
    /// steps remove.
    pub async fn check(&self, consent: Consent) -> Result<CheckedUndo<'_>, Failure> {
        if let Some(doubt) = self.chosen.doubt.filter(|_| self.needs_number(consent)) {
            let former = self.chosen.recent.events.renaming().and_then(|renaming| renaming.moved_from.as_ref());
            let former = former.map(|key| self.reporter.name(key.as_str()));
            let hint = former.map(|key| format!("; the changes before the rename are under the former key {key}"));
            let next_step = match doubt {
                Doubt::Elsewhere => "name the path of the accident, or . for this directory",
                _ => "choose a change with --change NUMBER",
            };
            return Err(Failure::usage(format!(
                "{}; nothing was changed; {next_step}{}",
                doubt.text(),
                hint.unwrap_or_default()
            )));
        }
        for action in &self.plan.actions {
            action.check(self.writer, "undo the change").await?;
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

    /// Returns the number of the newest other part of the command that is not undone. It examines the state after this
    /// undo, which may have covered a part, as it does with the journals of a database.
    async fn remaining_part(&self) -> Result<Option<u64>, Failure> {
        let Chosen { recent: RecentChanges { search, events, pattern, .. }, change, parts, .. } = self.chosen;
        if parts.is_empty() {
            return Ok(None);
        }
        // The undo is over, so it does not matter whether the hold has lasted.
        self.past.view.clone().release().await?;
        let now = HeldState::new(&self.writer.view(), pattern).await?.index;
        let own: HashSet<&Key> = change.events.iter().map(|event| &event.key).collect();
        for part in parts {
            if !search.is_complete(events, part) {
                return Ok(Some(part.number()));
            }
            let plan = Plan::new(&Survey::take(self.writer, events, part, now).await?, events, false);
            // This undo has returned its own keys to a state before all later parts.
            let is_covered = |key| part.first().index > change.first().index && own.contains(key);
            if !plan.actions.is_empty() || !plan.conflicts.keys().all(is_covered) {
                return Ok(Some(part.number()));
            }
        }
        Ok(None)
    }
}

/// A preview that may be applied.
pub struct CheckedUndo<'a>(&'a Preview<'a>);

impl CheckedUndo<'_> {
    /// Applies the steps, and reports each failed key.
    pub async fn apply(self) -> Result<Outcome, Failure> {
        let Preview { chosen, writer, reporter, plan, needs_overwrite, .. } = self.0;
        let subject = format!("of {} done", plural(plan.actions.len() as u64, "step"));
        let mut executor = Executor::new(writer, *reporter, "undo", &subject);
        let batches: Vec<&[Action]> = plan
            .actions
            .chunk_by(|one, next| one.rank() == next.rank())
            .flat_map(|rank| rank.chunks(BATCH_ACTIONS))
            .collect();
        for batch in batches {
            executor.run_with_parents(batch).await?;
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
            self.0.remaining_part().await?.map(Remainder::Part),
            search.may_be_cut(events, &chosen.change).then_some(Remainder::DroppedStart),
        ];
        let neighbor = chosen.neighbor.filter(|number| chosen.parts.iter().all(|part| part.number() != *number));
        Ok(Outcome { applied, remainders: remainders.into_iter().flatten().collect(), neighbor })
    }
}
