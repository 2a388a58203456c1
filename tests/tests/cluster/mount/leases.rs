//! Goal: a mount repeats no lookup while nobody else changes a tree, and its opens still see every acknowledged change.

use cairn_tests::{ClusterOptions, TwoMounts};

use super::request_counts::run_counting;

const HELPERS: &str = r#"
TREE = ("-o", "directories")

def lookups(action) -> int:
    with counted(masters) as counts:
        action()
    return sum(counts[name] for name in ("FindName", "LookUp", "List", "ListDirectory"))

def contents(path: str) -> bytes | None:
    with contextlib.suppress(FileNotFoundError):
        return read(path)

def leased_lookups(metrics: list[str]) -> int:
    with contextlib.closing(http.client.HTTPConnection(metrics[0])) as connection:
        connection.request("GET", "/metrics")
        found = re.search(rb"^cairn_mount_leased_lookups_total (\d+)$", connection.getresponse().read(), re.M)
        return int(found[1]) if found else 0

def lease(metrics: list[str], *paths: str) -> None:
    """Opens the paths until a lease serves them. A mount that was slow to release gets none for a minute."""
    deadline = time.monotonic() + 120
    while True:
        before = leased_lookups(metrics)
        for path in paths:
            contents(path)
        if leased_lookups(metrics) >= before + len(paths):
            return
        assert time.monotonic() < deadline, "the mount gets no lease"
        time.sleep(0.05)

def upload(files: dict[str, bytes], prefix: str) -> None:
    with tempfile.TemporaryDirectory() as source:
        for name, data in files.items():
            os.makedirs(os.path.dirname(f"{source}/{name}"), exist_ok=True)
            write(f"{source}/{name}", data)
        run("put", "-r", source, f"s3://{prefix}")
"#;

const COUNTS: &str = r#"
import itertools, sqlite3

def expect(limit: int, measure) -> None:
    """Repeats a measurement until it holds, because a lease expires on an overloaded machine."""
    seen = []
    until(lambda: seen.append(measure()) or seen[-1] <= limit or print(measure.__name__, seen))

files = {f"d{number // 25}/f{number % 25}": os.urandom(100 if number % 10 else 20_000) for number in range(200)}
upload(files, "tree/")
numbers = itertools.count()

for options, below in (TREE, "tree/d0/"), (("--prefix", "tree/d0/"), ""):
    with mounted(*options) as path:
        def reread() -> int:
            return lookups(lambda: [read(f"{path}/{below}f{number % 25}") for number in range(100)])
        def missing() -> int:
            return lookups(lambda: [contents(f"{path}/{below}missing{number % 25}") for number in range(100)])
        def create() -> int:
            return lookups(lambda: [write(f"{path}/{below}new{next(numbers)}", b"data") for _ in range(30)])
        for measure, limit in (reread, 10), (missing, 10), (create, 3):
            expect(limit, measure)

def cold_stat() -> int:
    with mounted(*TREE) as path:
        sizes = {}
        count = lookups(lambda: sizes.update((name, os.stat(f"{path}/tree/{name}").st_size) for name in files))
        assert sizes == {name: len(data) for name, data in files.items()}
        return count
expect(len(files) // 4, cold_stat)

with mounted(*TREE) as path, contextlib.closing(sqlite3.connect(f"{path}/db", isolation_level=None)) as database:
    database.execute("create table t as select 1 as n")
    def missing_journals() -> int:
        with counted(masters) as counts:
            for _ in range(5):
                database.execute("update t set n = n + 1")
        return counts["FindName"]
    expect(0, missing_journals)
"#;

#[test]
fn s121_repeated_opens_missing_names_and_cold_stats_need_few_requests() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, &format!("{HELPERS}{COUNTS}"));
}

const CHANGES: &str = r#"
def command(*arguments: str):
    return lambda: run(*arguments)

def replace(mount: str) -> None:
    write(f"{mount}/d/draft", b"renamed")
    os.rename(f"{mount}/d/draft", f"{mount}/d/f")

def make_directory(mount: str) -> None:
    os.mkdir(f"{mount}/d/sub")
    write(f"{mount}/d/sub/f", b"below")

upload({"d/f": b"first", "other/f": b"other"}, "")
with mounted_with_metrics(*TREE) as (holder, metrics), mounted(*TREE) as writer:
    names = ["d/f", "d/new", "d/sub/f", "moved/f"]
    for number, change in enumerate([
        lambda: write(f"{writer}/d/f", os.urandom(20_000)),
        lambda: write(f"{writer}/d/f", b"more", "ab"),
        command("recode", "s3://d/f", "--layout", "1+1"),
        lambda: put("d/new", b"new"),
        lambda: replace(writer),
        lambda: make_directory(writer),
        lambda: os.rename(f"{writer}/other", f"{writer}/moved"),
        command("rm", "s3://d/new"),
        command("undelete", "s3://d/new", "--yes"),
        command("rm", "--purge", "--yes", "s3://d/new"),
        lambda: write(f"{holder}/d/f", b"own"),
        lambda: write(f"{holder}/d/new", b"own"),
        lambda: replace(holder),
        lambda: os.unlink(f"{holder}/d/new"),
        lambda: os.rename(f"{holder}/moved", f"{holder}/other"),
    ]):
        lease(metrics, *(f"{holder}/{name}" for name in names))
        change()
        assert [contents(f"{holder}/{name}") for name in names] == list(map(stored, names)), number
"#;

#[test]
fn s121_open_under_a_lease_sees_each_kind_of_change() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, &format!("{HELPERS}{CHANGES}"));
}

const FAULTS: &str = r#"
def relay(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 16):
            link.wait()
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)

def accept(listener: socket.socket, master: str) -> None:
    host, port = master.rsplit(":", 1)
    while True:
        ends = listener.accept()[0], socket.create_connection((host, int(port)))
        for source, target in ends, reversed(ends):
            source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=relay, args=(source, target), daemon=True).start()

def process_of(path: str) -> int:
    children = read(f"/proc/self/task/{os.getpid()}/children").split()
    return next(int(pid) for pid in children if path.encode() in read(f"/proc/{int(pid)}/cmdline"))

def change_while_silent(options: tuple[str, ...], silence, resume) -> None:
    """The holder opens the file immediately after the change, before it can have received the recall."""
    put("f", b"old")
    with mounted_with_metrics(*options) as (holder, metrics):
        lease(metrics, f"{holder}/f", f"{holder}/new")
        silence(holder)
        try:
            write(f"{there}/f", b"new")
            write(f"{there}/new", b"new")
        finally:
            resume(holder)
        assert read(f"{holder}/f") == read(f"{holder}/new") == b"new"
    run("rm", "s3://new")

def sender(number: int):
    return lambda path: os.kill(process_of(path), number)

change_while_silent((), sender(signal.SIGSTOP), sender(signal.SIGCONT))

link, listener = threading.Event(), socket.create_server(("127.0.0.1", 0))
link.set()
threading.Thread(target=accept, args=(listener, os.environ["CAIRN_MASTERS"]), daemon=True).start()
through_relay = ("--masters", f"127.0.0.1:{listener.getsockname()[1]}")
change_while_silent(through_relay, lambda _: link.clear(), lambda _: threading.Timer(0.3, link.set).start())
"#;

#[test]
fn s121_paused_or_disconnected_holder_blocks_no_writer_and_reads_nothing_stale() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, &format!("{HELPERS}{FAULTS}"));
}

const ELECTIONS: &str = r#"
put("f", b"0")
with mounted_with_metrics() as (holder, metrics):
    for data in b"1", b"2":
        elected = json.loads(run("master", "leader", "--json"))["address"]
        successor = next(str(number) for number, address in enumerate(addresses, 1) if address != elected)
        lease(metrics, f"{holder}/f")
        handover = subprocess.Popen([cairn, "master", "transfer-leader", successor], stdout=subprocess.DEVNULL)
        # The holder renews its lease until the last moment.
        while handover.poll() is None:
            read(f"{holder}/f")
            time.sleep(0.01)
        assert handover.returncode == 0
        write(f"{there}/f", data)
        assert read(f"{holder}/f") == data
    lease(metrics, f"{holder}/f")
"#;

#[test]
fn s121_leases_end_with_an_election_and_begin_again() {
    let Some(mounts) = TwoMounts::start_with(ClusterOptions::small().masters(3)) else { return };
    let addresses = mounts.cluster().addresses();
    run_counting(&mounts, &format!("addresses = {addresses:?}{HELPERS}{ELECTIONS}"));
}
