//! Goal: who is not root mounts, unmounts and clears what died, as root does.

use cairn_tests::{ClusterOptions, DevCluster, Machine, fuse, tools};
use nix::unistd::Uid;

/// Mounts, writes, unmounts while a file is open, mounts again at the same place, and closes the file.
const IN_USE: &str = r"
    cairn mount m --daemon > /dev/null
    exec 3> m/open; echo first >&3
    SECONDS=0; cairn umount m 2>&1 | grep -o 'still have files open.*'; test $SECONDS -lt 8
    cairn mount m --daemon > /dev/null
    echo second >&3; exec 3>&-
    cat m/open; rm m/open
    cairn umount m 2> /dev/null";

/// Mounts, kills the process of the mount, and clears what it left: by unmounting, then by mounting again.
const DEAD: &str = r"
    dies() {
        : > log # Not left to the child: the line of the mount before could be read first.
        cairn mount m > log 2>&1 & mount=$!
        until grep -q '^mounted at' log; do kill -0 $mount; done
        echo alive > m/f; kill -9 $mount; wait $mount || true
        until [[ $(ls m 2>&1) = *'not connected' ]]; do :; done; echo dead
    }
    dies 2> /dev/null; cairn umount m 2> /dev/null; ls -A m
    dies 2> /dev/null; cairn mount m --daemon > /dev/null; cat m/f; rm m/f
    cairn umount m 2> /dev/null";

/// What a script says to root and to an ordinary user, each in a folder of his own.
fn said_to_everybody(script: &str) -> Option<[String; 2]> {
    if !fuse::is_usable() {
        return None;
    }
    if !Uid::effective().is_root() {
        fuse::notice("skipped: only root can become others");
        return None;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small());
    Some(["root", "nobody"].map(|user| {
        // Not below the cluster's folder, which others may not pass through.
        let folder = tempfile::tempdir().unwrap();
        let script = format!(
            "cp \"$PROGRAMS/cairn\" .; export PATH=\"$PWD:$PATH\"; mkdir m; chown -R {user} .; chmod 755 . cairn
            setpriv --reuid {user} --regid nogroup --clear-groups bash -e -o pipefail -c '{}'",
            script.replace('\'', "'\\''")
        );
        tools::shell_in_namespace(&script, folder.path(), &cluster).expect_success().text()
    }))
}

#[test]
fn unmounting_a_folder_in_use_returns_at_once_and_its_open_files_are_stored_when_closed() {
    let Some(said) = said_to_everybody(IN_USE) else { return };
    let expected = "still have files open: each is stored when it is closed, or as it is after 10m\nfirst\nsecond\n";
    assert_eq!(said, [expected; 2]);
}

#[test]
fn a_mount_that_died_is_cleared_by_whoever_mounted_it() {
    let Some(said) = said_to_everybody(DEAD) else { return };
    assert_eq!(said, ["dead\ndead\nalive\n"; 2]);
}
