//! Goal: shell commands produce the same output, exit code and files on a mount as in a local directory.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::time::Duration;

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, tools, wait};

/// Time allowed for a commit on one mount to appear on another.
const VISIBLE_DEADLINE: Duration = Duration::from_secs(10);

struct Case {
    description: &'static str,
    script: &'static str,
    /// A required program. The case is skipped if it is not installed.
    needs: Option<&'static str>,
}

const fn case(description: &'static str, script: &'static str) -> Case {
    Case { description, script, needs: None }
}

const fn case_requiring(needs: &'static str, description: &'static str, script: &'static str) -> Case {
    Case { description, script, needs: Some(needs) }
}

const CASES: &[Case] = &[
    case("write and read", "echo hello > f; cat f"),
    case("empty file", ": > f; touch g; wc -c f g"),
    case("overwrite", "seq 100000 > f; echo new > f; cat f"),
    case("overwrite by cp", "seq 100000 > f; echo new > g; cp g f; cat f"),
    case("append", "echo a > f; echo b >> f; seq 50000 >> f; echo c >> f; md5sum < f"),
    case("append to a missing file", "echo a >> f; cat f"),
    case("subshell with forks", "( echo a; /bin/echo b; echo c ) > f; cat f"),
    case("group with forks", "{ echo a; /bin/echo b; (echo c); } > f; cat f"),
    case("loop with forks", "for n in $(seq 20); do /bin/echo line $n; done > f; cat f"),
    case("descriptor kept open", "exec 3> f; for n in $(seq 20); do echo line $n >&3; done; exec 3>&-; cat f"),
    case("read while open for writing", "exec 3> f; echo a >&3; cat f; /bin/echo b >&3; cat f; exec 3>&-; cat f"),
    case("writer in the background", "{ echo a; (sleep 1; echo late) & } > f; cat f; wait; cat f"),
    case("rename", "echo a > f; mv f g; cat g; test -e f; echo $?"),
    case("rename over", "echo a > f; echo b > g; mv -f g f; cat f; ls"),
    case("rename without replacing", "echo a > f; echo b > g; mv -n f g; cat g"),
    case("rename while open for writing", "exec 3> f; echo a >&3; mv f g; echo b >&3; exec 3>&-; cat g; ls"),
    case("remove", "echo a > f; rm f; cat f; ls"),
    case("remove while open for writing", "exec 3> f; echo a >&3; rm f; echo b >&3; exec 3>&-; ls"),
    case("remove while open for reading", "seq 100000 > f; exec 3< f; rm f; md5sum <&3; exec 3<&-; ls"),
    case("noclobber", "set -C; echo a > f; echo b > f; echo $?; cat f"),
    case("dd in odd blocks", "seq 200000 | dd of=f bs=1001 iflag=fullblock status=none; md5sum < f"),
    case(
        "dd into the middle",
        "seq 100000 > f; printf XYZ | dd of=f bs=1 seek=70000 conv=notrunc status=none; md5sum < f",
    ),
    case("dd past the end", "printf end | dd of=f bs=1 seek=300000 status=none; md5sum < f; wc -c < f"),
    case("dd with fsync", "seq 50000 | dd of=f bs=64k iflag=fullblock conv=fsync status=none; md5sum < f"),
    case("dd by offset", "seq 200000 > f; dd if=f bs=7 skip=10000 count=1000 status=none | md5sum"),
    case(
        "dd with conv=excl",
        "seq 9 > f; seq 5 | dd of=f conv=excl status=none || echo refused; seq 5 | dd of=g conv=excl status=none; cat f g",
    ),
    case(
        "dd with conv=nocreat",
        "seq 9 > f; seq 5 | dd of=f conv=nocreat status=none; seq 5 | dd of=g conv=nocreat status=none || echo refused; cat f; ls",
    ),
    case(
        "dd with conv=sparse",
        "{ head -c 70000 /dev/zero; seq 1000; head -c 500000 /dev/zero; } > f; dd if=f of=g bs=4096 conv=sparse status=none; cmp f g && wc -c < g",
    ),
    case("dd with fdatasync", "seq 50000 | dd of=f bs=4k iflag=fullblock conv=fdatasync status=none; md5sum < f"),
    case("dd with oflag=append", "seq 9 > f; seq 5 | dd of=f oflag=append conv=notrunc status=none; cat f"),
    case(
        "writer that outlives its shell",
        "mkdir -p \"$ELSEWHERE\"; mkfifo \"$ELSEWHERE/go\"; bash -c '{ echo a; (read go < \"$ELSEWHERE/go\"; echo late) & } > f'; cat f; echo > \"$ELSEWHERE/go\"; timeout 20 bash -c 'until grep -q late f; do :; done'; cat f",
    ),
    case(
        "truncate",
        "seq 100000 > f; truncate -s 100001 f; md5sum < f; truncate -s 400000 f; md5sum < f; truncate -s 0 f; wc -c < f",
    ),
    case(
        "sparse copy",
        "truncate -s 5M h; printf x | dd of=h bs=1 seek=3000000 conv=notrunc status=none; cp --sparse=always h f; md5sum < f",
    ),
    case("copy within the mount", "seq 100000 > f; cp f g; cmp f g && echo same"),
    case("copy over an existing file", "seq 100000 > f; seq 7 > g; cp f g; echo more >> g; md5sum f g"),
    case(
        "copy from a file that is open for writing",
        "exec 3> f; seq 50000 >&3; cp f g; echo more >&3; cp f h; exec 3>&-; md5sum f g h",
    ),
    case(
        "copy with attributes",
        "echo a > f; chmod 640 f; touch -d '2001-02-03 04:05:06 UTC' f; cp -p f g; stat -c '%a %Y' g",
    ),
    case("install", "echo a > f; install -m 600 f g; stat -c '%a %s' g; cat g"),
    case("change mode and times", "echo a > f; chmod 604 f; touch -d @1000000000 f; stat -c '%a %Y %s %F' f"),
    case(
        "tar in and out",
        "seq 1000 > f; seq 90000 > g; tar --mtime=@0 -cf t.tar f g; rm f g; tar xf t.tar; md5sum f g; tar tf t.tar",
    ),
    case("gzip", "seq 100000 > f; gzip -n f; ls; gunzip f.gz; md5sum < f"),
    case("sort in place", "seq 100000 | tac > f; sort -n -o f f; md5sum < f"),
    case("sed in place", "seq 1000 > f; sed -i 's/9/nine/' f; md5sum < f; ls"),
    case("tee to several", "seq 1000 | tee f g > h; md5sum f g h"),
    case("head and tail", "seq 100000 > f; head -c 12345 f | md5sum; tail -c 4321 f | md5sum; tail -n 2 f"),
    case("split", "seq 100000 > f; split -b 100000 f part-; cat part-* | cmp - f && ls"),
    case("unusual names", "echo a > 'with space'; echo b > ünïcode; echo c > '100%25'; echo d > ./-dash; ls"),
    case("hidden names", "echo a > .hidden; ls -A; cat .hidden"),
    case(
        "read and write through one descriptor",
        "echo abcdef > f; exec 4<> f; read -n 3 -u 4 x; echo XY >&4; exec 4>&-; cat f",
    ),
    case("missing file", "cat missing; echo $?; rm missing; echo $?; mv missing x; echo $?"),
    case_requiring(
        "rsync",
        "rsync twice",
        "mkdir -p \"$ELSEWHERE\"; seq 50000 > \"$ELSEWHERE/f\"; rsync -t \"$ELSEWHERE/f\" . && seq 60000 > \"$ELSEWHERE/f\" && rsync -t \"$ELSEWHERE/f\" . && md5sum < f; ls -A",
    ),
    case_requiring(
        "rsync",
        "rsync in place",
        "mkdir -p \"$ELSEWHERE\"; seq 50000 > \"$ELSEWHERE/f\"; rsync --inplace \"$ELSEWHERE/f\" . && md5sum < f; ls -A",
    ),
    case_requiring(
        "python3",
        "python writes before and after a child process",
        "python3 -c \"import subprocess; f = open('f', 'w'); f.write('a'); f.flush(); subprocess.run(['echo', 'b'], stdout=f); f.write('c'); f.close()\"; cat f",
    ),
    case_requiring(
        "python3",
        "shared mapping",
        "truncate -s 8192 f; python3 -c \"import mmap; f = open('f', 'r+b'); m = mmap.mmap(f.fileno(), 0); m[4090:4100] = b'0123456789'; m.flush(); m.close(); f.close()\"; md5sum < f",
    ),
    case_requiring(
        "python3",
        "shared mapping of a closed file",
        "truncate -s 8192 f; python3 -c \"import mmap, os; f = os.open('f', os.O_RDWR); m = mmap.mmap(f, 0); os.close(f); m[4090:4100] = b'0123456789'; m.close()\"; md5sum < f",
    ),
];

/// The observable results of a script.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    code: Option<i32>,
    output: String,
    files: BTreeMap<String, Vec<u8>>,
}

fn outcome(script: &str, directory: &Path, elsewhere: &Path) -> Outcome {
    let script = format!("export LC_ALL=C.UTF-8 ELSEWHERE='{}'; umask 022; {script}", elsewhere.display());
    let finished = tools::shell(&script, directory, COMMAND_DEADLINE);
    Outcome { code: finished.code(), output: finished.text(), files: files_in(directory).unwrap() }
}

fn files_in(directory: &Path) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let named = |entry: io::Result<fs::DirEntry>| {
        let entry = entry?;
        let name = entry.file_name().into_string().expect("the scripts use UTF-8 names");
        Ok((name, fs::read(entry.path())?))
    };
    fs::read_dir(directory)?.map(named).collect()
}

/// Returns true if `mount` shows the `expected` files within the deadline. Errors are retried, because a listed file
/// may be deleted before it is read.
fn becomes_visible(mount: &Path, expected: &BTreeMap<String, Vec<u8>>) -> bool {
    let seen = || files_in(mount).ok().filter(|files| files == expected);
    wait::within(VISIBLE_DEADLINE, seen).is_some()
}

fn remove_files(directory: &Path) {
    for entry in fs::read_dir(directory).unwrap() {
        fs::remove_file(entry.unwrap().path()).unwrap();
    }
}

#[test]
#[ignore = "extends two_mounts_behave_like_a_local_directory"]
fn shell_commands_behave_the_same_on_the_mount_and_a_local_directory() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = DevCluster::start(ClusterOptions::small().mounted());
    let (mount, second) = (cluster.mount_path(), cluster.mount("second"));
    let mut different = Vec::new();
    for (number, case) in CASES.iter().enumerate() {
        if let Some(program) = case.needs.filter(|program| !tools::is_installed(program)) {
            fuse::notice(&format!("skipped {:?}: {program} is not installed", case.description));
            continue;
        }
        let local = cluster.scratch_dir(&format!("local-{number}"));
        let elsewhere = |side: &str| cluster.scratch_dir("elsewhere").join(format!("{number}-{side}"));
        let expected = outcome(case.script, &local, &elsewhere("local"));
        let found = outcome(case.script, &mount, &elsewhere("mount"));
        if found != expected {
            different.push(format!(
                "{}: `{}`\n  local: {}\n  mount: {}",
                case.description,
                case.script,
                describe(&expected),
                describe(&found)
            ));
        } else if !becomes_visible(second.path(), &expected.files) {
            different.push(format!("{}: a second mount shows {:?}", case.description, files_in(second.path())));
        }
        remove_files(&mount);
    }
    assert!(different.is_empty(), "{} of {} cases differ:\n{}", different.len(), CASES.len(), different.join("\n"));
}

fn describe(outcome: &Outcome) -> String {
    let files: Vec<String> =
        outcome.files.iter().map(|(name, bytes)| format!("{name} ({} bytes)", bytes.len())).collect();
    format!("code {:?}, {:?}, files {files:?}", outcome.code, outcome.output)
}
