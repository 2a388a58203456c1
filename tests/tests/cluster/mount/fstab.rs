//! Goal: a cluster can be mounted from `fstab` with the common mount options.

use cairn_tests::{ClusterOptions, DevCluster, fuse, tools};
use nix::unistd::Uid;

/// Script that mounts a writable and a read-only `fstab` entry, and tries to modify both.
const FSTAB_SCRIPT: &str = r#"
    usual=defaults,dev,nodev,suid,nosuid,exec,noatime,relatime,auto,noauto,_netdev,nofail,user,default_permissions,x-systemd.automount
    mkdir open closed
    echo "cairn#$CAIRN_MASTERS $PWD/open fuse $usual,rw,exec,allow_other 0 0" > fstab
    echo "$CAIRN_MASTERS $PWD/closed fuse.cairn $usual,ro,noexec,uid=12,gid=34,umask=027 0 0" >> fstab
    unset CAIRN_MASTERS
    for place in open closed; do mount --fstab fstab "$PWD/$place" > /dev/null; done
    printf 'echo ran\n' > open/f; chmod 777 open/f; open/f
    cd closed; cat f; stat -c '%u %g %a' f .
    for change in 'echo > f' 'echo > new' 'rm f' 'mv f g' 'chmod 600 f' 'touch f' 'truncate -s 0 f'; do
        { bash -c "$change" 2>&1 || true; } | grep -o 'Read-only file system'
    done
    { ./f 2>&1 || true; } | grep -o 'Permission denied'
    cd ..; umount open closed; ls -A open closed"#;

const EXPECTED_OUTPUT: &str = "ran\necho ran\n12 34 750\n12 34 750\n";

fn cluster() -> Option<DevCluster> {
    if !fuse::is_usable() {
        return None;
    }
    if !Uid::effective().is_root() {
        fuse::notice("skipped: mounting from fstab needs root");
        return None;
    }
    tools::assert_installed("mount.fuse3");
    Some(DevCluster::start(ClusterOptions::small()))
}

#[test]
fn s58_fstab_entry_accepts_common_options() {
    let Some(cluster) = cluster() else { return };
    let text = tools::shell_in_namespace(FSTAB_SCRIPT, &cluster.scratch_dir("work"), &cluster).expect_success().text();
    let refusals = "Read-only file system\n".repeat(7) + "Permission denied\n";
    assert_eq!(text, format!("{EXPECTED_OUTPUT}{refusals}closed:\n\nopen:\n"));
}

#[test]
fn mount_at_boot_waits_for_masters_that_start_at_the_same_time() {
    let Some(cluster) = cluster() else { return };
    let script = "mkdir place; mount -t fuse.cairn $CAIRN_MASTERS \"$PWD/place\" -o _netdev > /dev/null
        echo here > place/f; cat place/f; umount place";
    let work = cluster.scratch_dir("work");
    cluster.kill("master-1");
    let mounted = std::thread::scope(|scope| {
        let mounting = scope.spawn(|| tools::shell_in_namespace(script, &work, &cluster));
        cluster.restart_daemons(&["master-1"]);
        mounting.join().expect("the mount thread panicked")
    });
    assert_eq!(mounted.expect_success().text(), "here\n");
}
