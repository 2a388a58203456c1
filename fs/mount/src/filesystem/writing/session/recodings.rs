//! Keeps a commit from bringing back the layout that a recoding has replaced.
//!
//! The masters refuse such a commit on request. The session then repeats its changes on the recoded blob.

use cairn_client::{BlobCommit, Precondition};

use super::SessionState;
use crate::filesystem::posix::FsError;
use crate::filesystem::writing::contents::CommitTarget;

/// The maximum number of recodings that one commit follows. It is then accepted in the layout that it has.
pub(super) const REBASE_LIMIT: usize = 4;

/// The next step after a commit that had to keep a recoding was refused.
pub(super) enum Rebase {
    /// The contents are now based on the recoded blob.
    Done,
    /// Another writer has changed the file.
    Conflict,
    /// The contents are as before. An old layout is better than a lost write, and the health reports it.
    Failed,
}

impl SessionState {
    /// Returns true if the sealed `commit` could be repeated on a recoding of the blob that it replaces.
    pub(super) fn can_rebase(&self, commit: &BlobCommit) -> bool {
        self.contents.source().is_some_and(|source| commit.precondition == Precondition::Blob(source))
    }

    /// Continues on the current version of the file, if that is a recoding of the last commit.
    pub(super) async fn rebase(&mut self) -> Rebase {
        self.try_rebase().await.unwrap_or_else(|error| {
            tracing::warn!(key = %self.target.key, %error, "cannot follow a recoding; the file keeps its layout");
            Rebase::Failed
        })
    }

    async fn try_rebase(&mut self) -> Result<Rebase, FsError> {
        let current = self.target.open(&self.store).await?;
        let recoded = current.filter(|blob| self.stored.is_some_and(|own| blob.entry().is_recoding_of(&own)));
        let Some(recoded) = recoded else { return Ok(Rebase::Conflict) };
        let stored = recoded.stamped_entry();
        let precondition = Precondition::Blob(stored.entry.blob);
        // With `only_appends`, a conflict is left to the commit, which can keep the contents.
        let target = CommitTarget { precondition, only_appends: true, ..self.target.clone() };
        self.contents = self.contents.rebased(&target, recoded).await?;
        let changed = self.changed;
        self.set_stored(stored);
        (self.committed, self.target.precondition, self.changed) = (Some(stored.entry.blob), precondition, changed);
        Ok(Rebase::Done)
    }
}
