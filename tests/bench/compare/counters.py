"""The kernel's byte counters of a network namespace, of processes and of a block device."""

import contextlib
import enum
import os
import sys
import time
from collections.abc import Iterable
from pathlib import Path

from machine import in_namespace

# A device's `stat` file counts in these units, whatever the size of its sectors.
SECTOR_BYTES = 512
READ_SECTORS_FIELD, WRITTEN_SECTORS_FIELD = 2, 6
# A device is idle if it transfers at most this much in one period. The limit allows for logs and heartbeats.
IDLE_LIMIT_BYTES, IDLE_PERIOD_S = 512 << 10, 0.2
IDLE_WAIT_LIMIT_S = 60


class Counter(enum.Enum):
    """The value is the title of the counter's table."""

    NETWORK = "Network bytes"
    DAEMON_WRITES = "Bytes that the daemons wrote"
    DEVICE_WRITES = "Bytes that the device wrote"
    DEVICE_READS = "Bytes that the device read"


Sample = dict[Counter, int]
DEVICE = (Counter.DEVICE_WRITES, Counter.DEVICE_READS)


def since(before: Sample, after: Sample) -> Sample:
    return {counter: after[counter] - before[counter] for counter in before}


def of_daemons(namespace: str, pids: Iterable[int]) -> Sample:
    """Returns the traffic within the namespace, and the bytes of the pages that the processes have dirtied."""
    devices = in_namespace(namespace, Path("/proc/thread-self/net/dev").read_text)
    written = 0
    for pid in pids:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            written += number_after("\nwrite_bytes:", Path(f"/proc/{pid}/io").read_text())
    return {Counter.NETWORK: number_after(" lo:", devices), Counter.DAEMON_WRITES: written}


def number_after(label: str, text: str) -> int:
    return int(text.split(label)[1].split()[0])


def of_device(directory: Path) -> Sample:
    """Returns the counters of the device that stores `directory`. tmpfs, overlayfs and Btrfs report none."""
    device = directory.stat().st_dev
    file = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return parse_device(file.read_text()) if file.exists() else {}


def parse_device(stat: str) -> Sample:
    fields = stat.split()
    return {
        Counter.DEVICE_WRITES: int(fields[WRITTEN_SECTORS_FIELD]) * SECTOR_BYTES,
        Counter.DEVICE_READS: int(fields[READ_SECTORS_FIELD]) * SECTOR_BYTES,
    }


def wait_until_idle(directory: Path) -> None:
    """Waits until the device of `directory` is idle. Prints a warning if it stays busy."""
    end = time.monotonic() + IDLE_WAIT_LIMIT_S
    while time.monotonic() < end:
        before = of_device(directory)
        time.sleep(IDLE_PERIOD_S)
        # The counters do not show a compaction that has only filled the page cache.
        os.sync()
        if sum(since(before, of_device(directory)).values()) <= IDLE_LIMIT_BYTES:
            return
    print("compare: the disk stays busy; its counters may include other programs or omit compactions", file=sys.stderr)
