//! Goal: a file that is modified in place keeps its identity for programs that watch it, follow it or hold it open.

use std::fmt::Write;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, tools, wait};

#[track_caller]
fn run_script(script: &str, directory: &Path) -> String {
    tools::shell(&format!("set -e; {script}"), directory, COMMAND_DEADLINE).expect_success().text()
}

/// A `tail` process and the file that receives its output.
struct Tail {
    program: Child,
    printed: PathBuf,
}

impl Tail {
    /// Starts `tail` on the file `log` and waits until it has printed `first`.
    #[track_caller]
    fn start(option: &str, directory: &Path, printed: PathBuf, first: &str) -> Self {
        let mut command = Command::new("tail");
        command.args([option, "-s", "0.1", "-n", "+1", "log"]).current_dir(directory).stderr(Stdio::null());
        let program = command.stdout(File::create(&printed).unwrap()).spawn().unwrap();
        let tail = Self { program, printed };
        tail.wait_printed(first);
        tail
    }

    #[track_caller]
    fn wait_printed(&self, text: &str) {
        let printed = || fs::read_to_string(&self.printed).unwrap();
        let came = wait::within(COMMAND_DEADLINE, || (printed() == text).then_some(()));
        assert!(came.is_some(), "{}: {:?} instead of {text:?}", self.printed.display(), printed());
    }
}

impl Drop for Tail {
    fn drop(&mut self) {
        self.program.kill().expect("cannot kill tail");
        self.program.wait().expect("cannot wait for tail");
    }
}

#[test]
fn s09_tail_continues_after_appends_and_truncation() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let (mount, second, output) = (cluster.mount_path(), cluster.mount("second"), cluster.scratch_dir("output"));
    let mut expected = String::from("first\n");
    run_script("echo first > log", &mount);
    wait::until_true("the second mount shows the log", COMMAND_DEADLINE, || second.path().join("log").exists());
    let start =
        |option: &str, directory: &Path, name: &str| Tail::start(option, directory, output.join(name), "first\n");
    // One `tail` per mount: a mount cannot detect that a reader follows appends if the reader gets them from pages that
    // another reader cached.
    let tails = [start("-f", &mount, "f"), start("-f", second.path(), "second-f")];
    for line in 1..=5 {
        run_script(&format!("echo line {line} >> log"), &mount);
        writeln!(expected, "line {line}").expect("writing to a string cannot fail");
        for tail in &tails {
            tail.wait_printed(&expected);
        }
    }
    run_script("echo new > log", &mount);
    expected += "new\n";
    for tail in &tails {
        tail.wait_printed(&expected);
    }
}

#[test]
fn s39_tail_by_name_follows_log_truncated_before_first_append() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let (mount, second, output) = (cluster.mount_path(), cluster.mount("second"), cluster.scratch_dir("output"));
    let mut expected = String::from("a long first line\n");
    run_script("echo a long first line > log; cat log", &mount);
    let mounts = [(mount.as_path(), "local"), (second.path(), "remote")];
    let tails = mounts.map(|(directory, name)| Tail::start("-F", directory, output.join(name), &expected));
    for (redirection, line) in [(">", "second line"), (">", "third"), (">>", "appended"), (">", "end")] {
        run_script(&format!("echo {line} {redirection} log"), &mount);
        writeln!(expected, "{line}").expect("writing to a string cannot fail");
        for tail in &tails {
            tail.wait_printed(&expected);
        }
    }
}

#[test]
fn reader_descriptor_can_be_reopened_for_writing() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let mount = cluster.mount_path();
    assert_eq!(run_script("echo 1 > f; exec 3< f; echo x > f; echo 2 > /proc/self/fd/3; cat f", &mount), "2\n");
    assert_eq!(run_script("exec 3< f; echo 3 >> /proc/self/fd/3; cat f /proc/self/fd/3", &mount), "2\n3\n2\n3\n");
    // Reopens an `O_PATH` descriptor for writing, as Samba does.
    let script = "import os
named = os.open('f', os.O_PATH | os.O_NOFOLLOW)
for text in (b'longer text', b'text'):
    opened = os.open(f'/proc/self/fd/{named}', os.O_RDWR | os.O_TRUNC)
    os.write(opened, text)
    os.close(opened)
    print(open('f').read())";
    assert_eq!(run_script(&format!("python3 -c \"{script}\""), &mount), "longer text\ntext\n");
}

/// Script that overwrites a file the way Samba does, while a local program reads it.
const OVERWRITE_SCRIPT: &str = "
import os
open('g', 'w').write('old bytes')
reader = open('g')
assert reader.read(3) == 'old'
named = os.open('g', os.O_PATH | os.O_NOFOLLOW)
opened = os.open(f'/proc/self/fd/{named}', os.O_WRONLY)
os.ftruncate(opened, 0)
os.write(opened, b'new')
os.fchmod(opened, 0o600)
os.utime(opened, (5, 5))
print(os.fstat(opened).st_size, os.stat('g').st_size)
os.close(opened)
shown = os.stat('g')
print(open('g').read(), oct(shown.st_mode), int(shown.st_mtime))
";

#[test]
fn open_file_can_be_overwritten_through_o_path_descriptor() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let (mount, local) = (cluster.mount_path(), cluster.scratch_dir("local"));
    let script = format!("python3 - <<'END'{OVERWRITE_SCRIPT}END");
    assert_eq!(run_script(&script, &mount), "3 3\nnew 0o100600 5\n");
    assert_eq!(run_script(&script, &local), "3 3\nnew 0o100600 5\n");
}

/// Script that watches a file with inotify while another program repeatedly appends, overwrites and truncates.
const INOTIFY_SCRIPT: &str = r#"
import ctypes, os, select, struct, subprocess
libc = ctypes.CDLL(None, use_errno=True)
MODIFY, CLOSE_WRITE = 0x2, 0x8
watch = libc.inotify_init1(os.O_NONBLOCK)
assert libc.inotify_add_watch(watch, b"f", MODIFY | CLOSE_WRITE) >= 0
for change in ("echo more >> f", "echo anew > f", "truncate -s 2 f") * 3:
    subprocess.run(["bash", "-c", change + "; cat f"], check=True, stdout=subprocess.DEVNULL)
    assert select.select([watch], [], [], 20)[0], f"no event for {change}"
    seen = struct.unpack_from("iIII", os.read(watch, 4096))[1]
    assert seen & (MODIFY | CLOSE_WRITE), (change, seen)
print("notified")
"#;

#[test]
fn inotify_reports_every_change() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let script = format!("echo 1 > f; cat f > /dev/null; python3 - <<'END'{INOTIFY_SCRIPT}END");
    assert_eq!(run_script(&script, &cluster.mount_path()), "notified\n");
}

#[test]
fn inode_number_is_stable_across_mounts_and_writes() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let mount = cluster.mount_path();
    let number = run_script("exec 3> f; stat -L -c %i /proc/self/fd/3; echo 1 >&3", &mount);
    let shows = |directory: &Path| run_script("stat -c %i f", directory);
    {
        let second = cluster.mount("second");
        assert_eq!(shows(second.path()), number);
        for change in ["echo 2 >> f", "echo 3 > f", "truncate -s 0 f", "cp /etc/hostname f"] {
            run_script(change, second.path());
            assert_eq!((shows(&mount), shows(second.path())), (number.clone(), number.clone()), "{change}");
        }
        run_script("echo g > g; mv g f; sync .", second.path());
    }
    let other = wait::until("the first mount shows the new file", COMMAND_DEADLINE, || {
        Some(shows(&mount)).filter(|shown| *shown != number)
    });
    assert_eq!(shows(cluster.mount("third").path()), other);
    run_script("rm f; echo 1 > f", &mount);
    assert_ne!(shows(&mount), other);
}
