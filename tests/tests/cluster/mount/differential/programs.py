"""The programs of the differential test that need calls which a shell lacks."""

import ctypes
import errno
import fcntl
import mmap
import os
import sys
import time
import zlib

# The system call `open_tree`, which has this number on all architectures, and its arguments for a detached bind mount.
OPEN_TREE, AT_FDCWD, OPEN_TREE_CLONE = 428, -100, 1
LINE_TIMEOUT_S = 20
COPY_CALL_BYTES = 200_000


def fill(path: str, label: str, offset: str) -> None:
    """Writes through a mapping whose descriptor is closed. Python's own `mmap` would keep a duplicate."""
    text, file = f"{label}\n".encode(), os.open(path, os.O_RDWR | os.O_CREAT, 0o666)
    end = int(offset) + len(text)
    if os.fstat(file).st_size < end:
        os.ftruncate(file, end)
    libc = ctypes.CDLL(None, use_errno=True)
    libc.mmap.restype = ctypes.c_ssize_t
    pages = libc.mmap(None, ctypes.c_size_t(end), mmap.PROT_WRITE, mmap.MAP_SHARED, file, ctypes.c_long(0))
    if pages == -1:
        sys.exit(f"cannot map {path}: {os.strerror(ctypes.get_errno())}")
    os.close(file)
    ctypes.memmove(pages + int(offset), text, len(text))


def copy(source: str, target: str) -> None:
    """Copies the ranges of data in calls that end within rows. Exits with 1 where `cp` does."""
    if not os.path.isfile(source) or (os.path.exists(target) and os.path.samefile(source, target)):
        sys.exit(f"cannot copy {source} to {target}")
    old = os.open(source, os.O_RDONLY)
    status, at = os.fstat(old), 0
    new = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, status.st_mode & 0o777)
    while at < status.st_size:
        try:
            at = os.lseek(old, at, os.SEEK_DATA)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            os.ftruncate(new, status.st_size)
            break
        at += os.copy_file_range(old, new, min(os.lseek(old, at, os.SEEK_HOLE) - at, COPY_CALL_BYTES), at, at)
    os.close(new)


def watch(path: str, lock: str | None = None) -> None:
    """Keeps a file open, and prints its length and checksums for each line of input."""
    file = os.open(path, os.O_RDONLY)
    if lock:
        fcntl.flock(os.open(lock, os.O_RDONLY | os.O_CREAT, 0o666), fcntl.LOCK_SH)
    print("open", flush=True)
    for _ in sys.stdin:
        size = os.fstat(file).st_size
        mapped = mmap.mmap(file, size, prot=mmap.PROT_READ)[:] if size else b""
        print(size, zlib.crc32(mapped), zlib.crc32(os.pread(file, size + 1, 0)), flush=True)


def trail(path: str) -> None:
    """Follows a file with plain reads, like a log shipper. Prints the next line's checksum for each line of input."""
    with open(path, "rb", buffering=0) as file:
        while file.read(1 << 20):
            pass
        print("open", flush=True)
        for _ in sys.stdin:
            line, deadline = b"", time.monotonic() + LINE_TIMEOUT_S
            while not line.endswith(b"\n") and time.monotonic() < deadline:
                line += file.read(1 << 20)
                time.sleep(0.002)
            print(len(line), zlib.crc32(line), flush=True)


def attach(path: str) -> None:
    """Holds a bind mount, and prints a path to it. Without privileges, `O_PATH` likewise holds an inode."""
    arguments = map(ctypes.c_long, (OPEN_TREE, AT_FDCWD))
    volume = ctypes.CDLL(None).syscall(*arguments, os.fsencode(path), ctypes.c_long(OPEN_TREE_CLONE))
    print(f"/proc/{os.getpid()}/fd/{volume if volume >= 0 else os.open(path, os.O_PATH)}", flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    {"fill": fill, "copy": copy, "watch": watch, "trail": trail, "attach": attach}[sys.argv[1]](*sys.argv[2:])
