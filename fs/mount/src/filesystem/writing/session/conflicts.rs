//! Continues a session after another client has changed, created or deleted its file.

use std::sync::Arc;

use cairn_client::{Anchor, Anchoring, BlobCommit, ClientError, FileChange, OnOutage, Precondition};
use cairn_proto::records::{AttributeMask, Attributes, DELIMITER, Key};

use super::losses::ChangeKind;
use super::{ContentChange, SessionState};
use crate::filesystem::posix::{FsError, without_privileges};
use crate::filesystem::store::{Blob, REPLACE_RIGHTS, SegmentLayout, Store};
use crate::filesystem::writing::contents::CommitTarget;
use crate::filesystem::writing::payload::Payload;

/// The maximum number of times that one commit reapplies its appends. Each conflict means that another writer has
/// committed.
const REAPPLY_LIMIT: u64 = 1000;
/// The limit on the bytes that all attempts of one commit copy. Large appends are therefore reapplied less often.
const REAPPLY_LIMIT_BYTES: u64 = 4 << 30;
/// The number of attempts that are allowed regardless of [`REAPPLY_LIMIT_BYTES`].
const REAPPLY_MINIMUM: u64 = 3;
/// The maximum number of attempts to create a key. An attempt fails if another client removes the key again.
const CREATE_ATTEMPTS: usize = 16;

impl SessionState {
    /// Handles the result of a commit's first attempt. If another writer committed first, and the session has only
    /// emptied the file or appended to it, repeats that on the other writer's version and retries.
    pub(super) async fn resolve_conflicts(
        &mut self,
        mut attempt: Result<(), FsError>,
        killed_by: u32,
    ) -> Result<(), FsError> {
        let appended_bytes = self.contents.size_bytes() - self.unchanged_bytes;
        for _ in 0..(REAPPLY_LIMIT_BYTES / appended_bytes.max(1)).clamp(REAPPLY_MINIMUM, REAPPLY_LIMIT) {
            if !attempt.as_ref().is_err_and(|error| self.can_reapply_after(error)) {
                break;
            }
            // The writer may have been sent a timeout in the meantime.
            self.life.check()?;
            if self.pending.kind == ChangeKind::Truncation {
                Box::pin(self.reapply_truncation()).await?;
            } else {
                self.reapply_appends(killed_by != 0 && self.is_late()).await?;
            }
            attempt = self.try_commit(killed_by).await;
        }
        attempt
    }

    fn can_reapply_after(&self, error: &FsError) -> bool {
        let is_conflict = match error {
            FsError::Replaced { .. }
            | FsError::Store(ClientError::KeyChanged { .. } | ClientError::KeyNotFound { .. }) => true,
            FsError::Store(ClientError::KeyExists { .. }) => self.commit_precondition() == Precondition::Absent,
            _ => false,
        };
        let fits_any_version = self.target.only_appends || self.pending.kind == ChangeKind::Truncation;
        is_conflict && fits_any_version
    }

    /// Returns the precondition of the next commit. Appends to a new file must not replace one that another mount has
    /// created in the meantime.
    pub(super) fn commit_precondition(&self) -> Precondition {
        match self.target.precondition {
            Precondition::None if self.target.only_appends => Precondition::Absent,
            precondition => precondition,
        }
    }

    /// Reapplies the uncommitted appends on the current version, and appends `data`.
    pub(super) async fn append_on_current_version(&mut self, data: &Payload) -> Result<(), FsError> {
        self.reapply_appends(false).await?;
        self.contents.write_payload(&self.target, self.contents.size_bytes(), data).await
    }

    /// Replaces the contents with the file that the key has now, followed by the uncommitted appends. If there is no such
    /// regular file, they go to a successor. With `needs_own_file`, they only follow other appends to the session's file:
    /// any other contents may be the result of a killed job's second run.
    async fn reapply_appends(&mut self, needs_own_file: bool) -> Result<(), FsError> {
        let current = self.target.open(&self.store).await?.filter(|_| !self.is_unlinked());
        let current = match current.filter(|blob| blob.entry().attributes.is_regular()) {
            current if needs_own_file => {
                current.filter(|blob| self.stored.is_some_and(|own| blob.entry().begins_with(&own)))
            }
            None if !self.is_unlinked() => Box::pin(self.open_successor()).await?,
            current => current,
        };
        let blob = current.ok_or_else(|| FsError::Replaced { key: self.target.key.to_string() })?;
        // The old contents stay in use unless the copy succeeds.
        let mut moved = self.contents.with_blob(Arc::clone(&blob));
        moved.append_from(&self.target_on(&*blob), &mut self.contents, self.unchanged_bytes).await?;
        self.reset_to_blob(blob);
        self.contents = moved;
        Ok(())
    }

    /// Returns the target for appends to `blob`.
    fn target_on(&self, blob: &dyn Blob) -> CommitTarget {
        let (anchor, precondition) = (Some(Anchor::File(blob.entry().file)), Precondition::Blob(blob.entry().blob));
        CommitTarget { key: self.target.key.clone(), anchor, precondition, only_appends: true }
    }

    /// Empties the current version of the file, and appends the bytes that were appended since the truncation. Fails if
    /// the commit is late.
    async fn reapply_truncation(&mut self) -> Result<(), FsError> {
        let current = self.target.open(&self.store).await?.filter(|_| !self.is_late());
        let current = current.filter(|blob| self.stored.is_some_and(|stored| stored.file == blob.entry().file));
        let blob = current.ok_or_else(|| FsError::Replaced { key: self.target.key.to_string() })?;
        let mut emptied = self.contents.new_empty();
        emptied.append_from(&self.target_on(&*blob), &mut self.contents, 0).await?;
        self.reset_to_blob(blob);
        self.note_change(0);
        (self.pending.kind, self.contents) = (ChangeKind::Truncation, emptied);
        Ok(())
    }

    /// Continues with the current version of the file, unless the session has uncommitted changes.
    pub(crate) async fn reload(&mut self) -> Result<(), FsError> {
        let Some(stored) = self.stored.filter(|_| self.is_clean()) else { return Ok(()) };
        let current = self.target.open(&self.store).await?;
        if let Some(blob) = current.filter(|blob| blob.entry().file == stored.file && blob.entry().blob != stored.blob)
        {
            self.reset_to_blob(blob);
        }
        Ok(())
    }

    /// Replaces the contents with those of `blob`, which becomes the last commit.
    pub(super) fn reset_to_blob(&mut self, blob: Arc<dyn Blob>) {
        let entry = blob.entry();
        let kept = self.stored.filter(|old| self.committed == Some(old.blob) && entry.begins_with(old));
        self.add_change(ContentChange {
            from: kept.map_or(0, |old| old.size_bytes),
            size_before: self.contents.size_bytes(),
            overwrites: kept.is_none(),
        });
        self.has_overwritten |= kept.is_none();
        self.set_stored(blob.stamped_entry());
        self.committed = Some(entry.blob);
        (self.target.precondition, self.target.only_appends) = (Precondition::Blob(entry.blob), true);
        self.attributes = self.own_attributes.apply(entry.attributes, self.attributes);
        self.unchanged_bytes = entry.size_bytes;
        self.moves.all += 1;
        self.moves.shortening += u64::from(kept.is_none() && entry.size_bytes < self.contents.size_bytes());
        self.contents = self.contents.with_blob(blob);
    }

    /// Continues with `blob`, followed by the uncommitted appends, which must be the only changes. If they cannot be
    /// copied, the session keeps its version.
    pub(crate) async fn move_to(&mut self, blob: Arc<dyn Blob>) -> Result<(), FsError> {
        let mut moved = self.contents.with_blob(Arc::clone(&blob));
        if self.contents.size_bytes() > self.unchanged_bytes {
            let target = self.target_on(&*blob);
            // A failed eviction fails the session, so the step that an outage refuses comes first.
            if !self.contents.has_segment() {
                let layout = SegmentLayout::Exact(self.contents.layout());
                self.contents.adopt(target.begin(&self.store, layout, true).await?);
            }
            self.evict_rows(usize::MAX).await?;
            moved.append_from(&target, &mut self.contents, self.unchanged_bytes).await?;
        } else {
            self.is_dirty &= self.own_attributes != AttributeMask::NONE || self.user_attributes.is_some();
        }
        self.reset_to_blob(blob);
        self.contents = moved;
        Ok(())
    }

    /// Commits a new file, so that it has one number on all mounts. Never replaces a file that another client has
    /// created in the meantime: an empty session continues with that file, and appends are reapplied on it.
    pub(crate) async fn establish(&mut self) -> Result<(), FsError> {
        if self.stored.is_some() || self.is_unlinked() {
            return Ok(());
        }
        self.resume().await?;
        if self.contents.size_bytes() == 0 && self.target.precondition != Precondition::Absent {
            (self.target.precondition, self.is_changing) = (Precondition::Absent, true);
            let created = OnOutage::Wait.apply_to(self.create_or_join()).await;
            return self.finish_operation(created).await;
        }
        if !self.target.only_appends {
            self.target.precondition = Precondition::Absent;
        }
        self.commit(0).await
    }

    async fn create_or_join(&mut self) -> Result<(), FsError> {
        for _ in 0..CREATE_ATTEMPTS {
            match self.try_commit(0).await {
                Err(FsError::Store(ClientError::KeyExists { .. })) => {}
                committed => return committed,
            }
            if let Some(blob) = self.target.open(&self.store).await? {
                if !blob.entry().attributes.is_regular() {
                    break;
                }
                self.own_attributes = AttributeMask::NONE;
                self.reset_to_blob(blob);
                self.is_dirty = false;
                return self.store_pending_user_attributes().await;
            }
        }
        Err(FsError::Replaced { key: self.target.key.to_string() })
    }

    /// Continues with the current version of the file, unless there are uncommitted changes. Returns false if the file
    /// is deleted. The session can then never commit.
    pub(crate) async fn follow_key(&mut self) -> Result<bool, FsError> {
        let Some(stored) = self.stored.filter(|_| self.check().is_ok() && !self.is_unlinked()) else { return Ok(true) };
        if self.store.follow_key(&self.target.key, Anchor::File(stored.file)).await?.exists {
            return self.reload().await.map(|()| true);
        }
        if self.is_dirty && self.contents.size_bytes() == 0 {
            // Only a truncation is pending, and the file that it applied to is gone.
            (self.is_dirty, self.has_overwritten) = (false, true);
        }
        (self.target.precondition, self.target.only_appends) = (Precondition::Blob(stored.blob), false);
        Ok(false)
    }

    /// Returns the file under the key that the program opened, or else under the deleted file's last key. The last key
    /// comes second because the next rotation of a log overwrites it.
    pub(super) async fn open_successor(&mut self) -> Result<Option<Arc<dyn Blob>>, FsError> {
        let last_key = match self.target.anchor {
            None => None,
            Some(anchor) => {
                self.store.follow_key(&self.target.key, anchor).await?.key.filter(|key| *key != self.opened_key)
            }
        };
        let attributes = without_privileges(self.attributes);
        for key in [Some(self.opened_key.clone()), last_key].into_iter().flatten() {
            match open_or_create(&self.store, &key, attributes).await {
                Ok(Some(blob)) if may_succeed(blob.entry().attributes, attributes) => {
                    tracing::info!(%key, "another client deleted an open file; its appends continue under this key");
                    return Ok(Some(blob));
                }
                Ok(_) | Err(ClientError::AccessDenied { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }
}

/// Opens `key`, and creates it empty if it is missing. Returns `None` if its directory is gone, or if a directory has its
/// name.
async fn open_or_create(
    store: &Store,
    key: &Key,
    attributes: Attributes,
) -> Result<Option<Arc<dyn Blob>>, ClientError> {
    store.check_rights(key, REPLACE_RIGHTS).await?;
    let parent = key.as_str().rfind(DELIMITER).map(|end| Key::try_from(&key.as_str()[..=end])).transpose()?;
    for _ in 0..CREATE_ATTEMPTS {
        if let Some(blob) = store.open(key).await? {
            return Ok(Some(blob));
        }
        if let Some(parent) = &parent
            && store.find_name(parent).await?.directory.is_none()
        {
            break;
        }
        // This mount learns of the name from its watch, like any other.
        let mut anchoring = Anchoring::default();
        (anchoring.excludes_namesake, anchoring.is_displaced) = (true, true);
        let commit = BlobCommit::of_new_empty_key(key.clone(), attributes);
        match store.commit_blob(commit, FileChange::default(), None, anchoring).await {
            Ok(_) | Err(ClientError::KeyExists { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Returns true if `successor` has the type and owner of `deleted`, and no user can read it who could not read that.
const fn may_succeed(successor: Attributes, deleted: Attributes) -> bool {
    const GROUP_READS: u32 = 0o040;
    const OTHERS_READ: u32 = 0o004;
    const ALL_READ: u32 = GROUP_READS | OTHERS_READ;
    let readers = deleted.mode & ALL_READ;
    let allowed = if successor.gid == deleted.gid || readers == ALL_READ { readers } else { 0 };
    successor.is_regular() && successor.uid == deleted.uid && successor.mode & ALL_READ & !allowed == 0
}
