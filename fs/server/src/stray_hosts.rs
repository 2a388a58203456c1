//! Detects host names that the shell has passed as disks, as with `--hosts a, b, c` and `--hosts node{1..3}`.

use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};

use crate::failure::ServerFailure;
use crate::host_list::HostList;

/// Fails if one of the `disks` on the command line does not exist and appears to continue the list of `hosts`.
/// `configured` are the disks in the configuration file.
pub(crate) fn check(hosts: &HostList, disks: &[PathBuf], configured: &[PathBuf]) -> Result<(), ServerFailure> {
    let words: Vec<&str> = disks.iter().filter_map(|disk| disk.to_str()).filter(|disk| !disk.contains('/')).collect();
    let absent: Vec<&str> = words.iter().copied().filter(|word| !Path::new(word).exists()).collect();
    let has_other_disks = words.len() < disks.len() || !configured.is_empty();
    let resolves = |word: &str| (word, 0).to_socket_addrs().is_ok();
    // Beside a word that is a directory, an absent one is more likely a failed disk, which must not prevent the start.
    let is_suspect = |word: &str| absent.len() == words.len() && (has_other_disks || resolves(word));
    match absent.iter().find(|word| resembles_host(word, hosts) || is_suspect(word)) {
        Some(word) => Err(ServerFailure::Settings(format!(
            "{word:?} is listed as a disk, but looks like a host; separate the hosts with commas and no spaces, as in \
             --hosts node1,node2,node3. If it is a directory, write its path with a slash"
        ))),
        None => Ok(()),
    }
}

fn resembles_host(word: &str, hosts: &HostList) -> bool {
    let stem = |name: &str| name.to_ascii_lowercase().replace(|letter: char| letter.is_ascii_digit(), "");
    word.contains(',')
        || word.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || hosts.all().iter().any(|host| stem(host) == stem(word))
}

#[test]
fn hosts_are_distinguished_from_new_directories() {
    let hosts = "node1".parse().unwrap();
    for word in ["node2", "Node10", "beta,", ",", "10.0.0.2", "[fd00::2]"] {
        assert!(resembles_host(word, &hosts), "{word}");
    }
    assert!(!resembles_host("disk1", &hosts));
    assert!(check(&hosts, &["beta".into(), "/mnt/disk1".into()], &[]).is_err());
    assert!(check(&hosts, &["beta".into()], &["/mnt/disk1".into()]).is_err());
    check(&hosts, &["./node2".into(), "/mnt/disk1".into()], &[]).unwrap();
}
