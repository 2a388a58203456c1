"""Usage: leases.py METRICS FILE | leases.py --hand-over

Reads a file until a lease covers that, or elects another master. Needs the variables that `prelude.sh` names.
"""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

# A tree is leased after a second without changes.
WAIT_S = 2.5
DEADLINE_S = 120


def leased_lookups(address: str) -> int:
    with closing(HTTPConnection(address)) as connection:
        connection.request("GET", "/metrics")
        found = re.search(rb"^cairn_mount_leased_lookups_total (\d+)$", connection.getresponse().read(), re.M)
        return int(found[1]) if found else 0


def is_leased(path: Path, address: str) -> bool:
    before = leased_lookups(address)
    # Only lookups in quick succession earn a lease, and a busy machine separates the probes.
    for _ in range(8):
        with suppress(FileNotFoundError):
            path.open("rb").close()
    return leased_lookups(address) > before


def caches_under_lease(file: Path, address: str) -> bool:
    """Reads a file, and probes a missing name beside it, because a lease serves no open of a sparse file."""
    with suppress(FileNotFoundError):
        file.read_bytes()
    return is_leased(file.with_name("missing"), address)


def within(limit_s: float, holds: Callable[[], bool]) -> bool:
    deadline = time.monotonic() + limit_s
    while not holds():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.05)
    return True


def hand_over() -> None:
    """Transfers the leadership, which elects another master much sooner than a crash."""

    def master(*arguments: str) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run([os.environ["CAIRN"], "master", *arguments], stdout=subprocess.PIPE)

    def transfer() -> bool:
        leader = master("leader", "--json")
        if leader.returncode:
            return False
        is_first = json.loads(leader.stdout)["address"] == os.environ["CAIRN_MASTERS"].split(",")[0]
        return master("transfer-leader", "2" if is_first else "1").returncode == 0

    assert within(DEADLINE_S, transfer), "no other master is elected"


def insist(has_lease: Callable[[], bool]) -> None:
    """Waits for a lease. A mount that has been slow to release one gets none for a minute, or until an election."""
    deadline, wait_s = time.monotonic() + DEADLINE_S, WAIT_S
    while not within(wait_s, has_lease):
        assert time.monotonic() < deadline, "inconclusive: a mount gets no lease"
        hand_over()
        wait_s *= 2


def take_leases(mounts: Sequence[Path], must_succeed: bool) -> None:
    """Looks up a missing name until each mount has a lease on all of its keys."""
    paths, addresses = [mount / "missing" for mount in mounts], [os.environ["METRICS_A"], os.environ["METRICS_B"]]

    def have_leases() -> bool:
        return sum(map(is_leased, paths, addresses)) == len(mounts)

    if must_succeed:
        insist(have_leases)
    else:
        within(WAIT_S, have_leases)


if __name__ == "__main__":
    if sys.argv[1] == "--hand-over":
        hand_over()
    else:
        insist(lambda: caches_under_lease(Path(sys.argv[2]), sys.argv[1]))
