"""Runs commands and waits for conditions, each with a timeout."""

import shlex
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

TIMEOUT_SECONDS = 120
POLL_SECONDS = 0.2

Command = list[str | Path]


class CheckFailed(Exception):
    """A step of the check did not have the expected result."""


def expect(condition: bool, failure: str) -> None:
    if not condition:
        raise CheckFailed(failure)


def attempt(*command: str | Path) -> subprocess.CompletedProcess[str]:
    """Runs a command that may fail."""
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)


def run(*command: str | Path) -> str:
    """Returns the output of a command that must succeed."""
    result = attempt(*command)
    line = shlex.join(map(str, command))
    expect(result.returncode == 0, f"`{line}` exited with {result.returncode}:\n{result.stdout}{result.stderr}")
    return result.stdout


def spawn(log: Path, *command: str | Path) -> subprocess.Popen[bytes]:
    """Starts a command that appends its output to `log`."""
    with log.open("a") as file:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)


def wait_until(description: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        expect(time.monotonic() < deadline, f"timed out waiting until {description}")
        time.sleep(POLL_SECONDS)
