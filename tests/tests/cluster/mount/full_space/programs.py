"""Usage: programs.py MOUNT OTHER_MOUNT PROGRAM...

Lets each program write to the directory `limited` until that is full, frees space, and lets it continue. The other
mount must then have every row that the program has committed.
"""

import errno
import fcntl
import glob
import os
import shutil
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Protocol

ROW_BYTES = 1000
BATCH_ROWS = 300
BATCHES_LIMIT = 400
# The space that each program has until the filler is deleted.
FIRST_SPACE_BYTES = 3 << 20
DEADLINE_S = 120
SPACE_ERRORS = (errno.ENOSPC, errno.EDQUOT)


class Program(Protocol):
    def add_batch(self) -> bool:
        """Commits a batch of rows. Returns false if that fails for lack of space."""

    def finish(self, other: Path) -> int:
        """Stops the program, and counts its rows in the same directory of another mount."""


class Sqlite:
    def __init__(self, directory: Path, mode: str) -> None:
        self.database = sqlite3.connect(directory / "db", isolation_level=None)
        self.database.executescript(f"pragma journal_mode={mode}; create table if not exists samples(line)")

    def add_batch(self) -> bool:
        rows = f"with recursive n(i) as (select 1 union all select i + 1 from n where i < {BATCH_ROWS})"
        try:
            self.database.execute(f"{rows} insert into samples select randomblob({ROW_BYTES}) from n")
        except sqlite3.OperationalError as error:
            print(error)
            return False
        return True

    def finish(self, other: Path) -> int:
        self.database.close()
        with closing(sqlite3.connect(other / "db", timeout=DEADLINE_S)) as database:
            assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
            return int(database.execute("select count(*) from samples").fetchone()[0])


class LockedFile:
    """Adds blocks to a locked file and then counts them in its header, without `fsync`, as HDF5 does."""

    HEADER_BYTES = 8

    def __init__(self, directory: Path) -> None:
        self.file, self.rows = os.open(directory / "data", os.O_RDWR | os.O_CREAT), 0
        fcntl.flock(self.file, fcntl.LOCK_EX)

    @staticmethod
    def row(number: int) -> bytes:
        return (b"%d " % number * ROW_BYTES)[:ROW_BYTES]

    def add_batch(self) -> bool:
        rows = range(self.rows, self.rows + BATCH_ROWS)
        try:
            for number in rows:
                if os.pwrite(self.file, self.row(number), self.HEADER_BYTES + number * ROW_BYTES) < ROW_BYTES:
                    return False
            os.pwrite(self.file, rows.stop.to_bytes(self.HEADER_BYTES, "big"), 0)
        except OSError as error:
            assert error.errno in SPACE_ERRORS, error
            return False
        self.rows = rows.stop
        return True

    def finish(self, other: Path) -> int:
        os.close(self.file)
        with open(other / "data", "rb") as file:
            rows = int.from_bytes(file.read(self.HEADER_BYTES), "big")
            return sum(file.read(ROW_BYTES) == self.row(number) for number in range(rows))


class Postgres:
    """Has a table in the mount. Its log is on the local disk, because PostgreSQL stops if that one is full."""

    USER = "nobody"

    def __init__(self, directory: Path) -> None:
        self.programs = Path(max(glob.glob("/usr/lib/postgresql/*/bin/initdb"))).parent
        self.home = tempfile.TemporaryDirectory(dir="/tmp")
        for owned in self.home.name, directory:
            shutil.chown(owned, self.USER)
        self.run("initdb", "--no-sync", "--auth=trust", "data").check_returncode()
        self.start()
        self.sql(f"create tablespace mounted location '{directory}'").check_returncode()
        self.sql("create table samples(line text) tablespace mounted").check_returncode()

    def run(self, program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [self.programs / program, *arguments]
        return subprocess.run(command, user=self.USER, cwd=self.home.name, stdout=subprocess.PIPE, text=True)

    def start(self) -> None:
        # The small cache makes the server write its pages, through handles that it does not sync.
        settings = ["-D", "data", "-k", self.home.name, "-h", "", "-B", "1MB", "-c", "restart_after_crash=off"]
        command = ["setpriv", "--reuid", self.USER, "--pdeathsig", "QUIT", self.programs / "postgres", *settings]
        self.server = subprocess.Popen(command, cwd=self.home.name)
        until(lambda: self.run("pg_isready", "-h", self.home.name, "-d", "postgres").returncode == 0)

    def stop(self) -> None:
        self.server.terminate()
        assert self.server.wait() == 0

    def sql(self, statement: str) -> subprocess.CompletedProcess[str]:
        assert self.server.poll() is None, "the server has stopped"
        return self.run("psql", "-h", self.home.name, "-At", "postgres", "-c", statement)

    def add_batch(self) -> bool:
        rows = f"select repeat('x', {ROW_BYTES}) from generate_series(1, {BATCH_ROWS})"
        return self.sql(f"insert into samples {rows}").returncode == 0

    def finish(self, other: Path) -> int:
        self.sql("checkpoint").check_returncode()
        self.stop()
        [link] = Path(self.home.name, "data/pg_tblspc").iterdir()
        link.unlink()
        link.symlink_to(other)
        self.start()
        rows = int(self.sql("select count(*) from samples").stdout)
        self.stop()
        self.home.cleanup()
        return rows


PROGRAMS: dict[str, Callable[[Path], Program]] = {
    "postgres": Postgres,
    "sqlite": lambda directory: Sqlite(directory, "delete"),
    "sqlite-wal": lambda directory: Sqlite(directory, "wal"),
    "locked-file": LockedFile,
}


def until(holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while not holds():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.1)


def append(path: Path, length: int) -> bool:
    try:
        with open(path, "ab", buffering=0) as file:
            return file.write(os.urandom(length)) == length
    except OSError as error:
        assert error.errno in SPACE_ERRORS, error
        return False


def fill(directory: Path) -> None:
    """Leaves about `FIRST_SPACE_BYTES`."""
    until(lambda: append(directory / "spare", FIRST_SPACE_BYTES))
    with open(directory / "filler", "wb", buffering=0) as filler, suppress(OSError):
        while True:
            filler.write(os.urandom(1 << 18))
    (directory / "spare").unlink()


def start(name: str, directory: Path) -> Program:
    """Starts a program once the nodes have freed the space of the previous one."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        try:
            return PROGRAMS[name](directory)
        except (OSError, sqlite3.OperationalError) as error:
            if time.monotonic() > deadline or (isinstance(error, OSError) and error.errno not in SPACE_ERRORS):
                raise
        time.sleep(0.1)


def check(name: str, mount: Path, other: Path) -> None:
    directory = mount / "limited" / name
    directory.mkdir()
    program = start(name, directory)
    fill(directory.parent)
    until(program.add_batch)
    batches = 1
    while program.add_batch():
        batches += 1
        assert batches < BATCHES_LIMIT, "inconclusive: the space never ends"
    (directory.parent / "filler").unlink()
    for _ in range(3):
        until(program.add_batch)
    rows, expected = program.finish(other / "limited" / name), (batches + 3) * BATCH_ROWS
    assert rows == expected, f"{name} has {rows} of its {expected} committed rows"
    shutil.rmtree(directory)


if __name__ == "__main__":
    for program_name in sys.argv[3:]:
        check(program_name, Path(sys.argv[1]), Path(sys.argv[2]))
