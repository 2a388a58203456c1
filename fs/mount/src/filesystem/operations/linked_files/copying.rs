//! Gives the other members of a group the data of one. Each gets it through a write session, as if a program wrote it.

use cairn_client::OnOutage;
use cairn_proto::records::{Key, KeyEntry};
use tokio_util::sync::CancellationToken;

use super::FileSystem;
use super::table::Member;
use crate::filesystem::names::Turn;
use crate::filesystem::open_files::InitialContents;
use crate::filesystem::posix::{FsError, Inode, NO_CALLER, run_for_caller, while_caller_waits};
use crate::filesystem::writing::{LinkedData, WriteSession};

/// The maximum number of attempts to write one member. An attempt fails if it is renamed or closed meanwhile.
const WRITE_ATTEMPTS: usize = 16;

impl FileSystem {
    /// Gives the last commit of `session` to the links of its file, or the data written so far if it is unlinked.
    pub(in crate::filesystem::operations) async fn copy_to_links(&self, session: &WriteSession) -> Result<(), FsError> {
        let Some(stored) = session.stored().filter(|_| !session.has_failed()) else { return Ok(()) };
        match self.links.lock().group(stored.file) {
            None => return Ok(()),
            Some(group) => {
                group.writers.retain(|number| *number != session.number() && self.sessions.get(*number).is_some());
                group.writers.push(session.number());
            }
        }
        // The links need the data even if the caller is killed, or is a release that nothing waits for.
        let copying = Box::pin(self.copy_file_to_links(stored.file, Some(session)));
        OnOutage::Wait.apply_to(run_for_caller(CancellationToken::new(), copying)).await
    }

    /// Works like [`Self::copy_to_links`], and reports a failure as a lost write.
    pub(in crate::filesystem::operations) async fn commit_links(&self, session: &WriteSession) -> Result<(), FsError> {
        self.copy_to_links(session).await.inspect_err(|error| {
            self.store.report_lost_write(&session.key(), format!("cannot write a link of the file: {error}"));
            self.files.record_lost_file(session.key(), error.clone());
        })
    }

    pub(super) async fn copy_file_to_links(&self, file: u64, session: Option<&WriteSession>) -> Result<(), FsError> {
        let (turn, mut written) = (self.turn_of_group(file).await, Vec::new());
        let copied = self.write_outdated_members(file, session, &mut written).await;
        // Dropping pages can wait for a writeback that needs the turn.
        drop(turn);
        for inode in written {
            self.files.drop_stale_pages_in_use(inode).await;
            self.expire_attributes(inode).await;
        }
        copied
    }

    async fn write_outdated_members(
        &self,
        file: u64,
        session: Option<&WriteSession>,
        written: &mut Vec<Inode>,
    ) -> Result<(), FsError> {
        let Some((source, data)) = self.new_data(file, session).await? else { return Ok(()) };
        let (revision, is_unlinked) = (source.revision, matches!(data, LinkedData::Unlinked { .. }));
        self.links.lock().update(source);
        let outdated = self.links.lock().others(file, revision);
        for member in outdated {
            let mut result = Err(FsError::LookAgain);
            for _ in 0..WRITE_ATTEMPTS {
                result = self.write_member(&member, &data, written).await;
                if result != Err(FsError::LookAgain) {
                    break;
                }
            }
            let (key, entry) = match result? {
                Some(committed) => committed,
                // Another client has written this name, and the data has none of its own.
                None if is_unlinked && self.locate(&member).await?.is_some() => {
                    return Err(FsError::Replaced { key: member.key.to_string() });
                }
                // An unlinked member that is still open stays outdated, so that its writes fail.
                None if self.inodes.in_use(Inode::of_file(member.entry.file)?).is_empty() => (member.key, member.entry),
                None => continue,
            };
            self.links.lock().update(Member { key, entry, revision });
        }
        Ok(())
    }

    /// Returns the new record of `file` and its data, or `None` if no member lacks that.
    async fn new_data<'a>(
        &self,
        file: u64,
        session: Option<&'a WriteSession>,
    ) -> Result<Option<(Member, LinkedData<'a>)>, FsError> {
        let latest = self.links.lock().group(file).map(|group| group.revision);
        let Some((known, latest)) = self.links.lock().member(file).zip(latest) else { return Ok(None) };
        let replaced = || FsError::Replaced { key: known.key.to_string() };
        let is_passed_on = session.and_then(WriteSession::stored).is_some_and(|stored| known.is_at(&stored));
        if let Some(session) = session.filter(|session| !session.file_attributes().has_name) {
            let Some(from) = session.lock().await.take_uncopied(is_passed_on) else { return Ok(None) };
            if known.revision < latest {
                return Err(replaced());
            }
            return Ok(Some((Member { revision: latest + 1, ..known }, LinkedData::Unlinked { session, from })));
        }
        if is_passed_on && self.links.lock().others(file, known.revision).is_empty() {
            return Ok(None);
        }
        let (key, _) = self.locate(&known).await?.ok_or_else(replaced)?;
        let blob = while_caller_waits(self.store.open(&key)).await?;
        let blob = blob.filter(|blob| blob.entry().file == file).ok_or_else(replaced)?;
        let revision = if known.is_at(&blob.entry()) { known.revision } else { latest + 1 };
        Ok(Some((Member { key, entry: blob.entry(), revision }, LinkedData::Committed(blob))))
    }

    /// Commits `data` to a member. Returns `None` if the member is deleted or has become independent.
    async fn write_member(
        &self,
        member: &Member,
        data: &LinkedData<'_>,
        written: &mut Vec<Inode>,
    ) -> Result<Option<(Key, KeyEntry)>, FsError> {
        let _held = self.names.hold_inode(Inode::of_file(member.entry.file)?, Turn::BeforeRenames).await?;
        let Some((key, _)) = self.locate_unchanged(member).await? else { return Ok(None) };
        written.extend(self.inodes.inode_for_key(&key));
        let session = self.files.begin_on_existing(&key, InitialContents::Kept { overwrites: true }).await?.session;
        let is_writer = session.add_writer(NO_CALLER);
        let mut state = session.lock().await;
        let copied = if !is_writer || !session.stored().is_some_and(|stored| member.is_at(&stored)) {
            Err(FsError::LookAgain)
        } else if state.is_clean() {
            self.files.separate(&session);
            state.commit_copy_of(data).await
        } else {
            // Programs write through both names, and each file keeps its own data.
            self.links.lock().remove(member.entry.file);
            Err(FsError::Replaced { key: key.to_string() })
        };
        let committed = state.final_entry().map(|(entry, _)| (key, entry));
        written.extend(self.files.publish(&session, &mut state, None));
        drop(state);
        self.files.budget.notify_idle();
        if is_writer && session.remove_writer() {
            self.files.finish(&session).await;
        }
        copied.map(|()| committed)
    }
}
