//! Renames at the limits, and the jobs that later read their records.

use std::time::Duration;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{ChangeTime, DIRECTORY_RENAME_LIMIT, Key};
use cairn_proto::wire::DirectoryOutcome::Done;
use cairn_proto::{MESSAGE_LIMIT_BYTES, Refusal, wire};
use prost::Message;

use super::{DAY, create, ledger, rename, rename_request, with_keys};
use crate::fakes::{KeyClient, refusal};
use crate::metadata::blobs::KeyChanges;
use crate::metadata::directories::rename::DirectoryRename;
use crate::metadata::watch::WatchRequest;
use crate::state::failure::Failure;
use crate::state::{State, encode, keys};
use crate::store::{Command, StoreSession};

/// Fills `a/` with `count` empty files whose keys have `key_bytes` bytes. One command is faster than a commit each.
pub(super) async fn filled(period: Duration, count: usize, key_bytes: usize) -> KeyClient {
    let client = with_keys(period, &[]).await;
    let name = |number: usize| format!("a/{number:0width$}", width = key_bytes - 2);
    let (ledger, entry) = (ledger(&client), create(&client, &name(0)).await);
    let blob = State(ledger.view().unwrap().as_ref()).blob(BlobId::from_wire(&entry.blob).unwrap()).unwrap();
    let (blob, mut command) = (wire::Blob::from(&blob.unwrap().record), Command::new());
    for (file, key) in (entry.serial + 1..).zip((1..count).map(name)) {
        let id = BlobId::generate();
        let entry = wire::KeyEntry { blob: id.to_wire(), file, ..entry.clone() };
        command.put(keys::key(&Key::try_from(key.as_str()).unwrap()), encode(&entry));
        command.put(keys::blob(id), encode(&wire::Blob { id: id.to_wire(), key, ..blob.clone() }));
    }
    client.world.tamper(command).await;
    client
}

#[tokio::test(start_paused = true)]
#[ignore = "extends every_past_state_has_all_or_nothing_and_the_versions_expire"]
async fn largest_rename_with_long_paths_is_watched_checked_and_expired() {
    let client = filled(Duration::from_mins(1), DIRECTORY_RENAME_LIMIT, 200).await;
    let watch = |joins_parts| {
        let request = WatchRequest::try_from(wire::WatchRequest { joins_parts, ..Default::default() }).unwrap();
        client.world.leader.watchers.admit(request).unwrap()
    };
    let (mut joining, mut older) = (watch(true), watch(false));
    assert_eq!(rename(&client, "a/", "b/").await.unwrap(), Done);
    assert!(matches!(refusal(older.next().await), Refusal::HistoryLost { .. }));
    let mut changes = 0;
    loop {
        let part = joining.next().await.unwrap();
        assert!(part.encoded_len() <= MESSAGE_LIMIT_BYTES);
        changes += part.changes.len();
        if !part.continues {
            assert_eq!((changes, part.applied_index), (2 * DIRECTORY_RENAME_LIMIT, client.index()));
            break;
        }
    }
    assert_eq!(client.fsck().await, []);

    let counts = || [keys::HISTORY, keys::MOVED, b"key/b/"].map(|prefix| client.world.count(prefix));
    assert_eq!(counts(), [DIRECTORY_RENAME_LIMIT; 3]);
    let index = client.index();
    client.pass(Duration::from_mins(2)).await;
    assert_eq!((counts(), client.world.count(keys::TIMELINE)), ([0, 0, DIRECTORY_RENAME_LIMIT], 0));
    assert!(client.index() > index + 10, "expiry needs many small commands");
}

#[tokio::test(start_paused = true)]
async fn plan_of_a_rename_stops_at_its_size_limit() {
    const LIMIT_BYTES: usize = 1 << 20;
    // The keys themselves fit. Their history, their queued files, or the conditions on those do not.
    for (period, pattern) in [(DAY, "c/*"), (Duration::ZERO, "b/*"), (Duration::ZERO, "a/*")] {
        let client = filled(period, 400, 1000).await;
        for number in 0..8 {
            let (name, pattern) = (number.to_string(), pattern.to_owned());
            let queue = Some(wire::Queue { name, pattern, attempts: 1, ..Default::default() });
            let request = wire::CreateQueueRequest { request: client.id(), queue, adds_existing: false };
            client.world.leader.queues.create(request).await.unwrap();
        }
        let rename = DirectoryRename::try_from(&rename_request(&client, "a/", "b/")).unwrap();
        let mut session = StoreSession::new(ledger(&client).view().unwrap());
        let planned = KeyChanges::collect(&mut session, &client.world.leader.context.clock, |session, key_changes| {
            key_changes.limit_size(LIMIT_BYTES);
            rename.plan(session, ChangeTime(1), key_changes)
        });
        assert!(matches!(planned, Err(Failure::TooLarge)), "{pattern}: {planned:?}");
        assert!(session.written_bytes() < LIMIT_BYTES * 3 / 2, "{pattern}: {}", session.written_bytes());
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "extends batches_need_unreserved_keys"]
async fn file_index_does_not_count_against_the_size_of_a_rename() {
    let client = filled(Duration::ZERO, DIRECTORY_RENAME_LIMIT, 100).await;
    assert_eq!(rename(&client, "a/", &"long/".repeat(184)).await.unwrap(), Done);
    assert_eq!(client.world.count(keys::FILES), DIRECTORY_RENAME_LIMIT);
}

#[tokio::test(start_paused = true)]
#[ignore = "extends every_past_state_has_all_or_nothing_and_the_versions_expire"]
async fn keys_that_are_renamed_often_are_thinned_and_expire() {
    let client = filled(Duration::from_mins(15), 20, 1000).await;
    for _ in 0..40 {
        assert_eq!([rename(&client, "a/", "b/").await.unwrap(), rename(&client, "b/", "a/").await.unwrap()], [Done; 2]);
    }
    client.pass(Duration::from_mins(11)).await;
    assert!(client.world.count(keys::HISTORY) < 80 * 20);
    assert_eq!(client.fsck().await, []);
    client.pass(Duration::from_mins(6)).await;
    assert_eq!([keys::HISTORY, keys::MOVED, keys::TIMELINE].map(|prefix| client.world.count(prefix)), [0; 3]);
}
