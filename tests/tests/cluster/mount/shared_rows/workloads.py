"""The workloads of shared_rows.rs. They follow the prelude of `TwoMounts` and `daemon_pids`."""

import re
from collections.abc import Callable

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
RECORD = 4 * KIB
# The Ethernet, IP and TCP headers of one packet.
HEADER_BYTES = 66


def traffic() -> dict[tuple[str, str], int]:
    """Returns the bytes that each socket of the mount and of the daemons has sent. Other tests do not affect them.

    Omits the connections between masters and nodes. Their heartbeats and probes depend only on the time that passes.
    """
    roles = {pid: read(f"/proc/{pid}/cmdline").split(b"\0")[1] for pid in (here_pid, *daemon_pids)}
    sent, owners = {}, {}
    for line in shell("ss -tinpOH").decode().splitlines():
        if (pid := re.search(r"pid=(\d+)", line)) and int(pid[1]) in roles:
            socket, counts = tuple(line.split()[3:5]), dict(re.findall(r" (bytes_sent|segs_out):(\d+)", line))
            sent[socket] = int(counts.get("bytes_sent", 0)) + HEADER_BYTES * int(counts.get("segs_out", 0))
            owners[socket] = roles[int(pid[1])]
    ends = {socket: {owner, owners.get(socket[::-1])} for socket, owner in owners.items()}
    return {socket: count for socket, count in sent.items() if ends[socket] != {b"master", b"node"}}


def network_bytes(action: Callable[[], object]) -> int:
    before = traffic()
    action()
    total = sum(count - before.get(socket, 0) for socket, count in traffic().items())
    assert total > 0, "inconclusive: no traffic was counted"
    return total


def status(key: str) -> dict:
    return json.loads(subprocess.run([cairn, "stat", key, "--json"], check=True, stdout=subprocess.PIPE).stdout)


def contents(key: str) -> list:
    found = status(key)
    return [found[field] for field in ("size", "digest", "extents")]


def write_image(part_bytes: int, size: int) -> None:
    part = os.urandom(part_bytes)
    write("part", part)
    with open("image", "wb") as image:
        for _ in range(size // part_bytes):
            image.write(part)


def large_copy() -> None:
    size, part = os.stat("image").st_size, read("part")
    cost = network_bytes(lambda: shell("cp image copy"))
    print(f"cp of {size} bytes: {cost} bytes on the network")
    assert size == 5 * GIB and cost <= size // 100, cost
    assert contents("copy") == contents("image")
    run("rm", "--purge", "--yes", "image")
    with open(f"{there}/copy", "rb") as copy:
        # The kernel ends the first call just below 4 GiB.
        for offset in (0, 4 * GIB - len(part), 4 * GIB, size - len(part)):
            assert os.pread(copy.fileno(), len(part), offset) == part, offset


def copy_data_ranges(source: str, target: str) -> None:
    """Copies each range of data with `copy_file_range`. GNU `cp` reads and writes a sparse file instead."""
    with open(source, "rb") as old, open(target, "wb") as new:
        at, size = 0, os.fstat(old.fileno()).st_size
        while True:
            try:
                at = os.lseek(old.fileno(), at, os.SEEK_DATA)
            except OSError as error:
                assert error.errno == errno.ENXIO, error
                break
            end = os.lseek(old.fileno(), at, os.SEEK_HOLE)
            while at < end:
                at += os.copy_file_range(old.fileno(), new.fileno(), end - at, at, at)
        new.truncate(size)


def is_collected() -> bool:
    report = json.loads(subprocess.run([cairn, "fsck", "--json"], check=True, capture_output=True).stdout)
    return report["deleted_blobs"] + report["garbage_chunks"] == 0


def sparse_copies() -> None:
    run("settings", "set", "--history", "off", "--collection-grace", "1s")
    pieces = {number * GIB + 12345: os.urandom(2 * MIB) for number in range(1, 7)}
    fates = {
        "overwritten": lambda key: write(key, b"other"),
        "purged": lambda key: run("rm", "--purge", "--yes", key),
        "recoded": lambda key: run("recode", key, "--layout", "1+2"),
        "removed": os.unlink,
    }
    for key, fate in fates.items():
        with open(key, "wb") as file:
            for offset, piece in pieces.items():
                os.pwrite(file.fileno(), piece, offset)
            file.truncate(8 * GIB + 1)
        cost = network_bytes(lambda: copy_data_ranges(key, f"{key}.copy"))
        assert cost < MIB and contents(f"{key}.copy") == contents(key), cost
        fate(key)
    until(is_collected)
    run("fsck", "--deep")
    for key in fates:
        with open(f"{there}/{key}.copy", "rb") as copy:
            for offset, piece in pieces.items():
                assert os.pread(copy.fileno(), len(piece) + 2, offset - 1) == b"\0" + piece + b"\0", (key, offset)


def append(path: str, count: int, length: int = RECORD) -> bytes:
    records = [os.urandom(length) for _ in range(count)]
    with open(path, "ab", buffering=0) as log:
        for record in records:
            log.write(record)
            os.fsync(log.fileno())
    return b"".join(records)


def synced_appends() -> None:
    written = bytearray()
    cost = network_bytes(lambda: written.extend(append("log", 1000))) / 1000
    print(f"{cost / KIB:.1f} KiB on the network for each append")
    assert cost <= 48 * KIB, cost
    assert stored("log") == read(f"{there}/log") == written


def life_of_a_log() -> None:
    written = append("log", 80, 5000)
    assert (status("log")["layout"], status("log")["cell_size"]) == ("2+1", 8 * KIB)
    shell("cp log copy")
    copied = written
    with open("log", "ab", buffering=0) as mine, open(f"{there}/log", "ab", buffering=0) as theirs:
        for number in range(60):
            log, record = (mine, theirs)[number % 2], os.urandom(7000)
            log.write(record)
            os.fsync(log.fileno())
            written += record
            if number == 30:
                run("recode", "log", "--layout", "1+2")
                assert status("log")["cell_size"] == 64 * KIB
    written += append("log", 1, 2 * MIB)
    assert status("log")["cell_size"] == 64 * KIB
    assert (stored("log"), stored("copy")) == (written, copied)
    run("fsck", "--deep")


def long_log(count: int) -> None:
    """Appends to a log that may exist, and checks the cost of writing and reading it."""
    before, written = stored("log") or b"", bytearray()
    cost = network_bytes(lambda: written.extend(append("log", count))) / count
    extents, versions = len(status("log")["extents"]), len(run("versions", "log").splitlines())
    print(f"{len(before) // RECORD + count} appends: {cost / KIB:.1f} KiB each, {extents} extents, {versions} versions")
    assert cost <= 128 * KIB and extents <= 64 and versions <= 5000
    assert read(f"{there}/log") == before + written
