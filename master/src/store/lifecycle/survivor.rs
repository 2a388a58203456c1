//! Recovery under a new Raft id. These steps are not crash-safe, so the caller runs them on a copy of the directory.

use std::collections::BTreeSet;

use cairn_disk::sync_dir;
use cairn_proto::ids::MasterId;
use cairn_proto::wire::SnapshotMeta;

use super::open::OpenedStore;
use super::recover::{close_unchanged, run_as_sole_member};
use super::recover_error::RecoverError;
use super::restore::NewGroup;
use crate::store::disk::directory::StoreDirectory;
use crate::store::disk::durable_files::empty_dir;
use crate::store::disk::identity::Identity;
use crate::store::history::History;
use crate::store::raft::{SnapshotFiles, StoredGroup, last_term_and_index};
use crate::store::state::state_directory::StateDirectory;
use crate::store::{Command, ReadError, StoreOptions, View, run_cancellable};

/// A stopped master whose state is verified.
#[derive(Debug)]
#[non_exhaustive]
pub struct Survivor {
    /// The Raft id.
    pub id: u64,
    /// The id of the directory.
    pub disk: MasterId,
    /// The term of the last entry in the log or the state.
    pub last_term: u64,
    /// The index of that entry.
    pub last_index: u64,
    /// Whether the state awaits an administrator's acceptance.
    pub is_older: bool,
    history: History,
    group: StoredGroup,
}

impl Survivor {
    /// Returns whether the masters with these directories can elect a leader of this master's group.
    #[must_use]
    pub fn is_quorum(&self, disks: &[MasterId]) -> bool {
        let present = self.group.members.iter().filter(|(_, member)| disks.contains(&member.disk));
        !self.group.voters.is_empty() && self.group.is_quorum(&present.map(|(id, _)| *id).collect())
    }

    /// Returns the last index of the log that a `backup` does not show to be uncommitted.
    ///
    /// A later term of the same group has replaced the entries from the backup's position on. If this master has applied
    /// one of them, the backup is of another history instead.
    #[doc(hidden)]
    #[must_use]
    pub fn last_index_beside(&self, backup: &SnapshotMeta) -> u64 {
        let theirs = backup.membership.iter().flat_map(|membership| &membership.members);
        let theirs: BTreeSet<_> = theirs.map(|member| (member.master, member.disk.clone())).collect();
        let is_same_group = theirs == self.group.members.iter().map(|(id, peer)| (*id, peer.disk.to_wire())).collect();
        match &backup.last_log_id {
            Some(last) if is_same_group && last.term > self.last_term && last.index > self.history.applied_index => {
                self.last_index.min(last.index - 1)
            }
            _ => self.last_index,
        }
    }

    /// Returns whether each of the two states has committed changes that the other lacks.
    #[doc(hidden)]
    #[must_use]
    pub fn has_diverged_from(&self, other: &Self) -> bool {
        self.history.has_diverged_from(&other.history)
    }

    /// Returns the names of the other members.
    #[must_use]
    pub fn peers(&self) -> Vec<String> {
        self.group.members.iter().filter(|(id, _)| **id != self.id).map(|(_, member)| member.name.clone()).collect()
    }
}

/// Reads the log and every record of the master in `options.dir`, whatever its id.
pub(crate) async fn inspect_survivor(
    options: &StoreOptions,
    is_older: impl FnOnce(&dyn View) -> Result<bool, ReadError>,
) -> Result<Survivor, RecoverError> {
    let identity = Identity::read(&options.dir)?.ok_or_else(|| RecoverError::Empty { dir: options.dir.clone() })?;
    let mut stored = OpenedStore::load(&StoreOptions { master: identity.master, ..options.clone() }, None).await?;
    let group = StoredGroup::read(&mut stored.log, &mut stored.state_machine).await?;
    let (last_term, last_index) = last_term_and_index(&mut stored.log, &mut stored.state_machine).await?;
    let history = History::read(stored.state.view()?.as_ref(), true)?;
    let is_older = is_older(stored.state.view()?.as_ref())?;
    let (state, checkpoint) = (stored.state.current(), stored.directory.snapshots().join("verified"));
    let verifying = run_cancellable(move |cancel| {
        state.checkpoint(&checkpoint)?;
        SnapshotFiles::from_checkpoint(checkpoint).verify(cancel)
    });
    verifying.await??;
    close_unchanged(stored).await;
    Ok(Survivor { id: identity.master, disk: identity.id, last_term, last_index, is_older, history, group })
}

/// Makes `survivor` the only member of a group, under the id `options.master`, and commits the commands from
/// `build_commands`. Applies the whole log of a voter.
pub(crate) async fn recover_survivor(
    options: &StoreOptions,
    survivor: &Survivor,
    build_commands: impl FnOnce(&dyn View) -> Result<Vec<Command>, ReadError>,
) -> Result<(), RecoverError> {
    if survivor.group.is_voter(survivor.id) {
        let former = StoreOptions { master: survivor.id, ..options.clone() };
        let directory = run_as_sole_member(&former, OpenedStore::load(&former, None).await?, build_commands).await?;
        return change_id(options, directory).await;
    }
    // A learner cannot be elected in its former group, so it keeps only the entries that it has applied.
    change_id(options, StoreDirectory::lock(&options.dir)?).await?;
    run_as_sole_member(options, OpenedStore::load(options, None).await?, build_commands).await.map(drop)
}

/// Replaces the identity, the membership and the log, and keeps the records.
async fn change_id(options: &StoreOptions, directory: StoreDirectory) -> Result<(), RecoverError> {
    let unusable = |source| directory.unusable(source);
    let cluster = Identity::read(directory.root())?.and_then(|identity| identity.cluster);
    empty_dir(&directory.log()).and_then(|()| sync_dir(&directory.log())).map_err(unusable)?;
    let state = StateDirectory::new(directory.state()).newest().map_err(unusable)?.0;
    let mut group = NewGroup::prepare(options, &directory, &state)?;
    group.identity.cluster = cluster;
    group.finish(directory).await
}

#[test]
fn only_a_later_term_of_the_same_history_discounts_the_end_of_a_log() {
    use cairn_proto::wire::{LogId, Member, Membership};

    let disk = MasterId::generate();
    let peer = crate::store::raft::Peer { disk, ..Default::default() };
    let group = StoredGroup { members: [(1, peer)].into(), voters: Vec::new() };
    let history = History { applied_index: 800, ..History::default() };
    let survivor = Survivor { id: 1, disk, last_term: 2, last_index: 900, is_older: false, history, group };
    let beside = |term, index, master| {
        let members = vec![Member { master, disk: disk.to_wire(), ..Member::default() }];
        survivor.last_index_beside(&SnapshotMeta {
            last_log_id: Some(LogId { term, master, index }),
            membership: Some(Membership { members, voters: Vec::new() }),
            ..SnapshotMeta::default()
        })
    };
    assert_eq!(beside(3, 850, 1), 849);
    assert_eq!([beside(2, 850, 1), beside(3, 700, 1), beside(3, 850, 2), beside(3, 950, 1)], [900; 4]);
}
