"""Makes mounts take leases. MOUNT_METRICS has the address of each mount's metrics."""

import os
import re
import time
from collections.abc import Sequence
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

# A mount that has been slow to release a lease gets none for a minute, so only the first wait outlasts that.
FIRST_WAIT_S, LATER_WAIT_S = 90, 2


def leased_lookups(address: str) -> int:
    with closing(HTTPConnection(address)) as connection:
        connection.request("GET", "/metrics")
        found = re.search(rb"^cairn_mount_leased_lookups_total (\d+)$", connection.getresponse().read(), re.M)
        return int(found[1]) if found else 0


def is_leased(mount: Path, address: str) -> bool:
    before = leased_lookups(address)
    assert not (mount / "missing").exists()
    return leased_lookups(address) > before


def take_leases(mounts: Sequence[Path], must_succeed: bool) -> None:
    """Looks up a missing name until each mount has a lease on all of its keys."""
    addresses = os.environ["MOUNT_METRICS"].split()
    deadline = time.monotonic() + (FIRST_WAIT_S if must_succeed else LATER_WAIT_S)
    while sum(map(is_leased, mounts, addresses)) < len(mounts):
        if time.monotonic() > deadline:
            assert not must_succeed, "inconclusive: a mount gets no lease"
            return
        time.sleep(0.05)
