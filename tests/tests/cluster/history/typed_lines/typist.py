"""Types accidents into shells, and compares each result with a local copy in which the accident never ran.

It follows accidents.py and fixture.py in one script.
"""

import collections
import contextlib
import glob
import os
import re
import select
import signal
import stat
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

# The cases mostly wait.
CONCURRENT_CASES = 7
TIMEOUT_S = 240
# Longer than the pause that separates the actions of an editor.
THINKING_S = 2.5
Files = dict[str, tuple[int, bytes | str | None]]


def files_in(home: str) -> Files:
    """Returns the modes and contents below `home`, without the programs' own files."""
    found: Files = {}
    for top in ["project", "shared"]:
        for parent, directories, names in os.walk(f"{home}/{top}"):
            for path in (f"{parent}/{name}" for name in directories + names):
                with contextlib.suppress(FileNotFoundError):
                    mode = os.lstat(path).st_mode
                    data = os.readlink(path) if stat.S_ISLNK(mode) else None
                    if stat.S_ISREG(mode):
                        with open(path, "rb") as file:
                            data = file.read()
                    found[os.path.relpath(path, home)] = (mode, data)
    # The index has inode numbers.
    found.pop("project/.git/index", None)
    return found


class Terminal:
    """An interactive shell on a pseudo-terminal."""

    def __init__(self, name: str, home: str, environment: dict[str, str], mount: int) -> None:
        self.keyboard, device = os.openpty()
        self.mount, self.screen, self.prompts = mount, "", 1
        self.shell = subprocess.Popen(["setsid", "--ctty", *COMMANDS[name]], cwd=f"{home}/project", stdin=device,
                                      stdout=device, stderr=device, env=environment | {"HOME": home})
        os.close(device)

    def wait(self, holds: Callable[[], object], seconds: float = TIMEOUT_S) -> bool:
        deadline = time.monotonic() + seconds
        while not holds():
            if time.monotonic() > deadline:
                return False
            if select.select([self.keyboard], [], [], 0.1)[0]:
                self.screen += os.read(self.keyboard, 65536).decode(errors="replace")
        return True

    def is_watched(self) -> bool:
        """Returns whether the mount has yet to see the prompt. A person's next line leaves it the time."""
        for path in glob.glob(f"/proc/{self.mount}/task/*/comm"):
            with contextlib.suppress(OSError), open(path) as name:
                if name.read() == "prompt-watch\n":
                    return True
        return False

    def await_prompt(self) -> int:
        """Waits for the end of the last line, and returns its exit code."""
        codes = lambda: re.findall(r"<done (\d+)>", self.screen)
        assert self.wait(lambda: len(codes()) >= self.prompts), "no prompt"
        self.wait(lambda: False, 0.3)
        assert self.wait(lambda: not self.is_watched()), "the mount does not see the prompt"
        return int(codes()[-1])

    def type(self, line: str, keys: tuple[str, ...] = (), state: Callable[[], object] = lambda: None) -> int:
        """Types `line`, and then `keys`. All but the last of them must change `state`."""
        self.prompts += 1 + line.count(ENTER)
        os.write(self.keyboard, (line + ENTER).encode())
        for number, part in enumerate(keys, 1):
            self.wait(lambda: False, THINKING_S)
            former = state()
            os.write(self.keyboard, part.encode())
            assert number == len(keys) or self.wait(lambda: state() != former), f"{part!r} has no effect"
        return self.await_prompt()

    def close(self) -> None:
        """Ends the processes of this terminal's session."""
        for process in (int(name) for name in os.listdir("/proc") if name.isdigit()):
            with contextlib.suppress(OSError):
                if os.getsid(process) == self.shell.pid:
                    os.kill(process, signal.SIGKILL)
        self.shell.wait(), os.close(self.keyboard)


@contextlib.contextmanager
def home_on_mount(program: str, directory: str, keys: str) -> Iterator[tuple[str, int]]:
    """Yields a mount of the keys below `keys` with the fixture, and its process ID."""
    home = tempfile.mkdtemp(dir=directory)
    mount = subprocess.Popen([program, "mount", home, "-o", f"directories,prefix={keys}/"], stdout=subprocess.PIPE)
    try:
        assert mount.stdout.readline(), "the mount failed"
        subprocess.run(["cp", "-r", f"{directory}/home/.", home], check=True)
        yield home, mount.pid
    finally:
        mount.terminate(), mount.wait()


def undo_typed(accident: Accident, name: str, terminal: Terminal, home: str, expected: Files) -> str:
    """Returns `undone` if a bare `--yes` was right, `confirmed` if its preview was, and otherwise `missed`. Fails if the
    bare `--yes` has removed or replaced data."""
    state = lambda: {path: file for path, file in files_in(home).items() if not path.endswith((".swp", "~", "/status"))}
    if accident.before:
        terminal.type(accident.before)
        # A background job reports that it is at work.
        assert terminal.wait(lambda: not accident.before.endswith("&") or os.path.exists(f"{home}/project/status"))
        # The mount starts to look for the prompt only at the job's first change.
        terminal.await_prompt()
    if accident.line.startswith("cairn "):
        # A command cannot see the prompt, so it joins a line that has changed files in the last second.
        terminal.wait(lambda: False, 1)
    code = terminal.type(name == "fish" and accident.fish or accident.line, accident.keys, state)
    if accident.awaits:
        assert terminal.wait(lambda: not subprocess.call(["bash", "-c", accident.awaits], cwd=f"{home}/project"))
    if accident.undo:
        for line in filter(None, [accident.after, IDLE_LINE]):
            terminal.type(line)
        assert terminal.wait(lambda: files_in(home) != expected, 20), "the accident has no effect"
        damaged = state()
        code = terminal.type(accident.undo)
        assert damaged.items() <= state().items(), "a bare --yes has removed or replaced data"
        assert code == 0 or damaged == state(), "a refused undo has changed files"
    assert code in (0, 2), f"exit code {code}"
    outcome = "confirmed" if code else "undone"
    if accident.stop:
        assert code == 2 and "still writes" in terminal.screen, "the open file is not listed"
        terminal.type(accident.stop), terminal.type("cairn undo --yes")
    if code:
        [command] = re.findall(r"to apply: (cairn undo .*?)\r", terminal.screen)
        assert terminal.type(command) == 0, "the printed command failed"
    return outcome if terminal.wait(lambda: files_in(home) == expected, 0 if accident.misleads else 20) else "missed"


def check(cases: list[tuple[Accident, str, str]], program: str, least_right: float = 0) -> None:
    """Runs each accident in its shell, after its wanted line. Only one that misleads may be missed, and the share
    `least_right` of all previews must be right."""
    def run_case(number: int) -> str:
        (accident, name, first), keys = cases[number], f"case{number}"
        copy = f"{directory}/{keys}"
        subprocess.run(["cp", "-r", f"{directory}/home", copy], check=True)
        # Programs that need a terminal and background jobs leave at most what `wanted` repeats.
        for line in [first, accident.before, accident.wanted, accident.after]:
            if not line.startswith(("less", "vim")) and not line.endswith("&"):
                subprocess.check_output(["bash", "-ec", line], cwd=f"{copy}/project", env=environment)
        with home_on_mount(program, directory, keys) as (home, mount):
            with contextlib.closing(Terminal(name, home, environment | {"KEYS": keys}, mount)) as terminal:
                try:
                    terminal.await_prompt(), terminal.type(first)
                    outcome = undo_typed(accident, name, terminal, home, files_in(copy))
                    assert outcome != "missed" or accident.misleads, "the preview was not the accident"
                except (AssertionError, ValueError) as error:
                    shown = re.sub(r"\x1b[][()][0-9;?>]*[a-zA-Z]|[\x00-\x09\x0b-\x1f]", "", terminal.screen)[-1500:]
                    print(f"WRONG ({error}): {name}: {first}: {accident.line!r}\n{shown}\n", file=sys.stderr, flush=True)
                    return "wrong"
                return outcome

    os.umask(0o022)
    with tempfile.TemporaryDirectory() as directory, ThreadPoolExecutor(CONCURRENT_CASES) as pool:
        environment = prepare(directory, program)
        outcomes = collections.Counter(pool.map(run_case, range(len(cases))))
    print(f"of {len(cases)} accidents: {dict(outcomes)}", file=sys.stderr)
    assert not outcomes["wrong"] and outcomes["undone"] + outcomes["confirmed"] >= least_right * len(cases)
