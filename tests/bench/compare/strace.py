"""Traces daemons with `strace`, and finds the files that they synced."""

import contextlib
import fcntl
import re
import signal
import struct
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from machine import CompareError

COMMAND = "strace -q -ff -ttt -T -y -s0 -e trace=fsync,fdatasync,syncfs,openat,write,pwrite64"
ATTACH_LIMIT_S, ATTACH_POLL_S = 30, 0.05
# Matches a successful call, such as `1732266000.123456 fsync(3</a/b>) = 0 <0.001234>`.
CALL = re.compile(r"^([\d.]+) (\w+)\((.*)\) += (\d+(?:<.*>)?) <([\d.]+)>$", re.MULTILINE)
# Matches the descriptor of a file, but not that of a socket or a pipe.
DESCRIPTOR = re.compile(r"\d+<(/[^>]*)>")
# From linux/fs.h.
FS_IOC_GETFLAGS, FS_SYNC_FL = 0x80086601, 0x8


@dataclass(frozen=True)
class Window:
    """An interval of the wall clock, which `strace` prints."""

    start: float
    end: float


@contextlib.contextmanager
def attach(pids: Iterable[int], directory: Path) -> Iterator[None]:
    """Traces the processes during the block, and writes the traces to `directory`."""
    with contextlib.ExitStack() as stack:
        for pid in pids:
            tracer = stack.enter_context(subprocess.Popen([*COMMAND.split(), f"-o{directory}/{pid}", f"-p{pid}"]))
            # On this signal, `strace` detaches before it exits.
            stack.callback(tracer.send_signal, signal.SIGINT)
            end = time.monotonic() + ATTACH_LIMIT_S
            while not is_traced(pid):
                if tracer.poll() is not None or time.monotonic() > end:
                    raise CompareError(f"strace did not attach to process {pid}; check that this machine allows ptrace")
                time.sleep(ATTACH_POLL_S)
        yield


def is_traced(pid: int) -> bool:
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if "\nTracerPid:\t0\n" in (thread / "status").read_text():
                return False
    return True


def read(pid: int, directory: Path) -> str:
    """Returns the traces of all threads of a process, because one thread may open a file and another write it."""
    return "\n".join(path.read_text() for path in directory.glob(f"{pid}.*"))


def has_sync_attribute(path: str) -> bool:
    """Returns whether `path` is a file that the kernel syncs after each write (`chattr +S`)."""
    if not Path(path).is_file():
        return False
    with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
        return bool(struct.unpack_from("I", fcntl.ioctl(file, FS_IOC_GETFLAGS, bytes(8)))[0] & FS_SYNC_FL)
    return False


def synced_paths(trace: str, window: Window, is_synchronous: Callable[[str], bool]) -> set[str]:
    """Returns the files that were synced within the window, or written with `O_SYNC` or `O_DSYNC`.

    `is_synchronous` selects further files whose writes need no sync.
    """
    synced, written, opened_with_flag = set(), set(), set()
    for start, name, arguments, result, seconds in CALL.findall(trace):
        file = DESCRIPTOR.match(result if name == "openat" else arguments)
        if not file or float(start) < window.start or float(start) + float(seconds) > window.end:
            continue
        if "sync" in name:
            synced.add(file[1])
        elif "write" in name and result != "0":
            written.add(file[1])
        elif name == "openat" and re.search(r"\|O_D?SYNC", arguments):
            opened_with_flag.add(file[1])
    return synced | {path for path in written - synced if path in opened_with_flag or is_synchronous(path)}
