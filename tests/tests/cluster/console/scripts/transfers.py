"""Large files and large directories."""

import contextlib
import hashlib
import os
import random
import re
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

from fixture import FULL, PROBE_INTERVAL_S, ConsoleTest, dev_status, write_tree
from proxy import Request
from webdriver import DEADLINE_S

MIB = 1 << 20
# An exit code of `cairn`.
NOT_FOUND = 3
# More than one part.
SEVERAL_PARTS_MIB = 40
LARGE_MIB = 2048 if FULL else SEVERAL_PARTS_MIB
ALLOWED_GROWTH = 400 * MIB
DIRECTORY_SIZES = [6000, 100_000] if FULL else [2, 210]
# If a directory is too large to be sorted, its own marker is one of the 200 keys on its first page.
PAGE_ENTRIES = 199 if FULL else 200


def write_random(path: Path, mebibytes: int) -> Path:
    block = random.randbytes(MIB - 8)
    with path.open("wb") as file:
        for number in range(mebibytes):
            file.write(number.to_bytes(8, "big") + block)
    return path


def digest(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def memory_of(pid: int | str) -> int:
    """Returns the anonymous and shared memory of a process and its descendants."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
        children = " ".join(path.read_text() for path in Path(f"/proc/{pid}/task").glob("*/children")).split()
    except (FileNotFoundError, ProcessLookupError):
        return 0
    own = sum(int(kibibytes) for kibibytes in re.findall(r"^Rss(?:Anon|Shmem):\s+(\d+)", status, re.MULTILINE))
    return own * 1024 + sum(map(memory_of, children))


def has_unfinished_uploads() -> bool:
    listed = subprocess.run([os.environ["TEST_CAIRN"], "ls", ".s3/*"], capture_output=True, timeout=DEADLINE_S)
    assert listed.returncode in [0, NOT_FOUND], listed.stderr
    return listed.returncode == 0


def is_second_part(request: Request) -> bool:
    return request.method == "PUT" and request.path.endswith("part=2")


class Transfers(ConsoleTest):
    @contextlib.contextmanager
    def bounded_memory(self, pid: int) -> Iterator[None]:
        samples, ended = [memory_of(pid)], threading.Event()

        def sample() -> None:
            while not ended.wait(5 * PROBE_INTERVAL_S):
                samples.append(memory_of(pid))

        threading.Thread(target=sample, daemon=True).start()
        try:
            yield
        finally:
            ended.set()
        self.assertGreater(samples[0], 0)
        self.assertLess(max(samples) - samples[0], ALLOWED_GROWTH)

    def test_large_file_goes_up_and_down_without_being_held(self) -> None:
        source = write_random(self.local / "large", LARGE_MIB)
        expected, failures = digest(source), [502]
        [gateway] = [daemon["pid"] for daemon in dev_status()["daemons"] if daemon["name"] == "s3"]
        self.proxy.disturb = lambda request: failures.pop() if failures and is_second_part(request) else None
        self.open("files", path=self.prefix)
        with self.bounded_memory(self.browser.driver.pid), self.bounded_memory(gateway):
            self.browser.drop(source)
            self.see_names("large")
            source.unlink()
            self.act_on("large", "Download")
            self.assertEqual(digest(self.downloaded()), expected)
        self.assertEqual(digest(self.mounted / "large"), expected)
        self.assertEqual(sum(map(is_second_part, self.proxy.requests)), 2, "the failed part must be repeated")
        downloads = [request for request in self.proxy.requests if request.path.startswith("api/content")]
        self.assertEqual([request.is_from_script for request in downloads], [False])

    def test_cancelled_upload_leaves_nothing(self) -> None:
        cancelled = threading.Event()
        self.addCleanup(cancelled.set)
        self.proxy.disturb = lambda request: 502 if is_second_part(request) and cancelled.wait(DEADLINE_S) else None
        self.open("files", path=self.prefix)
        self.browser.drop(write_random(self.local / "large", SEVERAL_PARTS_MIB))
        self.until("the first part is stored", lambda: any(map(is_second_part, self.proxy.requests)))
        self.assertRegex(self.texts(".transfer small")[0], r"^[1-9]\d? %$")
        self.assertTrue(has_unfinished_uploads())
        self.click(f"Cancel {self.prefix}large")
        self.see_all(".transfer", [])
        self.until("the parts are removed", lambda: not has_unfinished_uploads())
        self.see_mounted({})

    def test_reload_removes_the_parts_of_an_upload(self) -> None:
        reloaded = threading.Event()
        self.addCleanup(reloaded.set)
        self.proxy.disturb = lambda request: 502 if is_second_part(request) and reloaded.wait(DEADLINE_S) else None
        self.open("files", path=self.prefix)
        self.browser.drop(write_random(self.local / "large", SEVERAL_PARTS_MIB))
        self.until("the first part is stored", lambda: any(map(is_second_part, self.proxy.requests)))
        self.browser.command("/refresh")
        self.until("the parts are removed", lambda: not has_unfinished_uploads())

    def test_failed_upload_says_why_and_can_be_repeated(self) -> None:
        self.proxy.disturb = lambda request: 413 if request.method == "PUT" else None
        self.open("files", path=self.prefix)
        self.browser.drop(write_tree(self.local, {"file": b"1"}) / "file")
        self.see("Raise its limit for request bodies")
        self.proxy.reset()
        self.click("Try again")
        self.see_mounted({"file": b"1"})

    def test_directories_of_any_size_open_with_the_same_requests(self) -> None:
        requests = []
        for files in DIRECTORY_SIZES:
            write_tree(self.mounted / str(files), {f"{number:06}": b"" for number in range(files)})
            self.proxy.reset()
            self.open("files", path=f"{self.prefix}{files}/")
            self.see_all("[aria-busy]", [])
            self.assertEqual(len(self.texts("td.name")), min(files, PAGE_ENTRIES))
            requests.append(len(self.proxy.requests))
        self.assertEqual(requests[0], requests[1])
        self.click("Next page")
        self.until("the next page is shown", lambda: self.texts("td.name")[0] == f"{PAGE_ENTRIES:06}")
