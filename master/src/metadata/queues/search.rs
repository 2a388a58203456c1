//! Finds the blobs that a changed placement rule leaves outside their pools.

use bytes::Bytes;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{BlobState, Key, UploadKey};

use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::StateError;
use crate::state::history::Version;
use crate::state::key_rules::KeyRules;
use crate::state::moves::{MoveEdit, Occasion, queues_of_rule};
use crate::state::objects::ObjectVersion;
use crate::state::queues::QueueCounter;
use crate::state::totals::unless_damaged;
use crate::state::{State, Stored, damaged, decode_key, decode_stamped_entry, encode, keys};
use crate::store::StoreSession;

/// The tables of versions. A blob can move from the keys to them at any time, so they are searched last.
const VERSION_TABLES: [&[u8]; 5] =
    [keys::OBJECTS, keys::HISTORY, keys::REFUSED, keys::UNFINISHED, keys::FORMER_UNFINISHED];

/// The progress of the search under one prefix.
#[derive(Clone, PartialEq, Eq, prost::Message)]
struct SearchProgress {
    /// The number of ranges that are done.
    #[prost(uint32, tag = "1")]
    range: u32,
    /// The store key at which the search continues in the next range.
    #[prost(bytes = "bytes", tag = "2")]
    start: Bytes,
    /// Whether the prefix had a rule with `only`, whose versions may have kept renamed files in its pool.
    #[prost(bool, tag = "3")]
    had_border: bool,
}

/// Starts the search under `prefix` again. Call it after the command has changed that prefix's rule and the key rules.
pub(crate) fn request_search(session: &mut StoreSession, prefix: &str) -> Result<(), StateError> {
    KeyRules { queues_moves: true, ..KeyRules::read(&State(session))? }.write(session);
    let (at, before) = (keys::named(keys::MOVE_SEARCHES, prefix), State(session.view()));
    let had_border = before.border_of(&KeyRules::read(&before)?, prefix)?.is_some()
        || before.message::<SearchProgress>(&at)?.is_some_and(|found| found.record.had_border);
    session.put(at, encode(&SearchProgress { had_border, ..SearchProgress::default() }));
    for queue in queues_of_rule(prefix) {
        for counter in [QueueCounter::MovedFiles, QueueCounter::MovedBytes] {
            session.delete(queue.counter(counter));
        }
    }
    Ok(())
}

/// Returns the prefixes whose searches have not ended.
pub(crate) fn searched_prefixes(state: State<'_>) -> Result<Vec<String>, StateError> {
    let mut prefixes = Vec::new();
    state.each(keys::MOVE_SEARCHES, |at, _| prefix_of(at).map(|prefix| prefixes.push(prefix.to_owned())))?;
    Ok(prefixes)
}

fn prefix_of(at: &[u8]) -> Result<&str, StateError> {
    Ok(std::str::from_utf8(&at[keys::MOVE_SEARCHES.len()..]).map_err(|error| damaged(at, &error))?)
}

/// Examines the next `limit` records for the search whose progress is stored `at`.
pub(super) fn plan_search(
    session: &mut StoreSession,
    at: &Bytes,
    time: ClusterTime,
    limit: usize,
) -> Result<(), StateError> {
    let Some(found) = State(session).message::<SearchProgress>(at)? else { return Ok(()) };
    let (SearchProgress { range, start, had_border }, prefix) = (found.record, prefix_of(at)?);
    let (rules, mut ranges) = (KeyRules::read(&State(session))?, vec![keys::named(keys::KEYS, prefix)]);
    let has_border = State(session).border_of(&rules, prefix)?.is_some();
    if has_border || had_border {
        ranges.push(keys::named(keys::KEYS, UploadKey::PARTS));
        ranges.extend(VERSION_TABLES.map(|table| keys::named(table, prefix)));
    }
    let Some(searched) = ranges.get(range as usize) else {
        session.delete(at.clone());
        return Ok(());
    };
    let (page, mut edit) = (State(session.view()).page(searched, &start, limit)?, MoveEdit::new(time));
    for (at, stored) in &page {
        // `fsck` reports a damaged record, which must not stop the search.
        let Some((key, blob)) = unless_damaged(holder_at(at, stored))?.flatten() else { continue };
        if at.starts_with(keys::KEYS) {
            edit.note_key(session, &key, blob, Occasion::Found)?;
        } else if has_border {
            edit.note_version(session, &key, blob, Occasion::Found)?;
        } else if let Some(current) = unless_damaged(current_key(State(session.view()), blob))?.flatten() {
            edit.note_key(session, &current, blob, Occasion::Found)?;
        }
    }
    edit.finish(session);
    let next = match page.get(limit - 1) {
        Some((last, _)) => SearchProgress { range, start: keys::successor(last), had_border },
        None => SearchProgress { range: range + 1, start: Bytes::new(), had_border },
    };
    session.put(at.clone(), encode(&next));
    Ok(())
}

fn current_key(state: State<'_>, blob: BlobId) -> Result<Option<Key>, StateError> {
    let live = state.blob(blob)?.filter(|found| found.record.blob.state == BlobState::Live);
    live.map(|found| state.latest_key_of_blob(&found.record)).transpose()
}

/// Returns the key and the blob of an entry or a version, unless it has no contents.
fn holder_at(at: &[u8], stored: &Stored<Bytes>) -> Result<Option<(Key, BlobId)>, StateError> {
    let (key, entry) = if at.starts_with(keys::KEYS) {
        let key = Key::try_from(decode_key(at)?).map_err(|error| damaged(at, &error))?;
        (key, Some(decode_stamped_entry(at, &stored.record)?))
    } else if at.starts_with(keys::OBJECTS) {
        let version = ObjectVersion::decode(at, &stored.record)?;
        (version.key, version.entry)
    } else {
        let version = Version::decode(at, stored)?;
        (version.key, Some(version.entry))
    };
    Ok(entry.filter(|it| it.entry.size_bytes > 0).map(|it| (key, it.entry.blob)))
}
