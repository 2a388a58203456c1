//! The snapshot that this master is receiving. It outlives a broken connection, so that the transfer can resume.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_proto::wire;
use cairn_proto::wire::snapshot_piece::Piece;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::snapshot::SnapshotFiles;
use super::snapshot_receiver::{ReceiveError, SnapshotReceiver};

/// Time without progress after which an incomplete snapshot is deleted.
const RETENTION: Duration = Duration::from_mins(10);

/// The received part of at most one snapshot. All methods but [`Self::progress`] block the thread.
#[derive(Default)]
pub(crate) struct PartialSnapshot {
    transfer: Mutex<Option<Transfer>>,
    /// A copy of the progress, which can be read while a write hangs.
    progress: Mutex<Option<wire::PartialSnapshot>>,
}

struct Transfer {
    receiver: SnapshotReceiver,
    files: Vec<wire::SnapshotFile>,
    progress: wire::PartialSnapshot,
    /// Number of bytes at the start of the current stream that were already received.
    repeated_bytes: u64,
    has_ended: bool,
}

impl PartialSnapshot {
    pub(crate) fn progress(&self) -> Option<wire::PartialSnapshot> {
        self.progress.lock().clone()
    }

    /// Resumes the snapshot of `header`, or else replaces the kept one with a new directory in `incoming`.
    pub(crate) fn begin(self: &Arc<Self>, incoming: &Path, header: wire::SnapshotHeader) -> Result<(), ReceiveError> {
        let wire::SnapshotHeader { meta, files, omitted_bytes, .. } = header;
        let snapshot_id = meta.map_or_default(|meta| meta.snapshot_id);
        self.update(|kept| {
            let same = kept.filter(|kept| kept.progress.snapshot_id == snapshot_id && kept.files == files);
            let received_bytes = same.as_ref().map_or(0, |same| same.progress.received_bytes);
            let lost = || ReceiveError::Invalid("the start of the resumed snapshot is no longer stored".to_owned());
            let repeated_bytes = received_bytes.checked_sub(omitted_bytes).ok_or_else(lost)?;
            if let Some(same) = same {
                return Ok(Transfer { repeated_bytes, has_ended: false, ..same });
            }
            let receiver = SnapshotReceiver::begin(incoming, files.clone())?;
            cairn_proto::spawn(expire(Arc::downgrade(self), snapshot_id.clone()));
            let progress = wire::PartialSnapshot { snapshot_id, received_bytes };
            Ok(Transfer { receiver, files, progress, repeated_bytes, has_ended: false })
        })
    }

    /// Processes the next piece of the stream.
    pub(crate) fn take(&self, piece: wire::SnapshotPiece) -> Result<(), ReceiveError> {
        self.update(|kept| {
            let mut transfer = kept.ok_or_else(discarded)?;
            match piece.piece {
                Some(Piece::Data(mut data)) if !data.is_empty() && !transfer.has_ended => {
                    let repeated = data.len().min(usize::try_from(transfer.repeated_bytes).unwrap_or(usize::MAX));
                    let new = data.split_off(repeated);
                    transfer.repeated_bytes -= repeated as u64;
                    transfer.progress.received_bytes += new.len() as u64;
                    if !new.is_empty() {
                        transfer.receiver.take(wire::SnapshotPiece { piece: Some(Piece::Data(new)) })?;
                    }
                }
                // The receiver gets the end in `finish`, because a resumed stream repeats it.
                Some(Piece::End(_)) if !transfer.has_ended => transfer.has_ended = true,
                _ => return Err(ReceiveError::Invalid("unexpected message in the stream".to_owned())),
            }
            Ok(transfer)
        })
    }

    /// Verifies and returns the snapshot, after the end of the stream.
    pub(crate) fn finish(&self, cancel: &CancellationToken) -> Result<SnapshotFiles, ReceiveError> {
        let Transfer { mut receiver, has_ended, .. } = self.remove().ok_or_else(discarded)?;
        if has_ended {
            receiver.take(wire::SnapshotPiece { piece: Some(Piece::End(wire::SnapshotEnd {})) })?;
        }
        Ok(receiver.finish_verified(cancel)?.0)
    }

    fn remove(&self) -> Option<Transfer> {
        let mut transfer = self.transfer.lock();
        *self.progress.lock() = None;
        transfer.take()
    }

    /// Replaces the transfer with the result of `change`. An error deletes it.
    fn update(
        &self,
        change: impl FnOnce(Option<Transfer>) -> Result<Transfer, ReceiveError>,
    ) -> Result<(), ReceiveError> {
        let mut transfer = self.transfer.lock();
        let changed = change(transfer.take()).map(|next| *transfer = Some(next));
        *self.progress.lock() = transfer.as_ref().map(|transfer| transfer.progress.clone());
        changed
    }
}

fn discarded() -> ReceiveError {
    ReceiveError::Invalid("its start was discarded".to_owned())
}

/// Deletes the snapshot `id` once it has made no progress for [`RETENTION`].
async fn expire(partial: Weak<PartialSnapshot>, id: String) {
    let mut previous_bytes = None;
    loop {
        tokio::time::sleep(RETENTION).await;
        let Some(partial) = partial.upgrade() else { return };
        let Some(progress) = partial.progress().filter(|progress| progress.snapshot_id == id) else { return };
        if previous_bytes.replace(progress.received_bytes) == Some(progress.received_bytes) {
            if let Err(error) = cairn_proto::spawn_blocking(move || drop(partial.remove())).await {
                tracing::warn!(%error, "cannot delete an incomplete snapshot; it will be deleted at the next start");
            }
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::StreamExt;

    use super::super::snapshot_sender::pieces;
    use super::{CancellationToken, PartialSnapshot, Piece, SnapshotFiles, wire};
    use crate::store::state::verification::tests::checkpoint;

    #[tokio::test]
    async fn interrupted_transfer_resumes_at_or_before_the_received_bytes() {
        let root = tempfile::tempdir().unwrap();
        let snapshot = Arc::new(SnapshotFiles::from_checkpoint(checkpoint(root.path()).0));
        let files = snapshot.files().unwrap().to_vec();
        let header = |omitted_bytes| wire::SnapshotHeader { files: files.clone(), omitted_bytes, ..Default::default() };
        let partial = Arc::<PartialSnapshot>::default();
        partial.begin(root.path(), header(1)).expect_err("nothing is kept yet");
        let (mut omitted_bytes, mut sent_bytes) = (0, 0);
        for count in [1, 2, usize::MAX] {
            partial.begin(root.path(), header(omitted_bytes)).unwrap();
            let mut stream = pieces(header(omitted_bytes), Arc::clone(&snapshot)).0.skip(1).take(count);
            while let Some(piece) = stream.next().await {
                if let Some(Piece::Data(data)) = &piece.piece {
                    sent_bytes += data.len() as u64;
                }
                partial.take(piece).unwrap();
            }
            omitted_bytes = partial.progress().unwrap().received_bytes - 3;
        }
        assert_eq!(sent_bytes, snapshot.total_bytes() + 2 * 3);
        partial.finish(&CancellationToken::new()).unwrap();
        assert_eq!(partial.progress(), None);
    }
}
