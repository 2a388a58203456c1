use std::time::Duration;

use cairn_proto::records::Precondition;
use cairn_proto::wire;
use tokio::time::Instant;

use super::{ClockSample, ClusterTime, Deadline};
use crate::fakes::KeyClient;
use crate::state::{State, encode, keys};
use crate::store::{Command, Store};

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_hours(24);
const DAY_MS: i64 = 86_400_000;

fn time(client: &KeyClient) -> ClusterTime {
    client.world.leader.context.clock.read(&State(client.world.store.view().unwrap().as_ref())).unwrap()
}

/// Returns the ages of keys in days, as a gateway of the bucket `b/` with the clock `client_ms` gets them.
async fn days(client: &KeyClient, keys: &[&str], client_ms: u64) -> Vec<u64> {
    let keys = keys.iter().map(ToString::to_string).collect();
    let found = client.world.leader.buckets.key_ages(wire::GetKeyAgesRequest { keys, marker: "b/".into(), client_ms });
    found.await.unwrap().ages_ms.iter().map(|ms| ms / DAY_MS.unsigned_abs()).collect()
}

/// Returns a cluster in which the key `a` has `versions` former versions.
async fn with_versions(period: Duration, versions: usize) -> KeyClient {
    let client = KeyClient::new(period).await;
    for _ in 0..=versions {
        client.put("a").await.unwrap();
    }
    client
}

#[tokio::test(start_paused = true)]
async fn clock_that_stays_a_year_ahead_ages_nothing() {
    for restarts in [false, true] {
        let client = with_versions(60 * DAY, 50).await;
        let (start_ms, deadline) = (client.now_ms(), time(&client).deadline_after(60 * DAY));
        let client = client.restart_after(if restarts { 365 * DAY_MS } else { 0 }).await;
        client.step_clock(if restarts { 0 } else { 365 * DAY_MS }).await;
        assert_eq!((time(&client).date_ms, client.world.count(keys::HISTORY)), (client.now_ms(), 50));
        assert!(time(&client).confirmed_date_ms() < start_ms + 60_000);
        client.pass(59 * DAY).await;
        assert_eq!(days(&client, &["a"], 0).await, [59]);
        assert!(client.world.count(keys::HISTORY) > 0 && !time(&client).has_passed(deadline));
        client.pass(DAY).await;
        assert!(client.world.count(keys::HISTORY) == 0 && time(&client).has_passed(deadline));
    }
}

#[tokio::test(start_paused = true)]
async fn downtime_counts_once_confirmed_but_never_for_a_deadline() {
    for has_second_clock in [false, true] {
        let client = with_versions(20 * DAY, 1).await;
        let deadline = time(&client).deadline_after(35 * DAY);
        let client = client.restart_after(40 * DAY_MS).await;
        client.put("new").await.unwrap();
        client.pass(DAY).await;
        assert_eq!((days(&client, &["a"], 0).await, client.world.count(keys::HISTORY)), (vec![1], 1));
        if has_second_clock {
            let sample = ClockSample { master: 2, at: Instant::now(), wall_ms: client.now_ms() };
            client.world.leader.context.clock.round(vec![sample]).await.unwrap();
        }
        client.pass(if has_second_clock { SECOND } else { 29 * DAY }).await;
        assert_eq!(days(&client, &["a", "new"], 0).await, if has_second_clock { [41, 1] } else { [70, 30] });
        assert!(client.world.count(keys::HISTORY) == 0 && !time(&client).has_passed(deadline));
    }
}

#[tokio::test(start_paused = true)]
async fn correction_of_a_slow_clock_is_no_downtime() {
    let client = with_versions(40 * DAY, 1).await.restart_after(-20 * DAY_MS).await.restart_after(20 * DAY_MS).await;
    client.pass(30 * DAY).await;
    assert_eq!((days(&client, &["a"], 0).await, client.world.count(keys::HISTORY)), (vec![30], 1));
}

#[tokio::test(start_paused = true)]
async fn frequent_elections_stop_no_clock_and_many_steps_age_nothing() {
    let mut client = with_versions(DAY, 1).await;
    let deadline: Deadline = time(&client).deadline_after(300 * SECOND);
    for _ in 0..300 {
        assert!(!time(&client).has_passed(deadline));
        client = client.restart_after(DAY_MS).await;
    }
    assert!(time(&client).has_passed(deadline) && time(&client).eras_from(0).len() < 300);
    assert_eq!(client.world.count(keys::HISTORY), 1);
}

#[tokio::test(start_paused = true)]
async fn age_counts_from_the_arrival_under_the_key() {
    let client = KeyClient::new(60 * DAY).await;
    for key in ["chmod", "file", "dir/a", "restored", "written"] {
        client.put(key).await.unwrap();
    }
    let index = client.index();
    client.pass(40 * DAY).await;
    client.change([KeyClient::chmod("chmod", 0o600), KeyClient::rename("file", "moved")]).await;
    client.restore("restored", index, Precondition::None).await.unwrap();
    client.put("written").await.unwrap();
    client.rename_directory("dir/", "trash/").await;
    client.pass(DAY).await;
    assert_eq!(
        days(&client, &["chmod", "moved", "trash/a", "restored", "written", "file"], 0).await,
        [41, 1, 1, 1, 1, 0]
    );
}

#[tokio::test(start_paused = true)]
async fn file_of_an_older_master_keeps_its_age_unless_it_was_moved() {
    let client = with_versions(Duration::ZERO, 0).await;
    client.put("dir/a").await.unwrap();
    let changed_at_ns = client.now_ms() * 1_000_000;
    client.pass(40 * DAY).await;
    client.rename_directory("dir/", "trash/").await;
    let mut command = Command::new();
    for (key, entry) in client.list(0).await.unwrap() {
        command.put(keys::named(keys::KEYS, &key), encode(&wire::KeyEntry { changed_at_ns, ..entry }));
    }
    command.delete(keys::CLOCK);
    client.world.store.commit(client.world.leader.epoch(), command).await.unwrap();
    let client = client.restart_after(365 * DAY_MS).await;
    assert_eq!(days(&client, &["a", "trash/a"], 0).await, [0, 0]);
    client.step_clock(-365 * DAY_MS).await;
    client.pass(DAY).await;
    assert_eq!(days(&client, &["a", "trash/a"], 0).await, [41, 1]);
}

#[tokio::test(start_paused = true)]
async fn only_changed_rules_and_an_agreeing_gateway_confirm_a_downtime() {
    let set_rules = async |client: &KeyClient, rules: &str| {
        let setting = Some(wire::BucketSetting::new(wire::BucketSettingKind::Lifecycle, rules.to_owned()));
        let request =
            wire::SetBucketSettingRequest { request: client.id(), marker: "b/".into(), setting, ..Default::default() };
        client.world.leader.buckets.set(None, &request).await.unwrap();
    };
    let client = with_versions(DAY, 0).await;
    client.put("b/").await.unwrap();
    set_rules(&client, "old").await;
    let (before_ms, client) = (client.now_ms(), client.restart_after(40 * DAY_MS).await);
    for (rules, gateway_ms, age) in [("old", client.now_ms(), 0), ("new", before_ms, 0), ("new", client.now_ms(), 40)] {
        set_rules(&client, rules).await;
        assert_eq!(days(&client, &["a"], gateway_ms).await, [age]);
    }
}
