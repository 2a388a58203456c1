//! The items of release 7cf1506 that 48d3273 lacked. This file is frozen: if it stops compiling, fix the library.

#![allow(unused_imports, reason = "an import proves that the name exists")]

use std::ffi::OsStr;

use cairn_codec::{LARGEST_CELL_BYTES, MOST_CHUNKS, SMALLEST_CELL_BYTES};
use cairn_fs::filesystem::{BlobStore, DirectoryEntry, FileAttributes, FileSystem, FsError, Inode};
use cairn_master::keys::{aborted_of, id_in, number_in};
use cairn_master::store::apply::Overlay;
use cairn_master::store::{Turn, restore};
use cairn_node::store::{BULK_FROM_BYTES, Cells, Inspected, LogSyncing, RecordCopy, Store, Verdict};
use cairn_node::stores::Stores;
use cairn_node::{Fatal, Home, NodeVitals, Places, RunningNode, Vitals};
use cairn_proto::storage::{
    BackupFileError, BackupReader, BackupWriter, DATA_DIR_MODE, DraftFile, ManifestError, ManifestWatch,
    check_manifest, create_data_dir, drop_torn_record, forget_manifest, parent_of, replace_file, sync_dir,
};
use cairn_proto::transport::{Gone, HeldAddress, Liveness, TcpConnector, Vigil, connect_by};

const LIMITS: [u32; 3] = [MOST_CHUNKS, SMALLEST_CELL_BYTES, LARGEST_CELL_BYTES];

async fn transport(vigil: &Vigil) -> Result<(), Gone> {
    let _ = (connect_by::<TcpConnector>, HeldAddress::hold_again, Liveness::USUAL, Liveness::WATCHED);
    vigil.unless_gone(Vec::new, async {}).await
}

async fn file_system<S: BlobStore>(
    files: &FileSystem<S>,
    entry: &DirectoryEntry<S>,
) -> Result<FileAttributes, FsError> {
    files.follow().await;
    files.followed().await;
    files.recall_directory().await?;
    let _: ((u32, u32), Inode) = (files.owner_of_new(0, 0), Inode::own(1));
    files.remember(entry)?;
    files.look_up(OsStr::new("name"), 0).await
}

fn daemons() {
    let _ = (Turn::come, Overlay::absorb);
    let _ = (Fatal::of_device, Home::adopt, RunningNode::vitals, Cells::lend, RecordCopy::other, Stores::holder);
    let _ = (Stores::keep_system_record, Stores::note_system_record, Stores::unsealed_cells);
    let _ = (Store::expected_bytes, Store::require_room, Store::begin_mending, Store::write_mended);
    let _ = (Store::end_mending, Store::leave_generation, Store::drop_left_generations, Store::renew_records);
    let _ = (Store::note_system_record, Store::keep_system_record, Store::forget_blocks);
}
