//! The listing of changes by key: its completeness, and the cost of origins and of finding a small tree's changes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::security::Requester;
use cairn_proto::{Origin, wire};

use super::changes::list_changes;
use super::key_changes::list_key_changes;
use super::owner_filters::OwnerFilters;
use crate::fakes::KeyClient;
use crate::state::history::{TimelineRecord, backdated};
use crate::state::{State, encode, keys};
use crate::store::{ReadError, Store, Versioned, View};

const DAY: Duration = Duration::from_hours(24);

/// A copy of a state that counts the records read from it.
struct CountingView {
    records: BTreeMap<Bytes, Versioned>,
    applied_index: u64,
    read: AtomicUsize,
}

impl CountingView {
    fn of(client: &KeyClient) -> Self {
        let view = client.world.store.view().unwrap();
        let records = view.scan(&[0], &[u8::MAX], usize::MAX).unwrap().into_iter().collect();
        Self { records, applied_index: view.applied_index(), read: AtomicUsize::new(0) }
    }

    /// Adds the records of a command that creates `key`. Real commands would take minutes.
    fn create(&mut self, key: String, entry: &Bytes) {
        self.applied_index += 1;
        let (version, at) = (self.applied_index, keys::named(keys::KEYS, &key));
        let record = TimelineRecord { creates: true, created: vec![key], ..TimelineRecord::default() };
        self.records.insert(at, Versioned { version, value: entry.clone() });
        self.records.insert(keys::timeline(version), Versioned { version, value: encode(&record) });
    }
}

impl View for CountingView {
    fn applied_index(&self) -> u64 {
        self.applied_index
    }

    fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError> {
        self.read.fetch_add(1, Ordering::Relaxed);
        Ok(self.records.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Versioned)>, ReadError> {
        let rest = self.records.range(Bytes::copy_from_slice(start)..).take_while(|(at, _)| at.as_ref() < end);
        let found: Vec<_> = rest.take(limit).map(|(at, found)| (at.clone(), found.clone())).collect();
        self.read.fetch_add(found.len().max(1), Ordering::Relaxed);
        Ok(found)
    }
}

fn key_changes(view: &dyn View, prefix: &str) -> Vec<wire::ChangedKey> {
    only_page(view, prefix).changes
}

fn only_page(view: &dyn View, prefix: &str) -> wire::ListKeyChangesResponse {
    let (prefix, through_index) = (prefix.into(), u64::MAX);
    let request = wire::ListKeyChangesRequest { prefix, through_index, with_appends: true, ..Default::default() };
    let page = list_key_changes(&State(view), &request, None, &OwnerFilters::default()).unwrap();
    assert_eq!(page.continue_through, 0);
    page
}

#[tokio::test(start_paused = true)]
async fn creation_of_a_recoded_file_is_found_behind_changes_elsewhere() {
    let client = KeyClient::new(DAY).await;
    let entry = encode(&client.put("small/a").await.unwrap());
    let mut view = CountingView::of(&client);
    (0..1000).for_each(|number| view.create(format!("other/{number}"), &entry));
    let stored = view.records.get_mut(&keys::named(keys::KEYS, "small/a")).unwrap();
    *stored = Versioned { version: view.applied_index, value: backdated(stored.value.clone(), stored.version) };
    assert_eq!(key_changes(&view, "small/").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn change_of_each_origin_is_listed_after_thinning() {
    let client = KeyClient::new(DAY).await;
    let entry = encode(&client.put("outside").await.unwrap());
    for (user, commits) in [("app", 5), ("cp", 1), ("app", 45)] {
        let origin = Origin::new(wire::Origin { user: user.to_owned(), ..Default::default() });
        let blobs = client.world.leader.blobs.on_behalf_of(Requester::default().with_origin(origin));
        for _ in 0..commits {
            blobs.commit(client.written("small/db").await.unwrap()).await.unwrap();
        }
    }
    client.pass(Duration::from_mins(11)).await;
    let mut view = CountingView::of(&client);
    for elsewhere in [0, 1000] {
        (0..elsewhere).for_each(|number| view.create(format!("other/{number}"), &entry));
        let changes = key_changes(&view, "small/");
        let thinned = changes.iter().filter(|change| change.thinned() == wire::ThinnedChange::Destructive);
        let users: Vec<_> = thinned.map(|change| change.origin.clone().unwrap().user).collect();
        assert!(users == ["cp", "app"] && changes.len() < 40, "{users:?} in {} changes", changes.len());
    }
}

#[tokio::test(start_paused = true)]
async fn page_has_the_time_of_the_last_dropped_command() {
    let client = KeyClient::new(DAY).await;
    client.put("a").await.unwrap();
    let at_ms = key_changes(&CountingView::of(&client), "")[0].at_ms;
    assert_eq!(only_page(&CountingView::of(&client), "").dropped_ms, None);
    client.pass(2 * DAY).await;
    assert_eq!(only_page(&CountingView::of(&client), "").dropped_ms, Some(at_ms));
}

#[tokio::test(start_paused = true)]
async fn cost_of_finding_a_change_does_not_grow_with_the_changes_elsewhere() {
    let client = KeyClient::new(DAY).await;
    let entry = encode(&client.put("outside").await.unwrap());
    for key in ["small/a", "small/b", "small/b", "small/c"] {
        client.put(key).await.unwrap();
    }
    for change in
        [KeyClient::delete("small/a"), KeyClient::rename("outside", "small/d"), KeyClient::rename("small/c", "c")]
    {
        assert!(client.change([change]).await.is_empty());
    }
    let costs = [10_000, 100_000].map(|elsewhere| {
        let mut view = CountingView::of(&client);
        let expected = key_changes(&view, "small/");
        assert_eq!(expected.len(), 9);
        (0..elsewhere).for_each(|number| view.create(format!("other/{number}"), &entry));
        view.create("small/saved".to_owned(), &entry);
        view.read.store(0, Ordering::Relaxed);
        assert_eq!(key_changes(&view, "small/")[1..], expected);
        let request = wire::ListChangesRequest { prefix: "small/".into(), ..Default::default() };
        let page = list_changes(&State(&view), &request).unwrap();
        assert_eq!((page.changes.len(), page.continue_through), (8, 0));
        view.read.into_inner()
    });
    assert!(costs[0] == costs[1] && costs[0] < 2000, "records read: {costs:?}");
}

#[tokio::test(start_paused = true)]
async fn commands_of_other_users_are_read_only_once() {
    let client = KeyClient::new(DAY).await;
    let entry = encode(&client.put("outside").await.unwrap());
    for (key, user, invoker) in [("d/own", "ann", ""), ("d/sudo", "root", "ann"), ("d/other", "bob", "")] {
        let origin = Origin::new(wire::Origin { user: user.into(), invoker: invoker.into(), ..Default::default() });
        let blobs = client.world.leader.blobs.on_behalf_of(Requester::default().with_origin(origin));
        blobs.commit(client.written(key).await.unwrap()).await.unwrap();
    }
    for prefix in ["", "d/"] {
        let costs = [40 * 256, 400 * 256].map(|others| {
            let (mut view, filters) = (CountingView::of(&client), OwnerFilters::default());
            (0..others).for_each(|number| view.create(format!("d/{number}"), &entry));
            let costs = [(); 2].map(|()| {
                let (owners, through_index, mut keys) = (vec!["ann".to_owned()], view.applied_index, Vec::new());
                let mut request =
                    wire::ListKeyChangesRequest { prefix: prefix.into(), owners, through_index, ..Default::default() };
                while request.through_index != 0 {
                    let page = list_key_changes(&State(&view), &request, None, &filters).unwrap();
                    keys.extend(page.changes.into_iter().map(|change| change.key));
                    request.through_index = page.continue_through;
                }
                assert_eq!(keys, ["d/sudo", "d/own"]);
                view.read.swap(0, Ordering::Relaxed)
            });
            costs[1]
        });
        assert!(costs[0] == costs[1] && costs[0] < 2000, "records read: {costs:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_command_records_all_origins_of_a_batch() {
    let client = KeyClient::new(DAY).await;
    for key in ["a", "b"] {
        client.put(key).await.unwrap();
    }
    let origin = |user: &str| wire::Origin { user: user.to_owned(), ..Default::default() };
    let change =
        |key, origin| wire::NameChange { change: Some(KeyClient::chmod(key, 0o600)), origin, ..Default::default() };
    let changes = vec![change("a", Some(origin(&"b".repeat(1000)))), change("b", None)];
    let (before, by) = (client.index(), Requester::default().with_origin(Origin::new(origin("ann"))));
    let request = wire::ChangeNamesRequest { request: client.id(), changes };
    client.world.leader.blobs.on_behalf_of(by).change_names(request).await.unwrap();
    assert_eq!(client.index(), before + 1);
    let listed = key_changes(&CountingView::of(&client), "");
    let users: Vec<_> = listed.into_iter().map(|change| (change.origin.unwrap().user, change.part)).collect();
    assert_eq!(users, [("b".repeat(64), 1), ("ann".to_owned(), 0), (String::new(), 0), (String::new(), 0)]);
}
