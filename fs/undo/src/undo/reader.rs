//! Reads the events of a place from the masters, newest first. An undo and a list of changes get all theirs here.

use std::collections::HashSet;

use cairn_client::{ChangedKey, Client, ClientError};
use cairn_proto::records::{DELIMITER, Key};
use cairn_proto::wire::ListKeyChangesRequest;
use cairn_report::Reporter;

use super::change::Change;
use super::events::Events;
use crate::journals::{database_of, database_versions};

/// Maximum number of events in memory. Each takes about a kilobyte with its plan.
pub(super) const EVENTS_LIMIT: usize = 2_000_000;
/// Maximum number of pages between two checks whether enough was read.
const CHECKED_PAGES: usize = 64;

/// A file or a directory, as of one state.
#[derive(Debug, Clone, Default)]
pub(super) struct Source {
    /// The key if the place is a file.
    pub(super) name: String,
    /// The start of the keys if the place is a directory.
    pub(super) prefix: String,
    /// The start of all keys that are requested.
    pub(super) start: String,
    /// The log index of the state.
    pub(super) now: u64,
    /// The files that are still open, also outside the place.
    pub(super) open: Vec<ChangedKey>,
}

impl Source {
    pub(super) fn contains(&self, key: &Key) -> bool {
        key.as_str() == self.name || key.as_str().starts_with(&self.prefix)
    }

    /// Returns the same place, of which only the keys that begin like those of `change` are requested. They include
    /// its journals, its namesakes and the contents of its directories.
    pub(super) fn narrowed_to(&self, change: &Change<'_>) -> Self {
        let keys = change.events.iter().map(|event| &event.key).filter(|key| key.as_str().starts_with(&self.start));
        let stems =
            keys.map(|key| database_of(key).as_ref().unwrap_or(key).as_str().trim_end_matches(DELIMITER).into());
        let common = stems.reduce(|mut common: String, stem| {
            let shared = common.bytes().zip(stem.bytes()).take_while(|(one, other)| one == other).count();
            common.truncate(common.floor_char_boundary(shared));
            common
        });
        let start = common.filter(|common| common.starts_with(&self.start)).unwrap_or_else(|| self.start.clone());
        Self { start, ..self.clone() }
    }

    /// Reads the events of `owners`, or of everyone if there are none. It ends at the start of the history, at
    /// [`EVENTS_LIMIT`], or when `is_enough`, which gets the events and the number of pages at growing intervals.
    pub(super) async fn read(
        &self,
        client: &Client,
        reporter: &dyn Reporter,
        owners: &[String],
        mut is_enough: impl FnMut(&mut Events, usize) -> bool,
    ) -> Result<Events, ClientError> {
        let mut request = ListKeyChangesRequest {
            prefix: self.start.clone(),
            through_index: self.now,
            with_appends: true,
            owners: owners.to_vec(),
            ..Default::default()
        };
        let open = self.open.iter().filter(|file| self.contains(&file.key) && file.origin.is_by(owners));
        let (name, prefix, open) = (self.name.clone(), self.prefix.clone(), open.cloned().collect());
        let mut events = Events { name, prefix, open, ..Events::default() };
        let (mut examined, mut pages) = (HashSet::<Key>::new(), 0_usize);
        let mut progress = reporter.counter("changes read");
        loop {
            let page = client.key_changes(&mut request).await?;
            progress.advance(page.changes.len());
            for event in page.changes {
                let event = ChangedKey::try_from(event)?;
                // A batch can have the changes of several users, and masters of 0.7.0 list everyone's.
                if !event.origin.is_by(owners) {
                    continue;
                }
                let database = database_of(&event.key);
                if let Some(database) = &database
                    && examined.insert(database.clone())
                    && !database_versions(client, database).await?.is_empty()
                {
                    events.databases.insert(database.clone());
                }
                let database = database.filter(|database| events.databases.contains(database));
                let others = [&event.moved_from, &event.moved_to, &database].into_iter().flatten();
                if others.chain([&event.key]).any(|key| self.contains(key)) {
                    events.all.push(event);
                }
            }
            pages += 1;
            let (is_last, is_full) = (request.through_index == 0, events.all.len() >= EVENTS_LIMIT);
            if is_last || is_full || pages.is_power_of_two() || pages.is_multiple_of(CHECKED_PAGES) {
                events.sort();
                events.dropped_ms = page.dropped_ms;
                events.reached = (!is_last).then_some((request.through_index, page.reached_ms));
                if is_last || is_full || is_enough(&mut events, pages) {
                    return Ok(events);
                }
            }
        }
    }
}
