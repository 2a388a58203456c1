//! Finds what the chosen change did outside the place of an undo.

use std::collections::BTreeSet;

use cairn_client::{Client, ClientError};
use cairn_proto::records::{Key, common_directory};
use cairn_report::Reporter;
use serde::Serialize;

use super::change::Change;
use super::events::Events;
use super::reader::Source;
use super::search::Search;

/// Maximum number of pages that are read. A busy user must not delay each undo.
const PAGES_LIMIT: usize = 16;

/// The keys that a change has affected outside the place.
#[derive(Debug, Clone, Serialize)]
pub struct OtherKeys {
    pub keys: u64,
    /// The only key, or the deepest directory that contains all.
    pub path: String,
    /// The number of the whole change.
    pub change: u64,
}

/// Returns the keys under `scope` that the line, the step or the command of `change` has affected outside `place`.
pub(super) async fn find_other_keys(
    client: &Client,
    reporter: &dyn Reporter,
    (search, place): (&Search, &Source),
    change: &Change<'_>,
    scope: &str,
) -> Result<Option<OtherKeys>, ClientError> {
    let whole = Source { name: String::new(), prefix: scope.to_owned(), start: scope.to_owned(), ..place.clone() };
    let is_enough = |events: &mut Events, pages| {
        pages >= PAGES_LIMIT || find_whole(search, events, change).is_some_and(|it| search.is_complete(events, &it))
    };
    let events = match whole.read(client, reporter, &search.owners(), is_enough).await {
        // The caller can neither have changed nor undo what its access key does not cover.
        Err(ClientError::AccessDenied { .. }) => return Ok(None),
        events => events?,
    };
    let Some(whole) = find_whole(search, &events, change) else { return Ok(None) };
    let mut keys: BTreeSet<&str> =
        whole.effects().map(|(event, _)| &event.key).filter(|key| !place.contains(key)).map(Key::as_str).collect();
    // The other end of a move returns with the place.
    change.events.iter().for_each(|event| _ = keys.remove(event.key.as_str()));
    let path = keys.iter().copied().reduce(common_directory).map(str::to_owned);
    Ok(path.map(|path| OtherKeys { keys: keys.len() as u64, path, change: whole.number() }))
}

fn find_whole<'a>(search: &Search, events: &'a Events, part: &Change<'_>) -> Option<Change<'a>> {
    let last = part.last();
    let is_whole = |it: &Change<'_>| it.events.iter().any(|event| (event.index, &event.key) == (last.index, &last.key));
    search.changes(events).into_iter().find(is_whole)
}
