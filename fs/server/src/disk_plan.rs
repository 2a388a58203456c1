//! Decides which directory is which disk, and which directories may be initialized.

use std::path::Path;

use crate::config::MAX_DISKS;
use crate::disk::Contents;
use crate::failure::ServerFailure;
use crate::greeting::Greeting;
use crate::host::Host;
use crate::label::{DiskLabel, HostRecord, KnownDisk};
use crate::members::Members;
use crate::ownership::{common_cluster, own_record};

/// The assignment of the listed directories to disk numbers.
#[derive(Debug)]
pub(crate) struct DiskPlan {
    /// The current record on the disks, or `None` if no disk has a label of this host.
    pub(crate) stored: Option<HostRecord>,
    /// The record for this start. Its disks are in the order of the configuration.
    pub(crate) record: HostRecord,
    /// The numbers of the disks to initialize.
    pub(crate) new: Vec<u16>,
    /// The new numbers of the disks that come from other hosts.
    pub(crate) moved: Vec<u16>,
}

/// Plans a start from the `contents` of each listed directory. A missing disk keeps its number and is no error.
pub(crate) fn plan(host: &Host, contents: &[Contents], peers: &[Greeting]) -> Result<DiskPlan, ServerFailure> {
    let paths = &host.config.disks;
    let mut labels: Vec<(&Path, &DiskLabel)> =
        paths.iter().zip(contents).filter_map(|(path, contents)| Some((path.as_path(), label_in(contents)?))).collect();
    let cluster = common_cluster(host, &labels, peers)?;
    let stored = own_record(host, &labels, peers)?.map(|own| HostRecord { cluster: cluster.clone(), ..own.clone() });
    if let Some(previous) = stored.as_ref().or(labels.first().map(|(_, label)| &label.host)) {
        check_settings(host, previous)?;
    }
    let mut record = HostRecord { cluster, ..next_record(host, stored.as_ref()) };
    labels.retain(|(_, label)| label.host.id() == record.id());
    record.last_number = labels.iter().map(|(_, label)| label.number).fold(record.last_number, u16::max);
    let mut missing = std::mem::take(&mut record.disks);
    missing.retain(|known| labels.iter().all(|(_, label)| label.number != known.number));

    let mut number_at = |path: &Path| Some(missing.remove(missing.iter().position(|known| known.path == path)?).number);
    let numbers = paths.iter().zip(contents).map(|(path, contents)| match label_in(contents) {
        Some(label) => (label.host.id() == record.id()).then_some(label.number),
        None => number_at(path),
    });
    let numbers: Vec<Option<u16>> = numbers.collect();
    // Beside a directory that exists, an absent one is a misspelt mount point.
    let may_create = contents.iter().all(|contents| *contents == Contents::Absent);
    let (mut new, mut moved) = (Vec::new(), Vec::new());
    for ((path, contents), number) in paths.iter().zip(contents).zip(numbers) {
        let is_labelled = label_in(contents).is_some();
        // Mount points may have been renamed or swapped, so no directory is new while a disk is unaccounted for.
        let number = if let Some(number) = number.or_else(|| Some(missing.pop_if(|_| !is_labelled)?.number)) {
            number
        } else {
            check_new_disk(path, contents, &record, may_create).map_err(|cause| cause.confined_to(&[path]))?;
            record.last_number += 1;
            let added = if is_labelled { &mut moved } else { &mut new };
            added.push(record.last_number);
            record.last_number
        };
        record.disks.push(KnownDisk { number, path: path.clone() });
    }
    Ok(DiskPlan { stored, record, new, moved })
}

pub(crate) fn label_in(contents: &Contents) -> Option<&DiskLabel> {
    if let Contents::Labelled(label) = contents { Some(label) } else { None }
}

/// Applies the configuration to the stored record.
fn next_record(host: &Host, stored: Option<&HostRecord>) -> HostRecord {
    let (name, hosts, base_port) = (host.name.clone(), host.config.hosts.clone(), host.config.base_port);
    let secured = host.config.security.is_some() && !host.allows_plaintext();
    let Some(stored) = stored else {
        // A detected address may change.
        let node_prefix =
            if hosts.is_default() || host.is_detected { "disk".to_owned() } else { format!("{name}-disk") };
        let (cluster, chosen_layout, disks) = (None, None, Vec::new());
        return HostRecord {
            version: 0,
            id: Some(format!("{:032x}", rand::random::<u128>())),
            name,
            hosts,
            members: Members::default(),
            base_port,
            secured,
            node_prefix,
            cluster,
            chosen_layout,
            last_number: 0,
            disks,
        };
    };
    let members = stored.members.carried_over(&stored.name, &stored.hosts, &hosts);
    HostRecord { name, hosts, members, secured, ..stored.clone() }
}

/// Fails if the configuration would cut the disks off from their cluster, or drop its credentials.
fn check_settings(host: &Host, stored: &HostRecord) -> Result<(), ServerFailure> {
    let (hosts, former) = (&host.config.hosts, &stored.hosts);
    let current = stored.current_hosts();
    if current.all().len() > 1 && hosts.is_default() && !former.is_default() {
        let why = format!("the disks belong to a cluster of several hosts; pass --hosts, which was last {current}");
        return Err(ServerFailure::Settings(why));
    }
    if former.all().len() > 1 && stored.cluster.is_none() && (hosts, &host.name) != (former, &stored.name) {
        return Err(ServerFailure::Settings(format!(
            "the first start as host {} of {former} has not finished; finish it before you change the hosts",
            stored.name
        )));
    }
    if host.config.base_port != stored.base_port {
        let why = format!("the base port cannot be changed; pass --base-port {}", stored.base_port);
        return Err(ServerFailure::Settings(why));
    }
    if stored.secured && host.config.security.is_none() {
        let why = "the disks belong to a cluster with credentials; pass --security DIR, or install with --join. To \
                   remove the credentials, first restart every host with `plaintext = true` in [master] and [node]";
        return Err(ServerFailure::Settings(why.to_owned()));
    }
    Ok(())
}

fn check_new_disk(
    path: &Path,
    contents: &Contents,
    record: &HostRecord,
    may_create: bool,
) -> Result<(), ServerFailure> {
    let path = path.display();
    match contents {
        Contents::Unusable(failure) => Err(failure.clone()),
        Contents::Labelled(label) if label.host.cluster.is_none() => Err(ServerFailure::Settings(format!(
            "{path} is from a first start of host {} that has not finished; mount the right disk, or erase it",
            label.host.name
        ))),
        Contents::Absent if !may_create => {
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
    use super::{Contents, DiskPlan, Greeting, Host, HostRecord, ServerFailure, plan};

    fn configured(name: &str, config: crate::ServerConfig) -> Host {
        let (name, ip) = (name.to_owned(), [127, 0, 0, 1].into());
        Host { config, name, ip, is_detected: false, members: std::sync::Arc::default() }
    }

    fn host(name: &str, hosts: &str, paths: &[&str]) -> Host {
        let config = toml::from_str(&format!("hosts = '{hosts}'\ndisks = {paths:?}")).unwrap();
        configured(name, config)
    }

    fn planned(paths: &[&str], contents: &[Contents]) -> Result<DiskPlan, ServerFailure> {
        plan(&host("a", "a,b,c", paths), contents, &[])
    }

    /// Returns the record of a host that version 0.4.0 has started with `/1`, `/2` and `/3`.
    fn record(name: &str) -> HostRecord {
        let first = plan(&host(name, "a,b,c", &["/1", "/2", "/3"]), &[const { Contents::Empty }; 3], &[]).unwrap();
        HostRecord { id: None, cluster: Some("x".to_owned()), ..first.record }
    }

    fn disk(number: u16) -> Contents {
        Contents::Labelled(Box::new(record("a").label(number)))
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
    fn any_disk_can_leave_the_list() {
        assert_eq!(numbers_and_new(&["/2"], &[disk(2)]), (vec![2], vec![]));
    }

    #[test]
    fn host_keeps_its_id_at_any_address_unless_its_original_runs() {
        let (paths, contents) = (["/1", "/2", "/3"], [1, 2, 3].map(disk));
        let original = Greeting::new(&record("a"), None, 0);
        for (name, hosts) in [("x", "x,y,z"), ("b", "a,b,c"), ("a", "c,a")] {
            let host = host(name, hosts, &paths);
            let planned = plan(&host, &contents, &[]).unwrap();
            assert_eq!((planned.record.id(), planned.moved.len()), ("a-disk", 0));
            assert!(
                plan(&host, &contents, std::slice::from_ref(&original)).unwrap_err().to_string().contains("a copy")
            );
        }
    }

    #[test]
    fn moved_disk_gets_a_new_number_and_does_not_replace_a_missing_one() {
        let foreign = Contents::Labelled(Box::new(record("b").label(1)));
        let planned = planned(&["/1", "/2", "/3"], &[disk(1), foreign, Contents::Empty]).unwrap();
        assert_eq!((planned.record.id(), &planned.moved[..], planned.new.len()), ("a-disk", &[4][..], 0));
        let on_new_host = plan(&host("d", "a,b,c,d", &["/1", "/2"]), &[Contents::Empty, disk(3)], &[]).unwrap();
        assert_eq!((on_new_host.stored, on_new_host.new, on_new_host.moved), (None, vec![1], vec![2]));
    }

    #[test]
    fn directories_are_created_only_if_all_are_absent() {
        assert_eq!(numbers_and_new(&["/1", "/2"], &[Contents::Absent, Contents::Absent]).1, [1, 2]);
        assert!(planned(&["/1", "/2"], &[Contents::Empty, Contents::Absent]).is_err());
    }

    #[test]
    fn credentials_are_removed_only_after_a_start_with_plaintext() {
        let start = |settings: &str, contents: Contents| {
            let config = toml::from_str(&format!("hosts = 'a'\ndisks = ['/1']\n{settings}")).unwrap();
            let planned = plan(&configured("a", config), &[contents], &[]);
            planned.map(|planned| Contents::Labelled(Box::new(planned.record.label(1))))
        };
        let secured = || start("security = '/s'", Contents::Empty).unwrap();
        assert!(start("insecure = true", secured()).unwrap_err().to_string().contains("pass --security"));
        let mixed = start("security = '/s'\nmaster = { plaintext = true }", secured()).unwrap();
        start("insecure = true", mixed).unwrap();
    }

    /// Returns the paths to which the failure of a plan is confined.
    fn refused(contents: &[Contents], peers: &[Greeting]) -> String {
        match plan(&host("a", "a,b,c", &["/1", "/2", "/3"][..contents.len()]), contents, peers).unwrap_err() {
            ServerFailure::Confined { disks, .. } => disks.iter().map(|path| path.display().to_string()).collect(),
            _ => "all".to_owned(),
        }
    }

    #[test]
    fn only_the_newer_copy_of_a_disk_is_used() {
        assert!(planned(&["/1", "/2"], &[disk(1), disk(1)]).unwrap_err().to_string().contains("hold disk 1"));
        assert_eq!(refused(&[disk(1), disk(2), disk(1)], &[]), "/1/3");
        let newer = Contents::Labelled(Box::new(HostRecord { version: 9, ..record("a") }.label(1)));
        assert_eq!(refused(&[newer.clone(), disk(1)], &[]), "/2");
        assert_eq!(refused(&[disk(1), newer], &[]), "/1");
    }

    #[test]
    fn other_hosts_or_most_disks_decide_which_cluster_is_foreign() {
        let other = HostRecord { cluster: Some("y".to_owned()), ..record("a") };
        let foreign = |number| Contents::Labelled(Box::new(other.label(number)));
        assert_eq!(refused(&[foreign(1), disk(2), disk(3)], &[]), "/1");
        assert_eq!(refused(&[disk(1), foreign(2), foreign(3)], &[Greeting::new(&record("c"), None, 0)]), "/2");
        let undecided = planned(&["/1", "/2"], &[foreign(1), disk(2)]).unwrap_err();
        assert!(matches!(undecided, ServerFailure::Hosts(_)), "a later start may reach the others: {undecided}");
    }

    #[test]
    fn disks_and_greeting_of_an_unlisted_host_do_not_outvote_the_own_disk() {
        let other = HostRecord { cluster: Some("y".to_owned()), ..record("a") };
        for name in ["y", "a"] {
            let other = HostRecord { name: name.to_owned(), hosts: "a,y".parse().unwrap(), ..other.clone() };
            let foreign = |number| Contents::Labelled(Box::new(other.label(number)));
            let peers = Vec::from_iter((name == "y").then(|| Greeting::new(&other, None, 0)));
            assert_eq!(refused(&[foreign(1), disk(2)], &peers), "/1");
            assert_eq!(refused(&[disk(1), foreign(2), foreign(3)], &peers), "/2");
        }
    }
}
