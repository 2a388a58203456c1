"""Writes the same files to a mount and to a local directory, before, during and after an outage.

Usage: writers.py MOUNT LOCAL SIGNALS. Creates SIGNALS/ready, and then expects `begun` and `ended` there.
"""

import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

MOUNT, LOCAL, SIGNALS = map(Path, sys.argv[1:])
MIB = 1 << 20
# With several copies, the outage interrupts each step of a commit.
TREES = 8
copying: set[str] = set()


def has(signal: str) -> bool:
    time.sleep(0.02)
    return (SIGNALS / signal).exists()


class Twin:
    """A file that is open in both directories."""

    def __init__(self, name: str, mode: str = "wb") -> None:
        self.files = [open(root / name, mode, buffering=0) for root in (MOUNT, LOCAL)]

    def write(self, length: int) -> "Twin":
        data = os.urandom(length)
        for file in self.files:
            assert file.write(data) == length
        return self

    def close(self) -> None:
        for file in self.files:
            file.close()


def end_during_outage(name: str, before: int, during: int, mode: str = "wb") -> None:
    file = Twin(name, mode).write(before)
    started.wait()
    while not has("begun"):
        pass
    file.write(during).close()


def change_stored_file() -> None:
    Twin("stored").write(MIB).close()
    end_during_outage("stored", 0, 100, "r+b")


def log() -> None:
    file = Twin("log", "ab")
    started.wait()
    while not has("ended"):
        file.write(500)
    file.write(500).close()


def copy_tree(tree: str) -> None:
    started.wait()
    number = 0
    while not has("ended"):
        number += 1
        for root in (MOUNT, LOCAL):
            (root / f"{tree}/{number}").mkdir(parents=True)
        Twin(f"{tree}/{number}/file", "xb").write(10_000).close()
        # A thread that waited for the others here would no longer count as copying a tree (S99).
        if number == 5:
            copying.add(tree)
            if len(copying) == TREES:
                (SIGNALS / "ready").touch()


JOBS = [
    lambda: end_during_outage("inline", 100, 0),
    lambda: end_during_outage("short", 100_000, MIB),
    # Too long for the mount's copy of its rows, and for the buffers of its connections.
    lambda: end_during_outage("long", 12 * MIB, 24 * MIB),
    change_stored_file,
    log,
    *(partial(copy_tree, f"tree-{number}") for number in range(TREES)),
]
started = threading.Barrier(len(JOBS), timeout=120)
with ThreadPoolExecutor(len(JOBS)) as pool:
    for job in [pool.submit(job) for job in JOBS]:
        job.result()
