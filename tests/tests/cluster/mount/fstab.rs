//! Goal: a cluster can be mounted from `fstab` with the common mount options.

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, tools, wait};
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

/// Script that mounts without a master, and starts requests that must wait for one.
const LATE_SCRIPT: &str = r#"
    mkdir place; mount -t fuse.cairn $CAIRN_MASTERS "$PWD/place" -o _netdev,allow_other,directories 2>&1 |
        grep -o 'keeps trying'
    mountpoint place; cd place
    for command in 'cat secret' ls; do
        setpriv --reuid nobody --regid nogroup --clear-groups $command 2>&1 | grep -o 'Permission denied' &
    done
    echo here > f &
    until [ $(cat /sys/fs/fuse/connections/$(mountpoint -d "$PWD" | cut -d: -f2)/waiting) -ge 2 ]; do sleep 0.1; done
    touch "$HOME/waiting"; wait
    cairn cat f; stat -c %a .; cd ..; umount place; ls -A place"#;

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
fn s101_fstab_mount_attaches_without_masters_and_connects_later() {
    let Some(cluster) = cluster() else { return };
    tools::shell("echo x > secret; chmod 700 .", cluster.mount("earlier").path(), COMMAND_DEADLINE).expect_success();
    let work = cluster.scratch_dir("work");
    cluster.kill("master-1");
    let output = std::thread::scope(|scope| {
        let script = scope.spawn(|| tools::shell_in_namespace(LATE_SCRIPT, &work, &cluster));
        wait::until_true("requests wait", COMMAND_DEADLINE, || script.is_finished() || work.join("waiting").exists());
        cluster.restart_daemons(&["master-1"]);
        script.join().expect("the script's thread panicked")
    });
    let expected = "keeps trying\nplace is a mountpoint\nPermission denied\nPermission denied\nhere\n700\n";
    assert_eq!(output.expect_success().text(), expected);
}

#[test]
fn s101_unconnected_mount_keeps_its_deadline_and_can_be_unmounted() {
    let Some(cluster) = cluster() else { return };
    cluster.kill("master-1");
    let mount = cluster.mount_with("late", &["-o", "connect=later", "--deadline=1s"]);
    std::fs::write(mount.path().join("f"), "refused").unwrap_err();
    cluster.run(&["umount", mount.path().to_str().unwrap()]).expect_success();
}
