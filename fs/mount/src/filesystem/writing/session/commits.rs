//! Committing a write session.

use std::future::pending;
use std::sync::Arc;

use cairn_client::{
    Anchor, Anchoring, BlobCommit, ClientError, FileChange, OnOutage, Precondition, RequestContext, SessionFence,
};
use cairn_codec::Layout;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{AttributeMask, Key, KeyEntry, StampedEntry};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::losses::ChangeKind;
use super::phase::Event;
use super::recodings::{REBASE_LIMIT, Rebase};
use super::saves::Saves;
use super::{SessionState, WriteSession};
use crate::filesystem::posix::{FsError, OpenMode, file_is_waiting, while_caller_waits};
use crate::filesystem::store::{Blob, Store};
use crate::filesystem::writing::contents::Checkpoint;

/// The number of conflicts without an outage after which a commit is sent without a precondition, so that the other
/// writers of a busy key cannot starve it.
const CONDITIONAL_ATTEMPTS: usize = 4;

impl WriteSession {
    /// Opens a segment without holding the session's lock. The session uses it unless it is filling another one.
    pub(crate) async fn renew_segment(&self) -> Result<(), FsError> {
        let state = self.lock().await;
        if state.contents.needs_its_segment() {
            return Ok(());
        }
        let (store, target, layout) =
            (Arc::clone(&state.store), state.target.clone(), state.contents.preferred_layout());
        let before = state.contents.layout();
        drop(state);
        let begun = match target.begin(&store, layout, target.only_appends).await {
            Err(error) if !matches!(error, ClientError::NoSpace { .. }) => return Err(error.into()),
            begun => begun.map_err(FsError::from),
        };
        let mut state = self.lock().await;
        let is_same = state.contents.layout() == before && state.target.precondition == target.precondition;
        // The first transaction of an exclusive create may hold its name.
        let is_free = !state.reserves_key() && !state.contents.needs_its_segment();
        if is_same && is_free && state.check().is_ok() && !self.has_ended() {
            state.contents.offer(begun)?;
        }
        Ok(())
    }
}

impl SessionState {
    /// Returns true if the file is empty and was only opened, so that `close` commits nothing.
    pub(crate) const fn was_only_opened(&self) -> bool {
        self.contents.size_bytes() == 0 && !self.commits_if_empty
    }

    /// Commits uncommitted changes, even if the file is empty.
    pub(crate) async fn sync(&mut self) -> Result<(), FsError> {
        self.commits_if_empty = true;
        self.mark_finished();
        Box::pin(self.readmit_replacement()).await?;
        self.commit(0).await?;
        self.release_from_queues(false).await;
        Ok(())
    }

    /// Commits the file if it has uncommitted changes and is not unlinked. `killed_by` is the signal that is killing
    /// the closing process, or 0.
    ///
    /// On success, the data is durable on its nodes and the key is durable on a majority of masters.
    /// A failure would discard the data, so the commit waits for an outage even if its caller does not. Only a lack of
    /// space leaves the session intact.
    pub(crate) async fn commit(&mut self, killed_by: u32) -> Result<(), FsError> {
        OnOutage::Wait.apply_to(self.commit_for_caller(killed_by)).await
    }

    /// Works like [`Self::commit`], for changes that only the current call has made. Waits no longer than that call.
    pub(crate) async fn commit_for_caller(&mut self, killed_by: u32) -> Result<(), FsError> {
        self.check()?;
        if self.is_unlinked() || !self.is_dirty {
            return Ok(());
        }
        self.resume().await?;
        self.check_replacement()?;
        self.is_changing = true;
        self.pending.are_acknowledged = true;
        // A commit that can be postponed keeps the layout, because it must be able to return to its buffered rows.
        if self.has_only_appended() {
            self.contents.adapt_to_append(&self.target).await;
        } else {
            self.contents.adapt_to_overwrite(&self.target).await;
        }
        self.commit_unless_postponed(killed_by, FsError::is_no_space).await
    }

    /// Commits the file, in a new client session if necessary. An error that `postpones` the commit leaves the session
    /// intact if the mount can still store all changes.
    async fn commit_unless_postponed(
        &mut self,
        killed_by: u32,
        postpones: fn(&FsError) -> bool,
    ) -> Result<(), FsError> {
        loop {
            let (checkpoint, base) = (self.contents.checkpoint(), self.committed);
            self.is_changing = true;
            let attempt = self.try_commit(killed_by).await;
            let Err(error) = self.resolve_conflicts(attempt, killed_by).await else {
                return self.finish_operation(Ok(())).await;
            };
            let resumes = self.may_resume_after(&error).await;
            let is_kept = resumes
                || (error.is_no_space() && self.contents.is_intact().await)
                || (postpones(&error) && self.roll_back(checkpoint, base));
            if !is_kept {
                return self.finish_operation(Err(error)).await;
            }
            (self.is_changing, self.pending.refused) = (false, None);
            if !resumes {
                return Err(error);
            }
            self.resume().await?;
        }
    }

    /// Commits the file after its last writer has left. Returns false if that must be repeated once there is space.
    pub(crate) async fn commit_at_end(&mut self, session: &WriteSession) -> Result<bool, FsError> {
        self.mark_finished();
        if let Err(refusal) = self.check_replacement() {
            // The only writer has seen the refusal, and knows that it has no file.
            self.pending.are_acknowledged &= !session.has_had_one_handle();
            Box::pin(self.give_up_replacement(refusal)).await;
            return Ok(true);
        }
        match self.commit(0).await {
            Ok(()) => self.life.apply(Event::Use),
            Err(error) if self.check().is_err() => return Err(error),
            Err(error) if session.has_ended() => return Err(Box::pin(self.save_and_fail(error)).await),
            Err(_) => {
                self.life.apply(Event::LackSpace);
                self.pending.is_late = true;
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Makes one attempt to commit. After a refusal the contents are as before.
    pub(super) async fn try_commit(&mut self, killed_by: u32) -> Result<(), FsError> {
        self.try_commit_unless(killed_by, pending().boxed()).await
    }

    /// Works like [`Self::try_commit`], but fails without sending the commit if `give_up` completes before the seal.
    pub(super) async fn try_commit_unless(
        &mut self,
        killed_by: u32,
        mut give_up: BoxFuture<'_, ()>,
    ) -> Result<(), FsError> {
        self.pending.refused = None;
        // A write that queues behind this attempt must not make its refusal look like an ordinary one.
        let written_at = self.last_write.lock().at;
        let fence = self.bind_to_client_session().clone();
        let _in_flight = if self.store.limits_generation(&self.target.key).is_some() {
            Some(self.claim.begin_commit().await)
        } else {
            None
        };
        let mut rebases = 0;
        let (commit, appends, sent) = loop {
            let commit = tokio::select! {
                biased;
                sealed = self.seal_contents(killed_by, false) => sealed?,
                () = &mut give_up => return Err(file_is_waiting()),
            };
            // After `O_TRUNC` of an empty file, the commit may replace any version.
            let appends = self.has_only_appended() && matches!(commit.precondition, Precondition::Blob(_));
            // The source blob can be omitted if it is the blob that the key already points to.
            let source = self.contents.source().filter(|blob| self.target.precondition != Precondition::Blob(*blob));
            let change = FileChange { number: self.new_file, appends, source };
            let keeps_recoding = rebases < REBASE_LIMIT && self.can_rebase(&commit);
            let mut sent = self.send_fenced(&fence, &commit, change, keeps_recoding).await;
            if keeps_recoding && matches!(sent, Err(ClientError::KeyChanged { .. })) {
                let rebase = tokio::select! {
                    biased;
                    rebase = Box::pin(self.rebase()) => rebase,
                    () = &mut give_up => return Err(file_is_waiting()),
                };
                // The writer may have been sent a timeout in the meantime.
                self.life.check()?;
                match rebase {
                    Rebase::Done => {
                        rebases += 1;
                        continue;
                    }
                    Rebase::Conflict => {}
                    Rebase::Failed => sent = Box::pin(self.send_fenced(&fence, &commit, change, false)).await,
                }
            }
            break (commit, appends, sent);
        };
        let blob = commit.blob;
        let entry = match sent {
            Ok(entry) => entry,
            Err(error) => {
                // The sealed segment is aborted with the contents.
                if matches!(
                    error,
                    ClientError::KeyChanged { .. } | ClientError::KeyNotFound { .. } | ClientError::KeyExists { .. }
                ) {
                    self.pending.refused = Some((commit, written_at));
                }
                return Err(error.into());
            }
        };
        self.set_stored(StampedEntry::committed(entry, Some(self.stored_changed)));
        if let Some(reservation) = self.reservation.take() {
            reservation.finish();
        }
        self.claim.mark_committed();
        self.saves = Saves::default();
        self.has_overwritten |= !appends;
        self.unchanged_bytes = self.contents.size_bytes();
        self.contents.mark_committed(entry, &commit);
        self.committed = Some(blob);
        (self.target.precondition, self.target.only_appends) = (Precondition::Blob(blob), true);
        if self.pending.kind == ChangeKind::Truncation {
            self.pending.kind = ChangeKind::Other;
        }
        self.user_attributes = None;
        (self.attributes, self.own_attributes) = (entry.attributes, AttributeMask::NONE);
        self.is_dirty = false;
        Ok(())
    }

    /// Makes the data durable on its nodes, and returns the commit for it. The precondition of a commit that
    /// `is_unfinished` names its own blob, so that neither an older master nor an adoption can replace the file with it.
    pub(super) async fn seal_contents(&mut self, killed_by: u32, is_unfinished: bool) -> Result<BlobCommit, FsError> {
        let (frozen, blob) = (self.contents.freeze(&self.target).await?, BlobId::generate());
        let mut commit = BlobCommit {
            key: self.target.key.clone(),
            precondition: if is_unfinished { Precondition::Blob(blob) } else { self.commit_precondition() },
            blob,
            extents: frozen.extents,
            sealed: None,
            size_bytes: frozen.size_bytes,
            digest: frozen.digest,
            attributes: self.attributes,
            writer_killed_by_signal: killed_by,
        };
        commit.sealed = self.contents.seal(&commit).await?;
        Ok(commit)
    }

    /// Sends `commit` with the origin and in the client session of its changes.
    async fn send_fenced(
        &mut self,
        fence: &SessionFence,
        commit: &BlobCommit,
        change: FileChange,
        keeps_recoding: bool,
    ) -> Result<KeyEntry, ClientError> {
        let origin = self.origin.clone();
        fence
            .clone()
            .enclose(RequestContext::with_origin(origin, self.send_commit(commit, change, keeps_recoding)))
            .await
    }

    /// Sends `commit`. Without a precondition, it still fails with `KeyChanged` if it is late and another client has
    /// replaced, created, deleted or renamed the file since the last write.
    async fn send_commit(
        &mut self,
        commit: &BlobCommit,
        change: FileChange,
        keeps_recoding: bool,
    ) -> Result<KeyEntry, ClientError> {
        let (attributes, store, is_displaced) = (&self.commit_attributes(), &*self.store, self.is_displaced);
        let send = |precondition, anchor: Option<Anchor>| {
            let mut anchoring = Anchoring::from(anchor);
            (anchoring.is_displaced, anchoring.keeps_recoding) = (is_displaced, keeps_recoding);
            store.commit_blob(BlobCommit { precondition, ..commit.clone() }, change, Some(attributes), anchoring)
        };
        let anchor = self.target.anchor;
        if commit.precondition != Precondition::None {
            return send(commit.precondition, anchor).await;
        }
        let (mut last, is_always_late) = (self.last_write.lock().clone(), self.pending.is_late);
        last.seen.take_if(|_| is_always_late);
        let check_on_time = || {
            let is_late = is_always_late || store.had_outage_since(last.at);
            if is_late { Err(ClientError::KeyChanged { key: commit.key.to_string() }) } else { Ok(()) }
        };
        if self.stored.is_some() && last.key != commit.key {
            check_on_time()?;
        }
        // Without the anchor of an existing file, a rename is a conflict too. A new file follows its directory.
        let mut attempt = (last.precondition(self.stored), anchor.filter(|_| self.stored.is_none()));
        for _ in 0..CONDITIONAL_ATTEMPTS {
            match send(attempt.0, attempt.1).await {
                Err(error) if contradicts(&error, attempt.0) => {}
                result => return result,
            }
            attempt = (Box::pin(current_precondition(store, &commit.key, anchor)).await?, anchor);
            check_on_time()?;
        }
        send(Precondition::None, anchor).await
    }

    /// Returns true if all changes since the last commit are appends.
    pub(super) fn has_only_appended(&self) -> bool {
        let committed = self.stored.filter(|entry| Some(entry.blob) == self.committed);
        committed.is_some_and(|entry| self.unchanged_bytes == entry.size_bytes)
    }

    /// Returns the file's entry in the store, and whether the session committed everything and only appended. Returns
    /// `None` if the file is unlinked or not in the store.
    pub(crate) fn final_entry(&self) -> Option<(KeyEntry, bool)> {
        let entry = self.stored.filter(|_| !self.is_unlinked())?;
        Some((entry, self.is_clean() && !self.has_overwritten))
    }

    /// Releases the row buffers and the open segment after the last writer has closed. Keeps the description of the
    /// last commit.
    pub(crate) async fn release_buffers(&mut self) {
        Box::pin(self.release_unfinished()).await;
        self.release_from_queues(true).await;
        self.claim.release();
        self.reservation = None;
        if self.life.check().is_err() || self.is_dirty {
            self.contents.abandon().await;
        } else {
            self.contents.abort_segment().await;
            self.contents.release_buffers();
        }
    }

    /// Returns true if the contents are identical to the last commit.
    pub(crate) fn is_clean(&self) -> bool {
        self.check().is_ok() && !self.is_dirty && !self.is_unlinked() && self.committed.is_some()
    }

    /// Opens a segment for the next writes, so that errors such as missing nodes are reported at open. `layout`
    /// applies only if the file has no data yet. If `is_compared`, the open has checked for a newer version, so a
    /// conflict arose during the open and is left to the commit.
    pub(crate) async fn open_segment(
        &mut self,
        layout: Option<Layout>,
        mode: OpenMode,
        is_compared: bool,
    ) -> Result<(), FsError> {
        if !self.contents.has_segment() && !self.contents.is_unplaced() && !self.is_unlinked() {
            let layout = self.contents.next_layout(layout);
            let accepts_any_version = mode.truncates || ((mode.appends || is_compared) && self.target.only_appends);
            let begun = self.target.begin(&self.store, layout, accepts_any_version);
            let begun = while_caller_waits(begun).await;
            self.contents.offer(begun)?;
        }
        Ok(())
    }

    /// Returns the key and the file number of the last commit.
    pub(crate) fn last_commit(&self) -> Option<(Key, u64)> {
        self.stored.map(|entry| (self.target.key.clone(), entry.file))
    }

    /// Opens the blob of the last commit, so that it stays readable if the key is replaced or deleted.
    pub(crate) async fn pin_last_commit(&mut self) -> Result<Option<Arc<dyn Blob>>, FsError> {
        self.check()?;
        self.contents.pin_source_blob(&self.target).await
    }

    /// Keeps the last commit readable for open handles when no key points to it any more.
    pub(crate) async fn keep_last_commit(&mut self) {
        if self.check().is_ok()
            && let Err(error) = self.contents.pin_source_blob(&self.target).await
        {
            // Later reads of sealed rows will fail with their own error.
            tracing::debug!(key = %self.target.key, %error, "cannot keep the last commit of a file open");
        }
    }

    /// Keeps the last commit readable when another client replaces it. Usually sends no request.
    pub(crate) async fn keep_replaceable_commit(&mut self) {
        if !self.contents.pin_source_later() {
            self.keep_last_commit().await;
        }
    }

    /// Marks the file as unlinked. It is never committed again, and later writes do not require the key to exist.
    pub(crate) fn mark_unlinked(&mut self) {
        self.life.apply(Event::Unlink);
        self.reservation = None;
        self.target.precondition = Precondition::None;
    }

    /// Returns true if the file has been unlinked.
    pub(crate) fn is_unlinked(&self) -> bool {
        !self.life.has_name()
    }

    /// Returns true if the key exists in the store, so that a rename or deletion must be sent there.
    pub(crate) fn is_in_store(&self) -> bool {
        self.stored.is_some()
    }

    /// Returns true if the masters reserve the key for this session until its first commit.
    pub(crate) fn reserves_key(&self) -> bool {
        self.target.precondition == Precondition::Absent
    }

    /// Records the file's current entry in the store.
    pub(super) fn set_stored(&mut self, stored: StampedEntry) {
        (self.figures, self.pending.refused) = (None, None);
        self.last_write.lock().seen = None;
        self.target.anchor = Some(Anchor::File(stored.entry.file));
        (self.stored, self.stored_changed, self.changed) = (Some(stored.entry), stored.changed, stored.changed);
    }

    /// Takes the change time from `renamed`, the entry of the new key, if that is still the last commit.
    pub(crate) fn note_rename(&mut self, renamed: Option<StampedEntry>) {
        if let Some(renamed) = renamed.filter(|renamed| Some(renamed.entry.blob) == self.committed) {
            (self.stored_changed, self.changed) = (renamed.changed, renamed.changed);
        }
    }

    /// Fails the flush of an empty lock file whose name is no longer reserved. Sends no request.
    pub(crate) async fn confirm_reservation(&mut self) -> Result<(), FsError> {
        self.resume().await?;
        let Some(reservation) = &self.reservation else { return Ok(()) };
        let confirmed = reservation.check_alive();
        self.finish_operation(confirmed.map_err(Into::into)).await
    }

    /// Commits a file that has a name and uncommitted changes. A temporary error leaves the session intact if all
    /// changes are still in memory.
    pub(crate) async fn commit_or_postpone(&mut self) -> Result<(), FsError> {
        self.resume().await?;
        self.check_replacement()?;
        self.commit_unless_postponed(0, FsError::is_temporary).await
    }

    /// Finishes a failed commit by returning to `checkpoint`, which was taken on the blob `base`. Returns false if that
    /// is impossible.
    pub(super) fn roll_back(&mut self, checkpoint: Option<Checkpoint>, base: Option<BlobId>) -> bool {
        let is_intact = self.committed == base && checkpoint.is_some_and(|state| self.contents.roll_back(state));
        if is_intact {
            (self.is_changing, self.pending.refused) = (false, None);
        }
        is_intact
    }
}

/// Returns true if `error` is the refusal for a key that does not meet `precondition`.
const fn contradicts(error: &ClientError, precondition: Precondition) -> bool {
    matches!(
        (precondition, error),
        (Precondition::Absent, ClientError::KeyExists { .. })
            | (Precondition::Blob(_), ClientError::KeyChanged { .. } | ClientError::KeyNotFound { .. })
    )
}

/// Returns the condition that the file keeps the version that it has now, or none if the mount may not see that.
async fn current_precondition(store: &Store, key: &Key, anchor: Option<Anchor>) -> Result<Precondition, ClientError> {
    let look_up = async {
        let current = match anchor {
            Some(anchor) => store.follow_key(key, anchor).await?.key,
            None => Some(key.clone()),
        };
        let Some(key) = current else { return Ok(Precondition::None) };
        Ok(store.stamped_entry(&key).await?.map_or(Precondition::Absent, |found| Precondition::Blob(found.entry.blob)))
    };
    match look_up.await {
        Err(ClientError::AccessDenied { .. }) => Ok(Precondition::None),
        found => found,
    }
}
