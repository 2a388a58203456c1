//! The stored file locks. A holder is valid only while its session has a record and the cluster epoch is unchanged, so
//! the command that ends a session releases all its locks without writing them.

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use cairn_proto::records::{LockSet, saturated};
use cairn_proto::wire::RangeLock;

use crate::state::failure::{Failure, StateError};
use crate::state::ledger::Ledger;
use crate::state::{State, damaged, encode, keys};
use crate::store::{StoreSession, decode_counter};

/// Maximum number of files from which one command removes an ended session.
const FILES_PER_COMMAND: usize = 8;

/// The locks on one file.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct FileLocks {
    #[prost(message, repeated, tag = "1")]
    pub holders: Vec<Holder>,
}

/// The locks that one session holds on a file. Older masters used tag 3, and may list a session twice.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Holder {
    #[prost(uint64, tag = "1")]
    pub session: u64,
    /// A restored state may have locks that were released, and lack others. So a new cluster epoch ends all locks.
    #[prost(uint64, tag = "2")]
    pub cluster_epoch: u64,
    #[prost(message, repeated, tag = "4")]
    pub locks: Vec<RangeLock>,
    /// Whether the holder's rights could not be checked, because the file index did not have the number. The locks are
    /// then meant for a deleted file, and void if a new file gets that number.
    #[prost(bool, tag = "5")]
    pub is_unchecked: bool,
    /// Set if `locks` has more than the session uses. A master that ignores this treats all of them as used.
    #[prost(message, optional, tag = "6")]
    pub wide: Option<WideGrant>,
}

/// Identifies a wide lock within its session.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct WideGrant {
    /// The lease epoch of the master that knows the used ranges.
    #[prost(uint64, tag = "1")]
    pub lease_epoch: u64,
    /// The sequence number of the request that was granted, plus one.
    #[prost(uint64, tag = "2")]
    pub ticket: u64,
}

impl Holder {
    pub(crate) fn set(&self) -> LockSet {
        self.locks.iter().copied().collect()
    }
}

impl FileLocks {
    /// Returns the number of ranges of the holders that `counts` selects.
    pub(crate) fn ranges(&self, counts: impl Fn(&Holder) -> bool) -> usize {
        self.holders.iter().filter(|holder| counts(holder)).map(|holder| holder.locks.len()).sum()
    }

    pub(crate) fn ranges_of(&self, session: SessionId) -> usize {
        self.ranges(|holder| holder.session == session.0)
    }
}

impl State<'_> {
    /// Returns the record of a file's locks, which may include holders that are no longer valid.
    pub(crate) fn stored_locks(&self, file: u64) -> Result<FileLocks, StateError> {
        Ok(self.message(&keys::locks(file))?.map_or_default(|found| found.record))
    }

    /// Returns the `stored` locks of `file` without the holders that are void or whose session or cluster epoch ended.
    pub(crate) fn valid_locks(&self, file: u64, stored: &FileLocks) -> Result<FileLocks, StateError> {
        let (cluster_epoch, mut holders) = (self.cluster_epoch()?, Vec::new());
        for holder in stored.holders.iter().filter(|holder| holder.cluster_epoch == cluster_epoch) {
            let is_void = holder.is_unchecked && self.exists(&keys::file(file))?;
            if !is_void && self.exists(&keys::session(SessionId(holder.session)))? {
                holders.push(holder.clone());
            }
        }
        Ok(FileLocks { holders })
    }

    /// Returns the number of ranges that a session has locked in all files.
    pub(crate) fn locked_ranges(&self, session: SessionId) -> Result<usize, StateError> {
        Ok(usize::try_from(decode_counter(self.0.get(&keys::locked_ranges(session))?.as_ref())).unwrap_or(0))
    }

    pub(crate) fn cluster_epoch(&self) -> Result<u64, StateError> {
        Ok(self.number(keys::CLUSTER_EPOCH)?.map_or(1, |found| found.record))
    }
}

/// Replaces the record `old` with `new` for a request of `client`, and updates that session's marker and counter.
pub(crate) fn put_locks(session: &mut StoreSession, client: SessionId, file: u64, old: &FileLocks, new: &FileLocks) {
    put_record(session, file, new);
    let [before, after] = [old, new].map(|locks| saturated(locks.ranges_of(client) as u64));
    if after == 0 {
        session.delete(keys::locked_file(client, file));
    } else if before == 0 {
        session.put(keys::locked_file(client, file), Bytes::new());
    }
    if after != before {
        session.add(keys::locked_ranges(client), after - before, None);
    }
}

fn put_record(session: &mut StoreSession, file: u64, locks: &FileLocks) {
    if locks.holders.is_empty() {
        session.delete(keys::locks(file));
    } else {
        session.put(keys::locks(file), encode(locks));
    }
}

/// Deletes all that the lock records still hold of an ended session.
pub(crate) async fn delete_locks_of(ledger: &Ledger, ended: SessionId) -> Result<(), Failure> {
    let (prefix, counter) = (keys::locked_files(ended), keys::locked_ranges(ended));
    let plan = |session: &mut StoreSession, limit: usize| {
        let markers = State(session.view()).page(&prefix, &prefix, limit)?;
        for (marker, _) in &markers {
            let file = keys::parse_number(&prefix, marker);
            let file = file.ok_or_else(|| StateError::from(damaged(marker, &"invalid file number in the key")))?;
            let mut locks = State(session).stored_locks(file)?;
            locks.holders.retain(|holder| holder.session != ended.0);
            put_record(session, file, &locks);
            session.delete(marker.clone());
        }
        if State(session).exists(&counter)? {
            session.delete(counter.clone());
        }
        Ok(markers.len() == limit)
    };
    while ledger.transact_bounded(FILES_PER_COMMAND, plan).await?.result {}
    Ok(())
}
