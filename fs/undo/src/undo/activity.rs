//! The lines of `cairn changes`. They are the changes of `cairn undo`, with a count of each kind of event.

use std::cmp::Reverse;
use std::collections::HashMap;

use cairn_client::{ChangedKey, Client};
use cairn_proto::records::{Key, common_directory};
use cairn_proto::wire::Origin;
use cairn_report::{Failure, Reporter, precise_time};
use serde::Serialize;

use super::change::Change;
use super::events::{Events, is_thinned};
use super::reader::Source;
use super::runs::thin_runs;
use super::search::Search;
use crate::actor::OriginFields;
use crate::point::exact_point;

/// Number of events from which long runs are thinned.
const EXACT_EVENTS_LIMIT: usize = 100_000;
/// The longest time between the events that remain of a run. It is below every default pause.
const RUN_SPAN_MS: u64 = 500;

/// The tallies of the removed events, by the log index and the key of the event that stands for them.
type Merged = HashMap<(u64, Key), Tally>;

/// The directory and the kinds of some events.
#[derive(Debug, Default, Serialize)]
pub struct Tally {
    /// The deepest directory that contains all changed keys; `None` only before the first.
    pub directory: Option<String>,
    pub created: u64,
    pub overwritten: u64,
    pub renamed: u64,
    pub deleted: u64,
    pub attributes: u64,
}

/// One line of `changes --json`.
#[derive(Debug, Default, Serialize)]
pub struct ActivityLine {
    /// The value for `cairn undo --change`.
    pub change: u64,
    /// The values for `--at` that select the states just before the first event and just after the last.
    pub before: String,
    pub after: String,
    pub started_at: String,
    pub ended_at: String,
    /// The host and the first word of the purpose of the client that sent the change, such as `mount`.
    pub host: String,
    pub program: String,
    /// The origin of the first event.
    pub origin: OriginFields,
    #[serde(flatten)]
    pub tally: Tally,
}

/// The recent changes of a place, the one that ended last first.
#[derive(Debug, Default)]
pub struct Activity {
    pub lines: Vec<ActivityLine>,
    /// The log index up to which there are further events.
    pub omitted: Option<u64>,
    /// Whether a line may have begun earlier, because there were too many events to read.
    pub is_cut: bool,
}

impl Activity {
    /// Reads the changes of the key `name`, or else of the keys that begin with `prefix`, up to log index `now`. Each
    /// line counts only the events whose origins the filter `accepts`.
    pub async fn read(
        client: &Client,
        reporter: &dyn Reporter,
        (name, prefix, now): (&str, &str, u64),
        search: &Search,
        accepts: impl Fn(&Origin) -> bool,
    ) -> Result<Self, Failure> {
        let start = if name.is_empty() { prefix } else { name }.to_owned();
        let source = Source { name: name.to_owned(), prefix: prefix.to_owned(), start, now, open: Vec::new() };
        let (mut merged, span_ms) = (Merged::new(), search.pause_ms.unwrap_or(u64::MAX).min(RUN_SPAN_MS));
        let is_enough = |events: &mut Events, _| {
            if events.all.len() >= EXACT_EVENTS_LIMIT {
                thin_runs(events, span_ms, |kept, removed| {
                    let former = merged.remove(&(removed.index, removed.key.clone())).unwrap_or_default();
                    let tally = merged.entry((kept.index, kept.key.clone())).or_default();
                    tally.add(&former);
                    tally.count(removed, &source);
                });
            }
            search.has_list(events, &select(search, events, &accepts))
        };
        let events = source.read(client, reporter, &[], is_enough).await?;
        let changes = select(search, &events, &accepts);
        let listed = &changes[..changes.len().min(search.limit)];
        let next = changes.get(search.limit).map(|change| change.last().index);
        Ok(Self {
            lines: listed.iter().map(|change| ActivityLine::new(change, &source, &merged)).collect(),
            omitted: next.or(events.reached.map(|(index, _)| index)),
            is_cut: listed.iter().any(|change| !search.is_complete(&events, change)),
        })
    }
}

fn select<'a>(search: &Search, events: &'a Events, accepts: &impl Fn(&Origin) -> bool) -> Vec<Change<'a>> {
    let mut changes = search.groups(events);
    changes.retain_mut(|change| {
        change.events.retain(|event| accepts(&event.origin));
        !change.events.is_empty()
    });
    changes.sort_by_key(|change| Reverse((change.last().index, change.last().part)));
    changes
}

impl ActivityLine {
    fn new(change: &Change<'_>, source: &Source, merged: &Merged) -> Self {
        let (first, last) = (change.first(), change.last());
        let mut tally = Tally::default();
        for event in &change.events {
            tally.count(event, source);
            if let Some(removed) = merged.get(&(event.index, event.key.clone())) {
                tally.add(removed);
            }
        }
        tally.directory.get_or_insert_default();
        Self {
            change: change.number(),
            before: exact_point(first.index.saturating_sub(1)),
            after: exact_point(last.index),
            started_at: precise_time(first.at_ms),
            ended_at: precise_time(last.at_ms),
            host: last.client_host.clone(),
            program: last.client.clone(),
            origin: (&first.origin).into(),
            tally,
        }
    }
}

impl Tally {
    fn include(&mut self, key: &str) {
        let directory = self.directory.get_or_insert_with(|| key.to_owned());
        directory.truncate(common_directory(key, directory).len());
    }

    fn add(&mut self, other: &Self) {
        other.directory.iter().for_each(|directory| self.include(directory));
        self.created += other.created;
        self.overwritten += other.overwritten;
        self.renamed += other.renamed;
        self.deleted += other.deleted;
        self.attributes += other.attributes;
    }

    /// A rename counts once, whether one of its ends is in the place or both.
    fn count(&mut self, event: &ChangedKey, source: &Source) {
        if !source.contains(&event.key) {
            return;
        }
        self.include(event.key.as_str());
        let has_entered = event.has_hidden_source || event.moved_from.as_ref().is_some_and(|key| !source.contains(key));
        self.renamed += u64::from(has_entered);
        *match (event.before, event.after) {
            _ if is_thinned(event) => &mut self.overwritten,
            _ if event.moved_to.is_some() => &mut self.renamed,
            (None, _) if event.has_hidden_source || event.moved_from.is_some() => return,
            (None, _) => &mut self.created,
            (_, None) => &mut self.deleted,
            (Some(old), Some(new)) if old.entry.blob == new.entry.blob => &mut self.attributes,
            _ => &mut self.overwritten,
        } += 1;
    }
}
