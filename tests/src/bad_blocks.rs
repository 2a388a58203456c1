//! Damage to one block of a daemon's file: a flipped bit, or a sector that cannot be read.

use std::fs::{File, Permissions};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::preload::Preload;

/// Size of an unreadable block.
const BLOCK_BYTES: u64 = 512;

/// The ways in which a block goes bad.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockFault {
    /// Reads succeed, and return one wrong bit.
    FlippedBit,
    /// Reads fail with EIO, also after a rename and through hard links, until the file is deleted.
    Unreadable,
}

/// An injector of bad blocks. It must outlive the daemons that preload its [library](Self::library).
#[derive(Debug)]
pub struct BadBlocks(Preload);

impl BadBlocks {
    /// Compiles the library.
    ///
    /// # Panics
    /// Panics if `cc` fails.
    #[must_use]
    pub fn compile() -> Self {
        Self(Preload::compile(include_str!("bad_blocks/unreadable.c"), &[format!("-DBLOCK_BYTES={BLOCK_BYTES}")]))
    }

    /// Returns the library that a process needs in `LD_PRELOAD` to be affected by [`BlockFault::Unreadable`].
    #[must_use]
    pub fn library(&self) -> PathBuf {
        self.0.library()
    }

    /// Damages the block at `offset`, also for daemons that have the file open. A file can have one unreadable block.
    ///
    /// # Panics
    /// Panics if the file has no byte at `offset`.
    pub fn damage(&self, path: &Path, offset: u64, fault: BlockFault) {
        let file = File::options().read(true).write(true).open(path);
        let file = file.unwrap_or_else(|error| panic!("cannot open {}: {error}", path.display()));
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset).expect("failed to read the byte to damage");
        match fault {
            BlockFault::FlippedBit => file.write_all_at(&[byte[0] ^ 8], offset).expect("failed to flip a bit"),
            BlockFault::Unreadable => {
                let metadata = file.metadata().expect("failed to stat the file");
                let name = format!("{}-{}", metadata.dev(), metadata.ino());
                self.0.mark(&name, &(offset - offset % BLOCK_BYTES).to_string());
                let sticky = Permissions::from_mode(metadata.mode() | libc::S_ISVTX);
                file.set_permissions(sticky).expect("failed to mark the file");
            }
        }
    }
}
