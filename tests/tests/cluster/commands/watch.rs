//! Goal: a watcher receives each change once and in order, or is notified that it missed some. A mount learns of remote
//! changes through its watch, long before its cache expires.

use std::fs;
use std::path::Path;
use std::time::Duration;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, KeyWatcher, Mount, fuse, tools, wait};

/// Time allowed for a change to appear on another mount. Far below the ten minutes for which a name is cached.
const NOTIFY_DEADLINE: Duration = Duration::from_mins(1);
/// Message for a gap in the history. The prefix keeps "no changes were missed" from matching.
const MISSED_CHANGES: &str = "watch: changes were missed";
const FAILOVER_CHANGES: usize = 30;
/// Number of times that a file is written, alternating between two mounts.
const TURNS: usize = 40;

fn put(cluster: &DevCluster, key: &str, contents: &str) {
    let file = cluster.scratch_dir("source").join("file");
    fs::write(&file, contents).unwrap();
    cluster.run(&["put", file.to_str().unwrap(), key]).expect_success();
}

#[test]
#[ignore = "extends watcher_receives_each_change_once_across_failover"]
fn watcher_receives_changes_in_order() {
    let cluster = DevCluster::start(ClusterOptions::small());
    put(&cluster, "before", "1");
    let all = KeyWatcher::start(&cluster, &["--json"]);
    let photos = KeyWatcher::start(&cluster, &["photo-*"]);
    put(&cluster, "note", "12");
    put(&cluster, "photo-1", "123");
    put(&cluster, "photo-1", "1234");
    cluster.run(&["mv", "photo-1", "photo-2"]).expect_success();
    cluster.run(&["rm", "note", "photo-2"]).expect_success();
    let changes = all.wait_changes(7, NOTIFY_DEADLINE);
    let changes: Vec<(&str, &str, Option<u64>)> =
        changes.iter().map(|change| (change.key.as_str(), change.change.as_str(), change.size)).collect();
    assert_eq!(
        changes,
        [
            ("note", "created", Some(2)),
            ("photo-1", "created", Some(3)),
            ("photo-1", "replaced", Some(4)),
            ("photo-1", "removed", None),
            ("photo-2", "created", Some(4)),
            ("note", "removed", None),
            ("photo-2", "removed", None),
        ]
    );
    let lines = photos.wait_lines(5, NOTIFY_DEADLINE);
    assert_eq!(lines[..2], ["created    photo-1", "replaced   photo-1"]);
    assert_eq!(lines[4], "removed    photo-2");
    assert!(photos.stop().success(), "the watcher should exit successfully on an interrupt");
}

#[test]
fn watcher_receives_each_change_once_across_failover() {
    let cluster = DevCluster::start(ClusterOptions::small().masters(3));
    let watcher = KeyWatcher::start(&cluster, &["--json"]);
    let elected = cluster.elected();
    let mut expected = Vec::new();
    for number in 0..FAILOVER_CHANGES {
        if number == FAILOVER_CHANGES / 3 {
            cluster.kill(&elected);
        }
        if number == 2 * FAILOVER_CHANGES / 3 {
            cluster.dev_start(&elected).expect_success();
        }
        let key = format!("key-{number:03}");
        put(&cluster, &key, "contents");
        expected.push(key);
    }
    assert_ne!(cluster.elected(), elected);
    let changes = watcher.wait_changes(expected.len(), NOTIFY_DEADLINE);
    let keys: Vec<String> = changes.iter().map(|change| change.key.clone()).collect();
    assert_eq!(keys, expected);
    assert!(changes.is_sorted_by(|one, next| one.index < next.index), "{changes:?}");
    assert!(!watcher.read_log().contains(MISSED_CHANGES), "{}", watcher.read_log());
}

#[test]
fn watcher_reports_missed_changes_and_continues() {
    let cluster = DevCluster::start(ClusterOptions::small().masters(1));
    let watcher = KeyWatcher::start(&cluster, &[]);
    put(&cluster, "a", "1");
    watcher.wait_lines(1, NOTIFY_DEADLINE);
    // The change history is kept in memory, and there is no other master. The frozen watcher misses everything between
    // the two restarts.
    watcher.freeze();
    cluster.kill("master-1");
    cluster.dev_start("master-1").expect_success();
    put(&cluster, "b", "1");
    cluster.kill("master-1");
    cluster.dev_start("master-1").expect_success();
    watcher.thaw();
    wait::until_true("the watcher reports the gap", NOTIFY_DEADLINE, || watcher.read_log().contains(MISSED_CHANGES));
    put(&cluster, "d", "1");
    wait::until_true("the watcher prints the next change", NOTIFY_DEADLINE, || {
        watcher.lines().last().is_some_and(|line| line.ends_with(" d"))
    });
}

/// Waits until the mount's watch is connected. From then on the mount caches names for ten minutes.
fn wait_for_watch(mount: &Mount) {
    wait::until_true("the mount's watch is connected", NOTIFY_DEADLINE, || {
        mount.read_log().contains("watch connected")
    });
}

fn contents(mount: &Mount, name: &str) -> Option<String> {
    fs::read_to_string(mount.path().join(name)).ok()
}

fn size(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|found| found.len())
}

#[test]
#[ignore = "extends s50_cached_file_is_invalidated_by_changes_on_another_mount"]
fn s50_mount_sees_remote_changes() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount("told");
    for key in ["replaced", "removed", "renamed", "touched"] {
        put(&cluster, key, "old");
    }
    let path = |name: &str| mount.path().join(name);
    wait_for_watch(&mount);
    for key in ["replaced", "removed", "renamed", "touched"] {
        assert_eq!(size(&path(key)), Some(3));
    }
    let writer = cluster.mount("writer");
    put(&cluster, "replaced", "newer");
    cluster.run(&["rm", "removed"]).expect_success();
    cluster.run(&["mv", "renamed", "moved"]).expect_success();
    put(&cluster, "created", "created");
    tools::shell("chmod 600 touched", writer.path(), COMMAND_DEADLINE).expect_success();
    wait::until_true("the replaced file has its new size", NOTIFY_DEADLINE, || size(&path("replaced")) == Some(5));
    assert_eq!(contents(&mount, "replaced").as_deref(), Some("newer"));
    wait::until_true("the removed file is gone", NOTIFY_DEADLINE, || size(&path("removed")).is_none());
    wait::until_true("the renamed file is gone", NOTIFY_DEADLINE, || size(&path("renamed")).is_none());
    assert_eq!(contents(&mount, "moved").as_deref(), Some("old"));
    assert_eq!(contents(&mount, "created").as_deref(), Some("created"));
    wait::until_true("the new mode is visible", NOTIFY_DEADLINE, || {
        std::os::unix::fs::PermissionsExt::mode(&fs::metadata(path("touched")).unwrap().permissions()) & 0o777 == 0o600
    });
}

#[test]
fn s50_cached_file_is_invalidated_by_changes_on_another_mount() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mounts = [cluster.mount("one"), cluster.mount("two")];
    mounts.iter().for_each(wait_for_watch);
    let path = |mount: usize| mounts[mount].path().join("file");
    // Repeats the reads until the mount combines lookup and open into one request.
    for turn in 0..TURNS {
        let (writer, reader) = (turn % 2, 1 - turn % 2);
        let text = "x".repeat(1 + turn);
        fs::write(path(writer), &text).unwrap();
        assert_eq!(
            contents(&mounts[reader], "file").as_ref(),
            Some(&text),
            "an open should see the contents from the last close"
        );
        assert_eq!(contents(&mounts[writer], "file").as_ref(), Some(&text));
        wait::until_true("the reader sees the new length", NOTIFY_DEADLINE, || {
            size(&path(reader)) == Some(text.len() as u64)
        });
        if turn % 4 == 3 {
            fs::remove_file(path(reader)).unwrap();
            assert_eq!(contents(&mounts[writer], "file"), None, "the deleted file is still readable");
            assert_eq!(size(&path(writer)), None);
            assert_eq!(size(&path(reader)), None);
        }
    }
}

/// Returns the names printed by `ls -l`, which also requests the attributes of each file.
fn list_names(mount: &Path) -> Vec<String> {
    let script = "set -o pipefail; LC_ALL=C ls -l | awk 'NR > 1 { print $NF }'";
    let listing = tools::shell(script, mount, COMMAND_DEADLINE).expect_success();
    listing.text().lines().map(str::to_owned).collect()
}

#[test]
fn s49_listing_shows_local_changes_immediately_and_remote_changes_eventually() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount("listed");
    wait_for_watch(&mount);
    let here = mount.path();
    let mut names = Vec::new();
    for number in 0..20 {
        let name = format!("own-{number:02}");
        fs::write(here.join(&name), "contents").unwrap();
        names.push(name);
        assert_eq!(list_names(here), names, "local changes should be listed immediately");
        assert_eq!(list_names(here), names);
    }
    fs::remove_file(here.join("own-00")).unwrap();
    fs::rename(here.join("own-01"), here.join("renamed")).unwrap();
    names.drain(..2);
    names.push("renamed".to_owned());
    assert_eq!(list_names(here), names);
    assert_eq!(list_names(here), names);
    put(&cluster, "zebra", "from elsewhere");
    names.push("zebra".to_owned());
    wait::until_true("a new key is listed", NOTIFY_DEADLINE, || list_names(here) == names);
    cluster.run(&["rm", "own-02"]).expect_success();
    names.remove(0);
    wait::until_true("the removed key is no longer listed", NOTIFY_DEADLINE, || list_names(here) == names);
    assert_eq!(list_names(here), names);
}

#[test]
fn s49_unchanged_listing_is_served_from_kernel_cache() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let mount = cluster.mount_with("kept", &["--log", "info,cairn_mount=trace"]);
    wait_for_watch(&mount);
    for number in 0..50 {
        fs::write(mount.path().join(format!("file-{number:02}")), "contents").unwrap();
    }
    // The last file may still be committing.
    let readdir_count = || mount.read_log().matches("reading directory entries").count();
    wait::until_true("the kernel serves the listing from its cache", NOTIFY_DEADLINE, || {
        let before = readdir_count();
        assert_eq!(list_names(mount.path()).len(), 50);
        readdir_count() == before
    });
    fs::write(mount.path().join("one-more"), "contents").unwrap();
    let before = readdir_count();
    assert_eq!(list_names(mount.path()).len(), 51);
    assert!(readdir_count() > before, "a new file should invalidate the cached listing");
}
