//! Tests of the internal queues. The cluster has no node in the pool `fast`, so each file under its rule is misplaced.

use std::time::Duration;

use super::{Rule, StoreSession, keys, plan_set};
use crate::fakes::{FILE_BYTES, KeyClient};

async fn set(client: &KeyClient, prefix: &str, pool: Option<&str>, is_only: bool) {
    let rule = pool.map(|pool| Rule {
        prefix: prefix.to_owned(),
        pool: pool.parse().unwrap(),
        period: None,
        is_only,
        since_index: 0,
    });
    let plan = |session: &mut StoreSession| plan_set(session, prefix, rule.as_ref());
    client.world.leader.context.ledger.transact(plan).await.unwrap();
}

/// Finishes the searches, and returns the numbers of misplaced blobs under `prefixes`.
async fn misplaced<const N: usize>(client: &KeyClient, prefixes: [&str; N]) -> [u64; N] {
    let mut job = client.world.leader.queues.job();
    while job.step().await.unwrap() {}
    let misplaced = client.world.leader.misplaced().await.unwrap();
    prefixes.map(|prefix| misplaced.of_rule(prefix)).map(|figures| {
        assert_eq!((figures.bytes, figures.is_searching), (figures.files * FILE_BYTES, false));
        figures.files
    })
}

#[tokio::test(start_paused = true)]
async fn blob_is_queued_once_by_the_command_that_misplaces_it() {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    let commands_of_write = async |key| {
        let before = client.index();
        client.put(key).await.unwrap();
        client.index() - before
    };
    for number in 0..5 {
        client.put(&format!("a/b/{number}")).await.unwrap();
    }
    let without_rule = commands_of_write("other").await;
    set(&client, "a/", Some("fast"), false).await;
    assert_eq!(misplaced(&client, ["a/"]).await, [5]);
    assert_eq!([commands_of_write("a/new").await, commands_of_write("a/new").await], [without_rule; 2]);
    assert_eq!(misplaced(&client, ["a/"]).await, [6]);
    set(&client, "a/b/", Some("fast"), false).await;
    assert_eq!(misplaced(&client, ["a/", "a/b/"]).await, [1, 5]);
    let changes = [KeyClient::rename("a/b/0", "out"), KeyClient::rename("other", "a/in"), KeyClient::delete("a/b/1")];
    assert_eq!(client.change(changes).await, [0; 0]);
    assert_eq!(misplaced(&client, ["a/", "a/b/"]).await, [2, 3]);
    for prefix in ["a/b/", "a/"] {
        set(&client, prefix, None, false).await;
    }
    assert_eq!(misplaced(&client, ["a/", "a/b/"]).await, [0, 0]);
    assert_eq!([keys::QUEUED_FILES, keys::QUEUE_POSITIONS].map(|table| client.world.count(table)), [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn rule_with_only_misses_no_blob_that_loses_its_key_during_the_search() {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    for key in ["a/1", "a/2", "a/3", "a/3", "a/4"] {
        client.put(key).await.unwrap();
    }
    assert_eq!(client.change([KeyClient::rename("a/4", "out")]).await, [0; 0]);
    set(&client, "a/", Some("fast"), true).await;
    assert!(client.world.leader.queues.job().step().await.unwrap());
    assert_eq!(client.change(["a/1", "a/2"].map(KeyClient::delete)).await, [0; 0]);
    assert_eq!(misplaced(&client, ["a/"]).await, [5]);
    assert_eq!(client.change([KeyClient::rename("out", "further")]).await, [0; 0]);
    assert_eq!(misplaced(&client, ["a/"]).await, [5]);
}
