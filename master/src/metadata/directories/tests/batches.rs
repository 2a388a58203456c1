//! Renames in batches, with the job driven one command at a time.

use std::time::Duration;

use cairn_proto::records::{Key, StampedEntry, VersioningMode};
use cairn_proto::wire::DirectoryOutcome::Done;
use cairn_proto::{Refusal, RefusalCause, wire};

use super::large::filled;
use super::{DAY, create, ledger, remove, rename, rename_request, send};
use crate::fakes::{KeyClient, refusal};
use crate::metadata::directories::rename_job::plan_pending;
use crate::metadata::watch::WatchRequest;
use crate::state::failure::Failure;
use crate::state::{State, keys};
use crate::store::Command;

/// Enough for three batches.
const FILES: usize = 600;
/// A key of the last batch, before and after the rename.
const LAST: [&str; 2] = ["a/599", "b/599"];

fn request(client: &KeyClient, to: &str) -> wire::RenameDirectoryRequest {
    rename_request(client, "a/", to)
}

/// Leaves the rename of `a/` to the job, although it would fit in one command.
async fn begin(client: &KeyClient, to: &str) -> wire::RenameDirectoryRequest {
    let (ledger, request) = (ledger(client), request(client, to));
    assert!(ledger.transact(|session| plan_pending(&ledger, session, &request, None)).await.unwrap().result);
    request
}

async fn step(client: &KeyClient) -> bool {
    client.world.leader.directories.rename_job().step().await.unwrap()
}

async fn finish(client: &KeyClient) {
    client.world.leader.directories.rename_job().finish().await.unwrap();
}

#[track_caller]
fn assert_waits<T>(result: Result<T, Failure>) {
    assert_eq!(refusal(result).specific_cause(), Some(RefusalCause::Renaming));
}

/// Counts the keys under both names at a log index, and checks that both listings and a lookup agree.
async fn counts(client: &KeyClient, at_index: u64) -> [usize; 2] {
    let (leader, mut counts) = (&client.world.leader, [0; 2]);
    for (count, key) in counts.iter_mut().zip(LAST) {
        let flat = wire::ListRequest { pattern: format!("{}*", &key[..2]), at_index, ..Default::default() };
        *count = leader.blobs.list(flat).await.unwrap().keys.len();
        let tree = wire::ListDirectoryRequest { prefix: key[..2].to_owned(), at_index, ..Default::default() };
        assert_eq!(leader.directories.list(tree).await.unwrap().keys.len(), *count);
        let name = wire::FindNameRequest { marker: format!("{key}/"), at_index, ..Default::default() };
        assert_eq!(leader.directories.find_name(name, true).await.unwrap().file.is_some(), *count > 0);
    }
    counts
}

async fn limit_keys(client: &KeyClient, prefix: &str, keys: usize) {
    client.set_quota(prefix, Some(wire::QuotaLimits { keys: Some(keys as u64), bytes: None })).await;
    client.world.leader.quotas.count().await.unwrap();
}

async fn reserve(client: &KeyClient, key: &str, directory: u64) -> Result<u64, Failure> {
    let (session, key) = (client.world.session().await.0, key.to_owned());
    let request = wire::ReserveKeyRequest { session, key, directory, sequence: 1, ..Default::default() };
    client.world.leader.reservations.reserve(request, None).await.map(|_| session)
}

#[tokio::test(start_paused = true)]
async fn requests_wait_through_elections_and_the_rename_applies_once() {
    let mut client = filled(DAY, FILES, 5).await;
    create(&client, "p/").await;
    let commit = client.written("a/new").await.unwrap();
    let request = begin(&client, "p/b/").await;
    assert_waits(send(&client, request.clone()).await);
    while client.world.count(keys::PENDING_RENAME) > 0 {
        for key in ["a/000", "a/599", "p/b/000", "p/b/599"] {
            assert_waits(client.world.look_up(key).await);
        }
        assert_waits(client.list(0).await);
        assert_waits(client.world.leader.directories.list(wire::ListDirectoryRequest::default()).await);
        assert_waits(
            client.world.leader.blobs.commit(wire::CommitBlobRequest { request: client.id(), ..commit.clone() }).await,
        );
        assert_waits(reserve(&client, "p/b/new", 0).await);
        assert_waits(remove(&client, "p/").await);
        assert_waits(rename(&client, "p/", "q/").await);
        let probe = wire::ListRequest { limit: 1, ..Default::default() };
        assert_ne!(client.world.leader.blobs.list(probe).await.unwrap().continue_after, "");
        create(&client, "p/beside").await;
        client.world.look_up("p/beside").await.unwrap();
        client = client.elect_again().await;
        step(&client).await;
    }
    create(&client, "a/later").await;
    assert_eq!(send(&client, request).await.unwrap(), Done);
    assert_eq!([client.world.count(b"key/a/"), client.world.count(b"key/p/b/")], [1, FILES]);
}

#[tokio::test(start_paused = true)]
async fn every_past_state_has_all_or_nothing_and_the_versions_expire() {
    let client = filled(Duration::from_mins(1), FILES, 5).await;
    begin(&client, "b/").await;
    let before = client.index();
    while step(&client).await {
        assert_eq!(client.fsck().await, []);
    }
    let changes = client.world.leader.history.list_changes(wire::ListChangesRequest::default()).await.unwrap().changes;
    assert!(changes[..3].iter().all(|change| change.index == before + 1));
    for mode in [0o600, 0o400] {
        assert_eq!(counts(&client, before).await, [FILES, 0]);
        for index in before + 1..=client.index() {
            assert_eq!(counts(&client, index).await, [0, FILES]);
        }
        assert_eq!(client.versions(LAST[1]).await.pop().unwrap().since_index, before + 1);
        client.change([KeyClient::chmod(LAST[1], mode)]).await;
    }
    client.pass(Duration::from_mins(2)).await;
    assert_eq!([keys::HISTORY, keys::MOVED, keys::TIMELINE].map(|prefix| client.world.count(prefix)), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn snapshot_between_batches_has_the_whole_rename_also_without_history() {
    let client = filled(Duration::ZERO, FILES, 5).await;
    begin(&client, "b/").await;
    step(&client).await;
    let snapshot = client.snapshot("between").await;
    finish(&client).await;
    assert_eq!(rename(&client, "b/", "a/").await.unwrap(), Done);
    client.settle().await;
    assert_eq!(counts(&client, snapshot).await, [0, FILES]);
    assert_eq!(client.fsck().await, []);
}

#[tokio::test(start_paused = true)]
async fn only_watches_of_the_two_names_must_list_again() {
    let client = filled(DAY, FILES, 5).await;
    let watch = |pattern: &str| {
        let request = wire::WatchRequest { pattern: pattern.to_owned(), ..Default::default() };
        client.world.leader.watchers.admit(WatchRequest::try_from(request).unwrap()).unwrap()
    };
    let (affected, other) = (["", "a/5*", "b*"].map(watch), watch("c*"));
    begin(&client, "b/").await;
    step(&client).await;
    let restarted = watch("");
    finish(&client).await;
    create(&client, "c").await;
    for mut watcher in affected {
        assert!(matches!(refusal(watcher.next().await), Refusal::HistoryLost { .. }));
    }
    for mut watcher in [other, restarted] {
        assert_eq!(watcher.next().await.unwrap().changes.len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn refusals_come_before_the_first_change() {
    let client = filled(DAY, FILES, 5).await;
    let refused = async |to: &str| {
        let request = begin(&client, to).await;
        finish(&client).await;
        assert_eq!([client.world.count(b"key/a/"), client.world.count(keys::HISTORY)], [FILES + 1, 0]);
        refusal(send(&client, request).await)
    };
    let longest = format!("a/{}", "z".repeat(1022));
    create(&client, &longest).await;
    assert!(matches!(refused("longer/").await, Refusal::InvalidKey { .. }));
    limit_keys(&client, "b/59", 9).await;
    assert!(refused("b/").await.is_quota_exceeded());

    let entry = State(ledger(&client).view().unwrap().as_ref()).entry(&Key::try_from(longest).unwrap());
    let mut damage = Command::new();
    damage.delete(keys::blob(entry.unwrap().unwrap().record.blob));
    client.world.tamper(damage).await;
    assert!(refused("c/").await.to_string().contains("cairn fsck"));
}

#[tokio::test(start_paused = true)]
async fn first_batch_charges_the_quotas_for_all_keys() {
    let client = filled(DAY, FILES, 5).await;
    create(&client, "b/").await;
    limit_keys(&client, "b", FILES).await;
    begin(&client, "b/").await;
    step(&client).await;
    assert!(refusal(client.put("beside").await).is_quota_exceeded());
    for prefix in ["a/", "b/5"] {
        limit_keys(&client, prefix, 1).await;
    }
    assert_eq!(client.fsck().await, []);
    finish(&client).await;
    assert_eq!((counts(&client, 0).await, client.fsck().await), ([0, FILES], vec![]));
}

#[tokio::test(start_paused = true)]
async fn end_of_the_session_cancels_a_rename_only_before_its_first_batch() {
    for (steps, expected) in [(0, [FILES, 0]), (1, [0, FILES])] {
        let client = filled(DAY, FILES, 5).await;
        begin(&client, "b/").await;
        for _ in 0..steps {
            step(&client).await;
        }
        client.world.leader.close_session(client.session).await.unwrap();
        finish(&client).await;
        assert_eq!(counts(&client, 0).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn reservation_follows_the_rename_through_an_election() {
    for steps in 0..2 {
        let client = filled(DAY, FILES, 5).await;
        let directory = StampedEntry::try_from(create(&client, "a/z/").await).unwrap().entry.file;
        let session = reserve(&client, "a/z/new", directory).await.unwrap();
        let begun = async { Ok(begin(&client, "b/").await) };
        client.world.leader.reservations.follow_rename("a/", "b/", begun).await.unwrap();
        for _ in 0..steps {
            step(&client).await;
        }
        let client = client.elect_again().await;
        let held = wire::ReportedReservation { key: "a/z/new".to_owned(), sequence: 1, directory, is_granted: true };
        let epoch = client.world.leader.epoch().0;
        let report = wire::ReportReservationsRequest { session, epoch, reservations: vec![held], ..Default::default() };
        client.world.leader.reservations.report(report, None).await.unwrap();
        finish(&client).await;
        assert!(matches!(refusal(reserve(&client, "b/z/new", 0).await), Refusal::KeyExists { .. }));
    }
}

#[tokio::test(start_paused = true)]
async fn batches_need_unreserved_keys() {
    let client = filled(DAY, 4000, 1000).await;
    reserve(&client, &format!("c/{:0998}", 3999), 0).await.unwrap();
    assert_eq!(refusal(send(&client, request(&client, "c/")).await).specific_cause(), Some(RefusalCause::KeyReserved));

    let request = request(&client, "b/");
    assert_eq!(refusal(send(&client, request.clone()).await).specific_cause(), None);
    assert_waits(send(&client, request.clone()).await);
    finish(&client).await;
    assert_eq!((send(&client, request).await.unwrap(), client.world.count(b"key/b/")), (Done, 4000));
}

#[tokio::test(start_paused = true)]
async fn deleted_snapshot_releases_versions_that_ended_in_batches_after_the_next_snapshot() {
    let client = filled(Duration::ZERO, FILES, 5).await;
    client.snapshot("before").await;
    begin(&client, "b/").await;
    step(&client).await;
    client.snapshot("within").await;
    finish(&client).await;
    client.settle().await;
    client.delete_snapshot("before").await;
    client.settle().await;
    assert_eq!(client.world.count(keys::HISTORY), 0);
}

#[tokio::test(start_paused = true)]
async fn batches_add_object_versions_and_charge_them_in_advance() {
    for (mode, kept) in [(VersioningMode::Enabled, FILES), (VersioningMode::Suspended, 0)] {
        let client = filled(Duration::ZERO, FILES, 5).await;
        let ledger = ledger(&client);
        let begin_move = async |from: &str, to: &str| {
            let request = wire::RenameDirectoryRequest { from: from.into(), ..request(&client, to) };
            assert!(ledger.transact(|session| plan_pending(&ledger, session, &request, None)).await.unwrap().result);
            step(&client).await;
            send(&client, request).await
        };
        let assert_usage = || {
            let view = ledger.view().unwrap();
            let state = State(view.as_ref());
            assert_eq!(state.recorded_usage("b/").unwrap(), state.actual_usage("b/").unwrap());
        };
        create(&client, "b/").await;
        rename(&client, "a/", "b/x/").await.unwrap();
        client.set_bucket_setting("b/", mode.into()).await.unwrap();
        create(&client, "b/y/").await;
        assert_eq!(refusal(begin_move("b/", "c/").await).specific_cause(), Some(RefusalCause::BucketHasVersions));
        if kept > 0 {
            limit_keys(&client, "b/", FILES + kept + 1).await;
            assert!(refusal(begin_move("b/x/", "b/y/").await).is_quota_exceeded());
        }
        limit_keys(&client, "b/", FILES + kept + 2).await;
        assert_eq!(begin_move("b/x/", "b/y/").await.unwrap(), Done);
        assert_usage();
        assert_waits(client.set_bucket_setting("b/", VersioningMode::Enabled.into()).await);
        let listing = wire::ListObjectVersionsRequest { only_recorded: true, ..Default::default() };
        assert_waits(client.world.leader.blobs.list_object_versions(listing).await);
        finish(&client).await;
        assert_usage();
        assert_eq!(client.world.count(&keys::named(keys::OBJECTS, "b/x/")), FILES + kept);
        assert_eq!(client.world.count(&keys::named(keys::OBJECT_HEADS, "b/y/")), FILES + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn unfinished_versions_move_in_the_last_batches() {
    const VERSIONS: usize = 300;
    let client = super::with_keys(DAY, &["a/", "a/0"]).await;
    client.set_quota("b/", Some(wire::QuotaLimits { bytes: None, keys: Some(2) })).await;
    client.pass(Duration::ZERO).await;
    for number in 0..VERSIONS {
        let blob = cairn_proto::ids::BlobId::generate();
        let save = wire::CommitBlobRequest {
            request: client.id(),
            key: format!("a/{number}"),
            blob: blob.to_wire(),
            precondition: cairn_proto::records::Precondition::Blob(blob).to_wire(),
            digest: vec![0; 32].into(),
            attributes: Some(wire::Attributes::default()),
            saves_unfinished: true,
            ..Default::default()
        };
        client.world.leader.blobs.commit(save).await.unwrap();
    }
    let counts = || ["a/", "b/"].map(|name| client.world.count(&keys::named(keys::UNFINISHED, name)));
    let list = async || {
        let request = wire::ListDeletedRequest { refused: true, unfinished: true, ..Default::default() };
        client.world.leader.blobs.list_deleted(request, |_| true).await
    };
    begin(&client, "b/").await;
    assert!(step(&client).await && step(&client).await);
    assert!(counts().iter().all(|count| *count > 0), "{:?}", counts());
    assert_waits(list().await);
    assert_eq!(client.fsck().await, []);
    finish(&client).await;
    assert_eq!((counts(), list().await.unwrap().versions.len()), ([0, VERSIONS], VERSIONS));
    assert_eq!(client.fsck().await, []);
}
