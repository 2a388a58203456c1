//! The finding that a block of this master's log or state is corrupt or unreadable.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use cairn_disk::{replace_file, sync_dir};
use tokio::sync::watch;

use super::durable_files::remove_if_present;

/// The file that makes the next start verify and renew the directory.
const MARKER_FILE: &str = "damaged";

/// The next step for damage that a master cannot repair.
pub(crate) const IF_DAMAGE_LASTS: &str = "check cairn status. If another master is elected, move this one's directory \
    aside and replace it with cairn master remove and cairn master add, as cairn server does. Otherwise copy any \
    readable files out, move the directory aside, and run cairn master restore with the latest backup";

/// Returns true if an error message of RocksDB reports a corrupt or unreadable block. A failed write or sync is neither.
pub(crate) fn is_bad_block(message: &str) -> bool {
    // Neither the Rust binding nor openraft preserves more than the message.
    let is_read = ["While pread", "While reading"].iter().any(|call| message.contains(call));
    message.contains("Corruption:") || (is_read && message.contains("Input/output error"))
}

/// Whether a running store is damaged. Only the next start can clear the finding.
#[derive(Debug, Default)]
pub(crate) struct Damage {
    /// The data directory. A state that was unpacked from a backup has none.
    root: OnceLock<PathBuf>,
    is_known: watch::Sender<bool>,
    restart_helps: AtomicBool,
}

impl Damage {
    /// Stores later findings in `root`, and loads an earlier one.
    pub(crate) fn attach(&self, root: &Path) {
        self.is_known.send_replace(is_marked(self.root.get_or_init(|| root.to_owned())));
    }

    /// Logs and stores the first finding.
    pub(crate) fn record(&self, what: &str) {
        let Some(root) = self.root.get() else { return };
        if self.is_known.send_replace(true) {
            return;
        }
        tracing::error!(what, "this master's copy of the metadata is damaged; check its disk");
        match set_marker(root) {
            Ok(()) => self.allow_restart(),
            Err(error) => tracing::error!(%error, "cannot record the damage for the next start"),
        }
    }

    pub(crate) fn is_known(&self) -> bool {
        *self.is_known.borrow()
    }

    /// Waits until damage is known.
    pub(crate) async fn found(&self) {
        let found = self.is_known.subscribe().wait_for(|is_known| *is_known).await.is_ok();
        debug_assert!(found, "`self` holds the sender");
    }

    /// Records that the next start has something that the previous one lacked: the finding, or a copy of the state.
    pub(crate) fn allow_restart(&self) {
        self.restart_helps.store(true, Ordering::Relaxed);
    }

    pub(crate) fn restart_helps(&self) -> bool {
        self.restart_helps.load(Ordering::Relaxed)
    }
}

pub(crate) fn is_marked(root: &Path) -> bool {
    root.join(MARKER_FILE).exists()
}

/// Durably marks the directory as damaged.
pub(crate) fn set_marker(root: &Path) -> io::Result<()> {
    replace_file(&root.join(MARKER_FILE), b"the log or the state has a bad block\n")
}

pub(crate) fn clear_marker(root: &Path) -> io::Result<()> {
    remove_if_present(&root.join(MARKER_FILE))?;
    sync_dir(root)
}

#[test]
fn only_corruption_and_failed_reads_are_bad_blocks() {
    assert!(is_bad_block("Corruption: block checksum mismatch"));
    assert!(is_bad_block("IO error: While pread offset 0 len 4096: 000009.sst: Input/output error"));
    assert!(!is_bad_block("IO error: While fdatasync: 000009.sst: Input/output error"));
    assert!(!is_bad_block("IO error: While open a file for random read: 000009.sst: Too many open files"));
}
