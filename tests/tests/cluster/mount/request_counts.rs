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
pub(super) fn run_counting(mounts: &TwoMounts, script: &str) {
    let daemons = mounts.cluster().daemons();
    let [masters, nodes] = ["master-", "node-"].map(|kind| {
        daemons.iter().filter(|daemon| daemon.name.starts_with(kind)).map(|daemon| &daemon.http).collect::<Vec<_>>()
    });
    mounts.run(&format!("masters, nodes = {masters:?}, {nodes:?}\n{COUNTERS}{script}"));
}
