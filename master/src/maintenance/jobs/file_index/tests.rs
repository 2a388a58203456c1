use std::collections::HashSet;
use std::time::Duration;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{Key, KeyEntry, Precondition};
use cairn_proto::wire::{self, FsckProblemKind};

use crate::fakes::KeyClient;
use crate::maintenance::jobs::LinkCleanup;
use crate::maintenance::jobs::walk::RECORDS_PER_COMMAND;
use crate::metadata::access::may_read_blob;
use crate::state::derived::Derived;
use crate::state::file_numbers::claim_file_number;
use crate::state::job::Job;
use crate::state::{State, encode, keys};
use crate::store::{Command, Operation, Store, StoreSession};

const DAY: Duration = Duration::from_hours(24);

fn read<T>(client: &KeyClient, read: impl FnOnce(State<'_>) -> T) -> T {
    read(State(client.world.store.view().unwrap().as_ref()))
}

fn file_of(entry: wire::KeyEntry) -> u64 {
    KeyEntry::try_from(entry).unwrap().file
}

fn key_of(client: &KeyClient, file: u64) -> Option<String> {
    read(client, |state| state.key_of_file(file).unwrap().map(|(key, _)| key.to_string()))
}

fn is_complete(client: &KeyClient) -> bool {
    read(client, |state| Derived::FileIndex.is_complete(&state).unwrap())
}

async fn build(client: &KeyClient) {
    client.world.leader.file_index.round().await.unwrap();
    LinkCleanup::new(client.world.leader.context.ledger.clone()).work().await.unwrap();
}

async fn rename(client: &KeyClient, from: &str, to: &str) {
    assert!(client.change([KeyClient::rename(from, to)]).await.is_empty());
}

/// Moves a file and sets its number as an older master would, which knows neither the index nor the blob's number.
async fn move_unindexed(client: &KeyClient, from: &str, to: &str, file: u64) {
    let (found, mut command) = (client.world.look_up(from).await.unwrap(), Command::new());
    let (entry, blob) = (wire::KeyEntry { file, ..found.entry.unwrap() }, found.blob.unwrap());
    command.delete(keys::key(&Key::try_from(from).unwrap()));
    command.put(keys::key(&Key::try_from(to).unwrap()), encode(&entry));
    command.put(keys::blob(BlobId::from_wire(&blob.id).unwrap()), encode(&blob));
    client.world.store.commit(client.world.leader.epoch(), command).await.unwrap();
}

/// Creates `key` with a claim to the number `file`, and returns the number that it gets.
async fn claim(client: &KeyClient, key: &str, file: u64) -> u64 {
    let request = wire::CommitBlobRequest { file, ..client.written(key).await.unwrap() };
    file_of(client.world.leader.blobs.commit(request).await.unwrap().entry.unwrap())
}

#[tokio::test(start_paused = true)]
async fn number_can_be_used_once_by_its_session_also_after_an_election() {
    let client = KeyClient::new(Duration::ZERO).await;
    let other = client.world.session().await;
    let foreign = client.world.open(other, 1, "x", false).await.unwrap().file;
    let (index, mut own) = (client.index(), Vec::new());
    for sequence in 1000..1100 {
        own.push(client.world.open(client.session, sequence, "x", false).await.unwrap().file);
    }
    assert_eq!(client.index(), index + 1, "only a new range is logged");
    let client = client.elect_again().await;
    assert_ne!(claim(&client, "foreign", foreign).await, foreign);
    assert_ne!(claim(&client, "invented", u64::MAX).await, u64::MAX);
    client.world.leader.close_session(other).await.unwrap();
    for file in [own[0], own[1], own[99]] {
        assert_eq!(claim(&client, "first", file).await, file);
        assert_ne!(claim(&client, &format!("twin-{file}"), file).await, file);
        client.change([KeyClient::delete("first")]).await;
        client.settle().await;
        assert_eq!(read(&client, |state| state.latest_key_of_file(file).unwrap()), None);
        assert_ne!(claim(&client, &format!("heir-{file}"), file).await, file);
    }
}

#[tokio::test(start_paused = true)]
async fn oldest_numbers_lapse_and_their_lists_end_with_their_session() {
    let mut client = KeyClient::new(Duration::ZERO).await;
    let oldest = client.world.open(client.session, 999, "x", false).await.unwrap().file;
    for sequence in 1000..1020 {
        let file = client.world.open(client.session, sequence, "x", false).await.unwrap().file;
        assert_eq!(claim(&client, &file.to_string(), file).await, file);
        client = client.elect_again().await;
    }
    assert_eq!(client.world.count(keys::USED_NUMBERS), 16);
    assert_ne!(claim(&client, "late", oldest).await, oldest);
    client.world.leader.close_session(client.session).await.unwrap();
    client.session = client.world.session().await;
    client.settle().await;
    assert_eq!(client.world.count(keys::USED_NUMBERS), 0);
}

#[tokio::test(start_paused = true)]
async fn claim_uses_only_operations_of_state_format_1() {
    let client = KeyClient::new(Duration::ZERO).await;
    let file = client.world.open(client.session, 1, "x", false).await.unwrap().file;
    let mut session = StoreSession::new(client.world.store.view().unwrap());
    assert!(claim_file_number(&mut session, client.session, file).unwrap());
    assert!(matches!(session.into_command().operations(), [Operation::If { .. }, Operation::Append { .. }]));
}

#[tokio::test(start_paused = true)]
async fn restored_file_does_not_take_the_number_of_the_renamed_one() {
    let client = KeyClient::new(DAY).await;
    let (file, index) = (file_of(client.put("a").await.unwrap()), client.index());
    rename(&client, "a", "b").await;
    let restored = file_of(client.restore("a", index, Precondition::Absent).await.unwrap());
    assert_eq!([file, restored].map(|file| key_of(&client, file).unwrap()), ["b", "a"]);
    assert_eq!(client.versions("a").await[1].renamed_to, "b");
}

#[tokio::test(start_paused = true)]
async fn index_is_built_again_after_the_term_of_an_older_master() {
    let (client, mut files) = (KeyClient::new(Duration::ZERO).await, Vec::new());
    for number in 0..=RECORDS_PER_COMMAND {
        files.push(file_of(client.put(&format!("old/{number}")).await.unwrap()));
    }
    build(&client).await;
    let client = client.elect_again().await;
    assert!(is_complete(&client));
    for (number, file) in files.iter().enumerate() {
        move_unindexed(&client, &format!("old/{number}"), &format!("new/{number}"), *file).await;
    }
    let client = client.elect_again().await;
    assert!(!is_complete(&client));
    tokio::join!(build(&client), rename(&client, "new/99", "a"));
    assert!(is_complete(&client));
    assert_eq!([0, 99].map(|number| key_of(&client, files[number]).unwrap()), ["new/0", "a"]);
    assert_eq!((client.fsck().await, client.world.count(keys::FILES)), (Vec::new(), files.len()));
}

#[tokio::test(start_paused = true)]
async fn keys_that_share_a_number_are_reported_and_all_get_new_ones() {
    let client = KeyClient::new(DAY).await;
    build(&client).await;
    let shared = file_of(client.put("b").await.unwrap());
    for twin in ["a", "c"] {
        client.put("new").await.unwrap();
        move_unindexed(&client, "new", twin, shared).await;
    }
    let kinds: Vec<_> = client.fsck().await.iter().map(wire::FsckProblem::kind).collect();
    assert_eq!(kinds, [FsckProblemKind::WrongFileNumber; 2]);
    client.world.leader.file_index.request_check();
    build(&client).await;
    let numbers: HashSet<u64> = client.list(0).await.unwrap().into_values().map(file_of).collect();
    assert!(numbers.len() == 3 && !numbers.contains(&shared), "{numbers:?}");
    assert_eq!(client.fsck().await, []);
}

#[tokio::test(start_paused = true)]
async fn blob_is_readable_under_its_current_key_and_the_keys_of_its_versions() {
    let client = KeyClient::new(DAY).await;
    let readers = |entry: &wire::KeyEntry| {
        read(&client, |state| {
            let record = state.blob(BlobId::from_wire(&entry.blob).unwrap()).unwrap().unwrap().record;
            let grant = |prefix: &str| wire::Grant { prefix: prefix.to_owned(), read: true, ..wire::Grant::default() };
            ["a", "b", "c"].map(|prefix| may_read_blob(&state, &[grant(prefix)], &record).unwrap())
        })
    };
    let (draft, last) = (client.put("a").await.unwrap(), client.put("a").await.unwrap());
    rename(&client, "a", "b").await;
    assert_eq!((readers(&draft), readers(&last)), ([true, false, false], [true, true, false]));
    client.purge("a").await;
    assert_eq!((readers(&draft), readers(&last)), ([false; 3], [false, true, false]));
    client.change([KeyClient::delete("b")]).await;
    assert_eq!(readers(&last), [false, true, false]);
}

#[tokio::test(start_paused = true)]
async fn purge_finds_earlier_names_although_the_versions_between_were_thinned() {
    for between in ["", "staged"] {
        let client = KeyClient::new(DAY).await;
        for save in 0..60 {
            let mut key = format!("tmp{save}");
            client.put(&key).await.unwrap();
            if !between.is_empty() {
                rename(&client, &key, between).await;
                between.clone_into(&mut key);
            }
            client.put(&key).await.unwrap();
            rename(&client, &key, "doc").await;
        }
        client.pass(Duration::from_mins(11)).await;
        assert!(client.versions("doc").await.len() < 60);
        build(&client).await;
        client.purge("doc").await;
        assert_eq!(client.world.count(keys::HISTORY), 0);
        // Each round deletes one link of a chain.
        for _ in 0..2 {
            build(&client).await;
        }
        assert_eq!((client.world.count(keys::FORMER_KEYS), client.fsck().await), (0, Vec::new()));
    }
}

#[tokio::test(start_paused = true)]
async fn purge_finds_names_from_one_batch_and_those_that_a_snapshot_held() {
    let client = KeyClient::new(DAY).await;
    for key in ["one", "two"] {
        client.put(key).await.unwrap();
    }
    client.snapshot("kept").await;
    client.change([KeyClient::rename("one", "doc"), KeyClient::rename("two", "doc")]).await;
    assert_eq!(client.purge("doc").await.held_versions, 2);
    client.delete_snapshot("kept").await;
    assert_eq!((client.purge("doc").await.dropped_versions, client.world.count(keys::HISTORY)), (2, 0));
}
