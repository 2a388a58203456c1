//! Holds back the requests of a mount that was attached before it reached the cluster.

use std::time::Duration;

use cairn_client::ClientError;
use futures_util::future::BoxFuture;
use nix::unistd::getuid;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::filesystem::{FileAttributes, FileSystem, FsError};

/// The delay between attempts to connect. During an outage, each attempt also retries until its own deadline.
const RETRY_DELAY: Duration = Duration::from_secs(1);

type Operation<T> = BoxFuture<'static, std::thread::Result<Result<T, FsError>>>;

#[derive(Debug, Clone)]
enum State {
    Waiting,
    /// The last attempt failed for another reason than an outage.
    Refused(FsError),
    Connected,
}

/// The progress of a mount's first connection. The default is a mount that connected before it was attached.
#[derive(Debug, Clone)]
pub(super) struct FirstConnection(watch::Sender<State>);

impl Default for FirstConnection {
    fn default() -> Self {
        Self(watch::Sender::new(State::Connected))
    }
}

impl FirstConnection {
    pub(super) fn pending() -> Self {
        Self(watch::Sender::new(State::Waiting))
    }

    pub(super) fn is_established(&self) -> bool {
        matches!(*self.0.borrow(), State::Connected)
    }

    /// Retries until the mount is connected. A refusal is retried too, because an operator can correct its cause.
    pub(super) async fn establish(&self, files: &FileSystem) {
        if self.is_established() {
            return;
        }
        let mut logged = None;
        while let Err(error) = files.load_directory_attributes().await {
            let is_outage = error.is_temporary() || matches!(error, FsError::Store(ClientError::OutcomeUnknown { .. }));
            if logged.replace(is_outage) != Some(is_outage) {
                tracing::warn!(%error, "cannot connect to the cluster yet; retrying");
            }
            self.0.send_replace(if is_outage { State::Waiting } else { State::Refused(error) });
            tokio::time::sleep(RETRY_DELAY).await;
        }
        self.0.send_replace(State::Connected);
        tracing::info!("connected to the cluster");
    }

    /// Waits until the cluster accepts or refuses the mount.
    pub(super) async fn outcome(&self) -> Result<(), FsError> {
        let mut states = self.0.subscribe();
        loop {
            let state = states.borrow_and_update().clone();
            match state {
                State::Waiting => states.changed().await.expect("self is a sender"),
                State::Refused(error) => return Err(error),
                State::Connected => return Ok(()),
            }
        }
    }

    /// Returns uncacheable default attributes of the root until the mount is connected, because `mount` and systemd
    /// must be able to inspect a mount point. The kernel checks access against the reply, so all users but root and the
    /// mount's owner have to wait for the stored attributes.
    pub(super) fn provisional_root(&self, files: &FileSystem, user: Option<u32>) -> Option<FileAttributes> {
        let is_allowed = !self.is_established() && user.is_some_and(|user| user == 0 || user == getuid().as_raw());
        is_allowed.then(|| FileAttributes { is_committed: false, ..files.directory() })
    }

    /// Makes the operation of the request `name` wait for the connection. `statfs` keeps its own shorter timeout.
    pub(super) fn hold<T: 'static>(
        &self,
        name: &str,
        operation: Operation<T>,
        timed_out: &CancellationToken,
    ) -> Operation<T> {
        if self.is_established() || name == "statfs" {
            return operation;
        }
        let (connection, timed_out, is_getattr) = (self.clone(), timed_out.clone(), name == "getattr");
        Box::pin(async move {
            match timed_out.run_until_cancelled(connection.outcome()).await.unwrap_or(Err(FsError::Abandoned)) {
                // The kernel would prefer a provisional reply that has overtaken this one. ESTALE makes it ask again.
                Ok(()) if is_getattr => Ok(Err(FsError::LookAgain)),
                Ok(()) => operation.await,
                Err(error) => Ok(Err(error)),
            }
        })
    }
}
