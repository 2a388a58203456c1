"""Checks which daemons of a system sync before it acknowledges a write."""

import contextlib
import functools
import io
import os
import re
import tempfile
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

import contents
import strace
from contents import KIB, MIB
from s3 import S3Client
from strace import Window

# Small and large files take different paths.
SIZES = {"4 KiB": 4 * KIB, "8 MiB": 8 * MIB}
BUCKET = "/traced"
# One process of MinIO serves several drives.
DRIVE = re.compile(r"/drive-\d+(?=/)")


@dataclass(frozen=True)
class Durability:
    """The syncs that a write needs, besides those of a majority of the masters."""

    # Nodes, bricks or drives.
    stores: int
    # The masters store files of up to this size themselves.
    inline_bytes: int = 0
    # The system never syncs, so its files have the attribute S.
    uses_sync_attribute: bool = False

    def is_synchronous(self, path: str) -> bool:
        return self.uses_sync_attribute and strace.has_sync_attribute(path)


@dataclass(frozen=True)
class Evidence:
    """The numbers of masters and stores that synced during one write, and the numbers that had to."""

    masters: int
    needed_masters: int
    stores: int
    needed_stores: int

    @property
    def is_sufficient(self) -> bool:
        return self.masters >= self.needed_masters and self.stores >= self.needed_stores


def judge(synced: Mapping[str, set[str]], durability: Durability, size: int) -> Evidence:
    """Evaluates the paths that each master and node synced during a write of `size` bytes."""
    masters = [name for name in synced if name.startswith("master-")]
    stores = {
        drive[0] if (drive := DRIVE.search(path)) else name for name in synced.keys() - masters for path in synced[name]
    }
    return Evidence(
        masters=sum(bool(synced[name]) for name in masters),
        needed_masters=len(masters) // 2 + 1 if masters else 0,
        stores=len(stores),
        needed_stores=durability.stores if size > durability.inline_bytes else 0,
    )


def parse_daemons(processes: str) -> dict[int, str]:
    """Returns the masters and nodes in the output of a script's action `processes`. One may have several processes."""
    return {int(pid): name for name, pid in re.findall(r"^((?:master|node)-\d+) (\d+)$", processes, re.MULTILINE)}


def trace(processes: str, durability: Durability, size: int, write: Callable[[int], Window]) -> Evidence:
    """Calls `write` while the masters and nodes are traced."""
    daemons = parse_daemons(processes)
    synced: dict[str, set[str]] = {name: set() for name in daemons.values()}
    with tempfile.TemporaryDirectory() as directory:
        with strace.attach(daemons, Path(directory)):
            window = write(size)
        for pid, name in daemons.items():
            synced[name] |= strace.synced_paths(strace.read(pid, Path(directory)), window, durability.is_synchronous)
    return judge(synced, durability, size)


def write_file(mount: Path, size: int) -> Window:
    """Returns the interval from `open` to the return of `fsync`."""
    start = time.time()
    with io.FileIO(mount / f"traced-{size}", "x") as file:
        for piece in contents.pieces("traced", size):
            contents.write_all(file, piece)
        os.fsync(file.fileno())
        return Window(start, time.time())


def put_object(s3: S3Client, size: int) -> Window:
    """Returns the interval from the request to its response."""
    start = time.time()
    s3.request("PUT", f"{BUCKET}/{size}", contents.pieces("traced", size), size).read()
    return Window(start, time.time())


def check_mount(processes: str, durability: Durability, mount: Path) -> dict[str, Evidence]:
    write = functools.partial(write_file, mount)
    return {f"fsync of {title}": trace(processes, durability, size, write) for title, size in SIZES.items()}


def check_s3(processes: str, durability: Durability, s3: S3Client) -> dict[str, Evidence]:
    with contextlib.closing(s3):
        s3.request("PUT", BUCKET).read()
        write = functools.partial(put_object, s3)
        return {f"PUT of {title}": trace(processes, durability, size, write) for title, size in SIZES.items()}
