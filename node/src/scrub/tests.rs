use std::future::poll_fn;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::RateLimit;
use cairn_proto::ids::SegmentId;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::Scrubber;
use super::checkpoint::Checkpoint;
use super::pass::{CHECKPOINT_INTERVAL_BYTES, Pass, PassError};
use crate::fixtures::{Chunk, open};

const MONTH: Duration = Duration::from_hours(30 * 24);
const CHUNK_BYTES: u64 = 4 << 20;

/// Returns a scrubber for a store with one chunk that consists only of logged cells.
async fn scrub(dir: &Path, period: Duration) -> Arc<Scrubber> {
    let store = Arc::new(open(dir));
    let mut chunk = Chunk::new(1);
    chunk.put_rows(&store, 0, 0, 64, 64 << 10).await;
    chunk.seal(&store).await.unwrap();
    // These tests do not cover the background rate limit.
    let background = Arc::new(RateLimit::new(1 << 40));
    Arc::new(Scrubber::new(store, period, background, CancellationToken::new()))
}

#[tokio::test]
async fn request_during_running_pass_is_not_lost() {
    let dir = tempfile::tempdir().unwrap();
    let scrub = scrub(dir.path(), MONTH).await;
    for moment in 0.. {
        scrub.request_pass(0);
        let (requested_rate, cancel) = scrub.next_pass();
        let mut pass = pin!(scrub.pass(requested_rate, &cancel));
        let mut waits = 0;
        let passed = poll_fn(|context| {
            let polled = pass.as_mut().poll(context);
            if polled.is_pending() {
                if waits == moment {
                    scrub.request_pass(7);
                }
                waits += 1;
            }
            polled
        });
        let passed = passed.await;
        let (requested_rate, _) = scrub.next_pass();
        if waits <= moment {
            assert!(passed.is_ok() && requested_rate.is_none(), "{passed:?}");
            return;
        }
        assert_eq!(requested_rate, Some(7), "the request that arrived at suspension point {moment} was lost");
    }
}

#[tokio::test(start_paused = true)]
async fn scrub_drops_stale_findings_and_retires_a_generation_mid_pass() {
    let dir = tempfile::tempdir().unwrap();
    let scrub = scrub(dir.path(), MONTH).await;
    scrub.store.retire_generation(0).unwrap();
    scrub.record_damage(SegmentId::generate(), 0, "test finding for a deleted chunk");
    let running = tokio::spawn(Arc::clone(&scrub).run());
    while scrub.store.generations() != [1] || !scrub.damaged(None, 1).is_empty() {
        sleep(Duration::from_millis(100)).await;
        assert_eq!(scrub.status().full_passes, 0, "housekeeping must not wait for the pass to end");
    }
    scrub.stop.cancel();
    running.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn scheduled_pass_resumes_and_requested_pass_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let scrub = scrub(dir.path(), MONTH).await;
    let (_, cancel) = scrub.next_pass();
    scrub.save_checkpoint(&Checkpoint { scan: (1, Vec::new()), segment: None }).await;
    scrub.pass(None, &cancel).await.unwrap();
    assert_eq!(scrub.status().verified_bytes, CHUNK_BYTES, "the scan of logged cells must be skipped");
    assert_eq!(scrub.load_checkpoint(), Checkpoint::default());
    let last = SegmentId::from_bytes([0xff; 16]);
    scrub.save_checkpoint(&Checkpoint { scan: (1, Vec::new()), segment: Some(last) }).await;
    scrub.pass(Some(0), &cancel).await.unwrap();
    assert!(scrub.status().verified_bytes > 2 * CHUNK_BYTES, "{:?}", scrub.status());
}

#[tokio::test]
async fn scrub_position_is_saved_before_a_throttled_pass_stops() {
    let dir = tempfile::tempdir().unwrap();
    let scrub = scrub(dir.path(), MONTH).await;
    let (_, cancel) = scrub.next_pass();
    let checkpoint = Checkpoint { scan: (1, Vec::new()), segment: Some(SegmentId::generate()) };
    let mut pass = Pass::new(&scrub, &cancel, checkpoint.clone());
    scrub.stop.cancel();
    let advanced = pass.advance(CHECKPOINT_INTERVAL_BYTES, 1).await;
    assert!(matches!(advanced, Err(PassError::Stopped)), "{advanced:?}");
    assert_eq!(scrub.load_checkpoint(), checkpoint);
}

#[tokio::test(start_paused = true)]
async fn scheduled_pass_lasts_one_scrub_period() {
    let dir = tempfile::tempdir().unwrap();
    let period = Duration::from_secs(20);
    let scrub = scrub(dir.path(), period).await;
    let (_, cancel) = scrub.next_pass();
    let start = Instant::now();
    scrub.pass(None, &cancel).await.unwrap();
    assert!((period * 9 / 10..=period).contains(&start.elapsed()), "{:?}", start.elapsed());
}

#[tokio::test]
async fn retired_generation_is_reported_until_it_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let scrub = scrub(dir.path(), MONTH).await;
    scrub.retire_generation(0, "test damage").unwrap();
    scrub.pass(Some(0), &CancellationToken::new()).await.unwrap();
    assert_eq!(scrub.status().failure, super::MIGRATION_PENDING);
    scrub.migrate_retired_generations().await.unwrap();
    assert_eq!(scrub.status().failure, "");
}
