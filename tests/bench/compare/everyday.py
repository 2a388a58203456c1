"""Rows with everyday work, which opens many small files by name and looks for names that do not exist."""

import os
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

import contents
from contents import KIB
from machine import run
from rows import FILES_PER_DIRECTORY, SETUP_THREADS, Row, Subject, Unit, expect

STARTS = Unit("starts/s", "ms per start", 1e3)
CHECKOUT_FILE_BYTES = 8 * KIB
IMPORTS = "import argparse, asyncio, email.message, http.client, json, logging, sqlite3, unittest"
HEADERS, INCLUDE_DIRECTORIES = 40, 4
# The settings of the user and of the host must not change the work, and git must start no maintenance of its own.
GIT_VARIABLES = {"GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_SYSTEM": os.devnull}
GIT_SETTINGS = (
    "user.name=bench",
    "user.email=bench@example.com",
    "maintenance.auto=false",
    "core.compression=0",
    f"checkout.workers={SETUP_THREADS}",
)


def git(directory: Path, *arguments: str | Path) -> str:
    settings = [word for setting in GIT_SETTINGS for word in ("-c", setting)]
    return run("git", *settings, "-C", directory, *arguments, variables=GIT_VARIABLES)


@dataclass(frozen=True)
class CheckoutRow(Row):
    """A row with a Git checkout of `count` files. Rows with equal counts share it."""

    def checkout(self, subject: Subject) -> Path:
        return subject.mount / f"checkout-{self.count}"

    def paths(self, root: Path) -> list[Path]:
        return [root / str(number // FILES_PER_DIRECTORY) / f"file-{number}" for number in range(self.count)]

    def before_restart(self, subject: Subject) -> None:
        if self.checkout(subject).exists():
            return
        origin = subject.directory / f"origin-{self.count}"
        for path in self.paths(origin):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(b"".join(contents.pieces(path.name, CHECKOUT_FILE_BYTES)))
        git(origin, "init", "--template=")
        git(origin, "add", ".")
        git(origin, "commit", "--message=files")
        git(origin, "clone", "--no-local", "--template=", origin, self.checkout(subject))


class GitStatus(CheckoutRow):
    def after_restart(self, subject: Subject) -> None:
        checkout = self.checkout(subject)
        # git reads each file that may have changed in the second of its checkout, until a status has recorded it.
        git(checkout, "status")
        (checkout / "untracked").touch()
        subject.restart()
        subject.drop_page_cache()
        git(subject.directory / f"origin-{self.count}", "status")
        with subject.timed(self, self.count):
            status = git(checkout, "status", "--porcelain")
        expect("the checkout", status, "?? untracked")


class Reread(CheckoutRow):
    """Reads the files by name, and times the second pass."""

    def after_restart(self, subject: Subject) -> None:
        paths = self.paths(self.checkout(subject))
        self.read(paths)
        with subject.timed(self, self.count):
            self.read(paths)

    def read(self, paths: list[Path]) -> None:
        for path in paths:
            contents.read(path, CHECKOUT_FILE_BYTES)


class StartPython(Row):
    """Starts Python `count` times, with its standard library on the mount."""

    unit = STARTS

    def before_restart(self, subject: Subject) -> None:
        files = "for module in list(sys.modules.values()): print(getattr(module, '__file__', None) or '')"
        for file in map(Path, run(sys.executable, "-I", "-S", "-c", f"{IMPORTS}, sys\n{files}").splitlines()):
            if file.is_relative_to(sys.base_prefix):
                copy = subject.mount / "python" / file.relative_to(sys.base_prefix)
                copy.parent.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(file, copy)
        # The first start compiles the modules.
        self.start(subject)

    def after_restart(self, subject: Subject) -> None:
        self.start(subject)
        with subject.timed(self, self.count):
            for _ in range(self.count):
                self.start(subject)

    def start(self, subject: Subject) -> None:
        home = subject.mount / "python"
        program = f"{IMPORTS}; print(json.__file__)"
        module = run("env", "-i", f"PYTHONHOME={home}", sys.executable, "-S", "-c", program)
        expect("the place of the modules", Path(module).is_relative_to(home), True)


class Compile(Row):
    """Compiles `count` C files, which all include the same headers, and times the second build."""

    def before_restart(self, subject: Subject) -> None:
        project = subject.mount / "project"
        for number in range(HEADERS):
            header = project / f"include-{number % INCLUDE_DIRECTORIES}" / f"header-{number}.h"
            header.parent.mkdir(parents=True, exist_ok=True)
            header.write_text(f"enum {{ value_{number} = {number} }};\n")
        includes = "".join(f'#include "header-{number}.h"\n' for number in range(HEADERS))
        for number in range(self.count):
            function = f"int function_{number}(void) {{ return value_{number % HEADERS}; }}\n"
            (project / f"source-{number}.c").write_text(includes + function)

    def after_restart(self, subject: Subject) -> None:
        project = subject.mount / "project"
        self.build(project, "first")
        with subject.timed(self, self.count):
            objects = self.build(project, "second")
        symbols = run("nm", "--defined-only", *objects).split()
        expect("the objects", {f"function_{number}" for number in range(self.count)} <= set(symbols), True)

    def build(self, project: Path, output: str) -> list[Path]:
        (project / output).mkdir()
        search_path = [f"-I{project}/include-{number}" for number in range(INCLUDE_DIRECTORIES)]
        objects = [project / output / f"source-{number}.o" for number in range(self.count)]
        for file in objects:
            run("cc", *search_path, "-c", project / f"{file.stem}.c", "-o", file)
        return objects
