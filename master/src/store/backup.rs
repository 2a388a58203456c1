//! A copy of the state, taken while the masters serve.

use std::io;
use std::sync::Arc;

use cairn_proto::wire;
use tokio::task::spawn_blocking;
use tokio_stream::wrappers::ReceiverStream;
use uuid::Uuid;

use super::raft::{SnapshotFiles, pieces};
use super::state::state_database::position_of_checkpoint;
use super::{AdministrationError, LeaderStatus, ReplicatedStore, Store};

impl ReplicatedStore {
    /// The state of some moment after the call, in pieces. Only the elected master has all that was answered.
    pub async fn backup(&self) -> Result<ReceiverStream<wire::SnapshotPiece>, AdministrationError> {
        if let LeaderStatus::Following { elected } = self.leader_status().borrow().clone() {
            return Err(AdministrationError::NotElected { elected });
        }
        let state = self.state().current();
        let dir = self.snapshots_dir().ok_or(AdministrationError::NotElected { elected: None })?;
        let dir = dir.join(format!("backup-{}", Uuid::now_v7()));
        let taking = spawn_blocking(move || {
            state.checkpoint(&dir).map_err(io::Error::other)?;
            let snapshot = SnapshotFiles::taken(dir);
            let position = position_of_checkpoint(snapshot.dir()).map_err(io::Error::other)?;
            let files = snapshot.files()?.to_vec();
            let header = wire::SnapshotHeader { header: None, vote: None, meta: Some(position), files };
            Ok::<_, io::Error>((header, snapshot))
        });
        let taken = taking.await.map_err(io::Error::other).flatten();
        let (header, snapshot) = taken.map_err(|source| AdministrationError::Backup { source })?;
        Ok(pieces(header, Arc::new(snapshot)).0)
    }
}
