//! Goal: an unprivileged user can mount, unmount and clean up a dead mount, just like root.

use cairn_tests::{ClusterOptions, DevCluster, fuse, tools};
use nix::unistd::Uid;

/// Script that unmounts while a file is open, mounts the same directory again, and then closes the file.
const BUSY_UNMOUNT_SCRIPT: &str = r"
    cairn mount m --daemon > /dev/null
    exec 3> m/open; echo first >&3
    SECONDS=0; cairn umount m 2>&1 | grep -o 'they keep working.*'; test $SECONDS -lt 8
    cairn mount m --daemon > /dev/null
    echo second >&3; exec 3>&-
    cat m/open; rm m/open
    cairn umount m 2> /dev/null";

/// Script that kills a mount process and cleans up, first by unmounting and then by mounting again.
const DEAD_MOUNT_SCRIPT: &str = r"
    dies() {
        : > log # Truncated here, or grep could match the output of the previous mount.
        cairn mount m > log 2>&1 & mount=$!
        until grep -q '^mounted at' log; do kill -0 $mount; done
        echo alive > m/f; kill -9 $mount; wait $mount || true
        until [[ $(ls m 2>&1) = *'not connected' ]]; do :; done; echo dead
    }
    dies 2> /dev/null; cairn umount m 2> /dev/null; ls -A m
    dies 2> /dev/null; cairn mount m --daemon > /dev/null; cat m/f; rm m/f
    cairn umount m 2> /dev/null";

/// Runs `script` as root and as an unprivileged user, each in a separate directory, and returns both outputs.
fn run_as_root_and_user(script: &str) -> Option<[String; 2]> {
    if !fuse::is_usable() {
        return None;
    }
    if !Uid::effective().is_root() {
        fuse::notice("skipped: only root can switch users");
        return None;
    }
    let cluster = DevCluster::start(ClusterOptions::small().secure());
    let key = cluster.credentials("administrator");
    Some(["root", "nobody"].map(|user| {
        // Outside the cluster's directory, which other users cannot traverse.
        let directory = tempfile::tempdir().unwrap();
        let script = format!(
            "cp \"$PROGRAMS/cairn\" .; export PATH=\"$PWD:$PATH\"; mkdir m; install -m 600 '{}' key
            export CAIRN_ACCESS_KEY_FILE=\"$PWD/key\"; chown -R {user} .; chmod 755 . cairn
            setpriv --reuid {user} --regid nogroup --clear-groups bash -e -o pipefail -c '{}'",
            key.display(),
            script.replace('\'', "'\\''")
        );
        tools::shell_in_namespace(&script, directory.path(), &cluster).expect_success().text()
    }))
}

#[test]
fn busy_unmount_returns_immediately_and_stores_files_on_close() {
    let Some(output) = run_as_root_and_user(BUSY_UNMOUNT_SCRIPT) else { return };
    let expected = "they keep working, and each file is stored when it is closed\nfirst\nsecond\n";
    assert_eq!(output, [expected; 2]);
}

#[test]
fn owner_can_clean_up_dead_mount() {
    let Some(output) = run_as_root_and_user(DEAD_MOUNT_SCRIPT) else { return };
    assert_eq!(output, ["dead\ndead\nalive\n"; 2]);
}
