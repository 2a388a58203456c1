//! Decides which directory is which disk, and which directories may be initialized.

use std::path::Path;

use super::config::MAX_DISKS;
use super::disk::Contents;
use super::failure::ServerFailure;
use super::host::Host;
use super::host_list::HostList;
use super::label::{DiskLabel, HostRecord, KnownDisk, MASTER_DISK};

/// The assignment of the listed directories to disk numbers.
#[derive(Debug)]
pub(super) struct DiskPlan {
    /// The current record on the disks, or `None` if no disk has a label.
    pub(super) stored: Option<HostRecord>,
    /// The record for this start. Its disks are in the order of the configuration.
    pub(super) record: HostRecord,
    /// The numbers of the disks to initialize.
    pub(super) new: Vec<u16>,
}

/// Plans a start from the `contents` of each listed directory. A missing disk keeps its number and is no error.
pub(super) fn plan(host: &Host, contents: &[Contents]) -> Result<DiskPlan, ServerFailure> {
    let paths = &host.config.disks;
    let labels: Vec<(&Path, &DiskLabel)> =
        paths.iter().zip(contents).filter_map(|(path, contents)| Some((path.as_path(), label_in(contents)?))).collect();
    let stored = current_record(host, &labels)?;
    let mut record = next_record(host, stored.as_ref())?;
    record.last_number = labels.iter().map(|(_, label)| label.number).fold(record.last_number, u16::max);
    let mut missing = std::mem::take(&mut record.disks);
    missing.retain(|known| labels.iter().all(|(_, label)| label.number != known.number));

    let mut number_at = |path: &Path| Some(missing.remove(missing.iter().position(|known| known.path == path)?).number);
    let numbers = paths.iter().zip(contents);
    let numbers: Vec<Option<u16>> = numbers
        .map(|(path, contents)| label_in(contents).map(|label| label.number).or_else(|| number_at(path)))
        .collect();
    let mut new = Vec::new();
    for ((path, contents), number) in paths.iter().zip(contents).zip(numbers) {
        // Mount points may have been renamed or swapped, so no directory is new while a disk is unaccounted for.
        let number = if let Some(number) = number.or_else(|| missing.pop().map(|known| known.number)) {
            number
        } else {
            check_new_disk(path, contents, &record)?;
            record.last_number += 1;
            new.push(record.last_number);
            record.last_number
        };
        record.disks.push(KnownDisk { number, path: path.clone() });
    }
    if let Some(unlisted) = missing.iter().find(|known| known.number == MASTER_DISK) {
        return Err(ServerFailure::Settings(format!(
            "{} is not listed, but the first disk of a host is reserved for its master and can only be replaced; list \
             it again, even if it has failed",
            unlisted.path.display()
        )));
    }
    Ok(DiskPlan { stored, record, new })
}

fn label_in(contents: &Contents) -> Option<&DiskLabel> {
    if let Contents::Labelled(label) = contents { Some(label) } else { None }
}

/// Returns the newest record. Fails unless all labels belong to this host and to one cluster.
fn current_record(host: &Host, labels: &[(&Path, &DiskLabel)]) -> Result<Option<HostRecord>, ServerFailure> {
    let clusters = || labels.iter().filter_map(|(_, label)| label.host.cluster.as_deref());
    // The majority decides only which disk the error names.
    let cluster = clusters().rev().max_by_key(|one| clusters().filter(|other| other == one).count());
    for (path, label) in labels {
        check_owner(path, label, &host.name, cluster)?;
    }
    for (index, (path, label)) in labels.iter().enumerate() {
        if let Some((other, _)) = labels[..index].iter().find(|(_, other)| other.number == label.number) {
            let (other, path, number) = (other.display(), path.display(), label.number);
            return Err(ServerFailure::Settings(format!("both {other} and {path} hold disk {number}; list only one")));
        }
    }
    let newest = labels.iter().map(|(_, label)| &label.host).max_by_key(|record| record.version);
    Ok(newest.map(|record| HostRecord { cluster: cluster.map(str::to_owned), ..record.clone() }))
}

/// Fails if a disk belongs to another cluster or host.
pub(super) fn check_owner(
    path: &Path,
    label: &DiskLabel,
    host: &str,
    cluster: Option<&str>,
) -> Result<(), ServerFailure> {
    let (path, owner) = (path.display(), &label.host.name);
    if let Some((theirs, ours)) = label.host.cluster.as_deref().zip(cluster).filter(|(theirs, ours)| theirs != ours) {
        return Err(ServerFailure::Settings(format!(
            "{path} is a disk of another cluster ({theirs}; this is cluster {ours}); mount the right disk, or erase it"
        )));
    }
    if owner != host && label.host.hosts != HostList::default() {
        return Err(ServerFailure::Settings(format!(
            "{path} is a disk of host {owner} (--hosts {}), but this is host {host}; correct the list of hosts, or \
             mount the right disk",
            label.host.hosts
        )));
    }
    Ok(())
}

/// Applies the configuration to the stored record. Fails if a master would move or lose its credentials.
fn next_record(host: &Host, stored: Option<&HostRecord>) -> Result<HostRecord, ServerFailure> {
    let (name, hosts, base_port) = (host.name.clone(), host.config.hosts.clone(), host.config.base_port);
    let secured = host.config.security.is_some() && !host.allows_plaintext();
    let Some(stored) = stored else {
        let node_prefix = if hosts == HostList::default() { "disk".to_owned() } else { format!("{name}-disk") };
        let (cluster, chosen_layout, disks) = (None, None, Vec::new());
        return Ok(HostRecord {
            version: 0,
            name,
            hosts,
            base_port,
            secured,
            node_prefix,
            cluster,
            chosen_layout,
            last_number: 0,
            disks,
        });
    };
    let leaves_loopback = stored.hosts == HostList::default() && hosts.all()[0] == name;
    if !leaves_loopback && !hosts.extends(&stored.hosts) {
        return Err(ServerFailure::Settings(format!(
            "the list of hosts {hosts} disagrees with {}, which is stored on the disks; keep the first three hosts in \
             their positions, and add new hosts at the end",
            stored.hosts
        )));
    }
    if base_port != stored.base_port {
        let why = format!("the base port cannot be changed; pass --base-port {}", stored.base_port);
        return Err(ServerFailure::Settings(why));
    }
    if stored.secured && host.config.security.is_none() {
        let why = "the disks belong to a cluster with credentials; pass --security DIR. To remove the credentials, \
                   first restart every host with `plaintext = true` in [master] and [node]";
        return Err(ServerFailure::Settings(why.to_owned()));
    }
    Ok(HostRecord { name, hosts, secured, ..stored.clone() })
}

fn check_new_disk(path: &Path, contents: &Contents, record: &HostRecord) -> Result<(), ServerFailure> {
    let path = path.display();
    match contents {
        Contents::Unusable(failure) => Err(failure.clone()),
        Contents::Absent if record.cluster.is_some() => {
            Err(ServerFailure::Disk(format!("{path} does not exist; mount the new disk there, or correct the path")))
        }
        _ if record.last_number >= MAX_DISKS => Err(ServerFailure::Settings(format!(
            "cannot add {path}: this host has used all {MAX_DISKS} disk numbers; replace a disk, or add a host"
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Contents, DiskPlan, Host, ServerFailure, plan};

    fn planned(paths: &[&str], contents: &[Contents]) -> Result<DiskPlan, ServerFailure> {
        let config = toml::from_str(&format!("hosts = 'a,b,c'\ndisks = {paths:?}")).unwrap();
        plan(&Host { config, name: "a".to_owned(), ip: [127, 0, 0, 1].into() }, contents)
    }

    /// Returns a disk of a host that was started with `/1`, `/2` and `/3`.
    fn disk(number: u16) -> Contents {
        let first = planned(&["/1", "/2", "/3"], &[Contents::Empty, Contents::Empty, Contents::Empty]).unwrap();
        Contents::Labelled(Box::new(first.record.label(number)))
    }

    fn numbers_and_new(paths: &[&str], contents: &[Contents]) -> (Vec<u16>, Vec<u16>) {
        let plan = planned(paths, contents).unwrap();
        (plan.record.disks.iter().map(|known| known.number).collect(), plan.new)
    }

    #[test]
    fn missing_disk_is_not_new_after_mount_points_change() {
        for paths in [["/3", "/2", "/1"], ["/2", "/1", "/3"], ["/x", "/y", "/z"]] {
            assert_eq!(numbers_and_new(&paths, &[disk(3), Contents::Empty, disk(1)]), (vec![3, 2, 1], vec![]));
        }
    }

    #[test]
    fn disk_can_be_added_while_another_is_missing() {
        let contents = [Contents::Empty, disk(1), Contents::Empty, disk(3)];
        assert_eq!(numbers_and_new(&["/0", "/1", "/2", "/3"], &contents), (vec![4, 1, 2, 3], vec![4]));
    }

    #[test]
    fn only_the_first_disk_must_stay_listed() {
        assert_eq!(numbers_and_new(&["/1", "/3"], &[disk(1), disk(3)]), (vec![1, 3], vec![]));
        assert!(planned(&["/2"], &[disk(2)]).unwrap_err().to_string().starts_with("/1 is not listed"));
    }

    #[test]
    fn credentials_are_removed_only_after_a_start_with_plaintext() {
        let start = |settings: &str, contents: Contents| {
            let config = toml::from_str(&format!("hosts = 'a'\ndisks = ['/1']\n{settings}")).unwrap();
            let planned = plan(&Host { config, name: "a".to_owned(), ip: [127, 0, 0, 1].into() }, &[contents]);
            planned.map(|planned| Contents::Labelled(Box::new(planned.record.label(1))))
        };
        let secured = || start("security = '/s'", Contents::Empty).unwrap();
        assert!(start("insecure = true", secured()).unwrap_err().to_string().contains("pass --security"));
        let mixed = start("security = '/s'\nmaster = { plaintext = true }", secured()).unwrap();
        start("insecure = true", mixed).unwrap();
    }

    #[test]
    fn copy_of_a_disk_is_refused() {
        assert!(planned(&["/1", "/2"], &[disk(1), disk(1)]).unwrap_err().to_string().contains("hold disk 1"));
    }
}
