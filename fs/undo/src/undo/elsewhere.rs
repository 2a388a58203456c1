//! Finds what the chosen change, and the caller's later ones, did outside the place of an undo.

use std::collections::BTreeSet;

use cairn_client::{ChangedKey, Client, ClientError};
use cairn_proto::records::{Key, common_directory};
use cairn_proto::wire::ListKeyChangesRequest;
use serde::Serialize;

use super::events::{Events, destroys, is_append, is_restore};
use super::grouping::{Change, begins_job};
use super::lanes::{Lane, ancestry_of, common_length};
use super::own_files::{is_in_own_directory, is_record_of_use};
use super::search::Search;
use crate::actor::COMMAND_PAUSE_MS;
use crate::journals::database_of;

/// Maximum number of pages that are read to name the rest of a change. A busy cluster must not delay each undo.
const NAMING_PAGES_LIMIT: usize = 16;
/// Maximum number of pages that are read to rule out a later accident.
const CHECKING_PAGES_LIMIT: usize = 1024;

/// The keys that a change has affected outside the place.
#[derive(Debug, Clone, Serialize)]
pub struct OtherKeys {
    pub keys: u64,
    /// The only key, or the deepest directory that contains all.
    pub path: String,
    /// The number of the whole change.
    pub change: u64,
}

#[derive(Debug, Default)]
pub(super) struct Elsewhere {
    pub(super) rest: Option<OtherKeys>,
    /// Whether the caller has made a later change there, or that could not be ruled out.
    pub(super) may_have_later: bool,
}

impl Elsewhere {
    /// Reads the events under `scope` from log index `now` back to the start of `change`. Only with `checks_later` does
    /// it look for later changes.
    pub(super) async fn read(
        client: &Client,
        (search, events): (&Search, &Events),
        change: &Change<'_>,
        (scope, now): (&str, u64),
        checks_later: bool,
    ) -> Result<Self, ClientError> {
        let mut request = ListKeyChangesRequest {
            prefix: scope.to_owned(),
            through_index: now,
            with_appends: true,
            ..Default::default()
        };
        let (first, mut keys) = (change.start(), BTreeSet::new());
        let mut start = first.clone();
        let start_ms = ancestry_of(first).filter(|_| change.depth == 0).map_or(0, |ancestry| ancestry.started_ms);
        let start_ms = if start_ms == 0 { first.at_ms } else { start_ms.min(first.at_ms) };
        let (mut has_later, mut reached) = (false, now);
        let pages = if checks_later { CHECKING_PAGES_LIMIT } else { NAMING_PAGES_LIMIT };
        for _ in 0..pages {
            let page = match client.key_changes(&mut request).await {
                // The caller can neither have changed nor undo what its access key does not cover.
                Err(ClientError::AccessDenied { .. }) => return Ok(Self::default()),
                page => page?,
            };
            for event in page.changes {
                let event = ChangedKey::try_from(event)?;
                if events.by_key.contains_key(&event.key) || is_restore(&event) || is_record_of_use(&event, scope) {
                    continue;
                }
                if belongs_to(change, &event) {
                    if event.index < first.index {
                        if is_preparation(change, &event, &start) {
                            continue;
                        }
                        start = event.clone();
                    }
                    keys.insert(event.key);
                } else if event.index > first.index {
                    has_later |= may_be_accident(search, &event, scope);
                }
            }
            reached = request.through_index;
            if reached == 0 || (reached < first.index && page.reached_ms + COMMAND_PAUSE_MS < start_ms) {
                break;
            }
        }
        let path = keys.iter().map(Key::as_str).reduce(common_directory).map(str::to_owned);
        let number = change.number_beginning_at(&start);
        Ok(Self {
            rest: path.map(|path| OtherKeys { keys: keys.len() as u64, path, change: number }),
            may_have_later: checks_later && (has_later || reached >= first.index),
        })
    }
}

/// Returns whether `event` is a part of the line, the step or the command of `change`.
fn belongs_to(change: &Change<'_>, event: &ChangedKey) -> bool {
    let (first, last) = (change.first(), change.last());
    let ancestries = ancestry_of(first).zip(ancestry_of(event));
    match (change.lane, ancestries) {
        _ if first.origin.works_in_bursts && !(first.index..=last.index).contains(&event.index) => false,
        (Lane::Line(_), Some((own, other))) => own.line == other.line,
        (Lane::Step { command: 0, .. }, Some((own, other))) => {
            common_length(&own.processes, &other.processes) > change.depth
        }
        (Lane::Step { .. }, _) if !(first.index..=last.index).contains(&event.index) => false,
        _ => first.origin.command != 0 && first.origin.command == event.origin.command,
    }
}

/// Returns whether `event` is from a job before that of `start`, and only added data. In the line that runs the undo,
/// such a job is a change of its own.
fn is_preparation(change: &Change<'_>, event: &ChangedKey, start: &ChangedKey) -> bool {
    matches!(change.lane, Lane::Line(_)) && change.depth == 1 && begins_job(event, start) && !destroys(event)
}

fn may_be_accident(search: &Search, event: &ChangedKey, scope: &str) -> bool {
    // The log of the calling script is none.
    let ancestries = search.caller.ancestry.as_ref().zip(ancestry_of(event));
    let is_log = is_append(event) && ancestries.is_some_and(|(own, other)| own.processes.starts_with(&other.processes));
    let is_routine = is_log || is_in_own_directory(event, scope) || database_of(&event.key).is_some();
    !is_routine && !search.is_caller(event) && (search.is_near(event) || (search.is_own(event) && destroys(event)))
}
