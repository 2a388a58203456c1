//! Deletion of expired backups and unreferenced blobs.
//!
//! A *series* is the set of backups with the same cluster and scope. Only newer backups in the same series can expire a
//! backup.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use cairn_disk::sync_dir;
use cairn_proto::ids::BlobId;
use serde::{Deserialize, Serialize};

use crate::directory::{BackupDirectory, is_temporary, list_time};
use crate::error::BackupError;
use crate::list::reader::{ListInfo, ListReader};
use crate::locks;
use crate::scope::Scope;
use crate::sorter::Sorter;

/// The backups to keep in each series. One expires only if both the count and the age allow it.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
#[doc(hidden)]
pub struct Retention {
    /// Number of complete backups to keep.
    count: u32,
    age: Option<Duration>,
    now: SystemTime,
}

impl Retention {
    #[must_use]
    pub fn new(count: u32, age: Option<Duration>, now: SystemTime) -> Self {
        Self { count, age, now }
    }

    pub(crate) fn by_count(count: u32) -> Self {
        Self::new(count, None, SystemTime::UNIX_EPOCH)
    }

    /// Returns whether a backup from `time` has expired, given the times of the newer complete ones, newest first.
    ///
    /// Ages end at the newest backup, so that none grows while the runs fail, or at the present if that is earlier.
    pub(crate) fn expires(&self, time: SystemTime, newer: &[SystemTime]) -> bool {
        let age = newer.first().and_then(|newest| self.now.min(*newest).duration_since(time).ok());
        self.is_satisfied_by(newer.len()) && self.age.is_none_or(|limit| age.is_some_and(|age| age > limit))
    }

    pub(crate) fn is_satisfied_by(&self, complete_backups: usize) -> bool {
        complete_backups >= self.count as usize
    }
}

/// One pruning pass over a backup directory. The caller must hold the writer lock.
pub(crate) struct Pruner<'a> {
    pub(crate) directory: &'a BackupDirectory,
    /// Directory for temporary files.
    pub(crate) scratch: &'a Path,
    pub(crate) retention: Retention,
    /// Whether to prune only the series of the newest backup, whose copies the caller has just verified.
    pub(crate) only_newest_series: bool,
    /// Whether to delete files; false for a dry run.
    pub(crate) deletes: bool,
}

pub(crate) enum PruneOutcome {
    Done(PruneReport),
    /// Nothing was deleted, for this reason.
    Blocked(String),
}

/// The backups and blobs that a pruning pass deleted, or would delete in a dry run.
#[derive(Debug, Default, Serialize)]
pub struct PruneReport {
    /// Paths of the expired lists.
    pub backups: Vec<String>,
    pub blobs: u64,
    pub bytes: u64,
    /// Whether the files were deleted; false for a dry run.
    pub removed: bool,
}

/// The set that a blob id came from, in a merge of two sets. `First` sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum MergeSide {
    First,
    Second,
}

/// Finds the backups of each series that `retention` does not keep, and the blobs that only they use. Removes them if
/// `deletes` is set. Needs neither a cluster nor free space in the directory.
pub fn prune(directory: &BackupDirectory, retention: Retention, deletes: bool) -> Result<PruneReport, BackupError> {
    // Check first, to avoid creating lock files in a directory that holds no backups.
    directory.required_lists()?;
    let _lock = locks::lock_for_writing(directory)?;
    let pruner = Pruner { directory, scratch: &std::env::temp_dir(), retention, only_newest_series: false, deletes };
    match pruner.run()? {
        PruneOutcome::Done(report) => Ok(report),
        PruneOutcome::Blocked(why) => Err(directory.error(format!("nothing was deleted: {why}"))),
    }
}

impl Pruner<'_> {
    pub(crate) fn run(&self) -> Result<PruneOutcome, BackupError> {
        let lists: Vec<ListInfo> = self.directory.required_lists()?.iter().map(|path| ListInfo::read(path)).collect();
        if let Some(damage) = lists.iter().find_map(|list| list.damage.as_ref()) {
            return Ok(PruneOutcome::Blocked(format!(
                "{damage}; cannot determine which blobs it needs, so repair or remove that list"
            )));
        }
        let series = assign_series(&lists, |one, other| self.share_a_blob(one, other))?;
        let expired = |is_partial: fn(&ListInfo) -> bool| {
            // A renamed list has no time, and is alone in its series.
            let time = |list: &ListInfo| list_time(&list.path).unwrap_or(SystemTime::UNIX_EPOCH);
            find_expired(
                series.iter().zip(&lists).map(|(series, list)| (*series, time(list), is_partial(list))),
                self.retention,
            )
        };
        // The backups of earlier releases omit versions, so they do not replace a backup that has some.
        let (by_any, by_versions) =
            (expired(|list| list.is_partial), expired(|list| list.is_partial || !list.covers_versions()));
        let choose = |(index, list): (usize, &ListInfo)| {
            if list.may_have_versions() { by_versions[index] } else { by_any[index] }
        };
        let mut is_expired: Vec<bool> = lists.iter().enumerate().map(choose).collect();
        if self.only_newest_series {
            is_expired.iter_mut().zip(&series).for_each(|(is_expired, series)| *is_expired &= *series == 0);
            report_other_clusters(self.directory, &lists, &series);
        } else if let Some(fault) = self.verify_newest_backups(&lists, &series, &is_expired)? {
            return Ok(PruneOutcome::Blocked(fault));
        }

        let lock = if self.deletes { locks::try_lock_for_deleting(self.directory)? } else { None };
        if self.deletes && lock.is_none() {
            return Ok(PruneOutcome::Blocked(
                "a restore or verify is reading the directory; try again later".to_owned(),
            ));
        }
        let mut removal = PruneReport { removed: self.deletes, ..PruneReport::default() };
        let mut blobs = Sorter::new(self.scratch);
        let selected =
            |wanted| lists.iter().zip(&is_expired).filter(move |(_, is)| **is == wanted).map(|(list, _)| list);
        for list in selected(false) {
            add_blobs(&mut blobs, list, MergeSide::First)?;
        }
        // Lists are deleted first and durably, so that a crash leaves no list without its blobs.
        for list in selected(true) {
            self.delete(&list.path)?;
            removal.backups.push(list.path.display().to_string());
        }
        sync_dir(self.directory.root()).map_err(BackupError::file("sync", self.directory.root()))?;
        self.sweep(blobs, &mut removal)?;
        Ok(PruneOutcome::Done(removal))
    }

    /// Verifies the newest complete backup of each series that has expired backups. Returns a message for the first
    /// damaged copy, if any.
    fn verify_newest_backups(
        &self,
        lists: &[ListInfo],
        series: &[usize],
        is_expired: &[bool],
    ) -> Result<Option<String>, BackupError> {
        let expired = lists.iter().zip(series).zip(is_expired).filter(|(_, is_expired)| **is_expired);
        let mut unchecked: HashSet<(usize, bool)> =
            expired.map(|((list, series), _)| (*series, list.may_have_versions())).collect();
        for (list, series) in lists.iter().zip(series).filter(|(list, _)| !list.is_partial) {
            let replaces_versions = list.covers_versions() && unchecked.remove(&(*series, true));
            if !unchecked.remove(&(*series, false)) && !replaces_versions {
                continue;
            }
            for file in ListReader::open(&list.path)?.files() {
                let file = file?;
                if let Err(fault) = file.fingerprint().check_copy(&self.directory.blob(&file.uuid), drop) {
                    return Ok(Some(format!(
                        "{} cannot restore {:?}: {fault}; make a new backup, or remove that list",
                        list.path.display(),
                        file.key
                    )));
                }
            }
        }
        Ok(None)
    }

    /// Deletes temporary files and the blob copies that are not in `blobs`. Files with unrecognized names are kept.
    fn sweep(&self, mut blobs: Sorter<(String, MergeSide)>, removal: &mut PruneReport) -> Result<(), BackupError> {
        for shard in self.directory.shards()? {
            for entry in fs::read_dir(&shard).map_err(BackupError::file("read", &shard))? {
                let entry = entry.map_err(BackupError::file("read", &shard))?;
                let name = entry.file_name().to_string_lossy().into_owned();
                if is_temporary(&name) {
                    self.delete_blob(&entry.path(), removal)?;
                } else if name.parse::<BlobId>().is_ok() && self.directory.blob(&name) == entry.path() {
                    blobs.push((name, MergeSide::Second))?;
                }
            }
        }
        let mut named = None;
        for blob in blobs.finish()? {
            match blob? {
                (uuid, MergeSide::First) => named = Some(uuid),
                (uuid, MergeSide::Second) if named.as_ref() == Some(&uuid) => {}
                (uuid, MergeSide::Second) => self.delete_blob(&self.directory.blob(&uuid), removal)?,
            }
        }
        Ok(())
    }

    fn delete_blob(&self, path: &Path, removal: &mut PruneReport) -> Result<(), BackupError> {
        removal.blobs += 1;
        removal.bytes += fs::symlink_metadata(path).map_err(BackupError::file("read", path))?.len();
        self.delete(path)
    }

    fn delete(&self, path: &Path) -> Result<(), BackupError> {
        if self.deletes { fs::remove_file(path).map_err(BackupError::file("remove", path)) } else { Ok(()) }
    }

    fn share_a_blob(&self, one: &ListInfo, other: &ListInfo) -> Result<bool, BackupError> {
        let mut blobs = Sorter::new(self.scratch);
        add_blobs(&mut blobs, one, MergeSide::First)?;
        add_blobs(&mut blobs, other, MergeSide::Second)?;
        let mut blobs = blobs.finish()?;
        while let Some((uuid, side)) = blobs.next().transpose()? {
            if blobs.peek().is_some_and(|(next, next_side)| *next == uuid && *next_side != side) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn add_blobs(blobs: &mut Sorter<(String, MergeSide)>, list: &ListInfo, side: MergeSide) -> Result<(), BackupError> {
    ListReader::open(&list.path)?.files().try_for_each(|file| blobs.push((file?.uuid, side)))
}

/// Returns the series of each list, as the index of the newest list in that series. `lists` is ordered newest first.
///
/// A format 1 list has no cluster id. It joins the series of the next newer full backup if the two share a blob, which
/// proves that they come from the same cluster. A renamed list forms its own series and never expires.
fn assign_series(
    lists: &[ListInfo],
    share_a_blob: impl Fn(&ListInfo, &ListInfo) -> Result<bool, BackupError>,
) -> Result<Vec<usize>, BackupError> {
    let mut series: Vec<usize> = Vec::new();
    for (index, list) in lists.iter().enumerate() {
        let newer = &lists[..index];
        let joined = if list_time(&list.path).is_none() {
            None
        } else if let Some(header) = &list.header {
            newer.iter().position(|other| {
                other
                    .header
                    .as_ref()
                    .is_some_and(|other| other.cluster == header.cluster && other.scope == header.scope)
            })
        } else {
            match newer.iter().rposition(|other| *other.scope() == Scope::All) {
                Some(next) if share_a_blob(list, &newer[next])? => Some(next),
                _ => None,
            }
        };
        series.push(joined.map_or(index, |joined| series[joined]));
    }
    Ok(series)
}

/// Returns, for each backup, whether it has expired. `backups` yields `(series, time, is_partial)`, newest first.
fn find_expired(backups: impl Iterator<Item = (usize, SystemTime, bool)>, retention: Retention) -> Vec<bool> {
    let mut newer_complete: HashMap<usize, Vec<SystemTime>> = HashMap::new();
    let is_expired = |(series, time, is_partial): (usize, SystemTime, bool)| {
        let newer = newer_complete.entry(series).or_default();
        let is_expired = retention.expires(time, newer);
        newer.extend((!is_partial).then_some(time));
        is_expired
    };
    backups.map(is_expired).collect()
}

/// Reports the backups that have the newest backup's scope, but that `--keep` skips because they may belong to another
/// cluster.
fn report_other_clusters(directory: &BackupDirectory, lists: &[ListInfo], series: &[usize]) {
    for (list, series) in lists.iter().zip(series) {
        if *series != 0 && list.scope() == lists[0].scope() && list_time(&list.path).is_some() {
            directory.notify(format_args!(
                "backup create: keeping {}, which may belong to another cluster; remove it when it is \
                 no longer needed",
                list.path.display()
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, ListInfo, Retention, Scope, SystemTime, assign_series, find_expired};
    use crate::list::format::Header;

    #[test]
    fn only_complete_backups_of_the_same_series_expire_a_backup() {
        let backups = [(0, true), (1, false), (0, false), (0, true), (0, false), (0, true), (1, false)];
        let backups = backups.map(|(series, is_partial)| (series, SystemTime::UNIX_EPOCH, is_partial));
        let expired = |count| find_expired(backups.into_iter(), Retention::by_count(count));
        assert_eq!(expired(1), [false, false, false, true, true, true, true]);
        assert_eq!(expired(2), [false, false, false, false, false, true, false]);
    }

    #[test]
    fn backup_expires_only_if_its_age_and_the_count_allow_it() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let expired = |count, now, times: [u64; 4]| {
            let retention = Retention::new(count, Some(Duration::from_secs(10)), at(now));
            find_expired(times.map(|time| (0, at(time), false)).into_iter(), retention)
        };
        assert_eq!(expired(1, 100, [100, 90, 89, 5]), [false, false, true, true]);
        assert_eq!(expired(3, 100, [100, 90, 89, 5]), [false, false, false, true]);
        assert_eq!(expired(1, 9999, [100, 90, 89, 5]), [false, false, true, true], "no run has succeeded for long");
        assert_eq!(expired(1, 100, [9999, 95, 89, 5]), [false, false, true, true], "one run had a wrong clock");
    }

    #[test]
    fn backups_are_grouped_by_cluster_and_scope() {
        let list = |name: &str, header: Option<(&str, Scope)>| ListInfo {
            path: format!("keys-{name}.jsonl").into(),
            header: header.map(|(cluster, scope)| Header::new(cluster.into(), scope)),
            damage: None,
            is_partial: false,
        };
        let dated = |second: u32, header| list(&format!("2026-01-01T00-00-0{second}.000Z"), header);
        let lists = [
            dated(7, Some(("new", Scope::All))),
            dated(6, Some(("old", Scope::All))),
            dated(5, Some(("new", Scope::All))),
            dated(4, Some(("new", Scope::Prefix("p".into())))),
            dated(3, None),
            dated(2, None),
            dated(1, None),
            list("pinned", Some(("new", Scope::All))),
        ];
        let series = assign_series(&lists, |older, _| Ok(*older != lists[5])).unwrap();
        assert_eq!(series, [0, 1, 0, 3, 0, 5, 5, 7]);
    }
}
