//! Streams one backup from the elected master to several disks. A disk that fails or hangs does not stop the others.

use std::path::Path;
use std::{fs, io};

use cairn_client::Client;
use cairn_disk::{create_data_dir, sync_dir};
use cairn_master::backup_file_name;
use cairn_master::store::BackupWriter;
use cairn_proto::VERSION;
use cairn_proto::ids::ClusterId;
use cairn_proto::wire::snapshot_piece::Piece;
use cairn_proto::wire::{BackupHeader, SnapshotPiece};
use cairn_report::{Failure, size};
use nix::sys::statvfs::statvfs;

use super::stored::{Position, expired, list};
use crate::disk::{BACKUP_DIR, Disk, NODE_DIR};
use crate::failure::ServerFailure;

/// The share of a disk that its backups may use, unless a single one is larger.
const SPACE_PERCENT: u64 = 2;
const ACTION: &str = "write a backup to";

/// The properties of the backup that is being written.
#[derive(Debug, Clone, Copy)]
struct NewBackup {
    cluster: ClusterId,
    unix_ms: u64,
    position: Position,
    bytes: u64,
}

/// Writes a backup to all `disks`, and deletes their expired ones. The master verifies its state before it sends it.
pub(super) async fn download(
    client: &Client,
    disks: &[&Disk],
    cluster: ClusterId,
    unix_ms: u64,
    keep: usize,
) -> Result<(), Failure> {
    let mut pieces = client.back_up_masters().await?;
    let mut next = pieces.next().await?;
    let invalid = || ServerFailure::Daemon("the master sent a backup without a header; check its log".to_owned());
    let backup = next.as_ref().and_then(|first| NewBackup::of(first, cluster, unix_ms)).ok_or_else(invalid)?;
    let (mut files, mut failure) = (Vec::new(), None);
    for disk in disks {
        match disk.access(ACTION, move |path| backup.create(path)).await {
            Ok(file) => files.push((disk, file)),
            Err(error) => failure = Some(error),
        }
    }
    while let Some(piece) = next.filter(|_| !files.is_empty()) {
        for (disk, mut file) in std::mem::take(&mut files) {
            let piece = piece.clone();
            match disk.access(ACTION, move |_| file.write(&piece).map(|_| file)).await {
                Ok(file) => files.push((disk, file)),
                Err(error) => failure = Some(error),
            }
        }
        next = pieces.next().await?;
    }
    for (disk, file) in files {
        match disk.access(ACTION, move |path| file.finish().and_then(|()| backup.rotate(path, keep))).await {
            Ok(()) => tracing::info!("wrote a backup of the metadata to {disk}"),
            Err(error) => failure = Some(error),
        }
    }
    failure.map_or(Ok(()), |failure| Err(failure.into()))
}

impl NewBackup {
    fn of(first: &SnapshotPiece, cluster: ClusterId, unix_ms: u64) -> Option<Self> {
        let Some(Piece::Header(header)) = &first.piece else { return None };
        let bytes = header.files.iter().map(|file| file.size_bytes).fold(0, u64::saturating_add);
        Some(Self { cluster, unix_ms, position: Position::of(header)?, bytes })
    }

    /// Starts the file. Fails unless it leaves half of the free space to the daemons.
    fn create(self, disk: &Path) -> io::Result<BackupWriter> {
        // The disk may have been unmounted while the master verified its state.
        fs::metadata(disk.join(NODE_DIR))?;
        let fits = || space(disk).map(|(free_bytes, _)| self.bytes <= free_bytes / 2);
        if !fits()? {
            self.rotate(disk, 1)?;
        }
        if !fits()? {
            return Err(io::Error::other(format!("it needs {} of free space", size(self.bytes.saturating_mul(2)))));
        }
        let directory = disk.join(BACKUP_DIR);
        if !directory.try_exists()? {
            create_data_dir(&directory).and_then(|()| sync_dir(disk))?;
        }
        let header = BackupHeader { made_at_ms: self.unix_ms, program: VERSION.to_owned() };
        BackupWriter::create(&directory.join(backup_file_name(self.cluster, self.unix_ms / 1000)), &header)
    }

    fn rotate(self, disk: &Path, keep: usize) -> io::Result<()> {
        let limit_bytes = space(disk)?.1 / 100 * SPACE_PERCENT;
        expired(list(disk, self.cluster)?, self.position, keep, limit_bytes).iter().try_for_each(fs::remove_file)
    }
}

/// Returns the free and the total bytes of a file system.
#[allow(clippy::useless_conversion, reason = "the fields' widths differ between platforms")]
pub(crate) fn space(disk: &Path) -> io::Result<(u64, u64)> {
    let counts = statvfs(disk)?;
    let unit_bytes = u64::from(counts.fragment_size());
    Ok((u64::from(counts.blocks_available()) * unit_bytes, u64::from(counts.blocks()) * unit_bytes))
}
