//! Decides from the labels which host this is. The other labelled disks were moved here.

use std::collections::BTreeMap;
use std::path::Path;

use crate::failure::ServerFailure;
use crate::greeting::Greeting;
use crate::host::Host;
use crate::label::{DiskLabel, HostRecord};

/// Returns the cluster of the labels. Fails if they name several, or if a disk is listed beside its copy.
pub(crate) fn common_cluster(labels: &[(&Path, &DiskLabel)]) -> Result<Option<String>, ServerFailure> {
    let clusters = || labels.iter().filter_map(|(_, label)| label.host.cluster.as_deref());
    // The majority decides only which disk the error names.
    let cluster = clusters().rev().max_by_key(|one| clusters().filter(|other| other == one).count());
    for (path, label) in labels {
        check_cluster(path, label, cluster)?;
    }
    let mut seen = BTreeMap::new();
    for (path, label) in labels {
        if let Some(other) = seen.insert((label.host.id(), label.number), path) {
            let (other, path, number) = (other.display(), path.display(), label.number);
            return Err(ServerFailure::Settings(format!("both {other} and {path} hold disk {number}; list only one")));
        }
    }
    Ok(cluster.map(str::to_owned))
}

/// Returns the newest record of this host, or `None` if the host is new. Fails if it is a copy of one of the `peers`.
///
/// A wrong choice costs only the names of nodes, because the other disks join with their data.
pub(crate) fn own_record<'a>(
    host: &Host,
    labels: &[(&Path, &'a DiskLabel)],
    peers: &[Greeting],
) -> Result<Option<&'a HostRecord>, ServerFailure> {
    let mut by_host: BTreeMap<&str, (&HostRecord, usize)> = BTreeMap::new();
    for (_, label) in labels {
        let (newest, held) = by_host.entry(label.host.id()).or_insert((&label.host, 0));
        *newest = std::cmp::max_by_key(*newest, &label.host, |record| record.version);
        *held += 1;
    }
    let mut candidates = Vec::new();
    for &(record, held) in by_host.values() {
        let is_listed_apart = record.name != host.name && host.config.hosts.all().contains(&record.name);
        match peers.iter().find(|peer| peer.is_from(record)) {
            Some(original) if by_host.len() == 1 && held >= record.disks.len() => {
                return Err(ServerFailure::Settings(format!(
                    "the disks are a copy of those of host {:?}, whose server is running; erase them to add this \
                     machine as a new host. If the disks were moved, stop that server first",
                    original.host
                )));
            }
            Some(_) => {}
            None if is_listed_apart && held * 2 < record.disks.len() => {}
            None => candidates.push((record, held)),
        }
    }
    Ok(candidates.into_iter().max_by_key(|(record, held)| (record.name == host.name, *held)).map(|(record, _)| record))
}

/// Fails if a disk belongs to another cluster or host than `record`.
pub(crate) fn check_owner(path: &Path, label: &DiskLabel, record: &HostRecord) -> Result<(), ServerFailure> {
    check_cluster(path, label, record.cluster.as_deref())?;
    if label.host.id() != record.id() {
        let (path, owner) = (path.display(), &label.host.name);
        return Err(ServerFailure::Disk(format!(
            "{path} now holds a disk of host {owner}; restart the server to move it to this host, or mount the right \
             disk"
        )));
    }
    Ok(())
}

fn check_cluster(path: &Path, label: &DiskLabel, cluster: Option<&str>) -> Result<(), ServerFailure> {
    match label.host.cluster.as_deref().zip(cluster) {
        Some((theirs, ours)) if theirs != ours => Err(ServerFailure::Settings(format!(
            "{} is a disk of another cluster ({theirs}; this is cluster {ours}); mount the right disk, or erase it",
            path.display()
        ))),
        _ => Ok(()),
    }
}
