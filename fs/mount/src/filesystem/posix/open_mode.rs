/// The caller ID of an internal open. It never matches a thread that is repeating an open.
pub(crate) const NO_CALLER: u32 = u32::MAX;

/// The flags of an open, and the thread that requested it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[allow(clippy::struct_excessive_bools)]
pub(crate) struct OpenMode {
    /// Whether the file is opened for writing.
    pub(crate) writes: bool,
    /// Whether the handle should bypass the page cache. True if it is read-only or write-only and the kernel supports
    /// `mmap` on such handles.
    pub(crate) prefers_bypass: bool,
    /// Whether writes append to the file (`O_APPEND`).
    pub(crate) appends: bool,
    /// Whether the open truncates the file (`O_TRUNC`).
    pub(crate) truncates: bool,
    /// Whether creating fails if the file exists (`O_EXCL`).
    pub(crate) is_exclusive: bool,
    /// The ID of the calling thread, or 0 if unknown. It identifies an open that is repeated after ESTALE.
    pub(crate) caller: u32,
}

impl OpenMode {
    /// Returns true if the open may modify the file.
    pub(crate) const fn changes(self) -> bool {
        self.writes || self.truncates
    }

    /// Returns true if the open may modify existing bytes, and not only append.
    pub(crate) const fn overwrites(self) -> bool {
        self.truncates || (self.writes && !self.appends)
    }
}
