mod unfinished;

use cairn_proto::records::{KEY_LIMIT_BYTES, Key, NamePacker, Pattern, UploadKey, VersionedPoint};
use cairn_proto::wire::VersionEnd;
use cairn_proto::{Refusal, wire};
use prost::Message;

pub(super) use self::unfinished::list_unfinished;
use super::key_scan::{EntryCursor, VersionCursor};
use crate::metadata::listed_entry::{ListedEntry, add_name, lists_names};
use crate::metadata::listing::date_versions;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{Gap, Version, is_current_at};
use crate::state::objects::{PastObject, PastObjects};
use crate::state::{State, keys};

/// Maximum number of keys in one response.
const KEYS_LIMIT: usize = 10_000;
/// Maximum size of one response, well below the gRPC message limit.
const MAX_RESPONSE_BYTES: usize = 2 << 20;
/// Maximum number of keys scanned for one response, so that a selective pattern does not occupy a thread for long.
const SCAN_LIMIT: usize = 200_000;
/// The same for a state of object versions, in which each key takes several reads.
const OBJECT_SCAN_LIMIT: usize = 5000;
/// The key that sorts before all others.
const LOWEST_KEY: &str = "\u{1}";

/// A request to list keys.
#[derive(Debug, Clone)]
pub(crate) struct ListRequest {
    pattern: Pattern,
    start_after: String,
    limit: usize,
    /// The log index of the state to list, or `None` for the present.
    at_index: Option<u64>,
    dates_versions: bool,
    only_with_user_attributes: bool,
    names_after: Option<u32>,
}

impl TryFrom<&wire::ListRequest> for ListRequest {
    type Error = Refusal;

    fn try_from(request: &wire::ListRequest) -> Result<Self, Refusal> {
        let invalid = |why: String| Refusal::InvalidRequest { why };
        let pattern = Pattern::new(&request.pattern).map_err(|error| invalid(format!("invalid pattern: {error}")))?;
        if request.start_after.len() > KEY_LIMIT_BYTES {
            return Err(invalid("start_after exceeds the maximum key length".to_owned()));
        }
        let limit = match usize::try_from(request.limit) {
            Ok(0) | Err(_) => KEYS_LIMIT,
            Ok(limit) => limit.min(KEYS_LIMIT),
        };
        let at_index = Some(request.at_index).filter(|index| *index != 0);
        Ok(Self {
            pattern,
            start_after: request.start_after.clone(),
            limit,
            at_index,
            dates_versions: request.dates_versions,
            only_with_user_attributes: request.only_with_user_attributes,
            // These filters need the entries.
            names_after: request.names_after.filter(|_| !request.only_exposed && !request.only_with_user_attributes),
        })
    }
}

/// Lists one page of matching keys in order. If few keys match, the page may be short or empty and still have a
/// `continue_after` cursor.
pub(crate) fn list(state: &State<'_>, request: &ListRequest) -> Result<wire::ListResponse, Failure> {
    let (applied_index, only_with_user_attributes) = (state.0.applied_index(), request.only_with_user_attributes);
    let empty = wire::ListResponse { only_with_user_attributes, applied_index, ..wire::ListResponse::default() };
    let (prefix, after) = (request.pattern.literal_prefix(), request.start_after.as_str());
    request.at_index.map(|index| state.check_readable(prefix, index)).transpose()?;
    if let Some(point) = request.at_index.and_then(VersionedPoint::of_index) {
        let (keys, continue_after) = list_objects(state, request, point, |key, object| {
            let version = object.version?;
            let mut entry: wire::KeyEntry = version.entry?.into();
            if only_with_user_attributes {
                entry = Some(version.user_attributes.attach_to(entry)).filter(|entry| entry.has_user_attributes)?;
            }
            Some(wire::ListedKey { key: key.to_string(), entry: Some(entry) })
        })?;
        return Ok(wire::ListResponse { keys, continue_after, ..empty });
    }
    // Clients of all releases connect by listing one key. An empty first page keeps them from waiting for a rename.
    if (prefix, after, request.limit) == ("", "", 1)
        && request.at_index.is_none()
        && state.exists(keys::PENDING_RENAME)?
        && !state.exists(&keys::named(keys::KEYS, LOWEST_KEY))?
    {
        return Ok(wire::ListResponse { continue_after: LOWEST_KEY.to_owned(), ..empty });
    }
    let mut entries = EntryCursor::new(*state, prefix, after);
    let mut past = request.at_index.map(|_| VersionCursor::new(*state, prefix, after));
    let index = request.at_index.unwrap_or(u64::MAX);
    let (mut page, mut names) = (Page::new(request), NamePacker::default());
    loop {
        let is_name = lists_names(request.names_after, page.items.len());
        let former = past.as_mut().map(VersionCursor::peek).transpose()?.flatten();
        let Some(key) = page.advance(entries.peek()?.into_iter().chain(former).min()) else { break };
        // Uploads have no history, so they belong to no past state.
        let is_wanted = request.pattern.matches(key) && (request.at_index.is_none() || UploadKey::parse(key).is_none());
        let entry = match (entries.take(key), &mut past) {
            _ if !is_wanted => None,
            (Some((at, stored)), _)
                if is_current_at(&at, stored.version, &stored.record, index).map_err(StateError::from)? =>
            {
                Some(ListedEntry::Encoded { at, value: stored.record })
            }
            (_, Some(versions)) => {
                let found = versions.newest(key, index)?.filter(|version| index < version.until);
                found.map(|found| ListedEntry::decoded(found.entry))
            }
            _ => None,
        };
        if let Some(versions) = &mut past {
            versions.skip(key);
        }
        let Some(entry) = entry else { continue };
        if is_name {
            let size_bytes = add_name(&mut names, key, Some(&entry))?;
            page.count(size_bytes);
        } else {
            let entry = Some(entry.into_entry()?);
            let entry = if only_with_user_attributes { with_user_attributes(state, key, index, entry)? } else { entry };
            let listed = entry.map(|entry| wire::ListedKey { key: key.to_owned(), entry: Some(entry) });
            page.add(listed);
        }
    }
    let (mut keys, continue_after) = page.finish();
    if request.dates_versions && request.at_index.is_none() {
        date_versions(state, prefix, &mut keys)?;
    }
    Ok(wire::ListResponse { keys, continue_after, names: names.finish(), ..empty })
}

/// Returns the `entry` that `key` has at `index` with its extended attributes, or `None` if it has none.
fn with_user_attributes(
    state: &State<'_>,
    key: &str,
    index: u64,
    entry: Option<wire::KeyEntry>,
) -> Result<Option<wire::KeyEntry>, Failure> {
    let Some(entry) = entry.filter(|entry| entry.has_user_attributes) else { return Ok(None) };
    let key = Key::try_from(key).map_err(Refusal::from)?;
    Ok(Some(state.user_attributes_at(&key, index)?.attach_to(entry)))
}

/// Lists one page of the results of `describe` for the matching keys at `point`.
fn list_objects<T: Message>(
    state: &State<'_>,
    request: &ListRequest,
    point: VersionedPoint,
    describe: impl Fn(&Key, PastObject) -> Option<T>,
) -> Result<(Vec<T>, String), StateError> {
    let prefix = request.pattern.literal_prefix();
    let mut objects = PastObjects::new(*state, prefix, point);
    let mut page = Page { scan_limit: OBJECT_SCAN_LIMIT, ..Page::new(request) };
    let mut position = keys::successor(request.start_after.as_bytes()).max(prefix.to_owned().into());
    while let Some((key, object)) = objects.first_from(&position)?
        && page.advance(Some(key.as_str())).is_some()
    {
        position = keys::successor(key.as_str().as_bytes());
        page.add(describe(&key, object).filter(|_| request.pattern.matches(key.as_str())));
    }
    Ok(page.finish())
}

/// Lists one page of the matching keys that were deleted after log index `after_index` and do not exist now, each with
/// its last version. With `all_keys`, lists every key that has a former version.
pub(crate) fn list_deleted(
    state: &State<'_>,
    request: &ListRequest,
    after_index: u64,
    all_keys: bool,
) -> Result<wire::ListDeletedResponse, StateError> {
    let mut versions = VersionCursor::new(*state, request.pattern.literal_prefix(), &request.start_after);
    let mut page = Page::new(request);
    while let Some(key) = page.advance(versions.peek()?) {
        let last = if request.pattern.matches(key) { versions.newest(key, u64::MAX)? } else { None };
        versions.skip(key);
        if let Some(last) = last.filter(|last| last.until > after_index)
            && (all_keys || (last.end == VersionEnd::Deleted && !state.exists(&keys::key(&last.key))?))
        {
            page.add(Some(wire::KeyVersion::from(last)));
        }
    }
    let (versions, continue_after) = page.finish();
    Ok(wire::ListDeletedResponse { versions, continue_after })
}

/// Lists one page of the matching keys that have refused versions, each with the oldest of them.
pub(super) fn list_refused(state: &State<'_>, request: &ListRequest) -> Result<wire::ListDeletedResponse, StateError> {
    let table = keys::REFUSED;
    let prefix = [table, request.pattern.literal_prefix().as_bytes()].concat();
    let after = |key: &str| keys::end_of(&keys::uncommitted_versions(table, key)).to_vec();
    let (mut page, mut start) = (Page::new(request), after(&request.start_after).max(prefix.clone()));
    while let Some((at, stored)) = state.page(&prefix, &start, 1)?.pop() {
        let version = Version::decode(&at, &stored)?;
        let Some(key) = page.advance(Some(version.key.as_str())) else { break };
        start = after(key);
        let listed = request.pattern.matches(key).then(|| wire::KeyVersion::from(version));
        page.add(listed);
    }
    let (versions, continue_after) = page.finish();
    Ok(wire::ListDeletedResponse { versions, continue_after })
}

/// Lists one page of the matching keys whose state at the requested index is no longer known. If `only_key` is not
/// empty, examines that key instead.
pub(crate) fn list_gaps(
    state: &State<'_>,
    request: &wire::ListRequest,
    only_key: &str,
) -> Result<wire::ListGapsResponse, Failure> {
    let (index, request) = (request.at_index, ListRequest::try_from(request)?);
    let prefix = if only_key.is_empty() { request.pattern.literal_prefix() } else { only_key };
    if let Some(point) = VersionedPoint::of_index(index) {
        let gap_of = |key: &Key, object: PastObject| {
            object.gap.map(|cause| wire::KeyGap { key: key.to_string(), cause: cause.into() })
        };
        let (gaps, continue_after) = if only_key.is_empty() {
            state.check_versions_under(prefix)?;
            list_objects(state, &request, point, gap_of)?
        } else {
            let key = Key::try_from(only_key).map_err(Refusal::from)?;
            (gap_of(&key, state.object_at(&key, point)?).into_iter().collect(), String::new())
        };
        return Ok(wire::ListGapsResponse { gaps, continue_after });
    }
    state.check_readable(prefix, index)?;
    let are_recorded = state.are_gaps_recorded(index)?;
    let gap_of = |key: &str| {
        let cause = state.gap_at(key, index, are_recorded)?;
        Ok::<_, StateError>(cause.map(|cause| wire::KeyGap { key: key.to_owned(), cause: cause.into() }))
    };
    if !only_key.is_empty() {
        let gaps = gap_of(only_key)?.into_iter().collect();
        return Ok(wire::ListGapsResponse { gaps, continue_after: String::new() });
    }
    let table = [keys::GAPS, prefix.as_bytes()].concat();
    let first_after = |key: &str| {
        let found = state.page(&table, &keys::end_of(&keys::gaps(key)), 1)?.pop();
        Ok::<_, StateError>(found.map(|(at, _)| Gap::key(&at).map(str::to_owned)).transpose()?)
    };
    let (mut page, mut recorded) = (Page::new(&request), first_after(&request.start_after)?);
    let mut versions = VersionCursor::new(*state, prefix, &request.start_after);
    loop {
        let unrecorded = if are_recorded { None } else { versions.peek()? };
        let Some(key) = page.advance(recorded.as_deref().into_iter().chain(unrecorded).min()) else { break };
        versions.skip(key);
        if recorded.as_deref() == Some(key) {
            recorded = first_after(key)?;
        }
        let gap = if request.pattern.matches(key) { gap_of(key)? } else { None };
        page.add(gap);
    }
    let (gaps, continue_after) = page.finish();
    Ok(wire::ListGapsResponse { gaps, continue_after })
}

/// A page of a listing that is being filled.
struct Page<T> {
    items: Vec<T>,
    /// The number of listed keys, including those that have only a name.
    listed: usize,
    limit: usize,
    /// The last key scanned.
    last: String,
    size_bytes: usize,
    scanned: usize,
    scan_limit: usize,
    has_more: bool,
}

impl<T: Message> Page<T> {
    fn new(request: &ListRequest) -> Self {
        Self {
            items: Vec::new(),
            listed: 0,
            limit: request.limit,
            last: String::new(),
            size_bytes: 0,
            scanned: 0,
            scan_limit: SCAN_LIMIT,
            has_more: false,
        }
    }

    /// Moves on to the key `next` and returns it. Returns `None` if there is none or the page is full.
    fn advance(&mut self, next: Option<&str>) -> Option<&str> {
        let next = next?;
        self.has_more =
            self.listed >= self.limit || self.size_bytes >= MAX_RESPONSE_BYTES || self.scanned >= self.scan_limit;
        if self.has_more {
            return None;
        }
        self.scanned += 1;
        next.clone_into(&mut self.last);
        Some(&self.last)
    }

    fn add(&mut self, item: Option<T>) {
        if let Some(item) = item {
            self.count(item.encoded_len());
            self.items.push(item);
        }
    }

    /// Counts a listed key against the limits.
    const fn count(&mut self, size_bytes: usize) {
        self.listed += 1;
        self.size_bytes += size_bytes;
    }

    /// Returns the items, and the cursor for the next page, which is empty after the last.
    fn finish(self) -> (Vec<T>, String) {
        (self.items, if self.has_more { self.last } else { String::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::{ListRequest, list};
    use crate::fakes::ledger;
    use crate::state::keys;
    use crate::state::ledger::Ledger;
    use crate::state::{State, encode};
    use crate::store::Command;
    use cairn_proto::records::{Attributes, Key, KeyEntry, ListedName};
    use cairn_proto::{ids::BlobId, wire};
    use proptest::prelude::{prop_assert_eq, proptest};

    async fn with_keys(names: impl IntoIterator<Item = String>) -> Ledger {
        let ledger = ledger();
        let mut command = Command::new();
        for name in names {
            let entry = KeyEntry {
                blob: BlobId::generate(),
                serial: 1,
                size_bytes: 0,
                attributes: Attributes::default(),
                file: 1,
                grown_since: 1,
            };
            let key = keys::key(&Key::try_from(name).unwrap());
            command.put(key, encode(&wire::KeyEntry::from(entry)));
        }
        ledger.commit(command).await.unwrap();
        ledger
    }

    fn page(ledger: &Ledger, pattern: &str, start_after: &str, limit: u32) -> wire::ListResponse {
        let request = wire::ListRequest {
            pattern: pattern.to_owned(),
            start_after: start_after.to_owned(),
            limit,
            ..wire::ListRequest::default()
        };
        list(&State(ledger.view().unwrap().as_ref()), &ListRequest::try_from(&request).unwrap()).unwrap()
    }

    fn all_pages(ledger: &Ledger, pattern: &str, limit: u32) -> Vec<String> {
        let (mut keys, mut after) = (Vec::new(), String::new());
        loop {
            let page = page(ledger, pattern, &after, limit);
            assert!(page.keys.len() <= limit as usize);
            keys.extend(page.keys.into_iter().map(|listed| listed.key));
            if page.continue_after.is_empty() {
                return keys;
            }
            assert!(page.continue_after > after, "the cursor must advance");
            after = page.continue_after;
        }
    }

    #[tokio::test]
    async fn pagination_returns_all_keys_in_order() {
        let names: Vec<String> = (0..3000).map(|number| format!("key-{number:05}")).collect();
        let ledger = with_keys(names.iter().rev().cloned()).await;
        for limit in [1024, 1000, 1, 2999, 3000, 10_000] {
            assert_eq!(all_pages(&ledger, "", limit), names, "limit {limit}");
        }
        assert_eq!(page(&ledger, "", "key-02999", 10).keys, []);
        assert_eq!(page(&ledger, "key-0*", "a", 10).keys.len(), 10);
        assert_eq!(page(&ledger, "key-0*", "zzz", 10).keys, []);
    }

    #[tokio::test]
    async fn response_respects_the_size_limit() {
        let names: Vec<String> = (0..4000).map(|number| format!("{number:05}{}", "x".repeat(1000))).collect();
        let ledger = with_keys(names.clone()).await;
        let first = page(&ledger, "", "", 10_000);
        assert!(first.keys.len() < 2200 && !first.continue_after.is_empty());
        assert_eq!(all_pages(&ledger, "", 10_000), names);
    }

    #[tokio::test]
    async fn names_follow_the_requested_entries_within_the_same_limits() {
        let keys: Vec<String> = (0..4000).map(|number| format!("{number:05}{}", "x".repeat(1000))).collect();
        let ledger = with_keys(keys.clone()).await;
        let page = |limit, names_after, only_exposed| {
            let request = wire::ListRequest { limit, names_after, only_exposed, ..Default::default() };
            let page = list(&State(ledger.view().unwrap().as_ref()), &(&request).try_into().unwrap()).unwrap();
            let names = ListedName::unpack(&page.names.unwrap_or_default()).unwrap();
            let listed = page.keys.iter().map(|one| one.key.as_str()).chain(names.iter().map(|one| one.key.as_str()));
            assert!(listed.eq(keys.iter().take_while(|key| **key <= page.continue_after)));
            (page.keys.len(), names.len())
        };
        assert_eq!(page(10, Some(3), false), (3, 7));
        assert_eq!(page(10, Some(11), false), (10, 0));
        assert_eq!(page(10, None, false), (10, 0));
        assert_eq!(page(10, Some(0), true), (10, 0));
        assert!(matches!(page(0, Some(0), false), (0, 2000..2200)));
    }

    #[tokio::test]
    async fn literal_pattern_matches_one_key() {
        let ledger = with_keys(["a", "ab", "b"].map(str::to_owned)).await;
        assert_eq!(all_pages(&ledger, "a", 10), ["a"]);
        assert_eq!(all_pages(&ledger, "a*", 1), ["a", "ab"]);
    }

    proptest! {
        #[test]
        fn paging_equals_filtering(names in proptest::collection::btree_set("[ab/]{1,4}", 0..60), limit in 1u32..9) {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
            let ledger = runtime.block_on(with_keys(names.iter().cloned()));
            let expected: Vec<String> =
                names.iter().filter(|name| name.starts_with("ab") && name.ends_with('b')).cloned().collect();
            let expected: Vec<String> = expected.into_iter().filter(|name| name.len() >= 3).collect();
            prop_assert_eq!(all_pages(&ledger, "ab*b", limit), expected);
        }
    }
}
