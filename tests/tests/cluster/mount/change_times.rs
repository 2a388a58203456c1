//! Goal: `ctime` advances with every change of a file and with nothing else, so incremental backups miss nothing.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, tools, wait};

fn ctime(path: &Path) -> Option<(i64, i64)> {
    fs::metadata(path).ok().map(|file| (file.ctime(), file.ctime_nsec()))
}

#[test]
fn s35_ctime_advances_with_every_change_and_is_the_same_on_every_mount() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let (here, there) = (cluster.mount("here"), cluster.mount("there"));
    let run = |script: &str| tools::shell(script, here.path(), COMMAND_DEADLINE).expect_success();
    let agreed = |name: &str, script: &str| {
        let shown = ctime(&here.path().join(name));
        let what = format!("both mounts show {shown:?} after {script}");
        wait::until_true(&what, COMMAND_DEADLINE, || ctime(&there.path().join(name)) == shown);
        run(&format!("sync . && cat {name} && ls -l && : >> {name}"));
        assert_eq!(ctime(&here.path().join(name)), shown, "a read changed the ctime after {script}");
        shown.unwrap()
    };
    let mut last = (0, 0);
    for (script, name) in [
        ("echo one > a; touch -d @1000 a", "a"),
        ("echo two >> a; touch -d @1000 a", "a"),
        ("echo six > a; touch -d @1000 a", "a"),
        ("truncate -s 2 a", "a"),
        ("chmod 600 a", "a"),
        ("chown $(id -u) a", "a"),
        ("touch -d @500 a", "a"),
        ("mv a b", "b"),
    ] {
        run(script);
        let now = agreed(name, script);
        assert!(now > last, "{script}: {now:?} is not after {last:?}");
        last = now;
    }

    // A file that stays open shows the same times as a closed one.
    let mut file = File::options().append(true).open(here.path().join("b")).unwrap();
    file.write_all(b"more").unwrap();
    assert!(ctime(&here.path().join("b")) > Some(last), "an uncommitted write should advance the ctime");
    file.sync_all().unwrap();
    last = agreed("b", "fsync");
    for script in ["mv b c", "chmod 640 c"] {
        run(script);
        let now = agreed("c", script);
        assert!(now > last, "{script} should advance the ctime of an open file");
        last = now;
    }
    drop(file);
    let later = cluster.mount("later");
    tools::shell("ls -l", later.path(), COMMAND_DEADLINE).expect_success();
    assert_eq!([&here, &later].map(|mount| ctime(&mount.path().join("c"))), [Some(last); 2]);
}
