use std::time::Duration;

use cairn_proto::ids::NodeId;
use cairn_proto::wire::{self, SnapshotSchedule};

use crate::fakes::{FILE_BYTES, KeyClient, refusal};
use crate::state::failure::Failure;
use crate::state::settings_record::whole_ms;
use crate::state::{State, keys};
use crate::store::Store;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const YEAR_MS: i64 = 365 * 86_400_000;

async fn lock(client: &KeyClient, name: &str, period: Duration, create: bool) -> Result<Option<u64>, Failure> {
    let (request, name, period_ms) = (client.id(), name.to_owned(), whole_ms(period));
    let request = wire::LockSnapshotRequest { request, name, period_ms, create, prefix: String::new() };
    Ok(client.world.leader.snapshot_retention.lock(request).await?.locked_until_ms)
}

async fn assert_locked(client: &KeyClient, name: &str) {
    let request = wire::DeleteSnapshotRequest { request: client.id(), name: name.to_owned() };
    let refused = refusal(client.world.leader.history.delete_snapshot(request).await);
    assert!(refused.to_string().contains("is locked until"), "{refused}");
}

fn hourly(keep: u32, lock: Duration) -> SnapshotSchedule {
    SnapshotSchedule { every_ms: whole_ms(HOUR), keep, prefix: String::new(), lock_ms: whole_ms(lock) }
}

async fn schedule(client: &KeyClient, schedule: impl Into<Option<SnapshotSchedule>>) -> Result<bool, Failure> {
    let request =
        wire::SetSnapshotScheduleRequest { request: client.id(), name: "h".into(), schedule: schedule.into() };
    Ok(client.world.leader.snapshot_retention.set_schedule(request).await?.existed)
}

/// Lets `time` pass, runs the schedules, and returns all snapshots.
async fn run(client: &KeyClient, time: Duration) -> Vec<wire::Snapshot> {
    client.pass(time).await;
    client.world.leader.snapshot_retention.round().await.unwrap();
    client.world.leader.history.list_snapshots(wire::ListSnapshotsRequest::default()).await.unwrap().snapshots
}

fn status(client: &KeyClient) -> wire::SnapshotStatus {
    client.world.leader.snapshot_retention.status(&State(client.world.store.view().unwrap().as_ref())).unwrap()
}

fn set_free_percent(client: &KeyClient, percent: u64) {
    for number in 1..=6 {
        let space = (100 * FILE_BYTES, (100 - percent) * FILE_BYTES);
        client.world.nodes.with(number, |node| (node.limit_bytes, node.used_bytes) = space);
    }
}

#[tokio::test(start_paused = true)]
async fn lock_outlasts_purge_shortage_election_and_a_wrong_clock() {
    let client = KeyClient::new(Duration::ZERO).await;
    client.put("a").await.unwrap();
    let (files, index) = (client.list(0).await.unwrap(), client.snapshot("s").await);
    client.put("a").await.unwrap();
    let end = lock(&client, "s", HOUR, false).await.unwrap();
    assert_eq!(lock(&client, "s", SECOND, false).await.unwrap(), end);
    assert_eq!(lock(&client, "s", SECOND, true).await.unwrap(), None);
    assert_eq!(client.purge("a").await.held_versions, 1);
    set_free_percent(&client, 0);
    client.world.store.set_shortage(Some("full"));
    client.step_clock(YEAR_MS).await;
    let client = client.elect_again().await;
    for _ in 0..58 {
        client.pass(MINUTE).await;
        assert_locked(&client, "s").await;
    }
    assert_eq!((client.list(index).await.unwrap(), client.fsck().await), (files, vec![]));
    client.pass(3 * MINUTE).await;
    client.delete_snapshot("s").await;
    client.settle().await;
    assert_eq!(client.world.count(keys::SEGMENTS), 0);
}

#[tokio::test(start_paused = true)]
async fn locks_are_bounded() {
    let client = KeyClient::new(HOUR).await;
    lock(&client, "s", 401 * 24 * HOUR, true).await.unwrap_err();
    lock(&client, "s", HOUR, true).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn forced_removal_keeps_the_nodes_that_a_locked_snapshot_may_need() {
    let client = KeyClient::new(HOUR).await;
    client.put("a").await.unwrap();
    lock(&client, "s", HOUR, true).await.unwrap();
    client.purge("a").await;
    let remove = || client.world.leader.administration.remove(NodeId::from_bytes([1; 16]), true);
    for number in 1..=3 {
        client.world.nodes.with(number, |node| node.up = false);
    }
    client.settle().await;
    assert!(refusal(remove().await).to_string().contains("a snapshot is locked"));
    client.world.nodes.with(3, |node| node.up = true);
    client.settle().await;
    remove().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn schedule_skips_missed_runs_and_rotates_only_its_own_snapshots() {
    let client = KeyClient::new(HOUR).await;
    client.snapshot("h-2024-10-04T01-00-01Z").await;
    schedule(&client, hourly(2, Duration::ZERO)).await.unwrap();
    assert_eq!(run(&client, SECOND).await.len(), 2);
    assert_eq!(run(&client, HOUR).await.len(), 3);
    let client = client.elect_again().await;
    schedule(&client, hourly(2, Duration::ZERO)).await.unwrap();
    run(&client, MINUTE).await;
    client.pass(5 * HOUR).await;
    assert_eq!(status(&client).missed.len(), 1);
    run(&client, SECOND).await;
    let names: Vec<_> = run(&client, SECOND).await.into_iter().map(|one| one.name).collect();
    assert_eq!(names, ["h-2024-10-04T01-00-01Z", "h-2024-10-04T01-00-01Z.2", "h-2024-10-04T06-01-02Z"]);
    assert_eq!(status(&client), wire::SnapshotStatus { locked: 0, schedules: 1, skipped_runs: 4, missed: vec![] });
}

#[tokio::test(start_paused = true)]
async fn clock_that_was_ahead_neither_empties_nor_suspends_a_schedule() {
    let client = KeyClient::new(HOUR).await;
    schedule(&client, hourly(9, MINUTE)).await.unwrap();
    for shift_ms in [0, YEAR_MS, -YEAR_MS] {
        client.step_clock(shift_ms).await;
        run(&client, MINUTE).await;
    }
    assert_eq!(run(&client, HOUR).await.len(), 3);
    assert_eq!(status(&client).locked, 1, "the wrong date must not prolong a lock");
}

#[tokio::test(start_paused = true)]
async fn changing_a_schedule_ends_no_lock() {
    let client = KeyClient::new(HOUR).await;
    schedule(&client, hourly(1, 150 * MINUTE)).await.unwrap();
    for count in [1, 2, 3, 3] {
        assert_eq!(run(&client, HOUR).await.len(), count);
    }
    schedule(&client, hourly(1, Duration::ZERO)).await.unwrap();
    let all = run(&client, SECOND).await;
    assert_eq!(all.len(), 4);
    schedule(&client, None).await.unwrap();
    assert_locked(&client, &all[0].name).await;
    assert_eq!(run(&client, 9 * HOUR).await.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn blocked_schedule_keeps_its_last_snapshot_and_reports_the_cause() {
    let client = KeyClient::new(HOUR).await;
    schedule(&client, hourly(1, MINUTE)).await.unwrap();
    set_free_percent(&client, 9);
    let first = run(&client, SECOND).await[0].index;
    set_free_percent(&client, 4);
    assert_eq!(run(&client, HOUR).await[0].index, first);
    assert!(status(&client).missed[0].contains("too full"));
    lock(&client, "s", HOUR, true).await.unwrap_err();
    set_free_percent(&client, 50);
    client.world.nodes.with(1, |node| node.up = false);
    let second = run(&client, MINUTE).await[0].index;
    assert!(second > first && status(&client).missed.is_empty());
    client.world.mark_state_older().await;
    assert_eq!(run(&client, HOUR).await[0].index, second);
    assert!(status(&client).missed[0].contains("outdated"));
}

#[tokio::test(start_paused = true)]
async fn schedule_reserves_its_share_of_the_limit() {
    let client = KeyClient::new(HOUR).await;
    assert!(refusal(schedule(&client, hourly(48, 90 * 24 * HOUR)).await).to_string().contains("2162"));
    schedule(&client, hourly(48, 1021 * HOUR)).await.unwrap();
    client.snapshot("last").await;
    assert!(refusal(lock(&client, "more", HOUR, true).await).to_string().contains("limit"));
    assert_eq!(run(&client, SECOND).await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn snapshot_of_a_prefix_holds_only_its_keys_and_their_directories() {
    let (client, names) = (KeyClient::new(Duration::ZERO).await, ["a/", "a/b/in", "a/out"]);
    for key in names {
        client.put(key).await.unwrap();
    }
    schedule(&client, SnapshotSchedule { prefix: "a/b/".to_owned(), ..hourly(1, HOUR) }).await.unwrap();
    let index = run(&client, SECOND).await[0].index;
    client.change(names.map(KeyClient::delete)).await;
    client.settle().await;
    for (key, count) in names.into_iter().zip([1, 1, 0]) {
        assert_eq!(client.versions(key).await.len(), count, "{key}");
    }
    client.list(index).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn deletion_examines_only_the_versions_up_to_the_next_snapshot() {
    let client = KeyClient::new(Duration::ZERO).await;
    client.put("a").await.unwrap();
    for number in 0..48 {
        client.snapshot(&format!("s{number}")).await;
        client.change([KeyClient::chmod("a", number)]).await;
    }
    client.settle().await;
    for (names, examined, left) in [(&["s0"][..], 1, 47), (&["s9", "s5", "s7"], 5, 44), (&["s20", "s22"], 3, 42)] {
        for name in names {
            client.delete_snapshot(name).await;
        }
        client.world.store.take_scans(b"");
        client.pass(SECOND).await;
        assert_eq!(
            [client.world.store.take_scans(&keys::versions("a")), client.world.count(keys::HISTORY)],
            [examined, left]
        );
    }
}
