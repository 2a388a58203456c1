//! Tests of the key-value service's guarantees.

use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use cairn_proto::{Refusal, VALUE_LIMIT_BYTES, wire};

use super::KeyValueManager;
use crate::fakes::refusal;
use crate::state::encode;
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::records::SessionRecord;
use crate::store::{Command, Epoch, MemoryStore};

struct Service {
    store: Arc<MemoryStore>,
    values: KeyValueManager,
    client: SessionId,
}

impl Service {
    async fn new() -> Self {
        let store = Arc::new(MemoryStore::elected());
        let ledger = Ledger::new(store.clone(), Epoch(1));
        let mut command = Command::new();
        command.put_at_index(keys::SESSIONS, encode(&SessionRecord::default()));
        let client = SessionId(ledger.commit(command).await.unwrap());
        Self { store, values: KeyValueManager::new(ledger), client }
    }

    fn id(&self, sequence: u64) -> wire::RequestId {
        wire::RequestId { client: self.client.0, sequence, lowest_unanswered: 1 }
    }

    fn append_request(&self, sequence: u64, suffix: &[u8]) -> wire::AppendValueRequest {
        let suffix = Bytes::copy_from_slice(suffix);
        wire::AppendValueRequest { request: Some(self.id(sequence)), key: "a".to_owned(), suffix }
    }

    fn put_request(&self, sequence: u64, value: &[u8]) -> wire::PutValueRequest {
        let value = Bytes::copy_from_slice(value);
        wire::PutValueRequest { request: Some(self.id(sequence)), key: "a".to_owned(), value }
    }

    async fn get(&self, key: &str) -> Option<Bytes> {
        self.values.get(wire::GetValueRequest { key: key.to_owned() }).await.unwrap().value
    }
}

#[tokio::test]
async fn put_append_and_get_round_trip() {
    let service = Service::new().await;
    assert_eq!(service.get("a").await, None);
    service.values.append(service.append_request(1, b"x")).await.unwrap();
    service.values.append(service.append_request(2, b"y")).await.unwrap();
    assert_eq!(service.get("a").await.unwrap(), "xy");
    service.values.put(service.put_request(3, b"")).await.unwrap();
    assert_eq!(service.get("a").await.unwrap(), "");
    assert_eq!(service.get("b").await, None);
}

#[tokio::test]
async fn retried_append_applies_once() {
    let service = Service::new().await;
    let first = service.values.append(service.append_request(1, b"x")).await.unwrap();
    let again = service.values.append(service.append_request(1, b"x")).await.unwrap();
    assert_eq!(first, again);
    assert_eq!(service.get("a").await.unwrap(), "x");
}

#[tokio::test]
async fn concurrent_appends_all_apply() {
    let service = Arc::new(Service::new().await);
    let mut running = tokio::task::JoinSet::new();
    for sequence in 1..=64 {
        let service = Arc::clone(&service);
        running.spawn(async move { service.values.append(service.append_request(sequence, b"x")).await.map(drop) });
    }
    while let Some(done) = running.join_next().await {
        done.unwrap().unwrap();
    }
    assert_eq!(service.get("a").await.unwrap().len(), 64);
}

#[tokio::test]
async fn put_without_a_session_is_refused() {
    let mut service = Service::new().await;
    service.client = SessionId(99);
    let refused = refusal(service.values.put(service.put_request(1, b"x")).await);
    assert!(matches!(refused, Refusal::SessionExpired { .. }), "{refused}");
    assert_eq!(service.get("a").await, None);
}

#[tokio::test]
async fn refusal_of_an_oversized_value_is_final() {
    let service = Service::new().await;
    let long = vec![b'x'; VALUE_LIMIT_BYTES];
    let refused = refusal(service.values.put(service.put_request(1, &[long.as_slice(), b"x"].concat())).await);
    assert!(matches!(refused, Refusal::ValueTooLong { .. }), "{refused}");
    service.values.put(service.put_request(1, &long[1..])).await.unwrap();
    let refused = refusal(service.values.append(service.append_request(2, b"xy")).await);
    assert!(matches!(refused, Refusal::ValueTooLong { .. }), "{refused}");
    service.values.put(service.put_request(3, b"")).await.unwrap();
    let refused = refusal(service.values.append(service.append_request(2, b"xy")).await);
    assert!(matches!(refused, Refusal::ValueTooLong { .. }), "a late retry must get the stored refusal: {refused}");
    assert_eq!(service.get("a").await.unwrap(), "");
}

#[tokio::test]
async fn invalid_keys_and_ids_are_refused() {
    let service = Service::new().await;
    let empty = wire::PutValueRequest { key: String::new(), ..service.put_request(1, b"x") };
    assert!(matches!(refusal(service.values.put(empty).await), Refusal::InvalidKey { .. }));
    let nameless = wire::PutValueRequest { request: None, ..service.put_request(1, b"x") };
    assert!(matches!(refusal(service.values.put(nameless).await), Refusal::InvalidRequest { .. }));
}

#[tokio::test]
async fn deposed_master_refuses_reads() {
    let service = Service::new().await;
    service.store.depose(Epoch(2));
    let refused = refusal(service.values.get(wire::GetValueRequest { key: "a".to_owned() }).await);
    assert!(matches!(refused, Refusal::NotElected { .. }), "{refused}");
}

#[tokio::test]
async fn master_without_quorum_refuses_reads() {
    let service = Service::new().await;
    service.values.put(service.put_request(1, b"x")).await.unwrap();
    service.store.lose_read_index();
    let refused = refusal(service.values.get(wire::GetValueRequest { key: "a".to_owned() }).await);
    assert!(matches!(refused, Refusal::NotReady { .. }), "{refused}");
}

#[tokio::test]
async fn full_disk_allows_only_shrinking_a_value() {
    let service = Service::new().await;
    service.values.put(service.put_request(1, b"value")).await.unwrap();
    service.store.set_shortage(Some("master-2 is full"));
    let full = Refusal::NoSpace { what: "master-2 is full".to_owned() };
    assert_eq!(refusal(service.values.append(service.append_request(2, b"x")).await), full);
    assert_eq!(refusal(service.values.put(service.put_request(2, b"longer")).await), full);
    let elsewhere = wire::PutValueRequest { key: "b".to_owned(), ..service.put_request(2, b"") };
    assert_eq!(refusal(service.values.put(elsewhere).await), full);
    assert_eq!(service.get("a").await.unwrap(), "value");
    service.values.put(service.put_request(2, b"")).await.unwrap();
    service.store.set_shortage(None);
    service.values.append(service.append_request(3, b"again")).await.unwrap();
    assert_eq!(service.get("a").await.unwrap(), "again");
}

#[tokio::test]
async fn pagination_lists_each_entry_once_within_the_message_limit() {
    let service = Service::new().await;
    let small = (0..1500).map(|number| (format!("p/small-{number:04}"), 1));
    let large = (0..5).map(|number| (format!("p/large-{number}"), VALUE_LIMIT_BYTES));
    let mut expected: Vec<(String, usize)> = small.chain(large).chain([("p/".to_owned(), 0)]).collect();
    let outside = [("p".to_owned(), 1), ("p0".to_owned(), 1)];
    for (sequence, (key, length)) in (1..).zip(expected.iter().chain(&outside)) {
        let request = Some(wire::RequestId { lowest_unanswered: sequence, ..service.id(sequence) });
        let put = wire::PutValueRequest { request, key: key.clone(), value: vec![7; *length].into() };
        service.values.put(put).await.unwrap();
    }
    let mut request = wire::ListValuesRequest { prefix: "p/".to_owned(), start_after: String::new() };
    let mut listed = Vec::new();
    loop {
        let page = service.values.list(request.clone()).await.unwrap();
        assert!(prost::Message::encoded_len(&page) < cairn_proto::MESSAGE_LIMIT_BYTES);
        listed.extend(page.values.into_iter().map(|entry| (entry.key, entry.value.len())));
        if page.continue_after.is_empty() {
            break;
        }
        request.start_after = page.continue_after;
    }
    expected.sort();
    assert_eq!(listed, expected);
    request.start_after = "q".to_owned();
    assert_eq!(service.values.list(request).await.unwrap().values, []);
}
