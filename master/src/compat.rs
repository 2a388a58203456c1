//! Deprecated names from releases b327958 and 7cf1506.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use tokio_util::sync::CancellationToken;

use crate::maintenance::jobs::Repair;
use crate::state::job::JobRunner;
use crate::state::keys;
use crate::store::{self, BackupReader, Command, KeyLockGuard, ReadError, RecoverError, StoreOptions, View};
use crate::{Config, Environment, RunError};

#[doc(hidden)]
pub mod jobs {
    #[deprecated(note = "the repair job is no longer part of the public interface")]
    pub type Reconstruction = crate::maintenance::jobs::Repair;
}

#[deprecated(note = "renamed to `KeyLockGuard`")]
pub type Turn = KeyLockGuard;

#[deprecated(note = "renamed to `aborted_prefix`")]
pub fn aborted_of(session: SessionId) -> Bytes {
    keys::aborted_prefix(session)
}

#[deprecated(note = "renamed to `parse_number`")]
pub fn number_in(prefix: &[u8], key: &[u8]) -> Option<u64> {
    keys::parse_number(prefix, key)
}

#[deprecated(note = "renamed to `parse_id`")]
pub fn id_in(prefix: &[u8], key: &[u8]) -> Option<[u8; 16]> {
    keys::parse_id(prefix, key)
}

#[deprecated(note = "use `cairn_master::restore`")]
pub async fn restore(
    options: &StoreOptions,
    backup: BackupReader,
    consequences: impl FnOnce(&dyn View) -> Result<Command, ReadError>,
) -> Result<(), RecoverError> {
    store::restore_backup(options, backup, |_| Ok(()), consequences).await.map(drop)
}

impl Repair {
    #[deprecated(note = "the repair job is no longer part of the public interface")]
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut runner = JobRunner::new(self.context.ledger.clone());
        runner.start(self.job());
        stop.cancelled().await;
    }
}

#[deprecated(note = "use `run_in` with `Environment::default()`")]
pub async fn run(config: Config, shutdown: impl Future<Output = ()> + Send + 'static) -> Result<(), RunError> {
    crate::run_in(Environment::default(), config, shutdown).await
}

impl KeyLockGuard {
    #[deprecated(note = "renamed to `acquire`")]
    pub async fn come(&mut self) -> bool {
        self.acquire().await
    }
}

impl store::apply::Overlay<'_> {
    #[deprecated(note = "renamed to `merge`")]
    pub fn absorb(&mut self, writes: Vec<store::apply::Write>) {
        self.merge(writes);
    }
}
