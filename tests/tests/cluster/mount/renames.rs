//! Goal: a rename that returned has been applied by the masters, so every mount sees it and only one mount can win it.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::sync::Barrier;

use cairn_tests::{ClusterOptions, DevCluster, fuse};

const ROUNDS: usize = 20;

#[test]
fn s27_only_one_of_two_mounts_claims_a_file_by_renaming_it() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let (first, second) = (cluster.mount("first"), cluster.mount("second"));
    for round in 0..ROUNDS {
        let job = format!("job-{round}");
        fs::write(first.path().join(&job), "work").unwrap();
        for mount in [&first, &second] {
            fs::read(mount.path().join(&job)).unwrap();
        }
        let start = Barrier::new(2);
        let claim = |directory: &Path, worker: &str| {
            start.wait();
            fs::rename(directory.join(&job), directory.join(format!("{worker}-{round}"))).map_err(|error| error.kind())
        };
        let mut results = std::thread::scope(|scope| {
            let other = scope.spawn(|| claim(second.path(), "second"));
            [claim(first.path(), "first"), other.join().unwrap()]
        });
        results.sort();
        assert_eq!(results, [Ok(()), Err(ErrorKind::NotFound)], "{job}");
    }
}

#[test]
fn s27_s28_another_mount_opens_the_new_file_as_soon_as_the_rename_returns() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small());
    let (writer, reader) = (cluster.mount("writer"), cluster.mount("reader"));
    for round in 0..ROUNDS {
        let contents = format!("version {round}");
        let mut file = File::create(writer.path().join("draft")).unwrap();
        file.write_all(contents.as_bytes()).unwrap();
        // In every other round the file has no commit when it is renamed.
        if round % 2 == 0 {
            file.sync_all().unwrap();
        }
        fs::rename(writer.path().join("draft"), writer.path().join("final")).unwrap();
        assert_eq!(fs::read_to_string(reader.path().join("final")).unwrap(), contents);
        assert_eq!(File::open(reader.path().join("draft")).unwrap_err().kind(), ErrorKind::NotFound);
        file.write_all(b", continued").unwrap();
        file.sync_all().unwrap();
    }
    assert_eq!(cluster.run(&["ls"]).expect_success().text(), "final\n");
    assert_eq!(cluster.run(&["cat", "final"]).expect_success().text(), format!("version {}, continued", ROUNDS - 1));
}
