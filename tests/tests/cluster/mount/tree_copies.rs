//! Goal: a tree that `cp -a`, `rsync -aX` or `tar x` copies to a mount equals its source on a second mount.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cairn_tests::scale::Scale;
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, fuse, tools};

/// Timeout for one copy of the full-size tree by an unoptimized build.
const COPY_DEADLINE: Duration = Duration::from_mins(20);

/// Fills the working directory with a seeded tree that has the given number of ordinary files, and unusual entries.
const GENERATE: &str = r#"
import os, random, sys
random.seed(1)
directories, files, links = ["."], [], []

def add_directory(path):
    os.mkdir(path)
    directories.append(path)
    return path

def add_file(path, length):
    with open(path, "wb") as file:
        file.write(random.randbytes(length))
    files.append(path)

for number in range(int(sys.argv[1])):
    directory = random.choice(directories)
    if number % 10 == 0:
        directory = add_directory(f"{directory}/d{number}")
    add_file(f"{directory}/f{number}", random.choice([0, 1, 300, 300, 2000, 2000, 4096, 4097, 20000]))
    if number % 25 == 0:
        links.append((os.path.relpath(random.choice(files), directory), f"{directory}/l{number}"))
add_file("large", 700_000)

# `a-b` and `a.b` sort before the keys below `a/`, and `a0` directly after them. Names that end in `%key`,
# `%file` or `%long` are reserved (S84).
names = ["a", "a-b", "a.b", "a0", " ", "-n", "...", "new\nline", "back\\slash", "*?[x]", "größe", "日本", "%", "a%2Fb",
         "a%keys", "%file.txt", "a%long%", "n" * 255]
add_directory("odd-files"), add_directory("odd-directories")
for name in names:
    add_file(f"odd-files/{name}", 10)
    add_file(add_directory(f"odd-directories/{name}") + "/inner", 10)
path = "."
for _ in range(20):
    path = add_directory(f"{path}/empty")
links += [("missing", "dangling"), ("/etc", "absolute"), ("odd-files", "to-directory"), ("loop", "loop"),
          ("x/" * 1000, "long-target")]
for target, path in links:
    os.symlink(target, path)

for number, path in enumerate(files + directories[::-1] + [path for _, path in links]):
    if os.getuid() == 0 and number % 3 == 0:
        os.lchown(path, 1000 + number % 5, 2000 + number % 7)
    if not os.path.islink(path):
        if number % 4 == 0:
            os.setxattr(path, "user.origin", path.encode()[:100])
        if number % 12 == 0:
            os.setxattr(path, "user.binary", bytes(range(256)))
            os.setxattr(path, "user.empty", b"")
        # Only root can remove the source if it has read-only directories.
        directory_modes = [0o755, 0o700, 0o2775, 0o1777] + [0o555] * (os.getuid() == 0)
        os.chmod(path, random.choice(directory_modes if os.path.isdir(path) else [0o644, 0o600, 0o444, 0o755, 0o4711]))
    time = random.randrange(10**18, 16 * 10**17)
    os.utime(path, ns=(time, time), follow_symlinks=False)
"#;

/// Prints one line for each entry of the tree in the working directory.
const DESCRIBE: &str = r#"
import hashlib, os, stat

def describe(path):
    status = os.lstat(path)
    fields = [path, stat.filemode(status.st_mode), status.st_uid, status.st_gid, status.st_mtime_ns]
    if stat.S_ISLNK(status.st_mode):
        fields += [status.st_size, os.readlink(path)]
    else:
        fields += sorted((name, os.getxattr(path, name)) for name in os.listxattr(path) if name.startswith("user."))
    if stat.S_ISREG(status.st_mode):
        with open(path, "rb") as file:
            fields += [status.st_size, hashlib.sha256(file.read()).hexdigest()]
    print(ascii(fields))
    if stat.S_ISDIR(status.st_mode):
        for name in sorted(os.listdir(path)):
            describe(f"{path}/{name}")

describe(".")
"#;

#[track_caller]
fn python(script: &str, arguments: &[&str], directory: &Path) -> CommandOutput {
    let mut command = Command::new("python3");
    command.args(["-c", script]).args(arguments).current_dir(directory).env("PYTHONUTF8", "1");
    CommandOutput::run(&mut command, COPY_DEADLINE).expect_success()
}

#[track_caller]
fn assert_same_lines(program: &str, source: &str, copy: &str) {
    let [source_lines, copy_lines] = [source, copy].map(|text| text.lines().collect::<BTreeSet<_>>());
    let missing: Vec<_> = source_lines.difference(&copy_lines).take(10).collect();
    let unexpected: Vec<_> = copy_lines.difference(&source_lines).take(10).collect();
    assert!(source == copy, "the copy by {program} lacks {missing:#?}\nand has {unexpected:#?}");
}

#[test]
#[ignore = "extends s46_s76_copies_and_backups_keep_links_and_attributes"]
fn cp_rsync_and_tar_copy_a_tree_exactly() {
    if !fuse::is_usable() {
        return;
    }
    tools::assert_installed("rsync");
    let cluster = DevCluster::start(ClusterOptions::small().mounted_with_directories().extend_lifetime(COPY_DEADLINE));
    let (source, file_count) = (cluster.scratch_dir("source"), Scale::from_environment().copied_tree_files);
    python(GENERATE, &[&file_count.to_string()], &source);
    let expected = python(DESCRIBE, &[], &source).text();
    assert!(expected.lines().count() > file_count, "{expected}");
    let run = |script: &str| {
        let script = format!("set -e -o pipefail; source='{}'; {script}", source.display());
        let finished = tools::shell(&script, &cluster.mount_path(), COPY_DEADLINE).expect_success();
        // `cp -a` exits with 0 after some failures.
        assert_eq!(finished.stderr, "", "{finished}");
        finished
    };

    let second = cluster.mount_with("second", &["-o", "directories"]);
    for (program, script) in [
        ("cp", r#"cp -a "$source" cp"#),
        ("rsync", r#"rsync -aX "$source/" rsync"#),
        ("tar", r#"mkdir tar; tar -C "$source" --format=posix --xattrs -c . | tar -C tar --xattrs -xp"#),
    ] {
        // Attribute changes reach other mounts only after an `fsync` of the directory (S65).
        let copied = run(&format!("{script}; sync ."));
        let described = python(DESCRIBE, &[], &second.path().join(program));
        assert_same_lines(program, &expected, &described.text());
        let (copying, reading) = (copied.elapsed, described.elapsed);
        println!("{program}: {} entries copied in {copying:.1?}, read in {reading:.1?}", expected.lines().count());
    }
    assert_eq!(run(r#"rsync -aX --itemize-changes "$source/" rsync"#).text(), "", "nothing is left to copy");

    let script = "export LC_ALL=C; echo > a%key; echo > a%long; mkdir a%file";
    let reserved = tools::shell(script, &cluster.mount_path(), COPY_DEADLINE);
    assert_eq!(reserved.stderr.matches("Invalid argument").count(), 3, "{reserved}");

    let removed = run("[ $(id -u) = 0 ] || chmod -R u+w .; rm -rf cp rsync tar; sync .");
    println!("rm: three copies removed in {:.1?}", removed.elapsed);
    assert_eq!(cluster.run(&["ls"]).expect_success().text(), "");
}
