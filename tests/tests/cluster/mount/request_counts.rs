//! Counts the requests that system calls cause, from the metrics of the daemons.

use cairn_tests::TwoMounts;

const COUNTERS: &str = r#"
import collections, http.client, re, socket

def served(addresses):
    """The requests that these daemons have served, by RPC method or by FUSE operation."""
    counts = collections.Counter()
    pattern = r'^cairn_(?:mount_)?request_duration_seconds_count.*(?:method|operation)="(\w+)".* (\d+)$'
    for address in addresses:
        with contextlib.closing(http.client.HTTPConnection(address)) as connection:
            connection.request("GET", "/metrics")
            for name, count in re.findall(pattern, connection.getresponse().read().decode(), re.M):
                counts[name] += int(count)
    return counts

@contextlib.contextmanager
def counted(addresses):
    """Yields a counter that has the requests of the block once that has ended. It includes periodic requests."""
    before, counts = served(addresses), collections.Counter()
    yield counts
    counts.update(served(addresses) - before)

@contextlib.contextmanager
def mounted_with_metrics(*options):
    """Mounts the cluster once more. Yields the path, and the mount's addresses for `counted`."""
    # The socket reserves the port, which the mount can still bind.
    with socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{reserved.getsockname()[1]}"
        with mounted("-o", f"http={address}", *options) as path:
            yield path, [address]
"#;

/// Runs a script like [`TwoMounts::run`], with [`COUNTERS`] and the addresses `masters` and `nodes` in scope.
pub(crate) fn run_counting(mounts: &TwoMounts, script: &str) {
    let daemons = mounts.cluster().daemons();
    let [masters, nodes] = ["master-", "node-"].map(|kind| {
        daemons.iter().filter(|daemon| daemon.name.starts_with(kind)).map(|daemon| &daemon.http).collect::<Vec<_>>()
    });
    mounts.run(&format!("masters, nodes = {masters:?}, {nodes:?}\n{COUNTERS}{script}"));
}

const LOOKUPS: &str = r#"
import ctypes

with tempfile.TemporaryDirectory() as source:
    tree = [f"tree/d{number // 2}/s{number % 2}/f" for number in range(12)]
    wide = [f"wide/{number:0250}" for number in range(20)]
    for name in tree + wide + ["cold", "examined"]:
        os.makedirs(os.path.dirname(f"{source}/{name}"), exist_ok=True)
        write(f"{source}/{name}", b"data")
    run("put", "-r", source, "p/")

def expect(action, **expected):
    # Only lookups in quick succession earn a lease.
    time.sleep(0.5)
    with counted(masters) as counts:
        action()
    counts = {name: counts[name] for name in ("FindName", "LookUp", "List", "ListDirectory") if counts[name]}
    assert counts == expected, (counts, expected)

def walk(top, expected):
    found = [f"{directory}/{name}" for directory, _, names in os.walk(top) for name in names]
    assert found == [f"{path}/{name}" for name in expected] and all(os.stat(name).st_size == 4 for name in found)

def list_and_stat():
    # The kernel requests attributes only with the first buffer of a listing.
    directory = os.open(f"{path}/wide", os.O_RDONLY)
    while ctypes.CDLL(None).getdents64(directory, ctypes.create_string_buffer(4096), ctypes.c_size_t(4096)) > 0:
        pass
    os.close(directory)
    assert all(os.stat(f"{path}/{name}").st_size == 4 for name in wide)

def count_requests():
    expect(lambda: read(f"{path}/cold"), FindName=1)
    expect(lambda: os.stat(f"{path}/cold"))
    expect(lambda: read(f"{path}/cold"), LookUp=1)
    # Without a lease, an open uses no blob of an earlier system call, and no name counts as missing.
    expect(lambda: (os.stat(f"{path}/examined"), read(f"{path}/examined")), FindName=1, LookUp=1)
    expect(lambda: [os.path.exists(f"{path}/missing") for _ in range(2)], FindName=2)
    with counted(fuse) as calls:
        expect(lambda: walk(f"{path}/tree", tree), FindName=1, ListDirectory=3, List=2)
    assert calls["readdir"] + calls["readdirplus"] <= 2 * 19, calls
    expect(list_and_stat, FindName=1, ListDirectory=1)

# On an overloaded machine, a late open or a late watch costs further requests.
for attempts_left in reversed(range(10)):
    with mounted_with_metrics("-o", "directories", "--prefix", "p/") as (path, fuse):
        try:
            count_requests()
            break
        except AssertionError:
            if not attempts_left:
                raise

with mounted("-o", "directories", "--prefix", "p/") as path:
    listed = lambda name: os.listdir(f"{path}/tree/{name}")
    listed(""), listed("d0")
    # This fetches the other directories ahead.
    listed("d1")
    write(f"{path}/tree/d2/own", b"data")
    assert listed("d2") == ["own", "s0", "s1"]
    with open(f"{path}/cold") as locked:
        put("p/tree/d3/new/other", b"data")
        # A lock waits for the watch.
        fcntl.flock(locked, fcntl.LOCK_EX)
        assert listed("d3") == ["new", "s0", "s1"]
"#;

#[test]
fn s49_cold_opens_and_walks_need_few_requests_and_show_changes() {
    let Some(mounts) = TwoMounts::start() else { return };
    run_counting(&mounts, LOOKUPS);
}
