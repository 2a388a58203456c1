use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use cairn_proto::records::{FileKind, KeyEntry, ListedName};
use cairn_proto::{Refusal, wire};
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, any, proptest};

use super::super::list::{find_name, list_directory};
use super::super::marker::Marker;
use super::{DAY, create, ledger, with_keys};
use crate::fakes::{KeyClient, refusal};
use crate::state::{State, encode, keys};
use crate::store::{Command, ReadError, Versioned, View};

/// Names with their entries. A directory has the entry of its marker, if any.
type Listing = BTreeMap<String, Option<wire::KeyEntry>>;

fn all_pages(view: &dyn View, prefix: &str, limit: u32, at_index: u64) -> Listing {
    let mut request = wire::ListDirectoryRequest { prefix: prefix.to_owned(), limit, at_index, ..Default::default() };
    let mut listing = Listing::new();
    loop {
        let page = list_directory(&State(view), &request).unwrap();
        assert!(page.keys.len() + page.directories.len() <= limit as usize);
        check_names(view, &request, &page);
        let directories = page.directories.into_iter().map(|one| (one.prefix, one.marker));
        for (name, entry) in page.keys.into_iter().map(|one| (one.key, one.entry)).chain(directories) {
            assert!(name > request.start_after && listing.insert(name, entry).is_none());
        }
        if page.continue_after.is_empty() {
            return listing;
        }
        request.start_after = page.continue_after;
    }
}

/// Checks that `request` lists the same items as `full` if only the first one has its entry.
fn check_names(view: &dyn View, request: &wire::ListDirectoryRequest, full: &wire::ListDirectoryResponse) {
    let items = |page: &wire::ListDirectoryResponse| {
        let keys = page.keys.iter().map(|one| (&one.key, &one.entry));
        let entries = keys.chain(page.directories.iter().map(|one| (&one.prefix, &one.marker))).map(|(key, entry)| {
            let entry = entry.clone().map(|entry| KeyEntry::try_from(entry).unwrap());
            let fields = entry.map(|entry| (entry.file, entry.size_bytes, entry.attributes.kind()));
            (key.clone(), fields.unwrap_or((0, 0, FileKind::Regular)))
        });
        let names = ListedName::unpack(&page.names.clone().unwrap_or_default()).unwrap().into_iter();
        let names = names.map(|name| (name.key.to_string(), (name.file, name.size_bytes, name.kind)));
        entries.chain(names).collect::<BTreeMap<_, _>>()
    };
    let request = wire::ListDirectoryRequest { names_after: Some(1), ..request.clone() };
    let page = list_directory(&State(view), &request).unwrap();
    assert!(full.names.is_none() && page.keys.len() + page.directories.len() <= 1);
    assert_eq!((items(&page), &page.continue_after), (items(full), &full.continue_after));
}

fn expected(keys: &BTreeMap<String, wire::KeyEntry>, prefix: &str) -> Listing {
    let rests = keys.keys().filter_map(|key| key.strip_prefix(prefix));
    let names = rests.map(|rest| format!("{prefix}{}", rest.split_inclusive('/').next().unwrap_or_default()));
    names.map(|name| (name.clone(), keys.get(&name).cloned())).collect()
}

async fn check_every_state(changes: Vec<(String, bool)>, limit: u32) {
    let (client, mut states) = (with_keys(DAY, &[]).await, Vec::new());
    for (key, is_created) in changes {
        if is_created {
            create(&client, &key).await;
        } else {
            client.change([KeyClient::delete(&key)]).await;
        }
        states.push((client.index(), client.list(0).await.unwrap()));
    }
    states.push((0, client.list(0).await.unwrap()));
    let view = ledger(&client).view().unwrap();
    for (index, keys) in states {
        for prefix in ["", "a", "a/", "/", "a//"] {
            assert_eq!(all_pages(view.as_ref(), prefix, limit, index), expected(&keys, prefix), "{prefix} at {index}");
        }
        for marker in ["a/", "/", "a//"] {
            let found = find_name(&State(view.as_ref()), &Marker::try_from(marker).unwrap(), index, true).unwrap();
            let directory = keys.keys().any(|key| key.starts_with(marker)).then(|| keys.get(marker).cloned());
            assert_eq!(found.directory.map(|found| found.marker), directory);
            assert_eq!(found.file.as_ref(), keys.get(&marker[..marker.len() - 1]));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn listing_and_lookup_equal_the_grouped_keys_of_every_state(
        changes in vec(("[a/]{1,2}[/0\\x01]?", any::<bool>()), 1..40),
        limit in 1_u32..5,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(check_every_state(changes, limit));
    }
}

#[tokio::test(start_paused = true)]
async fn cursor_in_a_subdirectory_skips_all_of_it() {
    let client = with_keys(DAY, &["d/a/1", "d/a/2", "d/b"]).await;
    let list = async |start_after: &str, at_index| {
        let (prefix, start_after) = ("d/".to_owned(), start_after.to_owned());
        let request = wire::ListDirectoryRequest { prefix, start_after, at_index, ..Default::default() };
        client.world.leader.directories.list(request).await.map(|page| (page.directories.len(), page.keys.len()))
    };
    for (after, counts) in [("a/", (1, 1)), ("d/a", (1, 1)), ("d/a/", (0, 1)), ("d/a/1", (0, 1)), ("e", (0, 0))] {
        assert_eq!(list(after, 0).await.unwrap(), counts, "{after}");
    }
    assert!(matches!(refusal(list("a\0", 0).await), Refusal::InvalidKey { .. }));
    assert!(matches!(refusal(list("", 1).await), Refusal::HistoryLost { .. }));
}

/// A view that counts the records that its scans and cursors return.
struct CountingView(Box<dyn View>, AtomicUsize);

impl View for CountingView {
    fn applied_index(&self) -> u64 {
        self.0.applied_index()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError> {
        self.0.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Versioned)>, ReadError> {
        self.0.scan(start, end, limit).inspect(|found| {
            self.1.fetch_add(found.len(), Ordering::Relaxed);
        })
    }
}

#[tokio::test(start_paused = true)]
async fn listing_reads_one_record_for_each_entry_whatever_is_below_it() {
    let client = with_keys(DAY, &[]).await;
    let (ledger, entry) = (ledger(&client), create(&client, "other").await);
    for below in [1, 2000] {
        let mut command = Command::new();
        for number in 0..10 * below {
            command.put([keys::KEYS, format!("d/{}/{number}", number % 10).as_bytes()].concat(), encode(&entry));
        }
        let index = ledger.commit(command).await.unwrap();
        for at_index in [0, index] {
            let view = CountingView(ledger.view().unwrap(), AtomicUsize::new(0));
            assert_eq!(all_pages(&view, "d/", 100, at_index).len(), 10);
            // Each page is requested with entries and with names.
            assert_eq!(view.1.swap(0, Ordering::Relaxed), 2 * 10);
            assert!(find_name(&State(&view), &"d/".try_into().unwrap(), at_index, true).unwrap().directory.is_some());
            assert_eq!(view.1.into_inner(), 1);
        }
    }
}
