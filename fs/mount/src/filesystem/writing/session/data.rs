//! Reading and writing the data of a session.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_client::{ClientError, OnOutage, Precondition, RequestContext};
use cairn_codec::Digest;
use cairn_proto::Origin;

use super::limits::PlannedSize;
use super::losses::ChangeKind;
use super::phase::Event;
use super::queueing::Completeness;
use super::{ContentChange, SessionState};
use crate::filesystem::posix::{FsError, calling_thread, check_caller};
use crate::filesystem::store::{Blob, NewSegment, REPLACE_RIGHTS};
use crate::filesystem::writing::payload::Payload;

/// The way in which a program has passed data to the kernel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WriteSource {
    Call { drops_privileges: bool },
    Mapping,
}

impl SessionState {
    /// Writes `data` at `offset`, or appends it if `offset` is `None`. A failed session returns its first error.
    pub(crate) async fn write(
        &mut self,
        offset: Option<u64>,
        data: &Payload,
        drops_privileges: bool,
    ) -> Result<(), FsError> {
        self.write_from(WriteSource::Call { drops_privileges }, offset, data).await
    }

    /// Writes pages that a program has changed in a mapping. It cannot be told that they do not fit, so they wait in
    /// memory for space on the nodes, and a refusal is a lost write.
    pub(crate) async fn write_mapped(&mut self, offset: u64, data: &Payload) -> Result<(), FsError> {
        let written = self.write_from(WriteSource::Mapping, Some(offset), data).await;
        if let Some(error) = written.as_ref().err().filter(|_| self.check().is_ok() && !self.is_unlinked()) {
            self.store.report_lost_write(&self.target.key, format!("a change in a mapping was refused: {error}"));
        }
        written
    }

    async fn write_from(&mut self, source: WriteSource, offset: Option<u64>, data: &Payload) -> Result<(), FsError> {
        self.check()?;
        if data.is_empty() {
            return Ok(());
        }
        let only_appends = self.target.only_appends && offset.is_none();
        let keeps_kind = offset.is_none() && (self.is_appending() || self.pending.kind == ChangeKind::Truncation);
        let kind = if keeps_kind { self.pending.kind } else { ChangeKind::Other };
        let offset = offset.unwrap_or_else(|| self.contents.size_bytes());
        let end = offset.saturating_add(data.len() as u64);
        self.note_refusal(self.contents.check_size(end).and_then(|()| self.contents.check_hole(offset)))?;
        self.check_may_replace().await?;
        let size = if only_appends {
            PlannedSize::Appended(end)
        } else {
            PlannedSize::Stored { bytes: self.contents.stored_bytes_after_write(offset, end), changed_from: offset }
        };
        match source {
            WriteSource::Call { .. } => self.admit(size, Some(offset..end)).await?,
            WriteSource::Mapping => self.admit_mapped(size).await?,
        }
        if source == (WriteSource::Call { drops_privileges: true }) {
            self.drop_privileges();
        }
        self.note_change(offset);
        (self.target.only_appends, self.pending.kind) = (only_appends, kind);
        self.begin_change();
        let written = match self.contents.write_payload(&self.target, offset, data).await {
            // The last row of the last commit could not be read, so nothing was written yet.
            Err(FsError::Replaced { .. }) if only_appends => self.append_on_current_version(data).await,
            Err(error) if self.may_resume_after(&error).await => Box::pin(self.write_again(offset, data)).await,
            written => written,
        };
        self.end_change(written.is_ok());
        let written = self.note_refusal(written);
        self.finish_change(written).await
    }

    /// Repeats a write that the end of the client session has interrupted.
    async fn write_again(&mut self, offset: u64, data: &Payload) -> Result<(), FsError> {
        self.is_changing = false;
        self.resume().await?;
        self.admit_rows(offset..offset + data.len() as u64, true).await?;
        self.is_changing = true;
        self.contents.write_payload(&self.target, offset, data).await
    }

    /// Copies the start of `range` of `blob` to the same offset by sharing its rows, and returns the number of bytes.
    /// Returns `None`, and changes nothing, if the file cannot share them.
    pub(crate) async fn share(
        &mut self,
        blob: Arc<dyn Blob>,
        range: Range<u64>,
        drops_privileges: bool,
    ) -> Result<Option<u64>, FsError> {
        self.check()?;
        let Some(prefix) = self.contents.plan_share(blob, &range) else { return Ok(None) };
        let length = prefix.end_bytes() - range.start;
        self.check_may_replace().await?;
        self.admit(PlannedSize::Stored { bytes: prefix.stored_bytes(), changed_from: range.start }, None).await?;
        if drops_privileges {
            self.drop_privileges();
        }
        self.note_change(range.start);
        self.begin_change();
        self.contents.share(prefix).await;
        self.end_change(true);
        self.finish_operation(Ok(())).await?;
        Ok(Some(length))
    }

    /// Changes the file size. Afterwards a flush commits the file even if it is empty.
    pub(crate) async fn resize(&mut self, size_bytes: u64) -> Result<(), FsError> {
        self.check()?;
        self.note_refusal(self.contents.check_size(size_bytes))?;
        self.record_write();
        if size_bytes != self.contents.size_bytes() {
            self.check_may_replace().await?;
            let bytes = self.contents.bytes_to_store(size_bytes).min(size_bytes);
            let size = PlannedSize::Stored { bytes, changed_from: size_bytes };
            let zeros = (size_bytes > self.contents.size_bytes()).then(|| self.contents.zeros_to_store(size_bytes));
            OnOutage::Wait.apply_to(Box::pin(self.admit(size, zeros.filter(|zeros| !zeros.is_empty())))).await?;
        }
        // Computing the digest reads rows back. Do that first, so that a timeout leaves the file unchanged.
        let is_cut = (1..self.contents.size_bytes()).contains(&size_bytes);
        let digest =
            if is_cut { self.contents.digest_after_truncation(&self.target, size_bytes).await? } else { Digest::ZERO };
        check_caller()?;
        // A program that sets the length after a refusal has chosen what to keep.
        (self.commits_if_empty, self.completeness.interruption) = (true, None);
        if size_bytes == self.contents.size_bytes() {
            return Ok(());
        }
        self.note_change(size_bytes);
        self.pending.kind = if size_bytes == 0 { ChangeKind::Truncation } else { ChangeKind::Other };
        self.begin_change();
        let resized = self.contents.resize(&self.target, size_bytes, digest);
        // A truncation by name has a deadline, but its failure here would discard the data of open writers.
        let resized = OnOutage::Wait.apply_to(resized).await;
        self.end_change(resized.is_ok());
        self.finish_operation(resized).await
    }

    /// Turns `range` into zeros without changing the size. Rows that then hold only zeros become a hole.
    pub(crate) async fn punch(&mut self, range: Range<u64>) -> Result<(), FsError> {
        self.check()?;
        self.check_may_replace().await?;
        // Planning reads rows back. Do that first, so that a timeout leaves the file unchanged.
        let Some(punch) = self.contents.plan_punch(&self.target, range.clone()).await? else { return Ok(()) };
        let bytes = self.contents.bytes_to_store(self.contents.size_bytes()).saturating_sub(range.end - range.start);
        self.admit(PlannedSize::Stored { bytes, changed_from: range.start }, None).await?;
        check_caller()?;
        self.note_change(range.start);
        self.begin_change();
        let punched = self.contents.punch(&self.target, punch).await;
        self.end_change(punched.is_ok());
        self.finish_operation(punched).await
    }

    /// Returns the part of the file's size that is in holes, or 0 if the session has failed.
    pub(crate) fn hole_bytes(&self) -> u64 {
        if self.check().is_ok() { self.contents.hole_bytes() } else { 0 }
    }

    /// Returns the file's size, and the first range of data that ends after `offset`.
    pub(crate) fn next_data(&self, offset: u64) -> Result<(u64, Option<Range<u64>>), FsError> {
        self.check()?;
        Ok((self.contents.size_bytes(), self.contents.next_data(offset)))
    }

    /// Gives the unwritten part of the file its rows immediately, for a resize without an open writer.
    pub(crate) async fn fill(&mut self) -> Result<(), FsError> {
        self.check()?;
        self.begin_change();
        let filled = self.contents.zero_fill_to_size(&self.target).await;
        self.end_change(filled.is_ok());
        self.finish_operation(filled).await
    }

    /// Fails if a file of `size_bytes` would have too large a hole to be committed without further writes.
    pub(crate) fn check_hole(&self, size_bytes: u64) -> Result<(), FsError> {
        self.contents.check_hole(size_bytes)
    }

    /// Extends the file to at least `size_bytes`.
    pub(crate) async fn extend_to(&mut self, size_bytes: u64) -> Result<(), FsError> {
        if size_bytes > self.contents.size_bytes() {
            self.resize(size_bytes).await?;
        }
        Ok(())
    }

    /// Empties the file for an open with `O_TRUNC`. Never waits, so that the file is truncated only if the caller also
    /// receives the handle.
    pub(crate) fn truncate_at_open(&mut self) {
        self.record_write();
        self.completeness = Completeness { awaits_close: true, ..Completeness::default() };
        self.target.only_appends = false;
        if self.contents.size_bytes() > 0 || self.committed.is_some() {
            // An open with `O_TRUNC` replaces whichever version the key has at commit time.
            if self.committed.is_some() {
                self.target.precondition = Precondition::None;
            }
            self.mark_dirty();
            self.note_change(0);
            self.touch();
            // Dropping the open segment aborts it in the background.
            drop(self.contents.drop_all());
            self.claim.release_bytes();
        } else if self.shadows() {
            // The session began empty, but with the attributes of the file that it replaces.
            self.touch();
        }
    }

    /// Empties the file for the session's first open, as if the session had begun empty. The file gets the layout of
    /// `segment`, and its commit does not depend on the old version.
    pub(crate) fn replace_at_open(&mut self, segment: Box<dyn NewSegment>) {
        self.truncate_at_open();
        self.committed = None;
        self.contents = self.contents.new_empty();
        self.contents.adopt(segment);
    }

    /// Reads from the file, including uncommitted data.
    pub(crate) async fn read(&mut self, offset: u64, length: usize) -> Result<Bytes, FsError> {
        self.check()?;
        self.contents.read(&self.target, offset, length).await
    }

    /// Discards uncommitted data and fails the session because `signal` killed the writer.
    pub(crate) async fn abort_killed_writer(&mut self, signal: u32) -> Result<(), FsError> {
        self.check()?;
        if self.is_unlinked() || !self.is_dirty {
            return Ok(());
        }
        Err(self.fail(FsError::WriterKilled { signal }).await)
    }

    /// Writes out up to `count` buffered rows to free their memory for other files.
    pub(crate) async fn evict_rows(&mut self, count: usize) -> Result<(), FsError> {
        if let Err(error) = self.check() {
            return Err(self.fail(error).await);
        }
        self.resume().await?;
        // The data does not change, but an interrupted eviction would still leave the state unusable.
        self.is_changing = true;
        let (contents, target) = (&mut self.contents, &self.target);
        let shed = OnOutage::Wait.apply_to(async {
            contents.prepare_sending(target).await?;
            contents.evict_rows(target, count).await
        });
        match shed.await {
            Err(error) if self.may_resume_after(&error).await => {
                self.is_changing = false;
                Box::pin(self.evict_rows(count)).await
            }
            shed => self.finish_change(shed).await,
        }
    }

    /// Returns the session's first error, if it has failed.
    pub(crate) fn check(&self) -> Result<(), FsError> {
        self.life.check()?;
        if self.is_changing { Err(FsError::Unfinished) } else { Ok(()) }
    }

    /// Refuses the first change after a commit if the access key may not replace that commit. The error would otherwise
    /// arrive at `close`, where shells drop it.
    async fn check_may_replace(&mut self) -> Result<(), FsError> {
        if self.is_clean() {
            self.store.check_rights(&self.target.key, REPLACE_RIGHTS).await?;
        }
        Ok(())
    }

    /// Returns and clears the range of data that changed since the last call.
    pub(crate) const fn take_change(&mut self) -> Option<ContentChange> {
        self.change.take()
    }

    /// Records that the bytes at and after `offset` are about to change.
    pub(super) fn note_change(&mut self, offset: u64) {
        let size_before = self.contents.size_bytes();
        self.unchanged_bytes = self.unchanged_bytes.min(offset);
        (self.target.only_appends, self.pending.kind) = (false, ChangeKind::Other);
        self.add_change(ContentChange { from: offset.min(size_before), size_before, overwrites: offset < size_before });
    }

    pub(super) fn add_change(&mut self, change: ContentChange) {
        self.uncopied_from = Some(self.uncopied_from.map_or(change.from, |from| from.min(change.from)));
        self.change = Some(self.change.map_or(change, |earlier| ContentChange {
            from: earlier.from.min(change.from),
            size_before: earlier.size_before,
            overwrites: earlier.overwrites || change.overwrites,
        }));
    }

    pub(super) fn begin_change(&mut self) {
        self.is_changing = true;
        self.bind_to_client_session();
        self.mark_dirty();
    }

    fn mark_dirty(&mut self) {
        // A server that keeps writing to its log does not become the author of another command's truncation.
        let is_replacing = self.is_dirty && self.stored.is_some() && !self.has_only_appended();
        let is_author =
            |writer: &Origin| !is_replacing || self.origin.as_ref().is_none_or(|own| continues(writer, own));
        let writer = RequestContext::origin().filter(is_author);
        self.is_dirty = true;
        self.saves.note_change();
        self.origin = writer.or(self.origin.take());
        self.last_writer = calling_thread().or(self.last_writer);
    }

    fn end_change(&mut self, is_accepted: bool) {
        self.touch();
        if is_accepted {
            (self.pending.are_acknowledged, self.completeness.interruption) = (true, None);
        }
    }

    /// Works like [`Self::finish_operation`], for one that keeps the earlier bytes if it lacks space.
    pub(super) async fn finish_change(&mut self, result: Result<(), FsError>) -> Result<(), FsError> {
        if result.as_ref().is_err_and(FsError::is_refusal) && self.contents.is_intact().await {
            (self.is_changing, self.pending.refused) = (false, None);
            return result;
        }
        self.finish_operation(result).await
    }

    /// Finishes an operation. If `result` is an error, fails the session and discards uncommitted data.
    pub(super) async fn finish_operation<T>(&mut self, result: Result<T, FsError>) -> Result<T, FsError> {
        self.is_changing = false;
        match result {
            Ok(value) => Ok(value),
            Err(error) => {
                Box::pin(self.keep_refused(&error)).await;
                Err(self.fail(error).await)
            }
        }
    }

    /// Fails the session and discards uncommitted data. Returns the session's first error.
    pub(crate) async fn fail(&mut self, error: FsError) -> FsError {
        let error = match error {
            // Both errors mean that the key has changed since this file was opened.
            FsError::Store(ClientError::KeyChanged { key } | ClientError::KeyNotFound { key }) => {
                FsError::Replaced { key }
            }
            other => other,
        };
        self.life.apply(Event::Fail(error));
        self.reservation = None;
        self.contents.abandon().await;
        self.life.check().expect_err("the session has failed")
    }
}

/// Returns whether `writer` continues the work of `author`: as the same process, or as its descendant in the same line.
fn continues(writer: &Origin, author: &Origin) -> bool {
    let ancestries = writer.fields().ancestry.as_ref().zip(author.fields().ancestry.as_ref());
    ancestries
        .is_none_or(|(writer, author)| writer.line == author.line && writer.processes.starts_with(&author.processes))
}
