use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::ids::{AccessKeyId, SegmentId};
use cairn_proto::wire::AccessKey;
use tokio::time::Instant;

use super::AccessKeys;
use crate::clock::{Clock, WallClock};
use crate::cluster::nodes::SegmentTokens;
use crate::fakes::{ledger, refusal};

#[derive(Debug, Default)]
struct ManualClock(AtomicU64);

impl WallClock for ManualClock {
    fn unix_ms(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Instant {
        Instant::now()
    }
}

fn access_keys() -> (AccessKeys, Arc<ManualClock>) {
    let (ledger, clock) = (ledger(), Arc::new(ManualClock::default()));
    let tokens = Arc::new(SegmentTokens::load(ledger.clone(), true).unwrap());
    (AccessKeys::new(ledger, Arc::clone(&clock) as Arc<dyn Clock>, tokens), clock)
}

fn key(expires_at_ms: Option<u64>) -> AccessKey {
    AccessKey { id: AccessKeyId::generate().to_wire(), name: "job".to_owned(), expires_at_ms, ..AccessKey::default() }
}

#[tokio::test]
async fn update_without_expiry_keeps_the_stored_expiry() {
    let ((keys, _), job) = (access_keys(), key(Some(1000)));
    for (sent, recorded) in [(Some(1000), Some(1000)), (None, Some(1000)), (Some(0), None)] {
        keys.put(AccessKey { expires_at_ms: sent, ..job.clone() }).await.unwrap();
        assert_eq!(keys.list().await.unwrap().keys[0].expires_at_ms, recorded);
    }
}

#[tokio::test]
async fn expiry_revokes_tokens_once_and_survives_clock_rollback() {
    let ((keys, clock), segment) = (access_keys(), SegmentId::generate());
    keys.put(key(Some(1000))).await.unwrap();
    keys.tokens.revoke().await.unwrap();
    for (now_ms, ends_tokens, is_disabled) in
        [(999, false, false), (1000, true, true), (2000, false, true), (0, false, true)]
    {
        let token = keys.tokens.token(segment);
        clock.0.store(now_ms, Ordering::Relaxed);
        keys.disable_expired_now().await.unwrap();
        assert_eq!(keys.tokens.verification_keys().unwrap().accept(segment, &token), !ends_tokens, "at {now_ms}");
        assert_eq!(keys.list().await.unwrap().keys[0].disabled, is_disabled, "at {now_ms}");
    }
}

#[tokio::test]
async fn two_last_administrators_cannot_disable_each_other_concurrently() {
    let (keys, _) = access_keys();
    let (initial, boss) = (AccessKey::of_initial_administrator(), AccessKey { administrator: true, ..key(None) });
    keys.put(boss.clone()).await.unwrap();
    let disable = |key| keys.put(AccessKey { disabled: true, ..key });
    let (first, second) = tokio::join!(disable(initial), disable(boss));
    assert_ne!(first.is_ok(), second.is_ok());
    assert!(refusal(first.and(second)).to_string().contains("last administrator"));
}
