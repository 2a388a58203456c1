//! Goal: a reader never sees a partial file, either during the first write or during an overwrite.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_tests::scale::Scale;
use cairn_tests::workload::{self, Checksum};
use cairn_tests::{ClusterOptions, DevCluster, fuse, tools, wait};
use nix::sys::signal::Signal;

/// Time allowed for a finished copy to appear on another mount.
const VISIBLE_DEADLINE: Duration = Duration::from_secs(10);

/// The successive states that a reader observed: `None` for `ENOENT`, otherwise the file's checksum.
#[derive(Debug, Default)]
struct Observations(Vec<Option<Checksum>>);

impl Observations {
    fn observe(&mut self, path: &Path) {
        let now = match workload::file_checksum(path) {
            Ok(sum) => Some(sum),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => panic!("the read failed: {error}"),
        };
        if self.0.last() != Some(&now) {
            self.0.push(now);
        }
    }
}

fn watch_while<T>(path: &Path, last: Checksum, work: impl FnOnce() -> T + Send) -> Observations
where
    T: Send,
{
    let done = AtomicBool::new(false);
    let mut seen = Observations::default();
    seen.observe(path);
    std::thread::scope(|scope| {
        let copy = scope.spawn(|| {
            work();
            done.store(true, Ordering::Release);
        });
        while !done.load(Ordering::Acquire) && !copy.is_finished() {
            seen.observe(path);
        }
        copy.join().expect("the copy should succeed");
    });
    wait::until_true("the new file is visible", VISIBLE_DEADLINE, || {
        seen.observe(path);
        seen.0.last() == Some(&Some(last))
    });
    seen
}

#[test]
fn new_file_appears_atomically() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master().mounted());
    let size = Scale::from_environment().big_file_bytes;
    let file = workload::random_file(&cluster.scratch_dir("source"), "big", size, 1);
    let reader = cluster.mount("reader");
    let seen = watch_while(&reader.path().join("big"), file.sum, || {
        tools::copy(&file.path, &cluster.mount_path()).expect_success();
    });
    assert_eq!(seen.0, [None, Some(file.sum)], "the reader should see no file and then the complete file");
}

#[test]
fn overwrite_appears_atomically() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let source = cluster.scratch_dir("source");
    let old = workload::random_file(&source, "old", 5_000_000, 1);
    let new = workload::random_file(&source, "new", 60_000_000, 2);
    let target = cluster.mount_path().join("file");
    tools::copy(&old.path, &target).expect_success();
    let reader = cluster.mount("reader");
    let seen = watch_while(&reader.path().join("file"), new.sum, || {
        tools::copy(&new.path, &target).expect_success();
    });
    assert_eq!(seen.0, [Some(old.sum), Some(new.sum)]);
}

#[test]
fn open_reader_is_unaffected_by_overwrite_and_delete() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let source = cluster.scratch_dir("source");
    let old = workload::random_file(&source, "old", 30_000_000, 1);
    let new = workload::random_file(&source, "new", 1_000_000, 2);
    let target = cluster.mount_path().join("file");
    tools::copy(&old.path, &target).expect_success();
    let reader = cluster.mount("reader");
    let mut open = fs::File::open(reader.path().join("file")).unwrap();
    tools::copy(&new.path, &target).expect_success();
    fs::remove_file(&target).unwrap();
    let mut bytes = Vec::new();
    io::Read::read_to_end(&mut open, &mut bytes).unwrap();
    assert_eq!(workload::checksum(&bytes), old.sum);
}

/// The kernel walks the path again to repeat the open. A link on a stopped mount delays that walk.
#[test]
fn overwrite_of_a_file_that_is_being_read_survives_a_slow_path_walk() {
    /// Time for the open to pass the link and reach the stopped mount.
    const FIRST_WALK: Duration = Duration::from_secs(1);
    /// Longer than a session waits for the repeated open.
    const SECOND_WALK: Duration = Duration::from_secs(7);
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master());
    let (files, links) = (cluster.mount("files"), cluster.mount("links"));
    let (file, link) = (files.path().join("file"), links.path().join("link"));
    fs::write(links.path().join("file"), "old contents").unwrap();
    std::os::unix::fs::symlink(&file, &link).unwrap();
    let reader = fs::File::open(&link).unwrap();

    files.process().signal(Signal::SIGSTOP);
    let writer = std::thread::spawn(move || fs::write(link, "new"));
    wait::pause(FIRST_WALK);
    links.process().signal(Signal::SIGSTOP);
    files.process().signal(Signal::SIGCONT);
    wait::pause(SECOND_WALK);
    links.process().signal(Signal::SIGCONT);

    writer.join().unwrap().expect("the overwrite should succeed");
    assert_eq!(io::read_to_string(reader).unwrap(), "old contents");
    assert_eq!(fs::read_to_string(file).unwrap(), "new");
}

/// The kernel walks the path again to repeat the open. A link that is gone by then ends the open, as a signal does.
#[test]
fn overwrite_that_fails_before_its_open_is_repeated_keeps_the_data() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::one_master());
    let (files, other, local) = (cluster.mount("files"), cluster.mount("other"), tempfile::tempdir().unwrap());
    let (file, link) = (files.path().join("file"), local.path().join("link"));
    fs::write(other.path().join("file"), "old").unwrap();
    std::os::unix::fs::symlink(files.path(), &link).unwrap();
    let _reader = fs::File::open(&file).unwrap();

    files.process().signal(Signal::SIGSTOP);
    let (path, (sender, task)) = (link.join("file"), std::sync::mpsc::channel());
    let writer = std::thread::spawn(move || {
        sender.send(fs::canonicalize("/proc/thread-self").unwrap()).unwrap();
        fs::write(path, "new")
    });
    let wait_channel = task.recv().unwrap().join("wchan");
    wait::until_true("the writer waits for the mount", VISIBLE_DEADLINE, || {
        let function = fs::read_to_string(&wait_channel).unwrap();
        function.starts_with("request_wait_answer") || function.starts_with("fuse_")
    });
    fs::remove_file(link).unwrap();
    files.process().signal(Signal::SIGCONT);

    assert_eq!(writer.join().unwrap().unwrap_err().kind(), io::ErrorKind::NotFound);
    assert_eq!(fs::read_to_string(&file).unwrap(), "old");
    io::Write::write_all(&mut fs::File::options().append(true).open(&file).unwrap(), b" and more").unwrap();
    assert_eq!(fs::read_to_string(other.path().join("file")).unwrap(), "old and more");
}
