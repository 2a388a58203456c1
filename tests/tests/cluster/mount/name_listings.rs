//! Goal: a plain listing fetches only names, and programs that use attributes still get them by pages.

use cairn_tests::TwoMounts;
use cairn_tests::numbered_keys::for_each;

use super::request_counts::run_counting;

const HELPERS: &str = r#"
import random, stat

def requests(action) -> int:
    """Returns the number of lookups and listings that `action` causes."""
    with counted(masters) as counts:
        action()
    return sum(counts[name] for name in ("FindName", "LookUp", "List", "ListDirectory"))

def expect(limit: float, measure, *options: str) -> None:
    """Repeats a measurement on new mounts until it holds, because an overloaded machine causes further requests."""
    seen = []
    while not (seen and seen[-1] <= limit):
        assert len(seen) < 5, (measure.__name__, options, seen, limit)
        with mounted(*options) as path:
            seen.append(measure(path))
    print(measure.__name__, options, seen)
"#;

const COUNTS: &str = r#"
relayed = []

def relay(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            relayed.append(len(data))
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)

def accept(listener: socket.socket, master: str) -> None:
    host, port = master.rsplit(":", 1)
    while True:
        ends = listener.accept()[0], socket.create_connection((host, int(port)))
        for source, target in ends, reversed(ends):
            source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=relay, args=(source, target), daemon=True).start()

listener = socket.create_server(("127.0.0.1", 0))
threading.Thread(target=accept, args=(listener, os.environ["CAIRN_MASTERS"]), daemon=True).start()
os.environ["CAIRN_MASTERS"] = f"127.0.0.1:{listener.getsockname()[1]}"

def bytes_per_name(command: str, prefix: str = "") -> float:
    relayed.clear()
    assert shell(f"LC_ALL=C {command}").decode().split() == [prefix + name for name in names]
    assert sum(relayed) > 8 * len(names), "inconclusive: the listing has bypassed the relay"
    return sum(relayed) / len(names)

names = [json.loads(line)["key"].removeprefix("top/d/") for line in run("ls", "--json").splitlines()]
assert len(names) == 20_000 and {len(name) for name in names} == {12}
for command in "ls", "ls -d top/d/":
    cost = bytes_per_name(f"{cairn} {command}", "top/d/")
    print(command, cost)
    assert cost <= 40, (command, cost)

# With attributes, a listing takes 20 pages. A tree also looks up the directory, and the last name of each page.
# Under a lease, those lookups fetch up to two further pages.
for options, below, with_attributes in (["top/d/"], "", 20), (["top/", "-o", "directories"], "/d", 42):
    def plain(path: str) -> float:
        return bytes_per_name(f"ls {path}{below}")

    def lines(command: str, count: int) -> None:
        assert len(shell(command).splitlines()) == count

    def long(path: str) -> int:
        return requests(lambda: lines(f"ls -l {path}{below}", len(names) + 1))

    def disk_usage(path: str) -> int:
        return requests(lambda: lines(f"du -a {path}{below}", len(names) + 1))

    def shuffled(path: str) -> int:
        def list_and_stat() -> None:
            listed = os.listdir(path + below)
            random.Random(1).shuffle(listed)
            assert sum(os.lstat(f"{path}{below}/{name}").st_size == 0 for name in listed) == len(names)
        return requests(list_and_stat)

    expect(40, plain, "--prefix", *options)
    expect(with_attributes + 2, long, "--prefix", *options)
    for measure in disk_usage, shuffled:
        expect(with_attributes + 10, measure, "--prefix", *options)
"#;

#[test]
fn s33_ls_fetches_only_names_and_stat_fetches_pages() {
    let Some(mounts) = TwoMounts::start() else { return };
    let created = for_each(&mounts.cluster().addresses(), 0..20_000, |client, number| async move {
        // Scattered names share few bytes with their neighbors.
        let name = u64::from(number).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 16;
        client.blobs().put(&format!("top/d/{name:012x}"), "").await.map(drop)
    });
    created.unwrap();
    run_counting(&mounts, &format!("{HELPERS}{COUNTS}"));
}

/// The first 64 names that `ls` lists always have attributes, so all other kinds of entries sort after 100 files.
const KINDS: &str = r#"
TREE = ("-o", "directories")
write("/proc/self/comm", b"ls")
with mounted(*TREE) as path:
    os.mkdir(f"{path}/d")
    for number in range(100):
        write(f"{path}/d/a{number:02}", b"x" * number)
    for number in range(30):
        os.mkdir(f"{path}/d/marked{number:02}", 0o750)
    os.symlink("a00", f"{path}/d/link")
    os.mkfifo(f"{path}/d/pipe")
    # An overwritten file keeps its number.
    write(f"{path}/d/a99", b"again")
for key in "implied/f", "vanishing/f", "shadow", "shadow/f":
    put(f"d/{key}", b"data")
shown = [f"a{number:02}" for number in range(100)] + ["implied", "link"]
shown += [f"marked{number:02}" for number in range(30)] + ["pipe", "shadow%file", "shadow", "vanishing"]

for arguments in ["ls"], ["ls", "d/[l-s]*"], ["ls", "-d", "d/"], ["ls", "-d", "d/m*"], ["ls", "-d", "d/marked00/"]:
    assert run(*arguments).split() == [json.loads(line)["key"] for line in run(*arguments, "--json").splitlines()]

def stat_all(path: str) -> int:
    listed = [(entry.name, entry.inode(), entry.is_dir(follow_symlinks=False), entry.is_symlink(),
               entry.is_file(follow_symlinks=False)) for entry in os.scandir(f"{path}/d")]
    assert [name for name, *_ in listed] == shown
    def compare() -> None:
        for name, *entry in reversed(listed):
            found = os.lstat(f"{path}/d/{name}")
            kinds = [is_kind(found.st_mode) for is_kind in (stat.S_ISDIR, stat.S_ISLNK, stat.S_ISREG)]
            assert entry == [found.st_ino, *kinds], (name, entry, found)
    return requests(compare)

expect(8, stat_all, *TREE)

def repeated(path: str) -> int:
    assert os.listdir(f"{path}/d") == os.listdir(f"{path}/d") == shown
    return requests(lambda: os.listdir(f"{path}/d"))

expect(0, repeated, *TREE)

# These programs get the attributes with the listing.
for command in "ls -l", "du -a", "find", "rsync -r --list-only":
    with mounted_with_metrics(*TREE) as (path, fuse):
        shell(f"{command} {path}/d/" + " -size +0" * (command == "find"))
        calls = served(fuse)
        assert calls["readdirplus"] > 0 and calls["lookup"] < 30, (command, calls)

# So does another program that reads all names first, unless the directory has been listed before.
for earlier, holds in ("true", lambda lookups: lookups < 30), ("ls", lambda lookups: lookups > 64):
    with mounted_with_metrics(*TREE) as (path, fuse):
        shell(f"{earlier} {path}/d")
        script = "import os\nfor name in os.listdir(): os.lstat(name)"
        subprocess.run([sys.executable, "-S", "-c", script], cwd=f"{path}/d", check=True)
        assert holds(served(fuse)["lookup"]), (earlier, served(fuse))

with mounted(*TREE) as path, mounted(*TREE) as other, open(f"{path}/d/a00") as locked:
    with open(f"{path}/d/open", "wb", buffering=0) as written:
        written.write(b"12345")
        assert os.listdir(f"{path}/d") == shown[:-4] + ["open"] + shown[-4:]
        # These lookups fetch the attributes of all other names.
        assert [os.stat(f"{path}/d/{name}").st_size for name in ("a70", "a71", "open")] == [70, 71, 5]
    put("d/a80", b"new")
    put("d/a81/f", b"data")
    run("rm", "d/a82", "d/vanishing/f")
    os.chmod(f"{other}/d/marked01", 0o700)
    os.rmdir(f"{other}/d/marked02")
    os.rename(f"{other}/d/marked03", f"{other}/d/moved")
    # A lock waits for the watch.
    fcntl.flock(locked, fcntl.LOCK_EX)
    assert os.stat(f"{path}/d/a80").st_size == 3 and os.path.isdir(f"{path}/d/a81")
    assert [stat.S_IMODE(os.stat(f"{path}/d/marked0{number}").st_mode) for number in (0, 1)] == [0o750, 0o700]
    for name in "a82", "vanishing", "marked02", "marked03":
        fails_with(errno.ENOENT, os.stat, f"{path}/d/{name}")
"#;

#[test]
fn s33_s50_names_have_their_types_and_later_attributes_are_current() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, &format!("{HELPERS}{KINDS}"));
}
