//! Saves the changes of an open file as an unfinished version, which survives the mount but which no reader sees.
//!
//! A save seals the open segment like a commit, and later saves and the commit reuse those rows. It changes nothing
//! that describes the last commit, so conflicts are resolved as if it had not happened.

use std::sync::Arc;

use cairn_client::{BlobCommit, ClientError, OnOutage, RequestContext};
use cairn_proto::records::Usage;
use cairn_proto::wire::{self, UnfinishedId};
use tokio::time::Instant;

use super::losses::ChangeKind;
use super::{SessionState, WriteSession};
use crate::filesystem::posix::FsError;
use crate::filesystem::store::{NewSegment, REPLACE_RIGHTS};

/// The saves since a session's last commit.
#[derive(Debug, Default)]
pub(super) struct Saves {
    /// The time of the oldest change that is neither committed nor saved.
    unsaved_since: Option<Instant>,
    latest: Option<Save>,
    /// Whether a refused version or a conflict copy has all that was saved.
    pub(super) is_superseded: bool,
}

#[derive(Debug)]
struct Save {
    version: UnfinishedId,
    usage: Usage,
    at: Instant,
}

/// The masters' and the access key's conditions for storing an open file.
#[derive(Debug, Default)]
pub(crate) struct SaveTerms {
    limits: wire::GetQuotasResponse,
    /// Whether the file may be written again after a commit.
    pub(crate) may_replace: bool,
}

/// The segments that a save opens before it locks the session, so that no outage stops the writer.
pub(crate) struct SpareSegments {
    /// Receives the buffered rows of a file that has no open segment.
    current: Option<Box<dyn NewSegment>>,
    successor: Result<Box<dyn NewSegment>, FsError>,
}

impl Saves {
    pub(super) fn at_open(is_dirty: bool) -> Self {
        Self { unsaved_since: is_dirty.then(Instant::now), ..Self::default() }
    }

    pub(super) fn note_change(&mut self) {
        self.unsaved_since.get_or_insert_with(Instant::now);
    }

    pub(super) fn version(&self) -> Option<UnfinishedId> {
        self.latest.as_ref().map(|save| save.version.clone())
    }

    /// Returns the share of the quotas that the next save or commit frees.
    pub(super) fn usage(&self) -> Usage {
        self.latest.as_ref().map_or_default(|save| save.usage)
    }

    /// Records that the masters now count `usage` for the last save.
    pub(super) const fn set_usage(&mut self, usage: Usage) {
        if let Some(save) = &mut self.latest {
            save.usage = usage;
        }
    }
}

impl SaveTerms {
    /// Fails if the masters would refuse a save.
    fn check(&self) -> Result<(), ClientError> {
        if !self.limits.allows_unfinished {
            let why = "unfinished versions need support from all masters; start and upgrade them".to_owned();
            return Err(ClientError::Refused { what: "save the open file", why });
        }
        let why = &self.limits.shortage;
        if why.is_empty() { Ok(()) } else { Err(ClientError::NoSpace { why: why.clone() }) }
    }

    /// Returns true if the file is in a queue, and a further commit can make it wait there.
    pub(super) const fn may_hold_in_queue(&self) -> bool {
        self.limits.enters_queue && self.may_replace
    }

    /// Returns true if a commit would enter a queue or add an object version. With `appends`, it extends the last one.
    fn has_effects(&self, appends: bool) -> bool {
        let limits = &self.limits;
        let kept = if appends { limits.kept_by_append } else { limits.kept_by_overwrite };
        limits.enters_queue || kept.is_some_and(|kept| !limits.key_exists || kept.keys > 0)
    }
}

impl WriteSession {
    /// Returns the time since which the session has needed a periodic commit, a save, or the release of its last save.
    pub(crate) fn unsaved_since(&self) -> Option<Instant> {
        self.snapshot.lock().unsaved_since
    }

    /// Requests the terms without holding the session's lock.
    pub(crate) async fn fetch_save_terms(&self) -> Result<SaveTerms, FsError> {
        let state = self.lock().await;
        let (store, target) = (Arc::clone(&state.store), state.target.clone());
        drop(state);
        let may_replace = match store.check_rights(&target.key, REPLACE_RIGHTS).await {
            Err(ClientError::AccessDenied { .. }) => false,
            checked => checked.map(|()| true)?,
        };
        Ok(SaveTerms { limits: store.limits_of(&target.key, target.anchor).await?, may_replace })
    }

    /// Opens the segments for a save without holding the session's lock.
    pub(crate) async fn open_spare_segments(&self) -> Result<SpareSegments, FsError> {
        let state = self.lock().await;
        let (store, target) = (Arc::clone(&state.store), state.target.clone());
        let (layout, has_segment) = (state.contents.preferred_layout(), state.contents.has_segment());
        drop(state);
        let current = if has_segment { None } else { Some(target.begin_for_rows(&store, layout, true).await?) };
        match target.begin_for_rows(&store, layout, true).await.map_err(FsError::from) {
            // The nodes may have kept just the space for this save.
            Err(error) if !error.is_no_space() => Err(error),
            successor => Ok(SpareSegments { current, successor }),
        }
    }
}

impl SessionState {
    pub(super) fn unsaved_since(&self) -> Option<Instant> {
        if self.is_dirty && !self.is_unlinked() && self.life.check().is_ok() {
            self.saves.unsaved_since
        } else {
            self.saves.latest.as_ref().map(|save| save.at)
        }
    }

    /// Returns true if the uncommitted changes are those of a log: appends, possibly after a rotation has emptied it.
    pub(crate) fn has_log_changes(&self, session: &WriteSession) -> bool {
        let is_rotated = self.pending.kind == ChangeKind::Truncation && !session.has_positional_handles();
        self.is_dirty && session.has_appending_handles() && (self.is_appending() || is_rotated)
    }

    /// Returns true if a commit would neither fail later writes nor have effects beyond the file.
    pub(crate) fn may_commit_early(&self, terms: &SaveTerms) -> bool {
        terms.may_replace && !terms.has_effects(self.is_appending())
    }

    /// Records that the current changes need no save, and releases the last one, which is outdated.
    pub(crate) async fn skip_save(&mut self) {
        self.saves.unsaved_since = None;
        self.release_unfinished().await;
    }

    /// Saves the contents. A refusal leaves the session intact. Only the loss of rows that have left the memory fails
    /// it, which would also have failed its commit.
    pub(crate) async fn save(&mut self, terms: &SaveTerms, spare: SpareSegments) -> Result<(), FsError> {
        self.resume().await?;
        terms.check()?;
        let SpareSegments { current, successor } = spare;
        if let Some(current) = current.filter(|_| !self.contents.has_segment()) {
            self.contents.continue_in(&self.target, current).await?;
        }
        let checkpoint = self.contents.checkpoint();
        self.is_changing = true;
        let saved = match self.seal_contents(0, true).await {
            Ok(commit) => self.send_save(&commit).await,
            Err(error) => Err(error),
        };
        match saved {
            Ok(()) => {
                let offered = self.contents.offer(successor);
                self.finish_operation(offered).await
            }
            Err(error) if self.contents.is_intact().await || self.roll_back(checkpoint, self.committed) => {
                self.is_changing = false;
                Err(error)
            }
            Err(error) => self.finish_operation(Err(error)).await,
        }
    }

    async fn send_save(&mut self, commit: &BlobCommit) -> Result<(), FsError> {
        let fence = self.bind_to_client_session().clone();
        let _in_flight = match self.store.limits_generation(&self.target.key) {
            Some(_) => Some(self.claim.begin_commit().await),
            None => None,
        };
        let (source, anchor, attributes) = (self.contents.source(), self.target.anchor, self.commit_attributes());
        let (version, saved, usage) =
            fence.enclose(self.store.save_unfinished(commit.clone(), source, anchor, attributes)).await?;
        self.contents.mark_saved(saved.entry, commit);
        self.claim.mark_committed();
        let latest = Some(Save { version, usage, at: Instant::now() });
        (self.saves, self.figures) = (Saves { latest, ..Saves::default() }, None);
        Ok(())
    }

    /// Fails the session of a file that is still open when the mount stops, so that no `close` commits a part. Unless the
    /// file `is_scratch`, first stores any uncommitted data beside it, and returns the error to report for that.
    pub(crate) async fn stop(&mut self, is_scratch: bool) -> Option<FsError> {
        let stopped = |outcome: &str| {
            let why = format!("it was still open when the mount stopped; {outcome}");
            FsError::from(ClientError::Refused { what: "commit the file", why })
        };
        let has_data = self.has_uncommitted_data() && !is_scratch;
        let kept = if has_data { Some(self.save_finally().await) } else { None };
        self.pending.are_acknowledged &= has_data && !matches!(kept, Some(Ok(_)));
        self.saves.is_superseded |= kept.is_none();
        let error = match kept {
            Some(Ok(outcome)) => stopped(&outcome),
            Some(Err(error)) => stopped(&format!("saving it failed: {error}")),
            None => stopped("it keeps its last commit"),
        };
        let error = self.fail(error).await;
        has_data.then_some(error)
    }

    /// Saves the contents in the current client session, or else stores them as a refused version, which the masters of
    /// every release accept. Returns a description of the result.
    pub(super) async fn save_finally(&mut self) -> Result<String, FsError> {
        self.pending.fence = None;
        let save = async {
            let commit = self.seal_contents(0, true).await?;
            let Err(error) = self.send_save(&commit).await else {
                return Ok("it is saved as an unfinished version, and cairn status shows how to restore it".to_owned());
            };
            tracing::warn!(key = %self.target.key, %error, "cannot save an unfinished version; storing a refused one");
            self.keep_as_refused().await
        };
        RequestContext::despite_lost_locks(OnOutage::Wait.apply_to(Box::pin(save))).await
    }

    /// Returns true if the session has failed, and only its unfinished version has some of the writes.
    pub(super) fn keeps_unfinished(&self) -> bool {
        let has_lost_writes = self.check().is_err_and(|error| !matches!(error, FsError::WriterKilled { .. }));
        has_lost_writes && self.saves.latest.is_some() && !self.is_unlinked() && !self.saves.is_superseded
    }

    /// Gives up the unfinished version that no commit has dropped. After a failure it stays, and the status names it.
    pub(super) async fn release_unfinished(&mut self) {
        let only_abandons = self.keeps_unfinished();
        let Some(save) = self.saves.latest.take() else { return };
        self.figures = None;
        let release = RequestContext::despite_lost_locks(self.store.release_unfinished(save.version, only_abandons));
        if let Err(error) = release.await {
            tracing::warn!(key = %self.target.key, %error, "cannot release an unfinished version; see cairn versions");
        }
    }
}
