"""The workloads. Each has a step before the daemons restart and one after, and times one of them."""

import contextlib
import io
import os
import random
import sqlite3
import tarfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from pathlib import Path
from typing import ClassVar, Protocol

import contents
from contents import KIB, MIB
from counters import Counter
from machine import CompareError, run
from s3 import S3Client

# For the files that a row needs, but does not time.
SETUP_THREADS = 8
RECORD_BYTES = 4 * KIB
RECORDING_SYNC_BYTES = 256 * KIB
SCATTERED_WRITES = 100
LISTINGS = 20
TREE_FILE_BYTES, FILES_PER_DIRECTORY = (1 * KIB, 3 * KIB, 8 * KIB, 20 * KIB, 64 * KIB), 50


@dataclass(frozen=True)
class Unit:
    rate: str
    cpu: str
    # Converts CPU seconds per counted item to the unit `cpu`.
    cpu_factor: float


MEBIBYTES = Unit("MiB/s", "s per GiB", 1024)
FILES = Unit("files/s", "ms per file", 1e3)
OBJECTS = Unit("objects/s", "ms per object", 1e3)
NAMES = Unit("names/s", "µs per name", 1e6)
COMMITS = Unit("commits/s", "ms per commit", 1e3)


class Subject(Protocol):
    """A running system."""

    directory: Path
    mount: Path

    def s3(self) -> S3Client: ...

    def restart(self) -> None: ...

    def drop_page_cache(self) -> None: ...

    def timed(self, row: "Row", amount: float, user_bytes: int = 0) -> AbstractContextManager[None]: ...


@dataclass(frozen=True)
class Row:
    """`count` is the number of files, calls or objects, or the MiB of a large file."""

    title: str
    count: int
    # Reported per user byte, so the row must pass those to `timed`.
    counters: tuple[Counter, ...] = field(default=(), kw_only=True)
    uses_s3: ClassVar[bool] = False

    @property
    def unit(self) -> Unit:
        return FILES

    def before_restart(self, subject: Subject) -> None:
        pass

    def after_restart(self, subject: Subject) -> None:
        pass


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise CompareError(f"{what} is not what was written")


def names(count: int) -> list[str]:
    """Returns file names in a shuffled order, so that reading by name is not reading by age."""
    return random.Random(0).sample([f"file-{number:05}" for number in range(count)], count)


def for_each(work: Callable[[Path], None], paths: list[Path], threads: int) -> None:
    if threads == 1:
        for path in paths:
            work(path)
        return
    with ThreadPoolExecutor(threads) as pool:
        list(pool.map(work, paths))


def create_files(directory: Path, count: int, create: Callable[[Path], None]) -> None:
    directory.mkdir()
    for_each(create, [directory / name for name in names(count)], SETUP_THREADS)


class WriteLarge(Row):
    unit = MEBIBYTES

    def before_restart(self, subject: Subject) -> None:
        with subject.timed(self, self.count):
            contents.write_synced(subject.mount / "large", self.count * MIB)


class ReadLarge(Row):
    """Reads the file of `WriteLarge`."""

    unit = MEBIBYTES

    def after_restart(self, subject: Subject) -> None:
        subject.drop_page_cache()
        with subject.timed(self, self.count):
            contents.read(subject.mount / "large", self.count * MIB)


@dataclass(frozen=True)
class FileRow(Row):
    """A row with files of one size. Rows with equal fields share their files."""

    size: int
    threads: int = 1

    def directory(self, subject: Subject) -> Path:
        return subject.mount / f"{self.count}-of-{self.size}-by-{self.threads}"

    def write(self, path: Path) -> None:
        contents.write_synced(path, self.size)

    def read(self, path: Path) -> None:
        contents.read(path, self.size)


class WriteFiles(FileRow):
    def before_restart(self, subject: Subject) -> None:
        directory = self.directory(subject)
        directory.mkdir()
        with subject.timed(self, self.count, self.count * self.size):
            for_each(self.write, [directory / name for name in names(self.count)], self.threads)


class ReadFiles(FileRow):
    """Lists a directory and reads its files in name order, as `cat *` does."""

    def before_restart(self, subject: Subject) -> None:
        if not self.directory(subject).exists():
            create_files(self.directory(subject), self.count, self.write)

    def after_restart(self, subject: Subject) -> None:
        directory = self.directory(subject)
        subject.drop_page_cache()
        with subject.timed(self, self.amount(), self.count * self.size):
            listed = sorted(os.listdir(directory))
            for_each(self.read, [directory / name for name in listed], self.threads)
            expect("the number of files", len(listed), self.count)

    def amount(self) -> float:
        return self.count


class FirstPass(ReadFiles):
    """Reads a data set."""

    unit = MEBIBYTES

    def amount(self) -> float:
        return self.count * self.size / MIB


class SecondPass(FirstPass):
    """Reads the data set again after a restart, which only a disk cache survives."""

    def after_restart(self, subject: Subject) -> None:
        subject.restart()
        super().after_restart(subject)


class List(Row):
    unit = NAMES

    def before_restart(self, subject: Subject) -> None:
        create_files(subject.mount / "names", self.count, lambda path: io.FileIO(path, "x").close())

    def after_restart(self, subject: Subject) -> None:
        directory, expected = subject.mount / "names", set(names(self.count))
        for number in range(LISTINGS):
            # A new name invalidates the kernel's copy of the listing.
            io.FileIO(directory / f"new-{number}", "x").close()
            expected.add(f"new-{number}")
            with subject.timed(self, len(expected)):
                listed = os.listdir(directory)
            expect("the listing", sorted(listed), sorted(expected))


class Append(Row):
    unit = COMMITS

    def before_restart(self, subject: Subject) -> None:
        with io.FileIO(subject.mount / "log", "a") as file, subject.timed(self, self.count):
            for piece in contents.pieces("log", self.count * RECORD_BYTES, RECORD_BYTES):
                contents.write_all(file, piece)
                os.fsync(file.fileno())

    def after_restart(self, subject: Subject) -> None:
        contents.read(subject.mount / "log", self.count * RECORD_BYTES)


class Record(Row):
    """Writes a large file with frequent syncs, as a recorder does."""

    unit = MEBIBYTES

    def before_restart(self, subject: Subject) -> None:
        size = self.count * MIB
        with subject.timed(self, self.count, size), io.FileIO(subject.mount / "recording", "x") as file:
            for piece in contents.pieces("recording", size, RECORDING_SYNC_BYTES):
                contents.write_all(file, piece)
                os.fsync(file.fileno())

    def after_restart(self, subject: Subject) -> None:
        contents.read(subject.mount / "recording", self.count * MIB)


class Scatter(Row):
    """Overwrites random pages of a stored file, and syncs after each."""

    unit = COMMITS

    def path(self, subject: Subject) -> Path:
        return subject.mount / f"scattered-{self.count}"

    def before_restart(self, subject: Subject) -> None:
        contents.write_synced(self.path(subject), self.count * MIB)

    def after_restart(self, subject: Subject) -> None:
        offsets = random.Random(0).sample(range(0, self.count * MIB, RECORD_BYTES), SCATTERED_WRITES)
        size = len(offsets) * RECORD_BYTES
        pages = dict(zip(offsets, contents.pieces("pages", size, RECORD_BYTES), strict=True))
        with subject.timed(self, len(pages), size), io.FileIO(self.path(subject), "r+") as file:
            for offset, page in pages.items():
                file.seek(offset)
                contents.write_all(file, page)
                os.fsync(file.fileno())
        subject.restart()
        self.verify(self.path(subject), pages)

    def verify(self, path: Path, pages: dict[int, memoryview]) -> None:
        with path.open("rb") as file:
            for number, piece in enumerate(contents.pieces(path.name, self.count * MIB, MIB)):
                expected = bytearray(piece)
                for offset in (offset for offset in pages if offset // MIB == number):
                    expected[offset % MIB : offset % MIB + RECORD_BYTES] = pages[offset]
                expect(f"MiB {number} of {path.name}", file.read(MIB), expected)
            expect(f"the end of {path.name}", file.read(1), b"")


class Sqlite(Row):
    unit = COMMITS

    def before_restart(self, subject: Subject) -> None:
        with contextlib.closing(sqlite3.connect(subject.mount / "database", isolation_level=None)) as database:
            database.execute("CREATE TABLE records (number INTEGER)")
            with subject.timed(self, self.count):
                for number in range(self.count):
                    database.execute("INSERT INTO records VALUES (?)", [number])

    def after_restart(self, subject: Subject) -> None:
        with contextlib.closing(sqlite3.connect(subject.mount / "database")) as database:
            records = database.execute("SELECT number FROM records ORDER BY number").fetchall()
        expect("the database", records, [(number,) for number in range(self.count)])


def tree(count: int) -> dict[str, int]:
    """Returns the path and size of each file."""
    return {
        f"tree/{number // FILES_PER_DIRECTORY}/file-{number}": TREE_FILE_BYTES[number % len(TREE_FILE_BYTES)]
        for number in range(count)
    }


class Unpack(Row):
    def before_restart(self, subject: Subject) -> None:
        archive = subject.directory / "tree.tar"
        with tarfile.open(archive, "w") as tar:
            for path, size in tree(self.count).items():
                member = tarfile.TarInfo(path)
                member.size = size
                tar.addfile(member, io.BytesIO(b"".join(contents.pieces(path, size))))
        # This loads the program, which a cold read may have dropped from the page cache.
        run("tar", "--version")
        with subject.timed(self, self.count):
            run("tar", "--no-same-owner", "-xf", archive, "-C", subject.mount)


class Walk(Row):
    """Lists each directory of the tree of `Unpack`, and reads the attributes of each file."""

    def after_restart(self, subject: Subject) -> None:
        subject.drop_page_cache()
        with subject.timed(self, self.count):
            sizes = {
                f"{directory}/{name}": os.lstat(f"{directory}/{name}").st_size
                for directory, _, files in os.walk(subject.mount / "tree")
                for name in files
            }
        expect("the tree", sizes, {f"{subject.mount}/{path}": size for path, size in tree(self.count).items()})


class Remove(Row):
    """Removes the tree of `Unpack`."""

    def after_restart(self, subject: Subject) -> None:
        files = tree(self.count)
        expect("the tree", {path: (subject.mount / path).stat().st_size for path in files}, files)
        run("rm", "--version")
        with subject.timed(self, self.count):
            run("rm", "-r", subject.mount / "tree")
        if "tree" in os.listdir(subject.mount):
            raise CompareError("the tree is still listed after `rm -r`")


@dataclass(frozen=True)
class ObjectRow(Row):
    """A row with S3 objects of one size."""

    size: int
    uses_s3 = True

    @property
    def unit(self) -> Unit:
        return MEBIBYTES if self.size >= MIB else OBJECTS

    @property
    def bucket(self) -> str:
        return f"/objects-{self.size}"

    def amount(self) -> float:
        return self.count * self.size / MIB if self.unit == MEBIBYTES else self.count


class Put(ObjectRow):
    def before_restart(self, subject: Subject) -> None:
        with contextlib.closing(subject.s3()) as s3:
            s3.request("PUT", self.bucket).read()
            with subject.timed(self, self.amount()):
                for name in names(self.count):
                    s3.request("PUT", f"{self.bucket}/{name}", contents.pieces(name, self.size), self.size).read()


class Get(ObjectRow):
    """Reads the objects of `Put`."""

    def after_restart(self, subject: Subject) -> None:
        subject.drop_page_cache()
        with contextlib.closing(subject.s3()) as s3:
            s3.request("HEAD", self.bucket).read()
            with subject.timed(self, self.amount()):
                for name in names(self.count):
                    contents.verify(name, self.size, s3.request("GET", f"{self.bucket}/{name}"))
