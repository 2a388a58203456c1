//! The part of a renewal that runs before Raft starts. It deletes no table until it has a verified state.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

use cairn_disk::sync_dir;
use cairn_proto::ids::MasterId;
use cairn_proto::{spawn_blocking, wire};
use nix::errno::Errno;
use tokio_util::sync::CancellationToken;

use super::fetch::Fetch;
use crate::store::disk::damage::{clear_marker, is_bad_block, is_marked, set_marker};
use crate::store::disk::directory::StoreDirectory;
use crate::store::disk::durable_files::create_dir;
use crate::store::raft::{LogStore, OldLog};
use crate::store::state::state_database::{StateDatabase, index_of, position_of_checkpoint};
use crate::store::state::state_directory::StateDirectory;
use crate::store::state::verification::verify_checkpoint;
use crate::store::{LogWriting, ReadError, StoreOptions, run_cancellable};

/// The state from which a master continues.
enum Source {
    /// Its own, which is intact and ends at this position.
    Own(wire::SnapshotMeta),
    /// The copy that it downloaded before it stopped.
    Downloaded,
    /// Another master's. The addresses come from the damaged state, if they are readable.
    Remote(BTreeSet<String>),
}

/// Renews a directory that is marked as damaged or has failed to open. Can be repeated after an error or a crash.
pub(crate) async fn repair(options: &StoreOptions, directory: StoreDirectory, disk: MasterId) -> io::Result<()> {
    let (states, directory) = (StateDirectory::new(directory.state()), Arc::new(directory));
    let examined = Arc::clone(&directory);
    let Some((log, source)) = run_cancellable(move |cancel| examine(&examined, cancel)).await?? else { return Ok(()) };
    if let Source::Remote(members) = &source {
        let (purged_index, incoming) = (log.purged_index(), directory.incoming());
        Fetch { options, disk, purged_index, incoming, states }.run(members.clone()).await?;
    }
    spawn_blocking(move || install(&directory, log, source)).await?
}

/// Returns `None` if the directory has no damage.
fn examine(directory: &StoreDirectory, cancel: &CancellationToken) -> io::Result<Option<(OldLog, Source)>> {
    drop_unreadable_id(&directory.log())?;
    let is_damaged = match LogStore::open(&directory.log(), false, LogWriting::Inline).map(drop) {
        Ok(()) => is_marked(directory.root()),
        Err(error) if is_bad_block(&error.to_string()) => true,
        Err(error) => return Err(error),
    };
    let log = OldLog::open(&directory.log())?;
    let source = choose_source(directory, log.purged_index(), cancel)?;
    Ok((is_damaged || !matches!(source, Source::Own(_))).then_some((log, source)))
}

fn choose_source(directory: &StoreDirectory, purged_index: u64, cancel: &CancellationToken) -> io::Result<Source> {
    let states = StateDirectory::new(directory.state());
    if states.renewal().try_exists()? {
        if position_of_checkpoint(&states.renewal()).is_ok_and(|position| index_of(&position) >= purged_index) {
            return Ok(Source::Downloaded);
        }
        // Rename first, so that a crash leaves no partial copy.
        let discarded = directory.incoming().join("discarded");
        fs::rename(states.renewal(), &discarded)?;
        fs::remove_dir_all(discarded)?;
    }
    let (own, is_missing) = states.newest()?;
    if is_missing {
        return Err(io::Error::other("the state is missing"));
    }
    drop_unreadable_id(&own)?;
    drop_unreadable_wals(&own)?;
    // Opening flushes the write-ahead log, so the verified position is durable.
    let why = match StateDatabase::open(&own, false).map(drop).and_then(|()| verify_checkpoint(&own, cancel)) {
        Ok(verified) if index_of(&verified.position) >= purged_index => return Ok(Source::Own(verified.position)),
        Ok(_) => "it lacks entries that the log has purged".to_owned(),
        Err(error @ ReadError::Stopping) => return Err(io::Error::other(error)),
        Err(error) => error.to_string(),
    };
    tracing::warn!(why, "this master's state is unusable; requesting the state of another master");
    let membership = position_of_checkpoint(&own).ok().and_then(|position| position.membership).unwrap_or_default();
    Ok(Source::Remote(membership.members.into_iter().map(|member| member.address).collect()))
}

fn is_unreadable(path: &Path) -> bool {
    let read = File::open(path).and_then(|mut file| io::copy(&mut file, &mut io::sink()));
    read.is_err_and(|error| error.raw_os_error() == Some(Errno::EIO as i32))
}

/// Deletes RocksDB's file `IDENTITY` if it is unreadable. RocksDB writes it again.
fn drop_unreadable_id(database: &Path) -> io::Result<()> {
    let path = database.join("IDENTITY");
    if is_unreadable(&path) { fs::remove_file(path) } else { Ok(()) }
}

/// Deletes the state's write-ahead logs from the first unreadable one on. RocksDB drops only corrupt ones itself. The
/// Raft log still has their entries.
fn drop_unreadable_wals(state: &Path) -> io::Result<()> {
    let mut wals = fs::read_dir(state)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    wals.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    wals.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    let first = wals.iter().position(|path| is_unreadable(path));
    // Newest first, so that a crash leaves no gap.
    for wal in wals[first.unwrap_or(wals.len())..].iter().rev() {
        tracing::warn!(file = %wal.display(), "the state's write-ahead log is unreadable; using the Raft log instead");
        fs::remove_file(wal)?;
        sync_dir(state)?;
    }
    Ok(())
}

/// Replaces the log, and then the state. After a crash in between, the marker makes the next start repeat both.
fn install(directory: &StoreDirectory, log: OldLog, source: Source) -> io::Result<()> {
    let states = StateDirectory::new(directory.state());
    let (position, is_copy) = match source {
        Source::Own(position) => (position, false),
        Source::Downloaded | Source::Remote(_) => {
            (position_of_checkpoint(&states.renewal()).map_err(io::Error::other)?, true)
        }
    };
    let base = position.last_log_id.ok_or_else(|| io::Error::other("the state is empty"))?;
    let rebuilt = directory.incoming().join("log");
    create_dir(&rebuilt)?;
    log.rebuild(&base, &rebuilt)?;
    set_marker(directory.root())?;
    directory.replace_log(&rebuilt)?;
    if is_copy {
        states.install(&states.renewal())?;
    }
    clear_marker(directory.root())?;
    tracing::info!(index = base.index, replaced_state = is_copy, "renewed this master");
    Ok(())
}
