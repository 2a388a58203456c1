"""Usage: check_joined.py JSON view NAME | JSON state | JSON changes

Compares the cluster that `cairn`, or the program in `CAIRN`, reaches with the `joined.json` of a sample.

  view NAME   its keys, and the entries of a flat mount and of one with directories
  state       what the commands report
  changes     changes it, and checks that the work which the sample has left open can be finished
"""

import contextlib
import hashlib
import json
import os
import stat
import subprocess
import sys
import tempfile
import time
from pathlib import Path

PROGRAM = os.environ.get("CAIRN", "cairn")
DEADLINE_S = 120
# The key whose move could not finish before the kill.
MOVING = "late/data"


def cairn(*arguments: str, check: bool = True) -> bytes:
    return subprocess.run([PROGRAM, *arguments], check=check, stdout=subprocess.PIPE).stdout


def report(*arguments: str) -> list:
    return [json.loads(line) for line in cairn(*arguments, "--json").splitlines()]


def rows(objects: list[dict], *fields: str) -> list[list]:
    return [[entry.get(field) for field in fields] for entry in objects]


def compare(subject: str, seen: list, expected: list) -> None:
    faults = [f"unexpected {line}" for line in seen if line not in expected]
    faults += [f"missing    {line}" for line in expected if line not in seen]
    assert not faults and len(seen) == len(expected), "\n".join([f"{subject}:", *faults])


@contextlib.contextmanager
def mounted(*options: str):
    with tempfile.TemporaryDirectory() as path:
        mount = subprocess.Popen([PROGRAM, "mount", path, *options], stdout=subprocess.PIPE)
        try:
            assert mount.stdout.readline(), "the mount failed"
            yield Path(path)
        finally:
            mount.terminate()
            mount.wait()


def describe(root: Path, path: Path) -> str:
    status = path.lstat()
    names = sorted(os.listxattr(path, follow_symlinks=False))
    attributes = [(name.encode(), os.getxattr(path, name).hex()) for name in names]
    mode = stat.filemode(status.st_mode)
    line = f"{bytes(path.relative_to(root))} {mode} {status.st_uid} {status.st_gid} {attributes}"
    if stat.S_ISDIR(status.st_mode):
        return f"{line}|"
    data = ""
    if stat.S_ISLNK(status.st_mode):
        data = os.readlink(bytes(path))
    elif stat.S_ISREG(status.st_mode):
        data = hashlib.sha256(path.read_bytes()).hexdigest()[:16]
    return f"{line} {status.st_nlink} {status.st_size} {data} {status.st_mtime_ns}|{status.st_ino}"


def check_view(recorded: dict, name: str) -> None:
    view = recorded[name]
    compare("keys", [ascii(entry["key"]) for entry in report("ls")], view["keys"])
    with mounted() as root:
        compare("flat mount", [str(entry) for entry in os.listdir(bytes(root))], view["flat"])
    with mounted("-o", "directories") as root:
        paths = [Path(parent, entry) for parent, directories, files in os.walk(root) for entry in directories + files]
        sides = [describe(root, path) for path in paths], view["directories"]
        # A file backup keeps no inode numbers.
        compare("tree", *([line.rpartition("|")[0] if name == "backups" else line for line in side] for side in sides))


def undo_preview() -> dict:
    # Without `--yes`, the command fails after the preview.
    return json.loads(cairn("undo", "project", "--all", "--json", check=False))


def pools_of(key: str) -> list[str]:
    return report("stat", f"s3://{key}")[0]["pools"]


def check_state(recorded: dict) -> None:
    expected, status = recorded["state"], report("status")[0]
    versions = [
        [key, *row]
        for key in dict.fromkeys(key for key, *_ in expected["versions"])
        for row in rows(report("versions", f"s3://{key}"), "at", "size", "end", "ended_at")
    ]
    access_key = "id", "name", "grants", "administrator", "has_s3_secret", "declared"
    for subject, seen in {
        "invitations": rows(report("invite", "list"), "id", "name", "state", "expires_at_ms", "used_from"),
        "access keys": rows(report("access-key", "list"), *access_key),
        "nodes": rows(status["nodes"], "name", "id", "pool"),
        "rules": rows(report("placement", "list")[0]["rules"], "prefix", "pool", "period_ms", "only"),
        "versions": versions,
        "lost writes": rows(status["lost_writes"], "host", "mount", "count", "last_at", "last_key"),
        "changes": rows(undo_preview()["changes"], "before", "programs", "path", "undone"),
        "queues": rows(status["queues"], "name", "pattern", "waiting"),
    }.items():
        compare(subject, seen, expected[subject])
    # The recorded usage includes unfinished versions whose writer is gone, which later releases do not count.
    quotas = rows(report("quota", "list")[0]["quotas"], "prefix", "limit_bytes")
    compare("quotas", quotas, [quota[:2] for quota in expected["quotas"]])
    settled = [row for row in expected["pools"] if row[0] != MOVING]
    compare("pools", [[key, pools_of(key)] for key, _ in settled], settled)


def check_changes(recorded: dict) -> None:
    deadline = time.monotonic() + DEADLINE_S
    while pools_of(MOVING) != ["fast"]:
        assert time.monotonic() < deadline, f"{MOVING} has not moved"
        time.sleep(0.2)

    for key, version, size, end, _ in recorded["state"]["versions"]:
        if end == "unfinished" and key.startswith("open/"):
            cairn("revert", f"s3://{key}", "--at", version, "--yes")
            assert cairn("cat", f"s3://{key}") == (f"{key}\n".encode() * size)[:size], key
        elif end in ("unfinished", "refused"):
            assert len(cairn("cat", f"s3://{key}", "--at", version)) == size, key

    preview = undo_preview()
    assert {change["change"]: change["path"] for change in preview["changes"]}[preview["change"]] == "project/deleted"
    cairn("undo", "project", "--change", str(preview["change"]), "--yes")
    assert cairn("ls", "project/?*").split() == [b"project/deleted", b"project/kept", b"project/undone"]

    with mounted("-o", "directories,hardlinks=copy") as root:
        first, *copies = (root / "tree/links" / name for name in ("first", "second", "elsewhere/third"))
        before = first.read_bytes()
        with first.open("r+b") as file:
            file.write(b"changed")
        assert first.read_bytes() == b"changed" + before[7:] and all(copy.read_bytes() == before for copy in copies)


if __name__ == "__main__":
    json_file, check, *rest = sys.argv[1:]
    checks = {"view": check_view, "state": check_state, "changes": check_changes}
    checks[check](json.loads(Path(json_file).read_text()), *rest)
