//! Sessions for files that are about to be written.

use std::sync::Arc;
use std::time::Duration;

use cairn_codec::Layout;
use cairn_proto::records::{Attributes, Key, KeyEntry};

use super::closing::end_session;
use super::opening::OpenMode;
use super::{FileSystem, look_again};
use crate::client::{ClientError, Precondition};
use crate::filesystem::blob_store::{BlobStore, OpenBlob, OpenSegment, REPLACE_RIGHTS};
use crate::filesystem::caller::{check_caller, while_caller_waits};
use crate::filesystem::contents::Contents;
use crate::filesystem::session::{Opening, WriteSession};
use crate::filesystem::{FsError, Inode};

/// How long a session waits for a caller that was told to look again.
const CALLER_WAIT: Duration = Duration::from_secs(5);
/// Attempts to keep a session for such a caller, each of which takes another file coming or going in between.
const EXPECT_ATTEMPTS: usize = 16;

impl<S: BlobStore> FileSystem<S> {
    /// A session for a new file.
    pub(super) async fn begin_new(
        &self,
        key: &Key,
        attributes: Attributes,
        is_exclusive: bool,
    ) -> Result<Arc<WriteSession<S>>, FsError> {
        // Without the right to replace, losing a race for the name must fail the open and not the commit.
        let must_be_new = is_exclusive
            || match self.store.check_rights(key, REPLACE_RIGHTS).await {
                Err(ClientError::AccessDenied { .. }) => true,
                checked => checked.map(|()| false)?,
            };
        let precondition = if must_be_new { Precondition::Absent } else { Precondition::None };
        let segment = self.begin(key, precondition, self.options.layout).await?;
        let new_file = segment.new_file();
        let contents = Contents::empty(self.store.clone(), self.budget.clone(), segment);
        self.open_or_join(Opening {
            store: self.store.clone(),
            contents,
            key: key.clone(),
            precondition,
            attributes,
            inode: if new_file == 0 { self.inodes.own() } else { Inode::of_file(new_file)? },
            new_file,
            stored: None,
            committed: None,
            shadows: false,
        })
    }

    /// A session over the committed file under `key`: its bytes, or none. `overwrites`: it may do more than add to them.
    pub(super) async fn begin_over(
        &self,
        key: &Key,
        empties: bool,
        overwrites: bool,
    ) -> Result<Arc<WriteSession<S>>, FsError> {
        if self.store.is_write_once().await? {
            let exists = self.store.entry(key).await?.is_some();
            return Err(if exists { FsError::Exists } else { FsError::LookAgain });
        }
        let opening =
            if empties { self.replacement(key).await? } else { self.successor(key, true, overwrites).await? };
        self.open_or_join(opening)
    }

    /// A file that takes the place of the one under `key`, with its attributes.
    async fn replacement(&self, key: &Key) -> Result<Opening<S>, FsError> {
        let entry = self.store.entry(key).await?.ok_or(FsError::LookAgain)?;
        self.store.check_rights(key, REPLACE_RIGHTS).await?;
        let segment = self.begin(key, Precondition::None, self.options.layout).await?;
        Ok(Opening {
            inode: self.place_session(key, &entry, true).await?,
            new_file: 0,
            store: self.store.clone(),
            contents: Contents::empty(self.store.clone(), self.budget.clone(), segment),
            key: key.clone(),
            precondition: Precondition::None,
            attributes: entry.attributes,
            stored: Some(entry),
            committed: None,
            shadows: true,
        })
    }

    /// A file that begins with the bytes of the one under `key`.
    async fn successor(&self, key: &Key, writes: bool, overwrites: bool) -> Result<Opening<S>, FsError> {
        let blob = Arc::new(self.store.open(key).await?.ok_or(FsError::LookAgain)?);
        let entry = blob.entry();
        let precondition = Precondition::Blob(entry.blob);
        let mut contents = Contents::of_blob(self.store.clone(), self.budget.clone(), blob);
        if writes {
            let layout = contents.fixed_layout().or(self.options.layout);
            contents.adopt(self.begin(key, precondition, layout).await?);
        }
        Ok(Opening {
            inode: self.place_session(key, &entry, overwrites).await?,
            new_file: 0,
            store: self.store.clone(),
            contents,
            key: key.clone(),
            precondition,
            attributes: entry.attributes,
            stored: Some(entry),
            committed: Some(entry.blob),
            shadows: false,
        })
    }

    async fn place_session(&self, key: &Key, entry: &KeyEntry, overwrites: bool) -> Result<Inode, FsError> {
        let inode = self.place(key, entry, overwrites).await?;
        self.correct_length(inode, entry).await;
        self.inodes.update(inode, *entry);
        Ok(inode)
    }

    async fn begin(
        &self,
        key: &Key,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> Result<S::Segment, FsError> {
        while_caller_waits(self.store.begin(key, precondition, layout)).await.map_err(look_again)
    }

    fn open_or_join(&self, opening: Opening<S>) -> Result<Arc<WriteSession<S>>, FsError> {
        check_caller()?;
        let key = opening.key.clone();
        let opened = self.sessions.open(opening).inspect(|session| self.inodes.begin_session(session));
        opened.or_else(|| self.sessions.bound(&key)).ok_or(FsError::LookAgain)
    }

    /// Keeps a session under `key` for a caller that is told to look the name up again. What stands against
    /// writing shows here.
    pub(super) async fn expect_caller(&self, key: &Key, mode: OpenMode) -> Result<(), FsError> {
        for _ in 0..EXPECT_ATTEMPTS {
            let session = match self.sessions.bound(key) {
                Some(session) => Ok(session),
                None if mode.writes || mode.truncates => self.begin_over(key, mode.truncates, mode.overwrites()).await,
                None => self.successor(key, false, false).await.and_then(|opening| self.open_or_join(opening)),
            };
            match session {
                Ok(session) => {
                    if let Some(ticket) = session.expect_caller(mode.caller) {
                        self.stop_expecting_in_time(session, ticket);
                        return Ok(());
                    }
                    // It is about to end, which frees the name.
                    drop(session.lock().await);
                }
                // Nothing is there, or not what was there a moment ago: the caller will see.
                Err(FsError::LookAgain) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// A session that takes the place of `session`, and may have another inode, if that waits for the caller alone.
    pub(super) async fn begin_anew(
        &self,
        key: &Key,
        session: Arc<WriteSession<S>>,
        mode: OpenMode,
    ) -> Result<Arc<WriteSession<S>>, FsError> {
        if !session.end_if_only_for(mode.caller) {
            return Ok(session);
        }
        let mut state = session.lock().await;
        end_session(&self.sessions, &self.inodes, &session, &mut state).await;
        drop(state);
        self.begin_over(key, mode.truncates, mode.overwrites()).await
    }

    fn stop_expecting_in_time(&self, session: Arc<WriteSession<S>>, ticket: u64) {
        let (sessions, inodes) = (self.sessions.clone(), self.inodes.clone());
        tokio::spawn(async move {
            tokio::time::sleep(CALLER_WAIT).await;
            session.stop_expecting(ticket);
            let mut state = session.lock().await;
            if !session.is_over() && session.end_if_unused() {
                end_session(&sessions, &inodes, &session, &mut state).await;
            }
        });
    }
}
