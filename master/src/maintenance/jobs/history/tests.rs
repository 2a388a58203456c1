use std::collections::BTreeMap;
use std::time::Duration;

use cairn_proto::ids::SegmentId;
use cairn_proto::records::Precondition;
use cairn_proto::{Refusal, wire};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{RECENT_PERIOD, VERSIONS_KEPT_WHOLE};
use crate::fakes::{FILE_BYTES, KeyClient, refusal, sized};
use crate::state::failure::Failure;
use crate::state::history::Gap;
use crate::state::{State, keys};
use crate::store::{Command, Store};

const DAY: Duration = Duration::from_hours(24);
const MINUTE: Duration = Duration::from_mins(1);
const KEYS: [&str; 4] = ["a", "a\u{1}", "ab", "b"];

type Keys = BTreeMap<String, wire::KeyEntry>;

fn set_free_bytes(client: &KeyClient, bytes: u64) {
    for node in 1..=6 {
        client
            .world
            .nodes
            .with(node, |node| (node.limit_bytes, node.used_bytes) = (100 * FILE_BYTES, 100 * FILE_BYTES - bytes));
    }
}

async fn status(client: &KeyClient) -> wire::HistoryStatus {
    client.world.leader.status().await.unwrap().history.unwrap()
}

/// Repeats a write for as long as a shortage must last.
async fn wait_for_space(client: &KeyClient) {
    for time in [Duration::ZERO, MINUTE / 2] {
        assert!(matches!(refusal(client.put("a").await), Refusal::NotReady { .. }));
        client.pass(time).await;
    }
}

async fn deleted_files(client: &KeyClient, count: usize) {
    for key in (0..count).map(|number| format!("{number:03}")) {
        client.put(&key).await.unwrap();
        client.change([KeyClient::delete(&key)]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn shortage_drops_only_the_oldest_history_and_frees_it_without_another_grace_period() {
    let client = KeyClient::new(DAY).await;
    client.put("held").await.unwrap();
    client.snapshot("one").await;
    client.change([KeyClient::delete("held")]).await;
    deleted_files(&client, 20).await;
    // Each node lacks the space of one file of its reserve, and a file takes a quarter of its size there.
    set_free_bytes(&client, 9 * FILE_BYTES);
    client.settle().await;
    assert_eq!(client.world.count(keys::HISTORY), 21, "a brief shortage costs no history");
    assert!(!status(&client).await.is_cut_short);
    client.pass(5 * MINUTE).await;
    assert_eq!([keys::HISTORY, keys::SEGMENTS].map(|prefix| client.world.count(prefix)), [17, 17]);
    assert_eq!(
        [client.versions("held").await.len(), client.versions("003").await.len(), client.versions("004").await.len()],
        [1, 0, 1]
    );
    assert!(status(&client).await.is_cut_short);
}

#[tokio::test(start_paused = true)]
async fn writer_waits_on_a_full_cluster_only_while_history_can_yield() {
    let client = KeyClient::new(DAY).await;
    deleted_files(&client, 1).await;
    client.settle().await;
    set_free_bytes(&client, 0);
    client.world.poll_nodes().await;
    wait_for_space(&client).await;
    client.settle().await;
    assert_eq!(client.world.count(keys::SEGMENTS), 0);
    assert!(matches!(refusal(client.put("a").await), Refusal::NoSpace { .. }));
}

#[tokio::test(start_paused = true)]
async fn election_neither_fails_a_waiting_writer_nor_restarts_the_grace_period_of_old_versions() {
    let client = KeyClient::new(DAY).await;
    deleted_files(&client, 1).await;
    client.settle().await;
    set_free_bytes(&client, 0);
    let client = client.elect_again().await;
    wait_for_space(&client).await;
    assert_eq!(client.world.count(keys::SEGMENTS), 0);
}

#[tokio::test(start_paused = true)]
async fn writers_keep_waiting_while_a_new_master_has_not_polled_the_nodes() {
    let client = KeyClient::new(DAY).await;
    deleted_files(&client, 1).await;
    client.settle().await;
    let world = client.world.elect_again_without_polling();
    assert!(world.leader.nodes.jobs_are_paused());
    world.leader.history_upkeep().round().await.unwrap();
    assert!(world.leader.nodes.commands().reclaim().is_possible());
}

#[tokio::test(start_paused = true)]
async fn full_masters_drop_the_history_in_steps() {
    let client = KeyClient::new(DAY).await;
    deleted_files(&client, 3).await;
    client.world.store.set_shortage(Some("full"));
    for left in [3, 2, 1] {
        client.settle().await;
        assert_eq!(client.world.count(keys::HISTORY), left);
        client.pass(MINUTE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn history_stays_and_writers_fail_if_another_program_took_more_than_it_holds() {
    let client = KeyClient::new(DAY).await;
    deleted_files(&client, 3).await;
    for node in 1..=6 {
        client.world.nodes.with(node, |node| (node.limit_bytes, node.used_bytes) = (50 * FILE_BYTES, 60 * FILE_BYTES));
    }
    for _ in 0..8 {
        client.pass(MINUTE).await;
        assert!(matches!(refusal(client.put("a").await), Refusal::NoSpace { .. }));
    }
    assert_eq!(client.world.count(keys::HISTORY), 3);
}

/// Sets the period without confirmation, and returns the grace time.
async fn set_period(client: &KeyClient, period: Duration) -> Duration {
    let change = Some(wire::ClusterSettings { history_ms: period.as_millis().try_into().ok(), ..Default::default() });
    let request = wire::ChangeSettingsRequest { request: client.id(), change, is_confirmed: false };
    Duration::from_millis(client.world.leader.cluster_settings.change(request).await.unwrap().history_grace_ms)
}

#[tokio::test(start_paused = true)]
async fn shortened_history_keeps_its_versions_for_the_grace_time() {
    let client = KeyClient::new(60 * DAY).await;
    deleted_files(&client, 1).await;
    assert_eq!(set_period(&client, 3 * MINUTE).await, 7 * DAY);
    assert_eq!(set_period(&client, 2 * MINUTE).await, 7 * DAY, "a second slip keeps the first period");
    client.pass(6 * DAY).await;
    assert_eq!(set_period(&client, 2 * MINUTE).await, DAY);
    assert_eq!(client.world.count(keys::HISTORY), 1);
    client.pass(DAY).await;
    assert_eq!((client.world.count(keys::HISTORY), status(&client).await.grace_left_ms), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn expired_version_stays_readable_for_the_session_that_has_it_open() {
    let client = KeyClient::new(MINUTE).await;
    let commit = client.written("a").await.unwrap();
    let segment = SegmentId::from_wire(&commit.extents[0].segment).unwrap();
    client.world.leader.blobs.commit(commit).await.unwrap();
    client.change([KeyClient::delete("a")]).await;
    client.settle().await;
    // This session began after the deletion, and has not yet reported what it found in the history.
    let reader = client.world.session().await;
    client.pass(MINUTE).await;
    assert_eq!([keys::HISTORY, keys::SEGMENTS].map(|prefix| client.world.count(prefix)), [0, 1]);
    for (open, left) in [(&[segment][..], 1), (&[], 0)] {
        client.world.heartbeat_with(reader, open).unwrap();
        client.pass(Duration::from_secs(1)).await;
        assert_eq!(client.world.count(keys::SEGMENTS), left);
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_expires_while_the_state_may_be_outdated() {
    let client = KeyClient::new(MINUTE).await;
    deleted_files(&client, 1).await;
    client.world.mark_state_older().await;
    client.pass(DAY).await;
    assert_eq!(client.world.count(keys::HISTORY), 1);
}

#[tokio::test(start_paused = true)]
#[ignore = "extends a_day_of_changes_every_100_ms_keeps_83_versions"]
async fn busy_file_keeps_few_versions_and_stays_exact_at_full_minutes() {
    let client = KeyClient::new(DAY).await;
    client.world.leader.guard.write_records().await.unwrap();
    let mut at_minutes = Vec::new();
    for _ in 0..1500 {
        let entry = client.put("log").await.unwrap();
        let (index, minute) = (client.index(), client.now_ms() / 60_000);
        client.pass(Duration::from_millis(700)).await;
        if client.now_ms() / 60_000 > minute {
            at_minutes.push((index, entry));
        }
    }
    assert!(client.world.count(keys::HISTORY) > 600_000 / 700, "the last ten minutes are whole");
    client.pass(RECENT_PERIOD).await;
    let versions = client.world.count(keys::HISTORY);
    assert_eq!((at_minutes.len(), versions), (17, VERSIONS_KEPT_WHOLE + 17 + 1));
    assert_eq!([keys::GAPS, keys::TIMELINE].map(|prefix| client.world.count(prefix)), [18, versions + 18 + 1]);
    for (index, entry) in at_minutes {
        assert_eq!(client.list(index).await.unwrap()["log"], entry);
        assert!(gaps(&client, index).await.is_empty());
    }
}

/// Lists the keys whose state at `at_index` is unknown, in pages of one.
async fn gaps(client: &KeyClient, at_index: u64) -> Vec<String> {
    let (mut found, mut start_after) = (Vec::new(), String::new());
    loop {
        let list = Some(wire::ListRequest { start_after, limit: 1, at_index, ..Default::default() });
        let page =
            client.world.leader.history.list_gaps(wire::ListGapsRequest { list, key: String::new() }).await.unwrap();
        found.extend(page.gaps.into_iter().map(|gap| gap.key));
        if page.continue_after.is_empty() {
            return found;
        }
        start_after = page.continue_after;
    }
}

#[tokio::test(start_paused = true)]
async fn every_time_gives_the_true_state_or_names_the_keys_that_may_differ() {
    let steps = sized(240, 600);
    for is_by_older_master in [false, true] {
        let (client, mut random, mut states) = (KeyClient::new(DAY).await, StdRng::seed_from_u64(4), Vec::new());
        client.world.leader.guard.write_records().await.unwrap();
        for step in 0..steps {
            change_at_random(&client, &mut random).await;
            let is_held = step % 100 == 50 && client.snapshot(&format!("s{step}")).await > 0;
            let is_exact = !is_by_older_master && (is_held || step > steps - 10);
            states.push((client.now_ms(), client.list(0).await.unwrap(), is_exact));
            client.pass(Duration::from_millis(random.random_range(1..15_000))).await;
        }
        let recorded = State(client.world.store.view().unwrap().as_ref()).page(keys::GAPS, &[], usize::MAX).unwrap();
        if is_by_older_master {
            let mut command = Command::new();
            for (at, _) in &recorded {
                command.delete(at.clone());
            }
            command.delete(keys::LINEAGE);
            client.world.store.commit(client.world.leader.epoch(), command).await.unwrap();
        }
        let mut missing = 0;
        for (at_ms, truth, is_exact) in states {
            let index = State(client.world.store.view().unwrap().as_ref()).index_at_time(1, u64::MAX, at_ms).unwrap();
            let Ok(listed) = client.list(index).await else {
                assert!(truth.is_empty());
                continue;
            };
            let unknown = gaps(&client, index).await;
            assert!(!is_exact || unknown.is_empty(), "{unknown:?} at {index}");
            for key in KEYS.into_iter().filter(|key| listed.get(*key) != truth.get(*key)) {
                assert!(unknown.contains(&key.to_owned()), "{key:?} at {index}");
                missing += usize::from(!listed.contains_key(key));
            }
        }
        assert!(missing > 0);
        for has_expired in [false, true] {
            let view = client.world.store.view().unwrap();
            for (at, gap) in &recorded {
                assert_eq!(Gap::has_expired(&State(view.as_ref()), at, &gap.record).unwrap(), has_expired);
            }
            client.pass(2 * DAY).await;
        }
    }
}

/// Makes one random change. A refusal, such as that of a missing key, is a valid outcome.
async fn change_at_random(client: &KeyClient, random: &mut StdRng) {
    let mut key = || KEYS[random.random_range(0..KEYS.len())];
    let (one, two, three) = (key(), key(), key());
    match random.random_range(0..8) {
        0..=2 => drop(client.put(one).await.unwrap()),
        3 => drop(client.change([KeyClient::delete(one)]).await),
        4 => drop(client.change([KeyClient::rename(one, two)]).await),
        5 => drop(client.change([KeyClient::chmod(one, random.random_range(0..0o777))]).await),
        6 => drop(
            client.change([KeyClient::rename(one, two), KeyClient::rename(three, one), KeyClient::delete(three)]).await,
        ),
        _ => {
            if let Some(version) = client.versions(one).await.last() {
                client.restore(one, version.since_index, Precondition::None).await.unwrap();
            }
        }
    }
}

/// Checks that each key at `index` has its true entry, or one that it had before.
async fn check_past(client: &KeyClient, states: &BTreeMap<u64, Keys>, index: u64, is_exact: bool) {
    let listed = match client.list(index).await {
        Err(Failure::Refused(Refusal::HistoryLost { .. })) if !is_exact => return,
        listed => listed.unwrap(),
    };
    let earlier = states.range(..=index).rev().map(|(_, keys)| keys).take(if is_exact { 1 } else { usize::MAX });
    for key in KEYS {
        assert!(earlier.clone().any(|keys| keys.get(key) == listed.get(key)), "{key:?} at {index}");
        let target = Some(wire::look_up_request::Target::Key(key.to_owned()));
        let found = client
            .world
            .leader
            .blobs
            .look_up(wire::LookUpRequest { target, at_index: index, ..Default::default() })
            .await;
        assert_eq!(found.ok().and_then(|found| found.entry).as_ref(), listed.get(key), "{key:?} at {index}");
    }
}

#[tokio::test(start_paused = true)]
async fn random_changes_keep_every_snapshot_and_leave_nothing_behind() {
    for (seed, period) in [(1, Duration::ZERO), (2, 2 * MINUTE), (3, DAY)] {
        let (client, mut random) = (KeyClient::new(period).await, StdRng::seed_from_u64(seed));
        client.set_quota("a", Some(wire::QuotaLimits::default())).await;
        let (mut states, mut snapshots) = (BTreeMap::from([(0, Keys::new())]), Vec::new());
        for step in 0..sized(100, 600) {
            change_at_random(&client, &mut random).await;
            states.insert(client.index(), client.list(0).await.unwrap());
            match random.random_range(0..30) {
                0 => snapshots.push((format!("s{step}"), client.snapshot(&format!("s{step}")).await)),
                1 if snapshots.len() > 2 => {
                    client.delete_snapshot(&snapshots.remove(random.random_range(0..3)).0).await;
                }
                2..=9 => client.pass(Duration::from_millis(random.random_range(0..4000))).await,
                _ => {}
            }
            check_past(&client, &states, random.random_range(1..=client.index()), false).await;
            if let Some(recent) = states.keys().rev().nth(10).filter(|index| **index > 0 && !period.is_zero()) {
                check_past(&client, &states, *recent, true).await;
            }
        }
        client.pass(RECENT_PERIOD).await;
        assert_eq!(client.fsck().await, [], "seed {seed}");
        for (name, index) in snapshots {
            check_past(&client, &states, index, true).await;
            client.delete_snapshot(&name).await;
            client.pass(MINUTE).await;
        }
        client.change(KEYS.map(KeyClient::delete)).await;
        client.pass(2 * DAY).await;
        client.settle().await;
        let left = [keys::HISTORY, keys::TIMELINE, keys::MOVED, keys::BLOBS, keys::SEGMENTS, keys::DELETED];
        assert_eq!(left.map(|prefix| client.world.count(prefix)), [0; 6], "seed {seed}");
    }
}
