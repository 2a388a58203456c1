//! Lists versions and delete markers. The cost follows the rows shown, not the versions in subdirectories.

use bytes::Bytes;
use cairn_proto::records::{Key, UploadKey, VersionId};
use cairn_proto::wire;
use prost::Message;

use crate::metadata::listing::{PageLimit, check_bounds, subdirectory};
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::{Failure, StateError};
use crate::state::lazy_cursor::LazyCursor;
use crate::state::objects::ObjectVersion;
use crate::state::settings_record::whole_ms;
use crate::state::{State, damaged, decode_key, decode_stamped_entry, keys};

/// Lists one page.
pub(super) fn list_versions(
    state: &State<'_>,
    request: &wire::ListObjectVersionsRequest,
    now: &ClusterTime,
) -> Result<wire::ListObjectVersionsResponse, Failure> {
    let (prefix, mut last) = (request.prefix.as_str(), request.start_after.clone().unwrap_or_default());
    check_bounds(prefix, &last.key)?;
    let directory_of = |key: &str| subdirectory(prefix, key).filter(|_| request.groups_directories).map(str::to_owned);
    let mut walk = VersionWalk::new(*state, request);
    match directory_of(&last.key) {
        Some(directory) => walk.skip_directory(&directory),
        None => walk.skip_through(&last.key, id_at_cursor(state, &last)?),
    }
    let (applied_index, now_ms, confirmed_now_ms) = (state.0.applied_index(), now.date_ms, now.confirmed_date_ms());
    let mut page = wire::ListObjectVersionsResponse { applied_index, now_ms, confirmed_now_ms, ..Default::default() };
    let (limit, mut size_bytes, mut visits) = (PageLimit::new(request.limit), 0, 0);
    while let Some(version) = walk.visit()?.filter(|found| !request.is_exact || found.key.as_str() == prefix) {
        let (key, directory) = (version.key.as_str(), directory_of(version.key.as_str()));
        // The next page starts after the directory, so it must be searched for a key that is not hidden.
        if directory.as_ref() != Some(&last.key)
            && limit.is_reached(page.versions.len() + page.directories.len(), size_bytes, visits)
        {
            page.continue_after = Some(last);
            break;
        }
        visits += 1;
        last = match &directory {
            Some(directory) => wire::VersionCursor { key: directory.clone(), version_id: 0 },
            None => wire::VersionCursor { key: key.to_owned(), version_id: version.id },
        };
        if UploadKey::parse(key).is_some() && !prefix.starts_with(UploadKey::ROOT) {
            continue;
        }
        if let Some(directory) = directory {
            walk.skip_directory(&directory);
            size_bytes += directory.len();
            page.directories.push(directory);
        } else {
            let mut row = version.to_wire(now);
            if request.client_ms != 0 {
                row.version.get_or_insert_default().age_ms = whole_ms(version.age(state, now)?);
            }
            size_bytes += row.encoded_len();
            page.versions.push(row);
        }
    }
    Ok(page)
}

/// Returns the id below which the versions of the cursor's key have yet to be listed.
fn id_at_cursor(state: &State<'_>, cursor: &wire::VersionCursor) -> Result<u64, StateError> {
    if VersionId::from_wire(cursor.version_id) != Some(VersionId::Null) {
        return Ok(cursor.version_id);
    }
    Ok(state.object_head(&cursor.key)?.map_or(0, |head| if head.null_id == 0 { u64::MAX } else { head.null_id }))
}

/// A walk over the records under a prefix, merged with the keys that have none.
struct VersionWalk<'a> {
    records: LazyCursor<'a>,
    entries: Option<LazyCursor<'a>>,
    /// The store keys at which the two cursors continue.
    next_record: Bytes,
    next_entry: Bytes,
}

impl<'a> VersionWalk<'a> {
    fn new(state: State<'a>, request: &wire::ListObjectVersionsRequest) -> Self {
        let prefix = request.prefix.as_str();
        Self {
            records: LazyCursor::new(state, keys::OBJECTS, prefix),
            entries: (!request.only_recorded).then(|| LazyCursor::new(state, keys::KEYS, prefix)),
            next_record: keys::named(keys::OBJECTS, prefix),
            next_entry: keys::named(keys::KEYS, prefix),
        }
    }

    fn skip_to(&mut self, record: Bytes, entry: Bytes) {
        self.next_record = record.max(self.next_record.clone());
        self.next_entry = entry.max(self.next_entry.clone());
    }

    /// Skips everything up to and including the version of `key` with `id`.
    fn skip_through(&mut self, key: &str, id: u64) {
        self.skip_to(keys::successor(&keys::object_version(key, id)), keys::successor(&keys::named(keys::KEYS, key)));
    }

    fn skip_directory(&mut self, directory: &str) {
        let [record, entry] = [keys::OBJECTS, keys::KEYS].map(|table| keys::end_of(&keys::named(table, directory)));
        self.skip_to(record, entry);
    }

    fn visit(&mut self) -> Result<Option<ObjectVersion>, StateError> {
        let record = self.records.at(&self.next_record)?;
        let mut next = record.map(|(at, stored)| ObjectVersion::decode(at, &stored.value)).transpose()?;
        if let Some(entries) = &mut self.entries
            && let Some((at, stored)) = entries.at(&self.next_entry)?
        {
            let key = decode_key(at)?;
            if next.as_ref().is_none_or(|recorded| key < recorded.key.as_str()) {
                let key = Key::try_from(key).map_err(|error| damaged(at, &error))?;
                next = Some(ObjectVersion::unrecorded(key, Some(decode_stamped_entry(at, &stored.value)?)));
            }
        }
        Ok(next.inspect(|version| self.skip_through(version.key.as_str(), version.id)))
    }
}
