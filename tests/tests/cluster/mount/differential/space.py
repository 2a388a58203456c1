"""Usage: space.py MOUNT_A MOUNT_B SEED

Makes random calls in a directory with a quota, and repeats those that succeed in a local one. A call must fail exactly
if the local files would exceed the limit, and all files must stay equal. Needs the variable CAIRN.
"""

import errno
import fcntl
import os
import random
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

LIMIT_BYTES = 600_000
STEPS = 100
NAMES = "abc"
LENGTHS = (1, 700, 5000, 131_072, 200_000)


class Comparison:
    def __init__(self, mounted: Path, other: Path, local: Path) -> None:
        self.mounted, self.other, self.local = mounted, other, local
        # The name of each handle, and its descriptors in the mount and in the local directory.
        self.handles: list[tuple[str, int, int]] = []
        self.refusals = 0

    def free_bytes(self) -> int:
        return LIMIT_BYTES - sum(path.stat().st_size for path in self.local.iterdir())

    def write(self, mounted: int, local: int, data: bytes, offset: int) -> None:
        """A write may end early, as on a local disk."""
        fitting = os.fstat(local).st_size - offset + self.free_bytes()
        try:
            written = os.pwrite(mounted, data, offset)
        except OSError as error:
            assert error.errno == errno.EDQUOT, error
            written = 0
        assert written <= fitting if len(data) > fitting else written == len(data), f"{written} of {fitting} B"
        self.refusals += written < len(data)
        os.pwrite(local, data[:written], offset)

    def close(self, handle: tuple[str, int, int]) -> None:
        self.handles.remove(handle)
        os.close(handle[1])
        os.close(handle[2])
        self.compare(self.other, handle[0])

    def compare(self, root: Path, name: str) -> None:
        assert (root / name).read_bytes() == (self.local / name).read_bytes(), f"{root / name} differs"

    def open(self, name: str, flags: int) -> None:
        if (self.local / name).exists() or self.free_bytes() > 0:
            flags |= os.O_RDWR | os.O_CREAT
            mounted, local = (os.open(root / name, flags) for root in (self.mounted, self.local))
            self.handles.append((name, mounted, local))
            # Other mounts see an empty file only after its last close.
            os.fsync(mounted)

    def step(self, draw: random.Random) -> None:
        verb = draw.choices(("open", "write", "sync", "shrink", "close", "delete"), (2, 16, 2, 1, 1, 0.4))[0]
        if verb == "open" or not self.handles:
            self.open(draw.choice(NAMES), draw.choice((0, os.O_APPEND)))
            return
        handle = name, mounted, local = draw.choice(self.handles)
        size = os.fstat(local).st_size
        print(verb, name, size)
        if verb == "write":
            appends = draw.random() < 0.6 or is_appending(local)
            offset, data = size if appends else draw.randint(0, size), draw.randbytes(draw.choice(LENGTHS))
            self.write(mounted, local, data, offset)
        elif verb == "close":
            self.close(handle)
        elif verb == "delete":
            for own in [own for own in self.handles if own[0] == name]:
                self.close(own)
            for root in self.mounted, self.local:
                (root / name).unlink()
            return
        else:
            length = draw.randint(0, size) if verb == "shrink" else size
            for file in mounted, local:
                os.ftruncate(file, length)
            os.fsync(mounted)
            self.compare(self.other, name)
        self.compare(self.mounted, name)


def is_appending(file: int) -> bool:
    return bool(fcntl.fcntl(file, fcntl.F_GETFL) & os.O_APPEND)


def main(mount_a: str, mount_b: str, seed: str) -> None:
    mounted, draw = Path(tempfile.mkdtemp(dir=mount_a)), random.Random(int(seed))
    quota = [os.environ["CAIRN"], "quota"]
    subprocess.run([*quota, "set", f"s3://{mounted.name}/", "--bytes", f"{LIMIT_BYTES}B"], check=True)
    with tempfile.TemporaryDirectory() as local:
        comparison = Comparison(mounted, Path(mount_b, mounted.name), Path(local))
        for _ in range(STEPS):
            comparison.step(draw)
        while comparison.handles:
            comparison.close(comparison.handles[0])
    assert comparison.refusals, "inconclusive: every call has fitted"
    subprocess.run([*quota, "remove", f"s3://{mounted.name}/"], check=True)
    shutil.rmtree(mounted)


if __name__ == "__main__":
    main(*sys.argv[1:])
