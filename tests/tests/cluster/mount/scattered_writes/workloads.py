"""The workloads of scattered_writes.rs. They follow the prelude of `TwoMounts` and `node_pids`.

All counts are per process or per connection, so other tests do not affect them.
"""

import random
import re
import resource
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

KIB, MIB = 1 << 10, 1 << 20
PAGE, ROW = 4 * KIB, 256 * KIB
choice = random.Random(1)


def process_figure(pid: int, file: str, name: str) -> int:
    return int(re.search(rf"^{name}:\s+(\d+)", read(f"/proc/{pid}/{file}").decode(), re.M)[1])


def totals(mount_pid: int) -> Counter[str]:
    """Returns the bytes that a mount has sent and received, and that the nodes have written."""
    sockets = "".join(line for line in shell("ss -tinpO").decode().splitlines() if f"pid={mount_pid}," in line)
    sent, received = (sum(map(int, re.findall(rf"bytes_{name}:(\d+)", sockets))) for name in ("acked", "received"))
    # On tmpfs, only `wchar` counts the writes.
    device = sum(max(process_figure(pid, "io", name) for name in ("wchar", "write_bytes")) for pid in node_pids)
    return Counter(sent=sent, network=sent + received, device=device)


@contextlib.contextmanager
def counted(mount_pid: int = here_pid) -> Iterator[Counter[str]]:
    before, counts = totals(mount_pid), Counter()
    yield counts
    counts.update(totals(mount_pid) - before)
    print({name: f"{count / MIB:.2f} MiB" for name, count in counts.items()})


def scatter(descriptor: int, model: bytearray, count: int) -> list[int]:
    """Changes random pages of a file and of its model. Returns their offsets."""
    offsets = choice.choices(range(0, len(model), PAGE), k=count)
    for at in offsets:
        model[at : at + PAGE] = os.urandom(PAGE)
        assert os.pwrite(descriptor, model[at : at + PAGE], at) == PAGE
    return offsets


def compare_pages(descriptor: int, model: bytearray, offsets: list[int]) -> None:
    for at in offsets:
        assert os.pread(descriptor, PAGE, at) == model[at : at + PAGE], at


def parallel_ranges() -> None:
    # The ranges do not start at the starts of rows.
    data, call = os.urandom(sized(24, 320) * MIB + ROW), 16 * KIB
    for ranges in (4, 16):
        with counted() as counts, open(f"ranges-{ranges}", "wb") as file:
            for within in range(0, len(data) // ranges, call):
                for at in range(within, len(data), len(data) // ranges):
                    os.pwrite(file.fileno(), data[at : at + call], at)
        assert 1.5 <= counts["device"] / len(data) <= 3.5 and counts["network"] / len(data) <= 2, counts
        assert stored(file.name) == data


def random_writes() -> None:
    model = bytearray(os.urandom(64 * MIB))
    put("image", model)
    with counted() as counts, open("image", "r+b") as file:
        rows = {at // ROW for at in scatter(file.fileno(), model, 2000)}
        os.fsync(file.fileno())
    # The margin is for headers and requests.
    assert 0.9 <= counts["sent"] / (1.5 * ROW * len(rows)) <= 1.02, counts
    assert stored("image") == model


def uncommitted_reads() -> None:
    # The second file is larger than the cell cache, so it is read in slices unless a cell is read twice.
    for size, reads, limit in ((16 * MIB, 2000, 20 * MIB), (sized(66, 160) * MIB, 200, 4 * MIB)):
        model = bytearray(os.urandom(size))
        with open(f"pack-{size}", "wb", buffering=0) as writer, open(writer.name, "rb") as reader:
            before = totals(here_pid)["sent"]
            writer.write(model)
            until(lambda: totals(here_pid)["sent"] - before >= 1.5 * size)
            with counted() as counts:
                compare_pages(reader.fileno(), model, choice.choices(range(0, size, PAGE), k=reads))
            assert 0 < counts["network"] <= limit, counts
            # The cache must not keep the old cells of rewritten rows.
            changed = scatter(writer.fileno(), model, 20)
            compare_pages(reader.fileno(), model, changed)
        with open(writer.name, "rb") as reader:
            compare_pages(reader.fileno(), model, changed)


def git_clone() -> None:
    git = "git -c user.name=test -c user.email=test@example.com -c core.compression=0 -c pack.window=2"
    with tempfile.TemporaryDirectory() as source, mounted("-o", "directories") as path:
        shell(f"{git} init -q -b main {source}")
        # Git reads the base of each delta back from the pack that it is writing.
        for length in (120 * KIB, 100):
            for number in range(100):
                write(f"{source}/{number}", os.urandom(length), "ab")
            shell(f"cd {source}; {git} add .; {git} commit -qm change")
        (mount_pid,) = map(int, read(f"/proc/self/task/{os.getpid()}/children").split())
        with counted(mount_pid) as counts:
            shell(f"{git} clone -q --bare --no-local {source} {path}/clone")
        size = sum(os.path.getsize(f"{top}/{name}") for top, _, names in os.walk(path) for name in names)
        assert 1.5 <= counts["network"] / size <= 5, (counts, size)
        shell(f"{git} -C {path}/clone fsck")


def interruptions() -> None:
    old = os.urandom(2 * MIB)
    refused, drained, degraded = bytearray(old), bytearray(old), bytearray(5 * old)
    put("refused", old)
    put("drained", old)
    descriptor = os.open("refused", os.O_WRONLY)
    scatter(descriptor, refused, 30)
    write(f"{there}/refused", b"other")
    fails_with(errno.ESTALE, os.close, descriptor)
    version = re.search(r"version:\d+", read(f"/proc/{here_pid}/fd/2").decode())[0]
    assert shell(f"{cairn} cat --at {version} refused") == refused

    with mounted() as path:
        descriptor = os.open(f"{path}/drained", os.O_WRONLY)
        scatter(descriptor, drained, 30)
    assert stored("drained") == old
    saved = re.search(r"(version:\d+) .* unfinished", run("versions", "drained"))
    assert saved
    run("revert", "drained", "--at", saved[1])
    assert stored("drained") == drained

    with open("degraded", "wb", buffering=0) as writer, open("degraded", "rb") as reader:
        writer.write(degraded)
        scatter(writer.fileno(), degraded, 60)
        os.kill(node_pids[0], signal.SIGKILL)
        compare_pages(reader.fileno(), degraded, list(range(0, 2 * MIB, 16 * PAGE)))
    assert stored("degraded") == degraded


def thousand_writers() -> None:
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    data, call = os.urandom(2 * ROW), ROW // 4
    files = [os.open(str(number), os.O_WRONLY | os.O_CREAT) for number in range(1000)]

    def write_ranges(descriptor: int, within: int) -> None:
        for at in range(within, len(data), 2 * call):
            assert os.pwrite(descriptor, data[at : at + call], at) == call

    with ThreadPoolExecutor(32) as pool:
        for within in (0, call):
            list(pool.map(write_ranges, files, [within] * len(files)))
        list(pool.map(os.close, files))
    peak = process_figure(here_pid, "status", "VmHWM") * KIB
    print(f"peak memory: {peak // MIB} MiB")
    assert peak < 512 * MIB
    assert all(read(f"{there}/{number}") == data for number in range(0, 1000, 10))
