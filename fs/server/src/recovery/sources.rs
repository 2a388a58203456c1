//! The copies of the metadata on this host: masters, former masters and backups.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use cairn_daemon::open_failure;
use cairn_master::store::{BackupReader, OpenError, ReadError, RecoverError, StateError, Survivor, UnpackError};
use cairn_master::{BackupContents, RunError, inspect_survivor, recover_survivor, restore_and_list_s3_keys};
use cairn_proto::ids::{AccessKeyId, ClusterId};
use cairn_proto::wire::SnapshotMeta;
use cairn_report::{Failure, Reporter};

use super::workspace::{LabelledDisk, Workspace, copy_master};
use crate::backups::{self, Position};
use crate::disk::{MASTER_DIR, read_identity};
use crate::generation::generation_of;
use crate::master_directory::{self, Fenced, Identity, REMOVED_DIR};

/// The directory in the workspace into which a backup is restored.
const RESTORED_DIR: &str = "backup";

/// The source from which the new master was built.
#[derive(Debug)]
pub enum MetadataOrigin {
    Master {
        path: PathBuf,
        /// The names of the other members of its group.
        excluded: Vec<String>,
    },
    Backup {
        path: PathBuf,
        contents: BackupContents,
        /// The access keys that have an S3 secret in the backup.
        s3_keys: Vec<AccessKeyId>,
    },
}

/// One copy of the metadata.
pub(super) struct Source {
    path: PathBuf,
    position: Position,
    kind: Kind,
}

enum Kind {
    /// A backup, which is already open if the operator has named it.
    Backup(Option<BackupReader>),
    Master {
        survivor: Survivor,
        /// The name of its verified copy in the workspace.
        copy: String,
        is_removed: bool,
    },
}

/// All sources on this host's disks.
#[derive(Default)]
pub(super) struct Sources {
    all: Vec<Source>,
    /// The last entry and the membership of each backup.
    backups: Vec<SnapshotMeta>,
    /// The latest generation of any source, including damaged masters.
    pub(super) generation: u64,
    /// The masters that the fence has stopped. They are no sources, because their group may still run.
    pub(super) fenced: Vec<Fenced>,
}

impl Source {
    /// Opens the backup that the operator has named.
    pub(super) fn named(path: &Path) -> Result<Self, Failure> {
        let position = Position::read(path).map_err(|error| open_failure(path, error))?;
        Ok(Self { path: path.to_owned(), position, kind: Kind::Backup(Some(open(path)?)) })
    }

    pub(super) fn generation(&self) -> u64 {
        self.position.generation
    }

    /// Returns the last term of a master that is not removed.
    fn member_term(&self) -> Option<u64> {
        match &self.kind {
            Kind::Master { survivor, is_removed: false, .. } => Some(survivor.last_term),
            _ => None,
        }
    }

    /// Builds master `id` in the workspace, and returns its directory.
    pub(super) async fn build(
        self,
        workspace: &Workspace<'_>,
        cluster: ClusterId,
        id: u64,
    ) -> Result<(PathBuf, MetadataOrigin), Failure> {
        let Self { path, kind, .. } = self;
        match kind {
            Kind::Master { survivor, copy, .. } => {
                let config = workspace.config(&copy, id)?;
                recover_survivor(&config, &survivor).await.map_err(Failure::other)?;
                Ok((config.dir, MetadataOrigin::Master { path, excluded: survivor.peers() }))
            }
            Kind::Backup(reader) => {
                let config = workspace.config(RESTORED_DIR, id)?;
                let restored = restore_and_list_s3_keys(&config, reader.map_or_else(|| open(&path), Ok)?).await;
                let (contents, s3_keys) = restored.map_err(|error| match error {
                    RunError::Recover(RecoverError::Backup(
                        why @ (UnpackError::Damaged { .. } | UnpackError::Read(_)),
                    )) => Failure::Backup { path: path.clone(), why: format!("{why}; use another backup") },
                    error => Failure::other(error),
                })?;
                if contents.cluster != Some(cluster) {
                    let path = path.display();
                    return Err(Failure::usage(format!("{path} is a backup of another cluster; use one of {cluster}")));
                }
                Ok((config.dir, MetadataOrigin::Backup { path, contents, s3_keys }))
            }
        }
    }
}

/// Returns the sort key of a source. `members` has the position and the last term of each master that is not removed.
///
/// As in Raft, a member ranks below one with a later term, because its longer log may lack committed entries. The terms
/// of backups and removed masters do not count here: they may be those of an older copy that ran alone.
fn rank(position: Position, term: Option<u64>, members: &[(Position, u64)]) -> (Position, Option<u64>) {
    let later = members.iter().filter(|(other, other_term)| {
        other.generation == position.generation && term.is_some_and(|term| *other_term > term)
    });
    (later.map(|(other, _)| *other).fold(position, Position::min), term)
}

fn open(path: &Path) -> Result<BackupReader, Failure> {
    BackupReader::open(path).map_err(|error| open_failure(path, error))
}

impl Sources {
    /// Lists the backups, and copies and verifies the masters. Skips damaged sources with a warning.
    pub(super) async fn find(
        workspace: &Workspace<'_>,
        disks: &[LabelledDisk],
        cluster: ClusterId,
    ) -> Result<Self, Failure> {
        let mut sources = Self::default();
        for (number, disk) in disks.iter().enumerate() {
            let listed = backups::list(&disk.root, cluster).map_err(Failure::file("list the backups on", &disk.root));
            for backup in skip_damage(workspace.reporter, listed)?.into_iter().flatten() {
                let Some(position) = backup.position else {
                    workspace
                        .reporter
                        .warning(&format_args!("skipping {}, which is unreadable", backup.path.display()));
                    continue;
                };
                sources.generation = sources.generation.max(position.generation);
                sources.backups.extend(backup.meta);
                sources.all.push(Source { path: backup.path, position, kind: Kind::Backup(None) });
            }
            // An interrupted recovery may have moved the only survivor aside.
            for directory in [REMOVED_DIR, MASTER_DIR] {
                let copy = format!("{number}-{directory}");
                skip_damage(workspace.reporter, sources.add_master(workspace, disk, directory, copy, cluster).await)?;
            }
        }
        sources.skip_older_copies(workspace.reporter);
        Ok(sources)
    }

    /// Skips the outdated and the removed masters that have run without a current one. Their logs may be longer.
    fn skip_older_copies(&mut self, reporter: &dyn Reporter) {
        let is_copy = |source: &&Source| match &source.kind {
            Kind::Master { survivor, is_removed, .. } => (survivor.is_older || *is_removed) && self.is_fork(survivor),
            Kind::Backup(_) => false,
        };
        let copies: Vec<PathBuf> = self.all.iter().filter(is_copy).map(|source| source.path.clone()).collect();
        for path in &copies {
            reporter.warning(&format_args!("skipping {}, which lacks changes of another master", path.display()));
        }
        self.all.retain(|source| !copies.contains(&source.path));
    }

    /// Returns the members whose metadata is not known to be outdated.
    fn current_members(&self) -> impl Iterator<Item = &Survivor> {
        self.members().into_iter().filter(|member| !member.is_older)
    }

    /// Returns whether `other` has continued without committed changes of a current member.
    fn is_fork(&self, other: &Survivor) -> bool {
        self.current_members().any(|member| member.has_diverged_from(other))
    }

    async fn add_master(
        &mut self,
        workspace: &Workspace<'_>,
        disk: &LabelledDisk,
        directory: &str,
        copy: String,
        cluster: ClusterId,
    ) -> Result<(), Failure> {
        let path = disk.root.join(directory);
        let identity = read_identity::<Identity>(&disk.root, directory).map_err(Failure::file("read", &path))?;
        let Some(identity) = identity.filter(|identity| identity.cluster == Some(cluster.to_string())) else {
            return Ok(());
        };
        let generation = generation_of(identity.master);
        self.generation = self.generation.max(generation);
        if let Some(fenced) = Fenced::read(&path).map_err(Failure::file("read", &path))? {
            workspace.reporter.warning(&format_args!(
                "skipping {}, because other masters have continued without it; to use it although it is outdated, \
                 check that they are all lost permanently, and delete {}",
                path.display(),
                fenced.marker.display()
            ));
            self.fenced.push(fenced);
            return Ok(());
        }
        let config = workspace.config(&copy, identity.master)?;
        copy_master(&path, &config.dir).map_err(Failure::file("copy", &path))?;
        let inspected = inspect_survivor(&config).await;
        let survivor = inspected.map_err(|error| unreadable_master(&path, error))?;
        let is_removed = directory == REMOVED_DIR || master_directory::is_removed(&disk.disk).await?;
        let position = Position { generation, index: survivor.last_index };
        self.all.push(Source { path, position, kind: Kind::Master { survivor, copy, is_removed } });
        Ok(())
    }

    /// Returns the intact masters that are neither removed nor superseded.
    pub(super) fn members(&self) -> Vec<&Survivor> {
        let current = self.all.iter().filter(|source| source.generation() == self.generation);
        let members = current.filter_map(|source| match &source.kind {
            Kind::Master { survivor, is_removed: false, .. } => Some(survivor),
            _ => None,
        });
        members.collect()
    }

    /// Builds master `id` from the newest source that is intact.
    pub(super) async fn build_newest(
        &mut self,
        workspace: &Workspace<'_>,
        cluster: ClusterId,
        id: u64,
    ) -> Result<(PathBuf, MetadataOrigin), Failure> {
        for Source { position, kind, .. } in &mut self.all {
            if let Kind::Master { survivor, .. } = kind {
                let limits = self.backups.iter().map(|backup| survivor.last_index_beside(backup));
                position.index = limits.fold(position.index, u64::min);
            }
        }
        let members: Vec<_> = self.all.iter().filter_map(|it| Some((it.position, it.member_term()?))).collect();
        self.all.sort_by_key(|source| {
            (rank(source.position, source.member_term(), &members), matches!(source.kind, Kind::Master { .. }))
        });
        while let Some(source) = self.all.pop() {
            let Some(built) = skip_damage(workspace.reporter, source.build(workspace, cluster, id).await)? else {
                continue;
            };
            // A server downloads backups from whichever master is elected, even one on an older copy.
            if let (directory, MetadataOrigin::Backup { path, .. }) = &built
                && self.current_members().next().is_some()
                && self.is_fork(&inspect_survivor(&workspace.config(RESTORED_DIR, id)?).await.map_err(Failure::other)?)
            {
                workspace.reporter.warning(&format_args!(
                    "skipping {}, which lacks changes of the surviving master; to use it anyway, pass it with --backup",
                    path.display()
                ));
                fs::remove_dir_all(directory).map_err(Failure::file("delete", directory))?;
                continue;
            }
            return Ok(built);
        }
        Err(Failure::NotFound(
            "this host has no intact master and no backup of the metadata; run this command on another host, or pass \
             --backup FILE"
                .to_owned(),
        ))
    }
}

/// Attributes an error in a master's copy to the original at `path`, unless the workspace is full.
fn unreadable_master(path: &Path, error: RunError) -> Failure {
    match error {
        RunError::Recover(RecoverError::Open(OpenError::State(StateError::Database(ReadError::DiskFull {
            ..
        })))) => Failure::other(error),
        RunError::Recover(RecoverError::Open(OpenError::Log(source))) => Failure::file("read the log of", path)(source),
        _ => Failure::Backup { path: path.to_owned(), why: error.to_string() },
    }
}

/// Converts the error of a damaged source to a warning. A lack of space or rights must not select older metadata.
fn skip_damage<T>(reporter: &dyn Reporter, result: Result<T, Failure>) -> Result<Option<T>, Failure> {
    const CURABLE: [ErrorKind; 3] = [ErrorKind::StorageFull, ErrorKind::QuotaExceeded, ErrorKind::PermissionDenied];
    let is_damage = |failure: &Failure| match failure {
        Failure::File { source, .. } => !CURABLE.contains(&source.kind()),
        other => matches!(other, Failure::Backup { .. }),
    };
    match result {
        Err(failure) if is_damage(&failure) => {
            reporter.warning(&format_args!("skipping a copy of the metadata: {failure}"));
            Ok(None)
        }
        result => result.map(Some),
    }
}

#[test]
fn later_term_outranks_a_longer_log_only_among_members() {
    let at = |index| Position { generation: 0, index };
    let members = [(at(900), 2), (at(800), 3)];
    let best = rank(at(800), Some(3), &members);
    assert!(rank(at(900), Some(2), &members) < best);
    assert!(rank(at(120), None, &members) < best && best < rank(at(850), None, &members));
}
