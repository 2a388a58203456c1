use bytes::Bytes;
use cairn_proto::records::KEY_LIMIT_BYTES;
use cairn_proto::{Refusal, wire};
use prost::Message;

use super::Pattern;
use crate::state::failure::StateError;
use crate::state::keys;
use crate::state::{State, Stored, decode_entry, decode_key};

/// Maximum number of keys in one response.
const KEYS_LIMIT: usize = 10_000;
/// Maximum size of one response, well below the gRPC message limit.
const MAX_RESPONSE_BYTES: usize = 2 << 20;
/// Maximum number of keys scanned for one response, so that a selective pattern does not occupy a thread for long.
const SCAN_LIMIT: usize = 200_000;
/// Number of keys read from the store at a time.
const SCAN_BATCH: usize = 1024;

/// A request to list keys.
#[derive(Debug, Clone)]
pub(crate) struct ListRequest {
    pattern: Pattern,
    start_after: String,
    limit: usize,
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
        Ok(Self { pattern, start_after: request.start_after.clone(), limit })
    }
}

/// Lists one page of matching keys in order. If few keys match, the page may be short or empty and still have a
/// `continue_after` cursor.
pub(crate) fn list(state: &State<'_>, request: &ListRequest) -> Result<wire::ListResponse, StateError> {
    let prefix = [keys::KEYS, request.pattern.literal_prefix().as_bytes()].concat();
    let mut start = prefix.clone();
    if !request.start_after.is_empty() {
        start = start.max(keys::successor(&[keys::KEYS, request.start_after.as_bytes()].concat()).to_vec());
    }
    let mut page = KeyPage { response: wire::ListResponse::default(), last: String::new(), size_bytes: 0, scanned: 0 };
    page.response.applied_index = state.0.applied_index();
    loop {
        let found = state.page(&prefix, &start, SCAN_BATCH)?;
        for (at, stored) in &found {
            if page.is_full(request.limit) {
                page.response.continue_after = page.last;
                return Ok(page.response);
            }
            page.add(at, stored, &request.pattern)?;
        }
        match found.last() {
            Some((last, _)) if found.len() == SCAN_BATCH => start = keys::successor(last).to_vec(),
            _ => return Ok(page.response),
        }
    }
}

struct KeyPage {
    response: wire::ListResponse,
    /// The last key scanned.
    last: String,
    size_bytes: usize,
    scanned: usize,
}

impl KeyPage {
    fn is_full(&self, limit: usize) -> bool {
        self.response.keys.len() >= limit || self.size_bytes >= MAX_RESPONSE_BYTES || self.scanned >= SCAN_LIMIT
    }

    fn add(&mut self, at: &Bytes, stored: &Stored<Bytes>, pattern: &Pattern) -> Result<(), StateError> {
        let key = decode_key(at)?;
        self.scanned += 1;
        if pattern.matches(key) {
            let listed = wire::ListedKey { key: key.to_owned(), entry: Some(decode_entry(at, &stored.record)?) };
            self.size_bytes += listed.encoded_len();
            self.response.keys.push(listed);
        }
        key.clone_into(&mut self.last);
        Ok(())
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
    use cairn_proto::records::{Attributes, Key, KeyEntry};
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
            min_applied_index: 0,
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
