//! Goal: a file that is written where it is stays the same file to programs that watch it, follow it or hold it open.

use std::fmt::Write;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, Machine, fuse, tools, wait};

#[track_caller]
fn succeeds(script: &str, folder: &Path) -> String {
    tools::shell(&format!("set -e; {script}"), folder, COMMAND_DEADLINE).expect_success().text()
}

/// `tail` of a file, and what it has printed.
struct Tail {
    program: Child,
    printed: PathBuf,
}

impl Tail {
    /// Starts it, and waits until it has come to the end.
    #[track_caller]
    fn start(option: &str, folder: &Path, printed: PathBuf, first: &str) -> Self {
        let mut command = Command::new("tail");
        command.args([option, "-s", "0.1", "-n", "+1", "log"]).current_dir(folder).stderr(Stdio::null());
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
        self.program.kill().expect("it is ours");
        self.program.wait().expect("it ends");
    }
}

#[test]
fn s09_tail_that_has_followed_appends_continues_after_a_truncation() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let (mount, second, output) = (cluster.mount_path(), cluster.mount("second"), cluster.scratch_dir("output"));
    let mut expected = String::from("first\n");
    succeeds("echo first > log", &mount);
    wait::until_true("the second mount has it", COMMAND_DEADLINE, || second.path().join("log").exists());
    let start = |option: &str, folder: &Path, name: &str| Tail::start(option, folder, output.join(name), "first\n");
    // One on each mount: a reader that gets the appended lines from another reader's pages is not seen to follow them.
    let tails = [start("-f", &mount, "f"), start("-f", second.path(), "second-f")];
    for line in 1..=5 {
        succeeds(&format!("echo line {line} >> log"), &mount);
        writeln!(expected, "line {line}").expect("a string takes any text");
        for tail in &tails {
            tail.wait_printed(&expected);
        }
    }
    succeeds("echo new > log", &mount);
    expected += "new\n";
    for tail in &tails {
        tail.wait_printed(&expected);
    }
}

#[test]
fn s39_tail_by_name_follows_a_log_that_is_emptied_before_it_ever_grew() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let (mount, second, output) = (cluster.mount_path(), cluster.mount("second"), cluster.scratch_dir("output"));
    let mut expected = String::from("a long first line\n");
    succeeds("echo a long first line > log; cat log", &mount);
    let mounts = [(mount.as_path(), "local"), (second.path(), "remote")];
    let tails = mounts.map(|(folder, name)| Tail::start("-F", folder, output.join(name), &expected));
    for (redirection, line) in [(">", "second line"), (">", "third"), (">>", "appended"), (">", "end")] {
        succeeds(&format!("echo {line} {redirection} log"), &mount);
        writeln!(expected, "{line}").expect("a string takes any text");
        for tail in &tails {
            tail.wait_printed(&expected);
        }
    }
}

#[test]
fn a_file_is_written_through_the_descriptor_of_a_reader() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let mount = cluster.mount_path();
    assert_eq!(succeeds("echo 1 > f; exec 3< f; echo x > f; echo 2 > /proc/self/fd/3; cat f", &mount), "2\n");
    assert_eq!(succeeds("exec 3< f; echo 3 >> /proc/self/fd/3; cat f /proc/self/fd/3", &mount), "2\n3\n2\n3\n");
    // As Samba does: a descriptor that only names the file is opened for what is to be done with it.
    let script = "import os
named = os.open('f', os.O_PATH | os.O_NOFOLLOW)
for text in (b'longer text', b'text'):
    opened = os.open(f'/proc/self/fd/{named}', os.O_RDWR | os.O_TRUNC)
    os.write(opened, text)
    os.close(opened)
    print(open('f').read())";
    assert_eq!(succeeds(&format!("python3 -c \"{script}\""), &mount), "longer text\ntext\n");
}

/// What Samba does to a file that a client writes over, while a program on the machine itself reads it.
const OVERWRITING: &str = "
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
fn a_file_that_is_read_is_written_over_through_a_descriptor_that_only_names_it() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let (mount, local) = (cluster.mount_path(), cluster.scratch_dir("local"));
    let script = format!("python3 - <<'END'{OVERWRITING}END");
    assert_eq!(succeeds(&script, &mount), "3 3\nnew 0o100600 5\n");
    assert_eq!(succeeds(&script, &local), "3 3\nnew 0o100600 5\n");
}

/// Watches a file while another program changes it in each way, and again.
const WATCHES: &str = r#"
import ctypes, os, select, struct, subprocess
libc = ctypes.CDLL(None, use_errno=True)
MODIFY, CLOSE_WRITE = 0x2, 0x8
watch = libc.inotify_init1(os.O_NONBLOCK)
assert libc.inotify_add_watch(watch, b"f", MODIFY | CLOSE_WRITE) >= 0
for change in ("echo more >> f", "echo anew > f", "truncate -s 2 f") * 3:
    subprocess.run(["bash", "-c", change + "; cat f"], check=True, stdout=subprocess.DEVNULL)
    assert select.select([watch], [], [], 20)[0], f"nothing heard of {change}"
    seen = struct.unpack_from("iIII", os.read(watch, 4096))[1]
    assert seen & (MODIFY | CLOSE_WRITE), (change, seen)
print("heard")
"#;

#[test]
fn a_program_that_watches_a_file_hears_of_every_change() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let script = format!("echo 1 > f; cat f > /dev/null; python3 - <<'END'{WATCHES}END");
    assert_eq!(succeeds(&script, &cluster.mount_path()), "heard\n");
}

#[test]
fn the_inode_number_of_a_file_is_the_same_everywhere_whoever_writes_it() {
    if !fuse::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let mount = cluster.mount_path();
    let number = succeeds("exec 3> f; stat -L -c %i /proc/self/fd/3; echo 1 >&3", &mount);
    let shows = |folder: &Path| succeeds("stat -c %i f", folder);
    {
        let second = cluster.mount("second");
        assert_eq!(shows(second.path()), number);
        for change in ["echo 2 >> f", "echo 3 > f", "truncate -s 0 f", "cp /etc/hostname f"] {
            succeeds(change, second.path());
            assert_eq!((shows(&mount), shows(second.path())), (number.clone(), number.clone()), "{change}");
        }
        succeeds("echo g > g; mv g f; sync .", second.path());
    }
    let other = shows(&mount);
    assert_ne!(other, number);
    assert_eq!(shows(cluster.mount("third").path()), other);
    succeeds("rm f; echo 1 > f", &mount);
    assert_ne!(shows(&mount), other);
}
