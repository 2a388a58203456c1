//! Decides which listed directories a start leaves out, so that one bad disk costs only that disk.
//!
//! A refused disk that the host knows keeps its number, like a missing one. Any other directory is dropped from the
//! list. Both need a host that has run in its cluster before; a first start refuses as a whole.

use std::path::PathBuf;

use cairn_report::Failure;

use crate::disk::{Contents, Disk};
use crate::disk_plan::DiskPlan;
use crate::failure::ServerFailure;
use crate::faults::Faults;
use crate::host::Host;

/// The failure of one attempt to start.
pub(crate) enum Setback {
    /// Another attempt may succeed without these disks.
    Disks(Vec<PathBuf>, ServerFailure),
    Fatal(Failure),
}

impl From<ServerFailure> for Setback {
    fn from(failure: ServerFailure) -> Self {
        match failure {
            ServerFailure::Confined { disks, cause } => Self::Disks(disks, *cause),
            failure => Self::Fatal(failure.into()),
        }
    }
}

impl From<Failure> for Setback {
    fn from(failure: Failure) -> Self {
        Self::Fatal(failure)
    }
}

/// The directories that the next attempt uses. Each setback refuses a label or drops a directory, so there are at most
/// two for each directory.
pub(crate) struct Selection {
    /// Its configuration lists exactly `disks`.
    pub(crate) host: Host,
    pub(crate) disks: Vec<Disk>,
    dropped: Vec<(PathBuf, ServerFailure)>,
    first_refusal: Option<ServerFailure>,
}

impl Selection {
    pub(crate) fn of_all(host: Host) -> Result<Self, ServerFailure> {
        Ok(Self { disks: Disk::all_of(&host.config)?, host, dropped: Vec::new(), first_refusal: None })
    }

    /// Leaves out the disks of `setback`, given the `contents` that the attempt has read. Fails if none remains.
    pub(crate) fn narrow(&mut self, setback: Setback, contents: &[Contents]) -> Result<(), Failure> {
        let (paths, cause) = match setback {
            Setback::Disks(paths, cause) => (paths, cause),
            Setback::Fatal(failure) => return Err(failure),
        };
        let mut has_label = false;
        for (disk, contents) in std::mem::take(&mut self.disks).into_iter().zip(contents) {
            match (contents, paths.contains(&disk.path)) {
                (Contents::Labelled(label), true) => disk.refuse(label, &cause),
                (Contents::Labelled(_), false) => has_label = true,
                (_, true) => {
                    self.dropped.push((disk.path, cause.clone()));
                    continue;
                }
                (_, false) => {}
            }
            self.disks.push(disk);
        }
        self.host.config.disks = self.disks.iter().map(|disk| disk.path.clone()).collect();
        let first = self.first_refusal.get_or_insert(cause);
        if has_label { Ok(()) } else { Err(first.clone().into()) }
    }

    /// Fails if a disk was left out, although the host of `plan` has not run in a cluster yet.
    pub(crate) fn check(&self, plan: &DiskPlan) -> Result<(), ServerFailure> {
        let is_member = plan.stored.as_ref().is_some_and(|stored| stored.cluster.is_some());
        self.first_refusal.clone().filter(|_| !is_member).map_or(Ok(()), Err)
    }

    /// Logs and returns the dropped directories. The supervisor of a refused disk's node reports that disk.
    pub(crate) fn report(&self) -> Faults {
        let faults = Faults::default();
        for (path, cause) in &self.dropped {
            let cause = cause.until_restart();
            tracing::warn!("running without {}: {cause}", path.display());
            faults.of(path.display()).set(cause);
        }
        faults
    }
}
