use std::cell::Cell;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::{BlobId, SessionId};
use cairn_proto::records::{KEY_LIMIT_BYTES, Precondition, Usage, saturated};
use cairn_proto::security::Requester;
use cairn_proto::wire::{self, UnfinishedId, UnfinishedSelection};

use crate::fakes::{FILE_BYTES, KeyClient, refusal};
use crate::metadata::blobs::CommitPermissions;
use crate::state::failure::Failure;
use crate::state::history::UNFINISHED_FORMAT;
use crate::state::{State, keys};

const HOUR: Duration = Duration::from_hours(1);
const NOW: Duration = Duration::ZERO;
const NOTHING: [&str; 0] = [];

/// A mount with a session of its own.
struct Writer<'a> {
    client: &'a KeyClient,
    session: SessionId,
    sequence: Cell<u64>,
}

impl<'a> Writer<'a> {
    async fn new(client: &'a KeyClient) -> Self {
        Self { client, session: client.world.session().await, sequence: Cell::new(0) }
    }

    fn id(&self) -> wire::RequestId {
        self.sequence.update(|last| last + 1);
        let sequence = self.sequence.get();
        wire::RequestId { client: self.session.0, sequence, lowest_unanswered: sequence }
    }

    /// Writes `bytes` to the nodes, and returns the request that commits them in place of `replaced`.
    async fn written(&self, key: &str, bytes: u64, replaced: Option<&UnfinishedId>) -> wire::CommitBlobRequest {
        let (world, id) = (&self.client.world, self.id());
        // The open of a new key would check the quota.
        let opened = world.open(self.session, id.sequence, "outside", false).await.unwrap();
        let request = world.written(self.session, id.sequence, key, &opened, bytes);
        wire::CommitBlobRequest { request: Some(id), replaces_unfinished: replaced.cloned(), ..request }
    }

    async fn send_save(&self, request: wire::CommitBlobRequest) -> Result<UnfinishedId, Failure> {
        let (key, blob) = (request.key.clone(), request.blob.clone());
        let precondition = Precondition::Blob(BlobId::from_wire(&blob).unwrap()).to_wire();
        let request = wire::CommitBlobRequest { precondition, saves_unfinished: true, ..request };
        Ok(UnfinishedId { key, blob, number: self.client.world.leader.blobs.commit(request).await?.applied_index })
    }

    async fn save(&self, key: &str, replaced: Option<&UnfinishedId>) -> UnfinishedId {
        self.send_save(self.written(key, FILE_BYTES, replaced).await).await.unwrap()
    }

    async fn save_empty(&self, key: &str, mode: u32) {
        self.send_save(wire::CommitBlobRequest { request: Some(self.id()), ..empty(key, mode) }).await.unwrap();
    }

    async fn commit(&self, key: &str, replaced: &UnfinishedId) {
        self.client.world.leader.blobs.commit(self.written(key, FILE_BYTES, Some(replaced)).await).await.unwrap();
    }

    async fn discard(&self, version: &UnfinishedId, only_abandons: bool) -> bool {
        let request =
            wire::DiscardUnfinishedRequest { request: Some(self.id()), version: Some(version.clone()), only_abandons };
        self.client.world.leader.blobs.discard_unfinished(None, request).await.unwrap().existed
    }

    /// Ends the session, and lets the masters notice that.
    async fn leave(self) {
        self.client.world.leader.close_session(self.session).await.unwrap();
        self.client.pass(NOW).await;
    }
}

fn empty(key: &str, mode: u32) -> wire::CommitBlobRequest {
    wire::CommitBlobRequest {
        key: key.to_owned(),
        blob: BlobId::generate().to_wire(),
        digest: vec![0; 32].into(),
        attributes: Some(wire::Attributes { mode, ..Default::default() }),
        ..Default::default()
    }
}

async fn make_directory(client: &KeyClient, marker: &str) {
    let request = wire::CommitBlobRequest { request: client.id(), ..empty(marker, 0o755) };
    client.world.leader.blobs.commit(request).await.unwrap();
}

/// Leaves an abandoned version of each key.
async fn abandon<const N: usize>(client: &KeyClient, keys: [&str; N]) -> Vec<UnfinishedId> {
    let (writer, mut saved) = (Writer::new(client).await, Vec::new());
    for key in keys {
        saved.push(writer.save(key, None).await);
    }
    writer.leave().await;
    saved
}

async fn list(client: &KeyClient, selection: UnfinishedSelection, at_index: u64) -> Vec<wire::KeyVersion> {
    let (mut versions, mut start_after) = (Vec::new(), String::new());
    loop {
        let list = Some(wire::ListRequest { start_after, at_index, limit: 2, ..Default::default() });
        let selection = selection.into();
        let request =
            wire::ListDeletedRequest { list, refused: true, unfinished: true, selection, ..Default::default() };
        let page = client.world.leader.blobs.list_deleted(request, client.world.leader.silence()).await.unwrap();
        versions.extend(page.versions);
        if page.continue_after.is_empty() {
            return versions;
        }
        start_after = page.continue_after;
    }
}

async fn keys_of(client: &KeyClient, selection: UnfinishedSelection) -> Vec<String> {
    list(client, selection, 0).await.into_iter().map(|version| version.key).collect()
}

async fn abandoned(client: &KeyClient) -> Vec<String> {
    keys_of(client, UnfinishedSelection::Abandoned).await
}

async fn held_at(client: &KeyClient, index: u64) -> Vec<(String, u64)> {
    list(client, UnfinishedSelection::Held, index).await.into_iter().map(|it| (it.key, it.since_index)).collect()
}

async fn restore(client: &KeyClient, key: &str, number: u64) -> Result<wire::CommitBlobResponse, Failure> {
    let (request, key) = (client.id(), key.to_owned());
    let request = wire::RestoreVersionRequest { request, key, at_index: number, unfinished: true, precondition: None };
    client.world.leader.blobs.restore(CommitPermissions::default(), None, request).await
}

async fn limit(client: &KeyClient, prefix: &str, bytes: u64) {
    client.set_quota(prefix, Some(wire::QuotaLimits { bytes: Some(bytes), keys: None })).await;
    client.pass(NOW).await;
}

/// Returns the usage in multiples of [`FILE_BYTES`], and in keys.
fn usage(client: &KeyClient, prefix: &str) -> [i64; 2] {
    let view = client.world.leader.context.ledger.view().unwrap();
    let Usage { bytes, keys } = State(view.as_ref()).recorded_usage(prefix).unwrap();
    [bytes / saturated(FILE_BYTES), keys]
}

/// Returns the numbers of unfinished versions, of former ones and of segments, once all garbage is collected.
async fn settled(client: &KeyClient) -> [usize; 3] {
    client.settle().await;
    assert_eq!(client.fsck().await, []);
    [keys::UNFINISHED, keys::FORMER_UNFINISHED, keys::SEGMENTS].map(|table| client.world.count(table))
}

#[tokio::test(start_paused = true)]
async fn unfinished_version_is_invisible_and_stays_without_a_history_until_it_is_discarded() {
    let client = KeyClient::new(Duration::ZERO).await;
    let writer = Writer::new(&client).await;
    let first = writer.save("a", None).await;
    let second = writer.save("a", Some(&first)).await;
    let status = async || client.world.leader.status().await.unwrap().abandoned_versions;
    assert!(status().await.is_empty() && writer.discard(&second, true).await);
    assert_eq!(status().await[0].number, second.number);
    writer.leave().await;
    client.pass(HOUR).await;
    assert_eq!((settled(&client).await, client.world.count(keys::KEYS)), ([1, 0, 1], 0));

    let other = Writer::new(&client).await;
    assert!(!other.discard(&first, false).await && other.discard(&second, false).await);
    other.leave().await;
    assert_eq!((settled(&client).await, client.world.count(keys::BLOBS)), ([0; 3], 0));
}

#[tokio::test(start_paused = true)]
async fn save_is_charged_what_its_commit_would_add_and_only_while_its_writer_runs() {
    let client = KeyClient::new(HOUR).await;
    client.put("q/file").await.unwrap();
    limit(&client, "q/", FILE_BYTES).await;
    let writer = Writer::new(&client).await;
    let overwrite = writer.save("q/file", None).await;
    assert_eq!(usage(&client, "q/"), [1, 1]);
    let grown = writer.send_save(writer.written("q/file", 3 * FILE_BYTES, Some(&overwrite)).await).await.unwrap();
    let (failed, _) = (writer.save("q/failed", None).await, writer.save("q/open", None).await);
    assert_eq!((usage(&client, "q/"), client.fsck().await), ([5, 3], Vec::new()));
    assert!(writer.discard(&failed, true).await);
    assert_eq!(usage(&client, "q/"), [4, 2]);
    writer.commit("q/file", &grown).await;
    assert_eq!(usage(&client, "q/"), [2, 2]);
    client.pass(NOW).await;
    writer.leave().await;
    assert_eq!((usage(&client, "q/"), abandoned(&client).await), ([1, 1], vec!["q/failed".into(), "q/open".into()]));

    assert!(refusal(restore(&client, "q/failed", failed.number).await).is_quota_exceeded());
    assert_eq!(client.purge("q/open").await.dropped_versions, 1);
    assert_eq!((usage(&client, "q/"), client.fsck().await), ([1, 1], Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn saves_count_in_full_and_stay_in_place_until_all_masters_are_upgraded() {
    let client = KeyClient::new(HOUR).await;
    let formats = client.world.store.member_formats.lock().clone();
    client.world.store.member_formats.lock().push(Some(UNFINISHED_FORMAT.into()));
    client.put("q/a").await.unwrap();
    limit(&client, "q/", 2 * FILE_BYTES).await;
    let writer = Writer::new(&client).await;
    writer.save("q/a", None).await;
    assert!(refusal(writer.send_save(writer.written("q/b", FILE_BYTES, None).await).await).is_quota_exceeded());
    writer.leave().await;
    client.change([KeyClient::rename("q/a", "q/b")]).await;
    assert_eq!((usage(&client, "q/"), abandoned(&client).await), ([2, 2], vec!["q/a".into()]));

    *client.world.store.member_formats.lock() = formats;
    client.pass(NOW).await;
    assert_eq!((usage(&client, "q/"), client.fsck().await), ([1, 1], Vec::new()));
    assert!(client.change([KeyClient::delete("q/a")]).await.is_empty());
    assert_eq!(abandoned(&client).await, NOTHING);
}

#[tokio::test(start_paused = true)]
async fn version_follows_the_changes_of_one_batch_and_its_writer_finds_it() {
    let client = KeyClient::new(HOUR).await;
    client.put("a").await.unwrap();
    limit(&client, "q/", FILE_BYTES).await;
    let writer = Writer::new(&client).await;
    let saved = writer.send_save(writer.written("a", 2 * FILE_BYTES, None).await).await.unwrap();
    let changes = [KeyClient::rename("a", "b"), KeyClient::chmod("b", 0o600), KeyClient::rename("b", "q/c")];
    assert!(client.change(changes).await.is_empty());
    let [moved] = &list(&client, UnfinishedSelection::Any, 0).await[..] else { panic!("not one version") };
    let mode = moved.entry.as_ref().unwrap().attributes.unwrap().mode;
    assert_eq!((moved.key.as_str(), moved.since_index, mode), ("q/c", saved.number, 0o600));
    assert_eq!(moved.unfinished.as_ref().unwrap().named_index, client.index());
    assert_eq!((usage(&client, "q/"), client.fsck().await), ([2, 1], Vec::new()));
    writer.commit("q/c", &saved).await;
    assert_eq!((usage(&client, "q/"), client.world.count(keys::UNFINISHED)), ([1, 1], 0));
}

#[tokio::test(start_paused = true)]
async fn mode_of_another_file_under_the_key_opens_no_version() {
    let client = KeyClient::new(HOUR).await;
    Writer::new(&client).await.save_empty("a", 0o640).await;
    client.put("a").await.unwrap();
    for (mode, expected) in [(0o666, 0o640), (0o600, 0o600)] {
        client.change([KeyClient::chmod("a", mode)]).await;
        let version = list(&client, UnfinishedSelection::Any, 0).await.remove(0);
        assert_eq!(version.entry.unwrap().attributes.unwrap().mode, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn new_session_replaces_the_save_of_an_ended_one_only_with_the_right_to_delete() {
    let client = KeyClient::new(HOUR).await;
    let (former, writer) = (Writer::new(&client).await, Writer::new(&client).await);
    let (saved, count) = (former.save("a", None).await, || client.world.count(keys::UNFINISHED));
    let own = writer.save("a", Some(&saved)).await;
    assert!(count() == 2 && writer.discard(&own, false).await, "the first writer is still running");
    client.world.leader.close_session(former.session).await.unwrap();
    let grants = vec![wire::Grant { write: true, ..Default::default() }];
    let restricted = client.world.leader.blobs.clone().with_rights(Some(wire::Rights { grants }));
    restricted.commit(writer.written("b", FILE_BYTES, Some(&saved)).await).await.unwrap();
    assert_eq!(count(), 1);
    writer.commit("a", &saved).await;
    assert_eq!(count(), 0);
}

#[tokio::test(start_paused = true)]
async fn deleted_version_returns_with_its_file_and_otherwise_expires() {
    let client = KeyClient::new(HOUR).await;
    client.put("file").await.unwrap();
    let saved = abandon(&client, ["file", "new", "unwanted"]).await;
    let before = client.index();
    assert!(client.change(["file", "new", "unwanted"].map(KeyClient::delete)).await.is_empty());
    assert_eq!(client.change([KeyClient::delete("new")]).await, [0]);
    assert_eq!(abandoned(&client).await, NOTHING);
    assert_eq!(keys_of(&client, UnfinishedSelection::WithoutFile).await, ["file", "new", "unwanted"]);
    assert_eq!(settled(&client).await, [0, 3, 4]);

    client.restore("file", before, Precondition::Absent).await.unwrap();
    restore(&client, "new", saved[1].number).await.unwrap();
    assert_eq!(abandoned(&client).await, ["file"]);
    client.pass(2 * HOUR).await;
    assert_eq!(settled(&client).await, [1, 0, 3]);
}

#[tokio::test(start_paused = true)]
async fn deletion_waits_for_a_running_writer_which_may_take_the_name_back() {
    let client = KeyClient::new(Duration::ZERO).await;
    limit(&client, "q/", FILE_BYTES).await;
    let writer = Writer::new(&client).await;
    let (_, again) = (writer.save("q/gone", None).await, writer.save("q/again", None).await);
    assert!(client.change(["q/gone", "q/again"].map(KeyClient::delete)).await.is_empty());
    client.pass(NOW).await;
    assert_eq!((client.world.count(keys::UNFINISHED), usage(&client, "q/")), (2, [0, 0]));
    writer.save("q/again", Some(&again)).await;
    writer.leave().await;
    assert_eq!((abandoned(&client).await, settled(&client).await), (vec!["q/again".into()], [1, 0, 1]));
}

#[tokio::test(start_paused = true)]
async fn any_number_of_versions_follow_the_deletion_and_the_return_of_their_directory() {
    const VERSIONS: usize = 300;
    let client = KeyClient::new(HOUR).await;
    for marker in ["d/", "full/"] {
        make_directory(&client, marker).await;
    }
    client.put("full/file").await.unwrap();
    let writer = Writer::new(&client).await;
    for key in (0..VERSIONS).map(|number| format!("d/{number}")).chain(["full/open".into()]) {
        writer.save_empty(&key, 0o644).await;
    }
    writer.leave().await;
    let before = client.index();
    client.change([KeyClient::delete("d/")]).await;
    // It belongs to a later directory.
    abandon(&client, ["d/later"]).await;
    assert_eq!(abandoned(&client).await, ["d/later", "full/open"]);
    assert_eq!(settled(&client).await, [2, VERSIONS, 2]);
    client.restore("d/", before, Precondition::Absent).await.unwrap();
    assert_eq!(settled(&client).await, [VERSIONS + 2, 0, 2]);
    assert_eq!(client.world.leader.status().await.unwrap().abandoned_version_count, VERSIONS as u64 + 2);
}

#[tokio::test(start_paused = true)]
async fn rename_of_a_directory_is_refused_if_a_version_would_lose_its_key() {
    let client = KeyClient::new(HOUR).await;
    make_directory(&client, "a/").await;
    abandon(&client, [&format!("a/{}", "x".repeat(KEY_LIMIT_BYTES - 2))]).await;
    let (from, to) = ("a/".into(), "long/".into());
    let request = wire::RenameDirectoryRequest { request: client.id(), from, to, ..Default::default() };
    let refused = refusal(client.world.leader.directories.rename(&Requester::default(), request).await);
    assert!(matches!(refused, Refusal::InvalidKey { .. }), "{refused}");
    client.rename_directory("a/", "b/").await;
    assert!(abandoned(&client).await[0].starts_with("b/x"));
}

#[tokio::test(start_paused = true)]
async fn snapshot_keeps_the_version_under_the_key_that_it_had() {
    let client = KeyClient::new(Duration::ZERO).await;
    make_directory(&client, "d/").await;
    let writer = Writer::new(&client).await;
    let (first, moved) = (writer.save("out", None).await, writer.save("d/moved", None).await);
    let snapshot = client.snapshot("nightly").await;
    let second = writer.save("out", Some(&first)).await;
    writer.commit("out", &second).await;
    client.rename_directory("d/", "e/").await;
    let later = client.snapshot("later").await;
    assert!(writer.discard(&moved, false).await);
    writer.leave().await;
    client.pass(HOUR).await;
    assert_eq!(settled(&client).await, [0, 3, 3]);
    assert_eq!(held_at(&client, snapshot).await, [("d/moved".into(), moved.number), ("out".into(), first.number)]);
    assert_eq!(held_at(&client, later).await, [("e/moved".into(), moved.number)]);
    assert_eq!(keys_of(&client, UnfinishedSelection::WithoutFile).await, NOTHING);
    let history = client.world.leader.status().await.unwrap().history.unwrap();
    assert_eq!((history.held_bytes, history.reclaimable_bytes), (2 * FILE_BYTES, 0));

    restore(&client, "out", first.number).await.unwrap();
    assert_eq!(client.purge("out").await.snapshots, ["later", "nightly"]);
    assert_eq!(held_at(&client, snapshot).await.len(), 2);
    for name in ["nightly", "later"] {
        client.delete_snapshot(name).await;
    }
    assert_eq!(settled(&client).await, [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn only_abandoned_versions_over_their_quota_yield_to_a_lasting_shortage() {
    let client = KeyClient::new(Duration::ZERO).await;
    abandon(&client, ["q/held"]).await;
    client.snapshot("nightly").await;
    limit(&client, "q/", 2 * FILE_BYTES).await;
    abandon(&client, ["q/fits", "q/over", "unlimited"]).await;
    Writer::new(&client).await.save("q/running", None).await;
    for node in 1..=6 {
        client
            .world
            .nodes
            .with(node, |node| (node.limit_bytes, node.used_bytes) = (100 * FILE_BYTES, 100 * FILE_BYTES));
    }
    client.pass(NOW).await;
    for time in [NOW, Duration::from_secs(30)] {
        assert_eq!(client.world.count(keys::UNFINISHED), 5, "a brief shortage drops nothing");
        assert!(matches!(refusal(client.put("a").await), Refusal::NotReady { .. }));
        client.pass(time).await;
    }
    client.pass(HOUR).await;
    assert_eq!(keys_of(&client, UnfinishedSelection::Any).await, ["q/fits", "q/held", "q/running", "unlimited"]);
}

#[tokio::test(start_paused = true)]
async fn changes_of_keys_scan_no_versions_before_the_first_save_and_then_once_for_each_command() {
    let client = KeyClient::new(HOUR).await;
    for expected in [0, 1] {
        for key in ["d/a", "d/b"] {
            client.put(key).await.unwrap();
        }
        client.world.store.take_scans(b"");
        let renamed = [KeyClient::chmod("d/a", 0o600), KeyClient::rename("d/a", "d/c")];
        client.change(renamed.into_iter().chain(["d/b", "d/c"].map(KeyClient::delete))).await;
        assert_eq!(client.world.store.take_scans(keys::UNFINISHED), expected);
        abandon(&client, ["elsewhere"]).await;
    }
}
