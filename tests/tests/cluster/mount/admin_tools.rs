//! Goal: administration tools behave the same on a mount as on a local disk.

use std::path::Path;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, tools, wait};
use nix::unistd::Uid;

/// Script that repeatedly mounts, copies and unmounts. The last remount happens while the previous mount process still
/// serves an open file.
const REMOUNTS: &str = r#"
    {
    for round in 1 2 3 4 5 6; do
        "$CAIRN" mount m --daemon > /dev/null
        seq 300000 > m/f$round; cp m/f$round m/g$round
        if [ $((round % 2)) = 0 ]; then umount m; else "$CAIRN" umount m; fi
    done
    "$CAIRN" mount m --daemon > /dev/null
    exec 3> m/open; echo >&3; umount -l m; "$CAIRN" mount m --daemon > /dev/null; exec 3>&-; umount m
    } 2>&1 | grep -v '^unmounted' || true"#;

fn cluster() -> Option<DevCluster> {
    if !fuse::is_usable() {
        return None;
    }
    Some(DevCluster::start(ClusterOptions::small().mounted()))
}

#[track_caller]
fn run_script(script: &str, directory: &Path) -> String {
    let script = format!("set -e -o pipefail; export LC_ALL=C TZ=UTC; umask 022; {script}");
    tools::shell(&script, directory, COMMAND_DEADLINE).expect_success().text()
}

fn is_root() -> bool {
    let is_root = Uid::effective().is_root();
    if !is_root {
        fuse::notice("partly skipped: only root can change groups");
    }
    is_root
}

#[test]
fn df_shows_free_inodes_and_ls_shows_dates_before_1970() {
    let Some(cluster) = cluster() else { return };
    let mount = cluster.mount_path();
    run_script("seq 9 > old; touch -d '1965-04-03 02:01:00.5' old; sync .", &mount);
    wait::until_true("df shows one used inode and many free inodes", COMMAND_DEADLINE, || {
        run_script("df --output=iused,ipcent . | tail -n 1", &mount).split_whitespace().eq(["1", "1%"])
    });
    let listed = cluster.run(&["ls", "-l"]).expect_success().text();
    assert!(listed.contains(" 1965-04-03 02:01:00Z old"), "{listed}");
}

#[test]
fn s51_directory_owner_and_mode_persist_across_mounts() {
    let Some(cluster) = cluster() else { return };
    let change = if is_root() { "chown 12:34 .; chmod 2775 ." } else { "chmod 2775 ." };
    let shown = "stat -c '%a %u %g %Y' .";
    run_script(&format!("touch -d @1000000000 .; {change}"), &cluster.mount_path());
    let changed = run_script(shown, &cluster.mount_path());
    assert!(changed.starts_with("2775 ") && changed.ends_with(" 1000000000\n"), "{changed}");
    assert_eq!(run_script(shown, cluster.mount("second").path()), changed);
}

#[test]
fn directory_can_be_remounted_immediately_after_unmount() {
    let Some(cluster) = cluster() else { return };
    if !Uid::effective().is_root() {
        fuse::notice("skipped: only root may use umount");
        return;
    }
    let place = cluster.scratch_dir("m");
    let program = cairn_tests::binary::cairn_binary();
    let environment = format!("export CAIRN='{}' CAIRN_MASTERS={}", program.display(), cluster.masters());
    let output = run_script(&format!("{environment}; {REMOUNTS}"), place.parent().unwrap());
    fuse::detach(&place);
    assert_eq!(output, "", "a mount or unmount printed an error");
    assert_eq!(run_script("ls | wc -l", &cluster.mount_path()), "13\n");
}

#[test]
fn s56_files_in_a_setgid_directory_get_its_group() {
    let Some(cluster) = cluster() else { return };
    if !is_root() {
        return;
    }
    let (mount, local) = (cluster.mount_path(), cluster.scratch_dir("local"));
    let script = "chgrp 100 .; chmod 2775 .; echo > f; touch g; mv f h; stat -c '%n %g %a' . g h
        chmod g-s .; echo > i; stat -c '%n %g %a' . i";
    assert_eq!(run_script(script, &mount), run_script(script, &local));
}

#[test]
fn s55_fallocate_behaves_as_on_local_disk() {
    let Some(cluster) = cluster() else { return };
    tools::assert_installed("fallocate");
    // The cluster's directory may be on a tmpfs, which cannot zero a range.
    let disk = tempfile::tempdir_in(cairn_tests::binary::profile_directory()).unwrap();
    let (mount, local) = (cluster.mount_path(), disk.path().to_owned());
    let script = "fallocate -l 3000000 f; stat -c %s f; printf end | dd of=f bs=1 seek=2999997 conv=notrunc status=none
        seq 9 > g; fallocate -l 10 g; fallocate -o 5 -l 20 g; stat -c %s g; fallocate --keep-size -l 5000000 g; stat -c %s g
        fallocate --punch-hole -o 2 -l 3 g; fallocate --zero-range -o 20 -l 10 g; cksum f g";
    assert_eq!(run_script(script, &mount), run_script(script, &local));
    for (refused, why) in
        [("--collapse-range -l 10", "supported"), ("-l 100T", "No space left"), ("-nl 100T", "No space left")]
    {
        let refused = tools::shell(&format!("export LC_ALL=C; fallocate {refused} g"), &mount, COMMAND_DEADLINE);
        assert!(refused.stderr.contains(why), "{refused}");
    }
}

#[test]
fn s57_owner_and_mode_options_control_access_but_are_not_stored() {
    if !fuse::is_usable() || !is_root() {
        return;
    }
    let Some(cluster) = cluster() else { return };
    let stored = "stat -c '%u %g %a' f";
    run_script("echo text > f; chmod 604 f; cp $(command -v id) id; chmod 4755 id; sync .", &cluster.mount_path());
    let before = run_script(stored, &cluster.mount_path());
    let shown = cluster.mount_with("shown", &["-o", "allow_other,uid=12,gid=34,umask=027"]);
    let script = r#"stat -c '%u %g %a' f .
        as() { setpriv --reuid $1 --regid $2 --clear-groups sh -c "$3" 2>&1 | sed 's/.*: //' || true; }
        as 12 1 'echo more >> f'; as 1 34 'cat f'; as 1 34 'echo no >> f'; as 1 1 'cat f'"#;
    let expected = "12 34 750\n12 34 750\ntext\nmore\nPermission denied\nPermission denied\n";
    assert_eq!(run_script(script, shown.path()), expected);
    let permissive = cluster.mount_with("permissive", &["-o", "allow_other,suid,dev"]);
    assert_eq!(run_script(stored, permissive.path()), before);
    let script = "stat -c %a id; setpriv --reuid 12 ./id -u; findmnt -no VFS-OPTIONS -T . | grep -o nodev";
    assert_eq!(run_script(script, permissive.path()), "4755\n12\nnodev\n");
}
