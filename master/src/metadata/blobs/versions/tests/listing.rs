//! Listings of versions, and the number of records that requests read.

use std::time::Duration;

use cairn_proto::records::{Key, UserAttributes, VersioningMode};
use cairn_proto::wire;

use super::{NULL, commit, delete, empty, look_up, plain, put, set, versioned};
use crate::fakes::KeyClient;
use crate::metadata::access::RemovalCause;
use crate::metadata::blobs::KeyChanges;
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Lists in pages of one row, and returns the key of each version and the name of each directory.
async fn rows(client: &KeyClient, request: wire::ListObjectVersionsRequest) -> Vec<String> {
    let (mut request, mut rows) = (wire::ListObjectVersionsRequest { limit: 1, ..request }, Vec::new());
    loop {
        let page = client.world.leader.blobs.list_object_versions(request.clone()).await.unwrap();
        rows.extend(page.versions.into_iter().map(|row| row.key).chain(page.directories));
        if page.continue_after.is_none() {
            return rows;
        }
        request.start_after = page.continue_after;
    }
}

fn under(prefix: &str) -> wire::ListObjectVersionsRequest {
    wire::ListObjectVersionsRequest { prefix: prefix.into(), groups_directories: true, ..Default::default() }
}

fn after(key: &str, version_id: u64) -> wire::ListObjectVersionsRequest {
    let start_after = Some(wire::VersionCursor { key: key.into(), version_id });
    wire::ListObjectVersionsRequest { start_after, ..under("b/") }
}

#[tokio::test(start_paused = true)]
async fn listing_merges_older_objects_and_groups_directories() {
    let client = plain(Duration::ZERO).await;
    for key in ["b/a", "b/a.old", "b/d/x", "c"] {
        put(&client, key).await;
    }
    set(&client, VersioningMode::Enabled).await.unwrap();
    put(&client, "b/a").await;
    put(&client, "b/e").await;
    delete(&client, "b/d/x", 0).await.unwrap();
    assert_eq!(rows(&client, after("a", 0)).await, ["b/", "b/a", "b/a", "b/a.old", "b/d/", "b/e"]);
    assert_eq!(rows(&client, after("b/a.old", NULL)).await, ["b/d/", "b/e"]);
    assert!(rows(&client, after("c", 0)).await.is_empty());
    assert_eq!(rows(&client, under("")).await, ["b/", "c"]);
    assert_eq!(rows(&client, under("b/d/")).await, ["b/d/x", "b/d/x"]);
    let recorded = wire::ListObjectVersionsRequest { only_recorded: true, ..Default::default() };
    assert_eq!(rows(&client, recorded).await, ["b/a", "b/a", "b/d/x", "b/d/x", "b/e"]);
}

#[tokio::test(start_paused = true)]
async fn listing_continues_after_a_destroyed_version() {
    let (client, mut added) = (versioned().await, Vec::new());
    for mode in [VersioningMode::Enabled, VersioningMode::Suspended, VersioningMode::Enabled, VersioningMode::Enabled] {
        set(&client, mode).await.unwrap();
        added.push(put(&client, "b/a").await);
    }
    for older in [2, 1] {
        delete(&client, "b/a", added[older]).await.unwrap();
        assert_eq!(rows(&client, after("b/a", added[older])).await.len(), older);
    }
}

/// Adds 1,000 versions with the current contents of `key`. One command is faster than a commit each.
async fn add_thousand_versions(client: &KeyClient, key: &str) {
    let (context, key) = (&client.world.leader.context, Key::try_from(key).unwrap());
    let plan = |session: &mut StoreSession| {
        KeyChanges::collect(session, &context.clock, |session, changes| {
            let (mut edit, entry) = (changes.edit(session, &key)?, State(session).stamped_entry(&key)?);
            for _ in 0..1000 {
                edit.push(&State(session), entry, &UserAttributes::default(), &wire::ObjectLock::default())?;
            }
            changes.apply_edit(session, &edit, RemovalCause::Overwrite)
        })
    };
    context.ledger.transact(plan).await.unwrap();
}

/// Returns the number of records that `request` reads.
async fn reads<T>(client: &KeyClient, request: impl Future<Output = T>) -> usize {
    client.world.store.take_records_read();
    request.await;
    client.world.store.take_records_read()
}

#[tokio::test(start_paused = true)]
async fn requests_cost_the_same_with_a_thousand_and_ten_thousand_versions() {
    const KEY: &str = "b/d/a";
    let (client, mut costs) = (versioned().await, Vec::new());
    let (oldest, directories) = (put(&client, KEY).await, &client.world.leader.directories);
    commit(&client, empty(&client, KEY)).await.unwrap();
    for thousands in [1, 9] {
        for _ in 0..thousands {
            add_thousand_versions(&client, KEY).await;
        }
        let directory = wire::ListDirectoryRequest { prefix: "b/d/".into(), ..Default::default() };
        costs.push([
            reads(&client, async { client.world.look_up(KEY).await.unwrap() }).await,
            reads(&client, async { look_up(&client, KEY, 0).await.unwrap() }).await,
            reads(&client, async { look_up(&client, KEY, oldest).await.unwrap() }).await,
            reads(&client, async { client.list(0).await.unwrap() }).await,
            reads(&client, async { directories.list(directory).await.unwrap() }).await,
            reads(&client, rows(&client, under("b/"))).await,
            reads(&client, async { commit(&client, empty(&client, KEY)).await.unwrap() }).await,
        ]);
    }
    assert!(client.world.count(keys::OBJECTS) > 10_000);
    assert_eq!(costs[0], costs[1]);
}

#[tokio::test(start_paused = true)]
async fn keys_without_versioning_read_no_record_for_it() {
    let (client, mut costs) = (versioned().await, Vec::new());
    for key in ["top", "c/a"] {
        costs.push([
            reads(&client, async { commit(&client, empty(&client, key)).await.unwrap() }).await,
            reads(&client, client.change([KeyClient::chmod(key, 0o600)])).await,
            reads(&client, async { client.world.look_up(key).await.unwrap() }).await,
            reads(&client, client.change([KeyClient::delete(key)])).await,
        ]);
    }
    // A key outside all buckets has no settings. In a bucket, a lookup and a deletion read only the ACL in addition.
    let [creation, change, lookup, deletion] = costs[0];
    assert_eq!(costs[1], [creation, change, lookup + 1, deletion + 1]);
    assert_eq!(lookup, 3, "the pending rename, the entry and the blob");
}
