/// The model's expected state of one file.
#[derive(Debug, Clone, Default)]
pub(super) struct File {
    /// The data that this mount shows, or `None` if the file does not exist.
    pub(super) here: Option<Vec<u8>>,
    /// The committed data in the store.
    pub(super) committed_data: Option<Vec<u8>>,
    /// The permission bits that this mount shows.
    pub(super) mode: u32,
    /// The permission bits in the store.
    pub(super) stored_mode: u32,
    /// Whether the file has uncommitted changes other than appends.
    pub(super) is_rewritten: bool,
    /// The writable handle, and whether it appends.
    pub(super) writer: Option<(u64, bool)>,
    pub(super) commits_if_empty: bool,
}

impl File {
    /// Returns true if a flush would commit the uncommitted changes.
    pub(super) fn flush_commits(&self) -> bool {
        self.commits_if_empty || self.here.as_ref().is_some_and(|bytes| !bytes.is_empty())
    }

    /// Returns true if the file has uncommitted appends and no other changes, so that a read commits it.
    pub(super) fn has_only_new_appends(&self) -> bool {
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        !self.is_rewritten && length(&self.here) > length(&self.committed_data)
    }

    /// Records that the store now matches this mount's view.
    pub(super) fn mark_committed(&mut self) {
        self.committed_data = self.here.clone();
        self.stored_mode = self.mode;
        self.is_rewritten = false;
    }

    /// Returns the state that a new mount finds after a crash.
    pub(super) fn after_crash(&self) -> Self {
        let (here, mode) = (self.committed_data.clone(), self.stored_mode);
        Self { committed_data: here.clone(), here, stored_mode: mode, mode, ..Self::default() }
    }
}
