//! Copies the part of a log that a given state does not replace. Reads no other entry, so those may be damaged.

use std::io;
use std::path::Path;

use cairn_proto::wire;
use rocksdb::WriteBatch;

use super::convert::{log_id_from_wire, vote_from_wire, vote_to_wire};
use super::journaled_database::JournaledDatabase;
use super::log_records::{
    PURGED_KEY, VOTE_KEY, database, decode_entry, encode_log_id, encode_vote, entry_key, read_log_id, read_vote,
};
use super::{DiskFullRetry, LogId, Vote};

/// Size from which the copied entries are written.
const BATCH_BYTES: usize = 4 << 20;

/// The log of a stopped master, opened without reading its entries.
pub(crate) struct OldLog {
    log: JournaledDatabase,
    vote: Option<Vote>,
    purged: Option<LogId>,
}

impl OldLog {
    /// Opens the log in `dir`. Fails if the journal, the manifest, the vote or the purge mark cannot be read.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let log = JournaledDatabase::open(dir, false)?;
        let db = log.database().db();
        let (vote, purged) = (read_vote(db)?, read_log_id(db, PURGED_KEY)?);
        Ok(Self { log, vote, purged })
    }

    /// Returns the index of the last purged entry, or 0. A state must contain that entry.
    pub(crate) fn purged_index(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.index)
    }

    /// Writes a durable log to `dir` that continues a state whose last entry is `base`.
    ///
    /// As when Raft installs a snapshot, the entries after `base` are kept if the log has `base`. Otherwise they
    /// conflict with a committed entry, and can never be committed.
    pub(crate) fn rebuild(self, base: &wire::LogId, dir: &Path) -> io::Result<()> {
        if base.index < self.purged_index() {
            return Err(io::Error::other("the state lacks entries that the log has purged"));
        }
        let (mut rebuilt, no_retry) = (JournaledDatabase::open(dir, true)?, DiskFullRetry::default());
        no_retry.stop_waiting();
        let mut batch = WriteBatch::default();
        batch.put(VOTE_KEY, encode_vote(&self.vote_after(base)));
        let base = log_id_from_wire(base);
        batch.put(PURGED_KEY, encode_log_id(&base));
        if self.contains(base)? {
            let mut index = base.index + 1;
            while let Some(entry) = self.entry(index)? {
                batch.put(entry_key(index), entry);
                if batch.size_in_bytes() >= BATCH_BYTES {
                    rebuilt.write(vec![std::mem::take(&mut batch)], true, &no_retry)?;
                }
                index += 1;
            }
        }
        rebuilt.write(vec![batch], true, &no_retry)?;
        rebuilt.database().flush().map_err(database)
    }

    /// Returns the stored vote, or the vote for the leader that wrote `base` if that leader is later.
    fn vote_after(&self, base: &wire::LogId) -> Vote {
        let own = self.vote.as_ref().map(vote_to_wire).filter(|own| (own.term, own.master) >= (base.term, base.master));
        vote_from_wire(&own.unwrap_or(wire::RaftVote { term: base.term, master: base.master, committed: false }))
    }

    fn contains(&self, log_id: LogId) -> io::Result<bool> {
        if self.purged == Some(log_id) {
            return Ok(true);
        }
        let Some(entry) = self.entry(log_id.index)? else { return Ok(false) };
        Ok(decode_entry(log_id.index, &entry)?.log_id == log_id)
    }

    /// Looks an entry up. An iterator would read a block of every table.
    fn entry(&self, index: u64) -> io::Result<Option<Vec<u8>>> {
        self.log.database().db().get(entry_key(index)).map_err(database)
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::super::Entry;
    use super::super::log_records::encode_entry;
    use super::{
        DiskFullRetry, JournaledDatabase, OldLog, PURGED_KEY, VOTE_KEY, WriteBatch, encode_log_id, encode_vote,
        entry_key, log_id_from_wire, vote_from_wire, vote_to_wire, wire,
    };

    /// Rebuilds a log with a vote in term 4 and the entries 3 to 6 of term 2. Returns the vote's term and master, and
    /// the entries.
    fn rebuild(term: u64, index: u64) -> Option<(u64, u64, Vec<u64>)> {
        let (old, new) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let id = |index| log_id_from_wire(&wire::LogId { term: 2, master: 1, index });
        let mut batch = WriteBatch::default();
        batch.put(VOTE_KEY, encode_vote(&vote_from_wire(&wire::RaftVote { term: 4, master: 3, committed: false })));
        batch.put(PURGED_KEY, encode_log_id(&id(2)));
        for index in 3..=6 {
            batch.put(entry_key(index), encode_entry(&Entry { log_id: id(index), payload: EntryPayload::Blank }));
        }
        JournaledDatabase::open(old.path(), true).unwrap().write(vec![batch], true, &DiskFullRetry::default()).unwrap();

        OldLog::open(old.path()).unwrap().rebuild(&wire::LogId { term, master: 1, index }, new.path()).ok()?;
        let log = OldLog::open(new.path()).unwrap();
        assert_eq!(log.purged_index(), index);
        let vote = vote_to_wire(&log.vote.unwrap());
        Some((vote.term, vote.master, (0..10).filter(|index| log.entry(*index).unwrap().is_some()).collect()))
    }

    #[test]
    fn rebuild_keeps_the_vote_and_every_entry_that_may_be_committed() {
        assert_eq!(rebuild(2, 1), None, "the state is too old");
        assert_eq!(rebuild(2, 2), Some((4, 3, vec![3, 4, 5, 6])));
        assert_eq!(rebuild(2, 4), Some((4, 3, vec![5, 6])));
        assert_eq!(rebuild(3, 4), Some((4, 3, vec![])), "the entries conflict with the state");
        assert_eq!(rebuild(5, 9), Some((5, 1, vec![])), "the state is ahead");
    }
}
