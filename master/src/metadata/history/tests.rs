use std::time::Duration;

use cairn_proto::ids::BlobId;
use cairn_proto::records::Precondition;
use cairn_proto::wire::resolve_point_request::Point;
use cairn_proto::wire::{FsckProblemKind, VersionEnd};
use cairn_proto::{Refusal, wire};

use crate::cluster::cluster_settings::{current, initialize_settings};
use crate::fakes::{FILE_BYTES, KeyClient, elected_store, refusal};
use crate::metadata::blobs::CommitPermissions;
use crate::state::ledger::Ledger;
use crate::state::{State, keys};
use crate::store::{Command, Epoch, Store};

const DAY: Duration = Duration::from_hours(24);
const SECOND: Duration = Duration::from_secs(1);

async fn resolve(client: &KeyClient, point: Point) -> u64 {
    let request = wire::ResolvePointRequest { point: Some(point), ..Default::default() };
    client.world.leader.history.resolve(request).await.unwrap().index
}

async fn deleted(client: &KeyClient, after_index: u64) -> Vec<String> {
    let request = wire::ListDeletedRequest { after_index, ..Default::default() };
    client
        .world
        .leader
        .blobs
        .list_deleted(request, |_| false)
        .await
        .unwrap()
        .versions
        .into_iter()
        .map(|one| one.key)
        .collect()
}

fn blob_of(entry: &wire::KeyEntry) -> BlobId {
    BlobId::from_wire(&entry.blob).unwrap()
}

#[tokio::test(start_paused = true)]
async fn time_selects_the_keys_of_that_moment() {
    let client = KeyClient::new(DAY).await;
    client.put("a").await.unwrap();
    let (before, at_ms) = (client.list(0).await.unwrap(), client.now_ms());
    client.pass(SECOND).await;
    client.put("b").await.unwrap();
    client.change([KeyClient::delete("a")]).await;
    for point in [Point::AtMs(at_ms), Point::AgoMs(1)] {
        assert_eq!(client.list(resolve(&client, point).await).await.unwrap(), before);
    }
    assert_eq!(resolve(&client, Point::AgoMs(5000)).await, 0, "the history began later");
}

#[tokio::test(start_paused = true)]
async fn only_keys_that_were_deleted_and_stay_absent_are_listed_as_deleted() {
    let client = KeyClient::new(DAY).await;
    for key in ["early", "late", "recreated", "renamed"] {
        client.put(key).await.unwrap();
    }
    client.change([KeyClient::delete("early")]).await;
    let between = client.index();
    client.change([KeyClient::delete("late"), KeyClient::delete("recreated"), KeyClient::rename("renamed", "z")]).await;
    client.put("recreated").await.unwrap();
    assert_eq!(deleted(&client, 0).await, ["early", "late"]);
    assert_eq!(deleted(&client, between).await, ["late"]);
    assert_eq!(client.versions("renamed").await[0].end(), VersionEnd::Renamed);
}

#[tokio::test(start_paused = true)]
async fn restored_file_shares_the_data_and_outlives_its_history() {
    let client = KeyClient::new(Duration::from_mins(1)).await;
    client.put("a").await.unwrap();
    client.change([KeyClient::chmod("a", 0o600)]).await;
    let (old, at_index) = (client.list(0).await.unwrap().remove("a").unwrap(), client.index());
    client.change([KeyClient::rename("a", "b")]).await;
    let restored = client.restore("a", at_index, Precondition::Absent).await.unwrap();
    assert_eq!((restored.attributes, restored.size_bytes), (old.attributes, old.size_bytes));
    assert!(restored.serial > old.serial, "the renamed file keeps the old blob and file number");
    assert!(matches!(refusal(client.restore("a", at_index, Precondition::Absent).await), Refusal::KeyExists { .. }));
    client.change([KeyClient::delete("b")]).await;
    client.pass(Duration::from_mins(2)).await;
    client.settle().await;
    assert_eq!([keys::HISTORY, keys::BLOBS, keys::SEGMENTS].map(|prefix| client.world.count(prefix)), [0, 1, 1]);
    assert_eq!(client.fsck().await, []);
}

#[tokio::test(start_paused = true)]
async fn worm_allows_undeleting_but_not_reverting() {
    let client = KeyClient::new(DAY).await;
    client.put("a").await.unwrap();
    let at_index = client.index();
    let change =
        Some(wire::ClusterSettings { overwrite: Some(wire::OverwritePolicy::Worm.into()), ..Default::default() });
    client
        .world
        .leader
        .cluster_settings
        .change(wire::ChangeSettingsRequest { request: client.id(), change, is_confirmed: false })
        .await
        .unwrap();
    client.change([KeyClient::delete("a")]).await;
    let restored = client.restore("a", at_index, Precondition::Absent).await.unwrap();
    for precondition in [Precondition::None, Precondition::Blob(blob_of(&restored))] {
        assert!(matches!(refusal(client.restore("a", at_index, precondition).await), Refusal::KeyExists { .. }));
    }
}

#[tokio::test(start_paused = true)]
async fn purge_follows_renames_and_spares_what_a_snapshot_holds() {
    let client = KeyClient::new(DAY).await;
    client.put("secret").await.unwrap();
    client.snapshot("before").await;
    client.put(".tmp").await.unwrap();
    client.change([KeyClient::chmod(".tmp", 0o600)]).await;
    client.change([KeyClient::rename(".tmp", "secret")]).await;
    let purged = client.purge("secret").await;
    assert_eq!((purged.deleted, purged.dropped_versions, purged.held_versions), (true, 3, 1));
    assert_eq!((purged.snapshots, purged.renamed_blobs), (vec!["before".to_owned()], 0));
    assert_eq!(client.versions(".tmp").await, []);
    client.settle().await;
    assert_eq!(client.world.count(keys::SEGMENTS), 1);
    client.delete_snapshot("before").await;
    assert_eq!(client.purge("secret").await.dropped_versions, 1);
    client.settle().await;
    assert_eq!([keys::SEGMENTS, keys::MOVED].map(|prefix| client.world.count(prefix)), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn snapshot_works_with_the_history_off_and_keeps_only_its_own_versions() {
    let client = KeyClient::new(Duration::ZERO).await;
    client.put("a").await.unwrap();
    let (before, index) = (client.list(0).await.unwrap(), client.snapshot("one").await);
    for _ in 0..3 {
        client.put("a").await.unwrap();
    }
    client.settle().await;
    assert_eq!(resolve(&client, Point::Snapshot("one".to_owned())).await, index);
    assert_eq!(client.list(index).await.unwrap(), before);
    assert!(matches!(refusal(client.list(index + 1).await), Refusal::HistoryLost { .. }));
    assert_eq!(client.world.count(keys::SEGMENTS), 2);
    let history = client.world.leader.status().await.unwrap().history.unwrap();
    assert_eq!((history.held_bytes, history.reclaimable_bytes, history.oldest_ms), (FILE_BYTES, 0, None));
    client.delete_snapshot("one").await;
    client.settle().await;
    assert_eq!([keys::SEGMENTS, keys::TIMELINE].map(|prefix| client.world.count(prefix)), [1, 0]);
}

#[tokio::test(start_paused = true)]
async fn temporary_snapshot_holds_only_its_prefix_and_ends_with_its_session() {
    let client = KeyClient::new(Duration::ZERO).await;
    let holder = client.world.session().await;
    for key in ["in/a", "out/a"] {
        client.put(key).await.unwrap();
    }
    let request = Some(wire::RequestId { client: holder.0, sequence: 1, lowest_unanswered: 1 });
    let request = wire::CreateSnapshotRequest { request, prefix: "in/".to_owned(), ..Default::default() };
    let index = client.world.leader.history.create_snapshot(request).await.unwrap().applied_index;
    client.change([KeyClient::delete("in/a"), KeyClient::delete("out/a")]).await;
    client.put("later").await.unwrap();
    client.pass(SECOND).await;
    assert_eq!(client.world.count(keys::HISTORY), 1);
    assert!(matches!(refusal(client.list(index).await), Refusal::HistoryLost { .. }), "other keys are incomplete");
    client.world.leader.close_session(holder).await.unwrap();
    client.pass(SECOND).await;
    assert_eq!([keys::HISTORY, keys::SNAPSHOTS].map(|prefix| client.world.count(prefix)), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn status_counts_only_data_that_no_live_file_uses() {
    let client = KeyClient::new(DAY).await;
    for key in ["deleted", "renamed", "restored"] {
        client.put(key).await.unwrap();
    }
    let at_index = client.index();
    client
        .change([KeyClient::delete("deleted"), KeyClient::delete("restored"), KeyClient::rename("renamed", "b")])
        .await;
    client.restore("restored", at_index, Precondition::Absent).await.unwrap();
    let history = client.world.leader.status().await.unwrap().history.unwrap();
    assert_eq!((history.versions, history.held_bytes, history.reclaimable_bytes), (3, FILE_BYTES, FILE_BYTES));
}

#[tokio::test(start_paused = true)]
async fn fsck_reports_a_missing_version_and_a_missing_timeline_record() {
    let client = KeyClient::new(DAY).await;
    for key in ["a", "a", "b", "b"] {
        client.put(key).await.unwrap();
    }
    let (a, b) = (client.versions("a").await.remove(1), client.versions("b").await.remove(1));
    let mut command = Command::new();
    command.delete(keys::version("a", a.since_index)).delete(keys::timeline(b.until_index));
    client.world.store.commit(Epoch(1), command).await.unwrap();
    let kinds: Vec<_> = client.fsck().await.iter().map(wire::FsckProblem::kind).collect();
    assert_eq!(kinds, [FsckProblemKind::WrongHistory; 2]);
}

#[tokio::test(start_paused = true)]
async fn writer_that_started_before_a_recoding_can_commit() {
    let client = KeyClient::new(Duration::ZERO).await;
    let (blobs, old) = (&client.world.leader.blobs, client.put("a").await.unwrap());
    let precondition = Precondition::Blob(blob_of(&old)).to_wire();
    let based_on_old = async |recodes| {
        let request = client.written("a").await.unwrap();
        blobs.commit(wire::CommitBlobRequest { precondition: precondition.clone(), recodes, ..request }).await
    };
    client.change([KeyClient::chmod("a", 0o600)]).await;
    let recoded = based_on_old(true).await.unwrap().entry.unwrap();
    assert_eq!((recoded.attributes.unwrap().mode, recoded.file, recoded.grown_since), (0o600, old.serial, old.serial));
    based_on_old(true).await.unwrap();
    based_on_old(false).await.unwrap();
    assert!(matches!(refusal(based_on_old(true).await), Refusal::KeyChanged { .. }), "the write must not be undone");
}

#[tokio::test]
async fn only_a_new_cluster_keeps_a_history_by_default() {
    for (has_nodes, expected) in [(false, Some(86_400_000)), (true, None)] {
        let ledger = Ledger::new(elected_store().await, Epoch(1));
        if has_nodes {
            let mut command = Command::new();
            command.put([keys::NODES, b"1"].concat(), "");
            ledger.commit(command).await.unwrap();
        }
        for _ in 0..2 {
            initialize_settings(&ledger, &wire::ClusterSettings::default()).await.unwrap();
        }
        assert_eq!(current(&State(ledger.view().unwrap().as_ref())).unwrap().history_ms, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn purge_covers_earlier_keys_of_the_file_and_reports_later_ones() {
    let client = KeyClient::new(DAY).await;
    client.put("draft").await.unwrap();
    client.change([KeyClient::delete("draft")]).await;
    for (from, to) in [("draft", "edited"), ("edited", "secret"), ("secret", "later")] {
        client.put(from).await.unwrap();
        client.put(from).await.unwrap();
        client.change([KeyClient::rename(from, to)]).await;
    }
    client.change([KeyClient::delete("later")]).await;
    assert_eq!(client.purge("secret").await.renamed_blobs, 1);
    for (key, left) in [("draft", 1), ("edited", 0), ("secret", 0), ("later", 1)] {
        assert_eq!(client.versions(key).await.len(), left, "{key}");
    }
}

fn as_refused(request: wire::CommitBlobRequest) -> wire::CommitBlobRequest {
    let precondition = Precondition::Blob(BlobId::from_wire(&request.blob).unwrap()).to_wire();
    wire::CommitBlobRequest { precondition, keeps_refused: true, ..request }
}

#[tokio::test(start_paused = true)]
async fn refused_versions_are_limited_and_expire_with_their_data() {
    let client = KeyClient::new(Duration::from_mins(1)).await;
    for _ in 0..34 {
        client.world.leader.blobs.commit(as_refused(client.written("a").await.unwrap())).await.unwrap();
    }
    assert!(client.list(client.snapshot("s").await).await.unwrap().is_empty());
    client.settle().await;
    let counts = || [keys::REFUSED, keys::BLOBS, keys::SEGMENTS].map(|prefix| client.world.count(prefix));
    assert_eq!((counts(), client.fsck().await), ([32; 3], Vec::new()));
    client.pass(Duration::from_mins(2)).await;
    client.settle().await;
    assert_eq!((counts(), client.fsck().await), ([0; 3], Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn refused_version_needs_its_sources_and_the_right_to_overwrite() {
    let client = KeyClient::new(DAY).await;
    let (blobs, other) = (&client.world.leader.blobs, client.written("other").await.unwrap());
    blobs.commit(other.clone()).await.unwrap();
    let names_other = as_refused(other.clone()).precondition;
    let copy = as_refused(wire::CommitBlobRequest {
        key: "a".into(),
        blob: BlobId::generate().to_wire(),
        sealed: None,
        ..other
    });
    for precondition in [names_other, copy.precondition.clone()] {
        let request = wire::CommitBlobRequest { request: client.id(), precondition, ..copy.clone() };
        assert!(matches!(refusal(blobs.commit(request).await), Refusal::InvalidRequest { .. }));
    }
    let only_creates = CommitPermissions { requires_source: true, may_replace: false };
    let kept = blobs.commit_from(only_creates, as_refused(client.written("a").await.unwrap())).await;
    assert!(matches!(refusal(kept), Refusal::KeyExists { .. }));
}
