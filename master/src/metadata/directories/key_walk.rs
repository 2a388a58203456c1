//! Visits the keys under a prefix in order, in the present or at a log index, and skips subdirectories with one seek.

use cairn_proto::records::{UploadKey, VersionedPoint};

use crate::metadata::listed_entry::ListedEntry;
use crate::state::failure::StateError;
use crate::state::history::{Version, is_current_at};
use crate::state::lazy_cursor::LazyCursor;
use crate::state::objects::PastObjects;
use crate::state::{State, Stored, damaged, decode_key, keys};

/// A key that a walk has visited.
pub(super) struct VisitedKey {
    pub key: String,
    /// The key's entry, or `None` if the key existed only at other times or is hidden.
    pub entry: Option<ListedEntry>,
}

/// A walk over the keys under a prefix.
pub(super) struct KeyWalk<'a> {
    entries: LazyCursor<'a>,
    /// The log index of a past state, and a cursor over the former versions.
    past: Option<(u64, LazyCursor<'a>)>,
    /// The keys of a state of object versions, which needs neither cursor above.
    objects: Option<PastObjects<'a>>,
    /// The next key is the first whose store key does not sort before this.
    position: Vec<u8>,
    /// Whether the keys of uploads have entries. They have no history, so they belong to no past state.
    shows_uploads: bool,
}

impl<'a> KeyWalk<'a> {
    /// Starts at the first key with `prefix`. The caller checks that the state at `at_index` is readable.
    pub(super) fn new(state: State<'a>, prefix: &str, at_index: Option<u64>) -> Self {
        let point = at_index.and_then(VersionedPoint::of_index);
        Self {
            objects: point.map(|point| PastObjects::new(state, prefix, point)),
            entries: LazyCursor::new(state, keys::KEYS, prefix),
            past: at_index.map(|index| (index, LazyCursor::new(state, keys::HISTORY, prefix))),
            position: [keys::KEYS, prefix.as_bytes()].concat(),
            shows_uploads: at_index.is_none() && prefix.starts_with(UploadKey::ROOT),
        }
    }

    /// Skips all keys up to and including `key`.
    pub(super) fn skip_key(&mut self, key: &str) {
        self.skip_to(&keys::successor(key.as_bytes()));
    }

    /// Skips all keys up to and including the last one in `directory`, which must not be empty.
    pub(super) fn skip_directory(&mut self, directory: &str) {
        self.skip_to(&keys::end_of(directory.as_bytes()));
    }

    fn skip_to(&mut self, start: &[u8]) {
        if *start > self.position[keys::KEYS.len()..] {
            self.position = [keys::KEYS, start].concat();
        }
    }

    /// Moves past `key`, which has just been found.
    fn pass(&mut self, key: &str) {
        self.position.truncate(keys::KEYS.len());
        self.position.extend_from_slice(key.as_bytes());
        self.position.push(0);
    }

    /// Visits the next key that exists now or, for a past state, has a former version.
    pub(super) fn visit(&mut self) -> Result<Option<VisitedKey>, StateError> {
        let start = &self.position[keys::KEYS.len()..];
        if let Some(objects) = &mut self.objects {
            let Some((key, object)) = objects.first_from(start)? else { return Ok(None) };
            self.pass(key.as_str());
            let entry = object.version.and_then(|version| version.entry).map(ListedEntry::decoded);
            return Ok(Some(VisitedKey { key: key.to_string(), entry }));
        }
        let current = self.entries.at(&self.position)?;
        let current = current.map(|(at, stored)| decode_key(at).map(|key| (key, at, stored))).transpose()?;
        let former = match &mut self.past {
            Some((_, versions)) => next_former_key(versions, start)?,
            None => None,
        };
        let Some(key) = current.map(|(key, ..)| key).into_iter().chain(former).min().map(str::to_owned) else {
            return Ok(None);
        };
        let index = self.past.as_ref().map_or(u64::MAX, |(index, _)| *index);
        let entry = match (current.filter(|(own, ..)| *own == key), &mut self.past) {
            _ if !self.shows_uploads && UploadKey::parse(&key).is_some() => None,
            (Some((_, at, stored)), _) if is_current_at(at, stored.version, &stored.value, index)? => {
                Some(ListedEntry::Encoded { at: at.clone(), value: stored.value.clone() })
            }
            (_, Some((_, versions))) => former_entry(versions, &key, index)?,
            (_, None) => None,
        };
        self.pass(&key);
        Ok(Some(VisitedKey { key, entry }))
    }
}

/// Returns the first key at or after `position` that has a former version.
fn next_former_key<'a>(versions: &'a mut LazyCursor<'_>, position: &[u8]) -> Result<Option<&'a str>, StateError> {
    // A position that ends in NUL follows a key. The records of that key's versions continue with NUL too.
    let start = [keys::HISTORY, position].concat();
    let start = if position.ends_with(&[0]) { keys::end_of(&start) } else { start.into() };
    let Some((at, _)) = versions.at(&start)? else { return Ok(None) };
    Ok(Some(keys::parse_version(at).ok_or_else(|| damaged(at, &"the record's key names no version"))?.0))
}

/// Returns the entry of the former version of `key` that was current at log `index`.
fn former_entry(versions: &mut LazyCursor<'_>, key: &str, index: u64) -> Result<Option<ListedEntry>, StateError> {
    let found = versions.at(&keys::version(key, index))?.filter(|(at, _)| at.starts_with(&keys::versions(key)));
    let Some((at, stored)) = found else { return Ok(None) };
    let version = Version::decode(at, &Stored { version: stored.version, record: stored.value.clone() })?;
    Ok((index < version.until).then(|| ListedEntry::decoded(version.entry)))
}
