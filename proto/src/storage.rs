//! Former location of the `cairn-disk` crate.

/// The former name of [`cairn_disk::AtomicFile`].
#[deprecated(note = "moved to `cairn_disk::AtomicFile`")]
pub type DraftFile = cairn_disk::AtomicFile;
