use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{BEATS, PAUSE, Probed, silence_among};

/// A fake peer that responds to each ping after a fixed delay, or never if the delay is `None`.
struct Peer(Option<Duration>);

impl Probed for Peer {
    async fn answers(&self) -> bool {
        match self.0 {
            Some(takes) => sleep(takes).await,
            None => std::future::pending().await,
        }
        true
    }
}

const QUICK: Peer = Peer(Some(Duration::from_millis(1)));
const SLOW: Peer = Peer(Some(Duration::from_secs(1)));
const STOPPED: Peer = Peer(None);

/// Returns how long it takes to declare `peer` dead, or `None` if that does not happen within an hour.
async fn found_silent(peer: Peer, others: &[Peer]) -> Option<Duration> {
    let start = Instant::now();
    timeout(Duration::from_hours(1), silence_among(&peer, others, || None)).await.ok().map(|()| start.elapsed())
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_answers_is_there_however_slow_it_is() {
    assert_eq!(found_silent(SLOW, &[QUICK, QUICK, QUICK]).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_is_silent_while_most_others_answer_is_gone_within_seconds() {
    let found = found_silent(STOPPED, &[QUICK, QUICK, STOPPED]).await.unwrap();
    assert!(found < Duration::from_secs(3), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn where_all_are_slow_a_silent_peer_is_given_more_time() {
    let found = found_silent(STOPPED, &[SLOW, SLOW, SLOW]).await.unwrap();
    assert!(found >= BEATS * (Duration::from_secs(1) + PAUSE), "{found:?}");
}

#[tokio::test(start_paused = true)]
async fn where_most_are_silent_or_nobody_else_is_there_nobody_is_gone() {
    assert_eq!(found_silent(STOPPED, &[QUICK, STOPPED, STOPPED]).await, None);
    assert_eq!(found_silent(STOPPED, &[QUICK, STOPPED]).await, None);
    assert_eq!(found_silent(STOPPED, &[]).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_peer_is_not_silent_while_its_payload_moves() {
    let transfer_end = Instant::now() + Duration::from_mins(1);
    silence_among(&STOPPED, &[QUICK, QUICK, QUICK], || Some(Instant::now().min(transfer_end))).await;
    let after = transfer_end.elapsed();
    assert!((BEATS * PAUSE..Duration::from_secs(3)).contains(&after), "{after:?}");
}
