use std::time::Duration;

use cairn_proto::wire::{self, resolve_point_request::Point};

use crate::fakes::KeyClient;
use crate::state::history::{Horizon, TimelineRecord};
use crate::state::lineage::mark_state_older;
use crate::state::{State, encode, keys};
use crate::store::{Command, Store};

const MINUTE: Duration = Duration::from_mins(1);
const DAY: Duration = Duration::from_hours(24);
const HOUR_MS: i64 = 3_600_000;
const YEAR_MS: i64 = 365 * 24 * HOUR_MS;

/// Changes a key. Returns the wall clock a minute later, and the log index of the change.
async fn change(client: &KeyClient) -> (u64, u64) {
    client.put("a").await.unwrap();
    let index = client.index();
    client.pass(2 * MINUTE).await;
    (client.now_ms() - 60_000, index)
}

/// Returns the log index of `point`, or `None` if it is refused.
async fn resolve(client: &KeyClient, point: Point, client_ms: Option<u64>) -> Option<u64> {
    let request = wire::ResolvePointRequest { point: Some(point), client_ms, ..Default::default() };
    client.world.leader.history.resolve(request).await.ok().map(|found| found.index).filter(|index| *index != 0)
}

async fn at(client: &KeyClient, at_ms: u64) -> Option<u64> {
    resolve(client, Point::AtMs(at_ms), None).await
}

async fn shift(client: KeyClient, ms: i64, restarts: bool) -> KeyClient {
    if restarts {
        return client.restart_after(ms).await;
    }
    client.step_clock(ms).await;
    client
}

#[tokio::test(start_paused = true)]
async fn time_selects_the_right_state_or_none_after_a_wrong_clock() {
    for error_ms in [2 * HOUR_MS, -2 * HOUR_MS, YEAR_MS, -54 * YEAR_MS] {
        for restarts in [[false, false], [true, false], [false, true], [true, true]] {
            let case = format!("{error_ms} ms, restarts {restarts:?}");
            let client = KeyClient::new(DAY).await;
            let before = change(&client).await;
            let client = Box::pin(shift(client, error_ms, restarts[0])).await;
            let during = [change(&client).await, change(&client).await];
            let client = Box::pin(shift(client, -error_ms, restarts[1])).await;
            let after = [change(&client).await, change(&client).await];
            let truly = during.map(|(at_ms, index)| (at_ms.saturating_add_signed(-error_ms), index));
            for (at_ms, index) in [&during[..], &truly, &[before]].concat() {
                assert_eq!(at(&client, at_ms).await.unwrap_or(index), index, "{case}");
            }
            for (at_ms, index) in after.into_iter().chain((error_ms > 0 || !restarts[1]).then_some(before)) {
                assert_eq!(at(&client, at_ms).await, Some(index), "{case}");
                assert_eq!(resolve(&client, Point::AgoMs(client.now_ms() - at_ms), None).await, Some(index), "{case}");
            }
            assert_eq!(client.world.count(keys::HISTORY), 4, "{case}");
            client.pass(DAY).await;
            assert_eq!(client.world.count(keys::TIMELINE), 0, "{case}");
            assert_eq!(at(&client, client.now_ms()).await, Some(after[1].1), "{case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn downtime_and_suspension_make_no_time_ambiguous() {
    let client = KeyClient::new(7 * DAY).await;
    let first = change(&client).await;
    let client = client.restart_after(10 * HOUR_MS).await;
    let second = change(&client).await;
    client.suspend(10 * HOUR_MS);
    client.pass(MINUTE).await;
    let third = change(&client).await;
    for (at_ms, index) in [first, (first.0 + 3_600_000, first.1), second, (second.0 + 3_600_000, second.1), third] {
        assert_eq!(at(&client, at_ms).await, Some(index));
    }
    assert_eq!(client.world.leader.status().await.unwrap().clocks, Some(wire::ClockStatus::default()));
}

#[tokio::test(start_paused = true)]
async fn correction_of_the_first_clock_shows_and_refuses_times_that_occurred_twice() {
    let client = KeyClient::new(DAY).await;
    let wrong = change(&client).await;
    client.step_clock(-HOUR_MS).await;
    let corrected_ms = async || client.world.leader.status().await.unwrap().clocks.unwrap().corrected_ms;
    assert_eq!(corrected_ms().await, -HOUR_MS);
    let right = change(&client).await;
    client.pass(60 * MINUTE).await;
    assert_eq!([at(&client, wrong.0).await, at(&client, right.0).await], [None, Some(right.1)]);
    assert_eq!(corrected_ms().await, 0);
}

#[tokio::test(start_paused = true)]
async fn wrong_client_clock_affects_only_absolute_times() {
    let client = KeyClient::new(DAY).await;
    let (at_ms, index) = change(&client).await;
    change(&client).await;
    let slow = Some(client.now_ms() - 600_000);
    assert_eq!(resolve(&client, Point::AtMs(at_ms), slow).await, None);
    assert_eq!(resolve(&client, Point::AgoMs(client.now_ms() - at_ms), slow).await, Some(index));
}

#[tokio::test(start_paused = true)]
async fn restore_with_a_clock_that_is_ahead_refuses_only_the_lost_times() {
    let client = KeyClient::new(DAY).await;
    let (backup_ms, index) = change(&client).await;
    let (store, restored_ms) = (&client.world.store, client.now_ms().saturating_add_signed(YEAR_MS));
    let command = mark_state_older(store.view().unwrap().as_ref(), String::new(), Some(backup_ms), restored_ms);
    store.commit(client.world.leader.epoch(), command.unwrap()).await.unwrap();
    let client = client.restart_after(YEAR_MS).await;
    client.step_clock(-YEAR_MS).await;
    assert_eq!([at(&client, backup_ms + 1000).await, at(&client, client.now_ms()).await], [None, Some(index)]);
}

#[tokio::test(start_paused = true)]
async fn history_with_future_times_of_an_older_master_recovers() {
    // The wrong time is that of the horizon, of one of the changes, or of nothing.
    for wrong in 0..5 {
        let client = KeyClient::new(DAY).await;
        let changes = [change(&client).await, change(&client).await, change(&client).await];
        let (view, mut command) = (client.world.store.view().unwrap(), Command::new());
        let (state, at_ms) = (State(view.as_ref()), client.now_ms().saturating_add_signed(YEAR_MS));
        if wrong == 0 {
            command.put(keys::HORIZON, encode(&Horizon { at_ms, ..Horizon::read(&state).unwrap() }));
        } else if let Some((_, index)) = changes.get(wrong - 1) {
            let (_, record) = state.next_in_timeline(index - 1).unwrap().unwrap();
            command.put(keys::timeline(*index), encode(&TimelineRecord { at_ms, ..record }));
        }
        command.delete(keys::CLOCK);
        client.world.store.commit(client.world.leader.epoch(), command).await.unwrap();
        let client = client.restart_after(0).await;
        let new = change(&client).await;
        for (at_ms, index) in changes {
            assert_eq!(at(&client, at_ms).await, (wrong == 4).then_some(index), "{wrong}");
        }
        assert_eq!((at(&client, new.0).await, client.world.count(keys::HISTORY)), (Some(new.1), 3), "{wrong}");
        client.pass(DAY).await;
        client.settle().await;
        assert_eq!((at(&client, client.now_ms()).await, client.world.count(keys::BLOBS)), (Some(new.1), 1), "{wrong}");
    }
}
