//! Reads the history backwards until it has the change to undo.

use std::collections::HashSet;
use std::ops::Range;

use cairn_client::{ChangedKey, Client};
use cairn_proto::records::Key;
use cairn_proto::wire::ListKeyChangesRequest;
use cairn_report::{Failure, Reporter};

use super::events::{BUSY_MS, Events};
use super::grouping::{Change, choose, group};
use crate::journals::{database_of, database_versions};

/// Maximum number of events in memory. Each takes about a kilobyte with its plan.
const EVENTS_LIMIT: usize = 2_000_000;
/// Number of pages that are read before the first attempt to find the change. Each further attempt doubles it.
const FIRST_PAGES: usize = 8;

/// The options that select a change.
#[derive(Debug, Clone, Copy)]
pub struct Search {
    pub number: Option<u64>,
    pub pause_ms: u64,
    pub includes_routine: bool,
}

impl Search {
    pub fn changes(self, events: &Events) -> Vec<Change<'_>> {
        group(events, self.pause_ms, self.includes_routine)
    }

    /// Reads the events of the selected keys, which begin with `prefix`, up to log index `through_index`. Also returns
    /// the times at which changes may be incomplete. Later changes can have earlier times, if the date has stepped
    /// back.
    pub async fn read(
        self,
        client: &Client,
        reporter: &dyn Reporter,
        is_selected: impl Fn(&Key) -> bool,
        prefix: &str,
        through_index: u64,
    ) -> Result<(Events, Range<u64>), Failure> {
        let too_old = || {
            Failure::Incomplete(
                "the elected master is too old; upgrade it, or use cairn changes and cairn revert -r".to_owned(),
            )
        };
        let mut request = ListKeyChangesRequest { prefix: prefix.to_owned(), through_index, ..Default::default() };
        let (mut events, mut examined, mut pages) = (Events::default(), HashSet::<Key>::new(), 0_usize);
        let mut progress = reporter.counter("changes read");
        loop {
            let page = client.key_changes(&mut request).await?.ok_or_else(too_old)?;
            progress.advance(page.changes.len());
            for event in page.changes {
                let event = ChangedKey::try_from(event)?;
                let database = database_of(&event.key);
                if let Some(database) = &database
                    && examined.insert(database.clone())
                    && !database_versions(client, database).await?.is_empty()
                {
                    events.databases.insert(database.clone());
                }
                let database = database.filter(|database| events.databases.contains(database));
                if [&event.moved_from, &event.moved_to, &database]
                    .into_iter()
                    .flatten()
                    .chain([&event.key])
                    .any(&is_selected)
                {
                    events.all.push(event);
                }
            }
            pages += 1;
            let (is_last, is_full) = (request.through_index == 0, events.all.len() >= EVENTS_LIMIT);
            if is_last || is_full || (pages >= FIRST_PAGES && pages.is_power_of_two()) {
                events.sort();
                let margin_ms = if is_last { 0 } else { self.pause_ms.saturating_add(BUSY_MS) };
                let border_ms = page.reached_ms.saturating_sub(margin_ms)..page.reached_ms.saturating_add(margin_ms);
                let is_final = |change: &Change<'_>| {
                    !border_ms.contains(&change.first().at_ms) && (self.number.is_some() || !change.is_minor)
                };
                if is_last || choose(&self.changes(&events), self.number).is_some_and(is_final) {
                    return Ok((events, border_ms));
                }
            }
            if is_full {
                return Err(Failure::Incomplete(format!(
                    "more than {EVENTS_LIMIT} keys have changed here; name a subdirectory, or use cairn changes and cairn revert -r"
                )));
            }
        }
    }
}
