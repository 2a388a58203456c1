//! Goal: programs that read the files of a directory in order wait less often, and get the same contents.

use cairn_tests::TwoMounts;

use super::request_counts::run_counting;

const FILES: &str = r#"
import random

def create(prefix: str, count: int, size: int = 20_000) -> dict[str, bytes]:
    """Creates files that are too large to be inline, in random order. Returns their contents in name order."""
    files = {f"{number:03}": os.urandom(size) for number in range(count)}
    with mounted("--prefix", prefix) as path:
        for name in random.Random(prefix).sample(list(files), count):
            write(f"{path}/{name}", files[name])
    return files

def expect(measure, holds) -> None:
    """Repeats a measurement until it holds, because timeouts on an overloaded machine cause further requests."""
    seen = []
    while not (seen and holds(seen[-1])):
        assert len(seen) < 5, seen
        seen.append(measure())

def lookups(counts) -> int:
    return counts["LookUp"] + counts["FindName"]
"#;

/// The client and the servers take turns, so the count does not depend on their speed.
const ROUND_TRIPS: &str = r#"
def switches(pid: int, busy_states: bytes) -> list[bytes] | None:
    """Returns the context switches of each thread, or None if one is busy."""
    try:
        threads = [read(f"/proc/{pid}/task/{thread}/status") for thread in os.listdir(f"/proc/{pid}/task")]
    except (FileNotFoundError, ProcessLookupError):
        return None
    if any(status.partition(b"State:\t")[2][0] in busy_states for status in threads):
        return None
    return [status.partition(b"voluntary_ctxt_switches")[2] for status in threads]

def wait_until_idle(daemons: list[int], programs: list[int] = []) -> None:
    deadline, earlier = time.monotonic() + 60, None
    while time.monotonic() < deadline:
        # A program that waits for a page is in the state D.
        now = [switches(pid, b"RD") for pid in daemons] + [switches(pid, b"R") for pid in programs]
        if None in now:
            time.sleep(0.001)
        elif now == earlier:
            return
        earlier = now
    raise AssertionError("the processes never became idle")

def send(pids: list[int], number: int) -> None:
    for pid in pids:
        os.kill(pid, number)

def take_turn(daemons: list[int], programs: list[int] = []) -> None:
    send(daemons, signal.SIGCONT)
    wait_until_idle(daemons, programs)
    send(daemons, signal.SIGSTOP)
    wait_until_idle(daemons)

def round_trips(command: str, *options: str) -> int:
    """Runs a command in a new mount. Returns the number of times that it had to wait for the servers."""
    path, trips = tempfile.mkdtemp(dir=os.path.dirname(here)), 0
    with subprocess.Popen([cairn, "mount", path, *options], stdout=subprocess.PIPE) as mount:
        try:
            assert mount.stdout.readline(), "the mount failed"
            take_turn(servers)
            program = subprocess.Popen(["sh", "-c", f"cd {path} && exec {command}"])
            take_turn([mount.pid], [program.pid])
            while program.poll() is None:
                trips += 1
                assert trips < 1000, "the program makes no progress"
                take_turn(servers)
                take_turn([mount.pid], [program.pid])
        finally:
            send([mount.pid, *servers], signal.SIGCONT)
            mount.terminate()
    assert program.returncode == 0
    return trips

def cat(names: list[str] | None, option: str) -> float:
    with tempfile.NamedTemporaryFile() as output:
        trips = round_trips(f"cat {' '.join(names or ['*'])} >{output.name}", "--prefix", "flat/", "-o", option)
        assert output.read() == b"".join(flat[name] for name in names or flat)
    return trips / len(names or flat)

def copy(option: str) -> float:
    with tempfile.TemporaryDirectory() as target:
        trips = round_trips(f"cp -r tree {target}", "-o", f"directories,{option}")
        for prefix, files in tree.items():
            assert {name: read(f"{target}/{prefix}{name}") for name in os.listdir(f"{target}/{prefix}")} == files
    return trips / sum(map(len, tree.values()))

flat, tree = create("flat/", 100), {prefix: create(prefix, 60) for prefix in ("tree/a/", "tree/b/")}
# Without a listing nothing is prefetched, so both the lookup and the data must be counted.
assert cat(list(flat)[:10], "cto") >= 2
for option, limit in ("cto", 1.2), ("nocto", 0.5):
    for name, measure in ("cat", lambda: cat(None, option)), ("cp", lambda: copy(option)):
        expect(measure, lambda trips: print(option, name, trips) or trips <= limit)
"#;

#[test]
fn s110_s111_cat_and_cp_wait_for_few_round_trips() {
    let Some(mounts) = TwoMounts::start() else { return };
    let servers = ["master-1", "node-1", "node-2", "node-3"].map(|name| mounts.cluster().process(name).id());
    run_counting(&mounts, &format!("servers = {servers:?}{FILES}{ROUND_TRIPS}"));
}

const TRAFFIC: &str = r#"
files = create("p/d/", 100)

def traffic(action, *options: str) -> tuple[int, int]:
    """Returns the requests to the masters and to the nodes, in a new mount that has listed the directory."""
    with mounted("--prefix", "p/", "-o", "directories", *options) as path:
        names = os.listdir(f"{path}/d")
        with counted(masters + nodes) as counts:
            action([f"{path}/d/{name}" for name in names])
    return lookups(counts), counts["GetChunk"]

def read_all(paths: list[str]) -> None:
    assert all(read(path) == files[os.path.basename(path)] for path in paths)

def read_half_at_random(paths: list[str]) -> None:
    read_all(random.Random(1).sample(paths, 50))

def only_open(paths: list[str]) -> None:
    for path in paths:
        os.close(os.open(path, os.O_RDONLY))

# Without prefetching, each file needs one request of each kind.
for option in "cto", "nocto":
    expect(lambda: traffic(read_half_at_random, "-o", option), lambda counts: max(counts) <= 55)
expect(lambda: traffic(only_open), lambda counts: counts == (100, 0))
# One request looks up many files, and no cell is fetched twice, even without a cache.
expect(lambda: traffic(read_all, "-o", "cache_size=0"), lambda counts: counts[0] <= 120 and counts[1] == 100)
# The second pass needs neither the masters nor the nodes.
expect(lambda: traffic(lambda paths: read_all(2 * paths[:50]), "-o", "nocto"), lambda counts: counts[0] <= 20)
"#;

#[test]
fn s110_random_order_and_unread_files_cost_little_traffic() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, &format!("{FILES}{TRAFFIC}"));
}

const CHANGES: &str = r#"
def overwrite(size: int):
    return lambda path: write(path, os.urandom(size))

def replace(path: str) -> None:
    write(f"{path}~", os.urandom(20_000))
    os.rename(f"{path}~", path)

def contents(path: str) -> bytes | None:
    with contextlib.suppress(FileNotFoundError):
        return read(path)

changes = [overwrite(20_000), overwrite(90_000), overwrite(5000), overwrite(10), replace, os.unlink, overwrite(0)]
changes.append(lambda path: write(path, b"more", "ab"))

def read_changed_files(option: str, is_own: bool = False, after_change=lambda path: None) -> int:
    """Changes each file just before its open. Returns how many files were fetched ahead of the first change."""
    prefix = f"{os.urandom(4).hex()}/"
    names = list(create(prefix, 6 + 2 * len(changes)))
    with mounted("--prefix", prefix) as other, mounted("--prefix", prefix, "-o", option) as path:
        assert os.listdir(path) == names
        with counted(nodes) as counts:
            for name in names[:6]:
                read(f"{path}/{name}")
        for name, change in zip(names[6:], 2 * changes):
            change(f"{path if is_own else other}/{name}")
            after_change(path)
            assert contents(f"{path}/{name}") == stored(prefix + name), (option, name)
    return counts["GetChunk"] - 6
"#;

#[test]
fn s110_prefetched_open_sees_every_earlier_close() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"expect(lambda: read_changed_files("cto"), lambda ahead: ahead >= 4)"#;
    run_counting(&mounts, &format!("{FILES}{CHANGES}{script}"));
}

const NOCTO: &str = r#"
def lock(path: str) -> None:
    with open(f"{path}/000") as file:
        fcntl.flock(file, fcntl.LOCK_SH)

expect(lambda: read_changed_files("nocto", is_own=True), lambda ahead: ahead >= 4)
expect(lambda: read_changed_files("nocto", after_change=lock), lambda ahead: ahead >= 4)
with mounted("-o", "nocto") as path:
    for data in b"first", b"other", b"last":
        write(f"{there}/file", data)
        until(lambda: contents(f"{path}/file") == data)
"#;

#[test]
fn s111_nocto_sees_own_changes_those_before_a_lock_and_reported_ones() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, &format!("{FILES}{CHANGES}{NOCTO}"));
}
