"""Incompressible contents that follow from a name, so that every read is verified."""

import functools
import io
import mmap
import os
import random
import threading
import zlib
from collections.abc import Iterator
from http.client import HTTPResponse
from pathlib import Path

from machine import CompareError

KIB, MIB = 1 << 10, 1 << 20
CALL_BYTES = MIB
# A prime number of pages, so that no two blocks of a file are equal at any usual block size.
PAGES, PAGE_BYTES = 8191, 4 * KIB
PERIOD_BYTES = PAGES * PAGE_BYTES


@functools.cache
def pattern() -> tuple[bytes, memoryview]:
    """Returns the random bytes, and a copy of them that is aligned like the buffer of `cp`."""
    period = random.Random(0).randbytes(PERIOD_BYTES)
    data = period + period[:CALL_BYTES]
    aligned = mmap.mmap(-1, len(data))
    aligned.write(data)
    return data, memoryview(aligned)


class ReadBuffer(threading.local):
    """An aligned buffer for each thread."""

    def __init__(self) -> None:
        self.view = memoryview(mmap.mmap(-1, CALL_BYTES))


READ_BUFFER = ReadBuffer()


def position(name: str, offset: int) -> int:
    return (zlib.crc32(name.encode()) * PAGE_BYTES + offset) % PERIOD_BYTES


def pieces(name: str, size: int, piece_bytes: int = CALL_BYTES) -> Iterator[memoryview]:
    for offset in range(0, size, piece_bytes):
        yield pattern()[1][position(name, offset) :][: min(piece_bytes, size - offset)]


def verify(name: str, size: int, source: io.FileIO | HTTPResponse) -> None:
    """Reads `source` to its end, and fails unless it has the contents of `name`."""
    data, offset = pattern()[0], 0
    # FUSE pins the whole buffer of a direct read, so a small file gets a small one.
    buffer = READ_BUFFER.view[: size + PAGE_BYTES]
    while count := source.readinto(buffer):
        if not data.startswith(buffer[:count], position(name, offset)):
            raise CompareError(f"{name} has wrong bytes after offset {offset}")
        offset += count
    if offset != size:
        raise CompareError(f"{name} has {offset} bytes instead of {size}")


def write_all(file: io.FileIO, piece: memoryview) -> None:
    while piece:
        piece = piece[os.write(file.fileno(), piece) :]


def write_synced(path: Path, size: int) -> None:
    with io.FileIO(path, "w") as file:
        for piece in pieces(path.name, size):
            write_all(file, piece)
        os.fsync(file.fileno())


def read(path: Path, size: int) -> None:
    with io.FileIO(path) as file:
        verify(path.name, size, file)
