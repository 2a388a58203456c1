use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::Segment;
use cairn_proto::wire::TokenKeys;
use tokio::sync::{Mutex, Notify};
use tonic::async_trait;

use crate::state::failure::{Failure, StateError};
use crate::state::job::{Job, JobSpec};
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::{State, encode};
use crate::store::StoreSession;

/// Key rotation interval. A token is valid for one to two intervals, or less after an election.
const PERIOD: Duration = Duration::from_hours(1);
/// Delay of the first rotation after an election. Quick successive elections would otherwise expire the tokens with
/// which a writer without writer tokens reads its sealed chunks back, and it cannot renew them.
const FIRST_ROTATION_AFTER: Duration = Duration::from_mins(1);
/// Delay before retrying a key rotation that could not be recorded.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// Time allowed for a new key to reach all responsive nodes.
const KEY_PROPAGATION_DELAY: Duration = Duration::from_secs(10);
/// Number of revocations needed to replace all keys. The first revocation keeps the next signing key.
const REVOCATIONS: u32 = 2;

/// Signs the tokens that authorize reads on storage nodes, if the nodes require tokens. The keys are stored in the
/// metadata, so tokens stay valid across an election.
pub(crate) struct SegmentTokens {
    ledger: Ledger,
    enabled: bool,
    keys: ArcSwap<TokenKeys>,
    changing: Mutex<()>,
    keys_compromised: Notify,
}

impl SegmentTokens {
    /// Loads the recorded keys. If `enabled` is false, tokens are disabled and no keys are used.
    pub(crate) fn load(ledger: Ledger, enabled: bool) -> Result<Self, StateError> {
        let keys = if enabled { recorded(&State(ledger.view()?.as_ref()))? } else { TokenKeys::default() };
        Ok(Self {
            ledger,
            enabled,
            keys: ArcSwap::from_pointee(keys),
            changing: Mutex::default(),
            keys_compromised: Notify::new(),
        })
    }

    /// Returns the keys that nodes use to verify tokens, or `None` if tokens are disabled.
    pub(crate) fn verification_keys(&self) -> Option<TokenKeys> {
        self.enabled.then(|| TokenKeys::clone(&self.keys.load()))
    }

    /// Returns the token for a segment, or empty bytes if tokens are disabled.
    pub(crate) fn token(&self, segment: SegmentId) -> Bytes {
        self.keys.load().sign(segment).unwrap_or_default()
    }

    /// Returns one token per segment, or an empty list if tokens are disabled.
    pub(crate) fn of(&self, segments: &[Segment]) -> Vec<Bytes> {
        let keys = self.keys.load();
        segments.iter().filter_map(|segment| keys.sign(segment.id)).collect()
    }

    /// Invalidates all tokens issued so far. The change is durable when this returns, and reaches the nodes with their
    /// next heartbeat.
    pub(crate) async fn revoke(&self) -> Result<(), Failure> {
        self.change(TokenKeys::revoked).await
    }

    /// Schedules the replacement of all keys, because a removed node knows them all, including the next signing key.
    /// The last old key is replaced only after its successor has reached the other nodes, so that reads continue.
    pub(crate) fn replace_all(&self) {
        self.keys_compromised.notify_one();
    }

    /// Creates the job that rotates the key periodically, and replaces all keys on request.
    pub(crate) fn key_rotation(self: Arc<Self>) -> impl Job {
        KeyRotation { tokens: self, revocations: 0 }
    }

    async fn change(&self, change: fn(&TokenKeys, [u8; 32]) -> TokenKeys) -> Result<(), Failure> {
        if !self.enabled {
            return Ok(());
        }
        // The lock keeps the keys in memory in the same order as the recorded keys.
        let _changing = self.changing.lock().await;
        let secret = rand::random();
        let plan = |session: &mut StoreSession| {
            let keys = change(&recorded(&State(session))?, secret);
            session.put(keys::TOKEN_KEYS, encode(&keys));
            Ok(keys)
        };
        let keys = self.ledger.transact(plan).await?.result;
        self.keys.store(Arc::new(keys));
        Ok(())
    }
}

struct KeyRotation {
    tokens: Arc<SegmentTokens>,
    /// The number of revocations that are still due.
    revocations: u32,
}

#[async_trait]
impl Job for KeyRotation {
    fn spec(&self) -> JobSpec {
        let spec = JobSpec::new("rotation of the token key", RETRY_AFTER);
        if self.tokens.keys.load().secrets.is_empty() { spec } else { spec.delayed(FIRST_ROTATION_AFTER) }
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.tokens.change(if self.revocations > 0 { TokenKeys::revoked } else { TokenKeys::renewed }).await?;
        self.revocations = self.revocations.saturating_sub(1);
        Ok(if self.revocations > 0 { KEY_PROPAGATION_DELAY } else { PERIOD })
    }

    async fn wake(&mut self) {
        self.tokens.keys_compromised.notified().await;
        self.revocations = REVOCATIONS;
    }
}

fn recorded(state: &State<'_>) -> Result<TokenKeys, StateError> {
    Ok(state.message(keys::TOKEN_KEYS)?.map_or_default(|found| found.record))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cairn_proto::ids::SegmentId;

    use super::{KEY_PROPAGATION_DELAY, PERIOD, SegmentTokens};
    use crate::fakes::ledger;
    use crate::state::job::JobRunner;

    #[tokio::test(start_paused = true)]
    async fn tokens_survive_quick_successive_elections() {
        let (ledger, segment, mut first) = (ledger(), SegmentId::generate(), None);
        for _ in 0..5 {
            let tokens = Arc::new(SegmentTokens::load(ledger.clone(), true).unwrap());
            let mut runner = JobRunner::new(tokens.ledger.clone());
            runner.start(Arc::clone(&tokens).key_rotation());
            tokio::time::sleep(KEY_PROPAGATION_DELAY).await;
            let token = first.get_or_insert_with(|| tokens.token(segment));
            assert!(tokens.verification_keys().unwrap().accept(segment, token));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn all_token_keys_are_replaced_after_node_removal() {
        let tokens = Arc::new(SegmentTokens::load(ledger(), true).unwrap());
        let mut runner = JobRunner::new(tokens.ledger.clone());
        runner.start(Arc::clone(&tokens).key_rotation());
        tokio::time::sleep(3 * PERIOD).await;
        let known = tokens.verification_keys().unwrap();
        tokens.replace_all();
        tokio::time::sleep(KEY_PROPAGATION_DELAY / 2).await;
        let others = tokens.verification_keys().unwrap();
        tokio::time::sleep(KEY_PROPAGATION_DELAY).await;

        let segment = SegmentId::generate();
        let now = tokens.verification_keys().unwrap();
        assert!(
            others.accept(segment, &tokens.token(segment)),
            "the remaining nodes should already have the new signing key"
        );
        let forged = [known.clone(), known.renewed([1; 32])].map(|keys| keys.sign(segment).unwrap());
        assert!(forged.iter().all(|token| known.accept(segment, token)));
        assert!(!forged.iter().any(|token| now.accept(segment, token)));
    }
}
