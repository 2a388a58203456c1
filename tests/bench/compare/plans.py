"""The systems, rows and time limit of each comparison."""

from collections.abc import Callable
from dataclasses import dataclass, replace

import counters
import everyday
import rows
from contents import KIB, MIB
from counters import Counter
from rows import Row
from syncs import Durability

THREADS = 8


@dataclass(frozen=True)
class System:
    """A cluster that `peers/SCRIPT.sh` runs."""

    script: str
    # The column of the mount's rows, and that of the S3 rows. The system skips the rows that have none.
    mount_title: str | None
    s3_title: str | None = None
    # The directories that each slow disk holds.
    disks: tuple[tuple[str, ...], ...] = ()
    # `{directory}` stands for the system's directory.
    mount_option: str = ""
    # The disks of each host of Cairn; see `cairn.sh`.
    disk_set: str = "two"
    only: Callable[[Row], bool] = lambda row: True
    # A system without it is left out of the check of syncs.
    durability: Durability | None = None

    @property
    def is_peer(self) -> bool:
        return self.script not in (CAIRN.script, LOCAL_DISK.script)

    @property
    def title(self) -> str:
        return self.mount_title or self.s3_title or self.script

    def column(self, row: Row) -> str | None:
        return (self.s3_title if row.uses_s3 else self.mount_title) if self.only(row) else None


@dataclass(frozen=True)
class Plan:
    systems: list[System]
    rows: list[Row]
    # For all rounds, including their starts and restarts.
    limit_s: int
    rounds: int = 3
    free_gib: float = 5
    checks_syncs: bool = False
    has_tls: bool = False
    has_slow_link: bool = False
    has_slow_disks: bool = False

    def columns(self) -> list[str]:
        columns = (system.column(row) for system in self.systems for row in self.rows)
        return list(dict.fromkeys(filter(None, columns)))

    def scaled(self, factor: float) -> "Plan":
        scaled_rows = [replace(row, count=max(1, round(row.count * factor))) for row in self.rows]
        return replace(self, rows=scaled_rows, free_gib=self.free_gib * factor)


CAIRN = System(
    "cairn",
    "Cairn",
    "Cairn",
    disks=tuple((f"host-{host}/disk{disk}",) for host in (1, 2, 3) for disk in (1, 2)),
    durability=Durability(stores=5, inline_bytes=4 * KIB),
)
NOCTO = System("cairn", "Cairn, nocto", mount_option="nocto", only=lambda row: isinstance(row, rows.ReadFiles))
DISK_CACHE = System("cairn", "Cairn, disk cache", mount_option="cache_dir={directory}/client/cache,cache_dir_size=4GiB")
POOLS = System(
    "cairn",
    "Cairn",
    disks=tuple((f"host-{host}/disk{disk}",) for host in (1, 2, 3) for disk in (2, 3)),
    disk_set="pools",
)
FAST_DISKS = System("cairn", "fast disks only", disk_set="one")
LOCAL_DISK = System("local-disk", "local disk")
MOOSEFS = System(
    "moosefs", "MooseFS", disks=(("server-1", "master"), ("server-2",), ("server-3",)), durability=Durability(stores=3)
)
JUICEFS = System(
    "juicefs-on-minio",
    "JuiceFS",
    "MinIO",
    disks=(("drive-1", "redis"), *((f"drive-{disk}",) for disk in range(2, 7))),
    durability=Durability(stores=6),
)
JUICEFS_CLUSTER = System("juicefs-cluster", "JuiceFS cluster", "MinIO cluster")
MINIO = System("minio", None, "MinIO", durability=Durability(stores=6))
MINIO_CLUSTER = System("minio-cluster", None, "MinIO cluster", durability=Durability(stores=6))
GLUSTER = System("gluster", "GlusterFS", durability=Durability(stores=6))
SEAWEEDFS = System("seaweedfs", "SeaweedFS", durability=Durability(stores=3, uses_sync_attribute=True))


def large(mib: int) -> list[Row]:
    return [rows.WriteLarge("write a large file", mib), rows.ReadLarge("read a large file, cold", mib)]


def writes(small: int, medium: int) -> list[Row]:
    return [
        rows.WriteFiles("write 16 KiB files, synced", small, 16 * KIB),
        rows.WriteFiles("write 3 MiB files, synced", medium, 3 * MIB),
    ]


def reads(small: int, medium: int) -> list[Row]:
    return [
        rows.ReadFiles("read 16 KiB files, cold", small, 16 * KIB),
        rows.ReadFiles("read 300 KiB files, cold", medium, 300 * KIB),
    ]


def appends(count: int) -> Row:
    return rows.Append("append 4 KiB, synced", count)


def size_title(size: int) -> str:
    return f"{size // MIB} MiB" if size >= MIB else f"{size // KIB} KiB"


def files(count: int, size: int, threads: int) -> list[Row]:
    suffix = f", {threads} threads" if threads > 1 else ""
    return [
        rows.WriteFiles(f"write {size_title(size)} files, synced{suffix}", count, size, threads),
        rows.ReadFiles(f"read {size_title(size)} files, cold{suffix}", count, size, threads),
    ]


def objects(count: int, size: int) -> list[Row]:
    title = size_title(size)
    return [rows.Put(f"S3 PUT of {title}", count, size), rows.Get(f"S3 GET of {title}", count, size)]


MOUNT_ROWS = [
    *large(384),
    *writes(200, 16),
    *reads(200, 100),
    rows.List("list a directory", 1000),
    appends(100),
    rows.Sqlite("SQLite transactions", 20),
    rows.Unpack("unpack with tar", 200),
    rows.Remove("remove with rm -r", 200),
    everyday.GitStatus("git status, cold", 2000),
    everyday.Reread("reread 2,000 files, warm", 2000),
    everyday.StartPython("start Python, warm", 10),
    everyday.Compile("compile C files, warm", 20),
]
ALL_ROWS = [*MOUNT_ROWS, *objects(4, 64 * MIB)]
FILE_SIZE_ROWS = [
    row
    for count, size in [(400, 16 * KIB), (200, 300 * KIB), (48, 2 * MIB), (16, 8 * MIB)]
    for threads in (1, THREADS)
    for row in files(count, size, threads)
]
TREE_ROWS = [
    rows.Unpack("unpack with tar", 1000),
    rows.Walk("walk the tree, cold", 1000),
    rows.Remove("remove with rm -r", 1000),
]
S3_ROWS = [*objects(500, 4 * KIB), *objects(128, MIB), *objects(4, 64 * MIB)]
DISK_CACHE_ROWS: list[Row] = [
    rows.FirstPass("first pass", 32, 64 * MIB, counters=(Counter.NETWORK,)),
    rows.SecondPass("second pass", 32, 64 * MIB, counters=(Counter.NETWORK,)),
]
# The restart that ends a count of device bytes would outweigh the few scattered writes.
DAEMON_COUNTERS = (Counter.NETWORK, Counter.DAEMON_WRITES)
ALL_COUNTERS = (*DAEMON_COUNTERS, *counters.DEVICE)
AMPLIFICATION_ROWS = [
    rows.WriteFiles("write 8 MiB files, synced", 64, 8 * MIB, THREADS, counters=ALL_COUNTERS),
    rows.WriteFiles("write 2 MiB files in bulk, synced", 4096, 2 * MIB, THREADS, counters=ALL_COUNTERS),
    rows.Record("record with frequent syncs", 1024, counters=ALL_COUNTERS),
    rows.Scatter("scattered writes to a small file", 20, counters=DAEMON_COUNTERS),
    rows.Scatter("scattered writes to a large file", 2048, counters=DAEMON_COUNTERS),
]
MOUNTED_PEERS = [GLUSTER, MOOSEFS, SEAWEEDFS, JUICEFS]

PLANS = {
    # The limits of the first four add up to 55 minutes.
    "tls": Plan([CAIRN, JUICEFS_CLUSTER, GLUSTER], ALL_ROWS, 1740, has_tls=True),
    "fastest": Plan([CAIRN, MOOSEFS, JUICEFS, MINIO_CLUSTER], ALL_ROWS, 1020),
    "slow-link": Plan([CAIRN, NOCTO, MOOSEFS, JUICEFS], [*large(256), *reads(100, 60)], 280, has_slow_link=True),
    "slow-disks": Plan(
        [CAIRN, MOOSEFS, JUICEFS], [*writes(50, 8), *reads(50, 40), appends(30)], 260, has_slow_disks=True
    ),
    "disk-cache": Plan([CAIRN, DISK_CACHE, LOCAL_DISK], DISK_CACHE_ROWS, 900, free_gib=10),
    "pools": Plan([POOLS, FAST_DISKS], [*large(256), *writes(400, 32), *reads(400, 200)], 420, has_slow_disks=True),
    "local-disk": Plan([CAIRN, LOCAL_DISK], MOUNT_ROWS, 420, checks_syncs=True),
    "peers": Plan([CAIRN, GLUSTER, MOOSEFS, LOCAL_DISK], MOUNT_ROWS, 900, checks_syncs=True),
    "file-sizes": Plan([CAIRN, *MOUNTED_PEERS], FILE_SIZE_ROWS, 1200, rounds=2, checks_syncs=True),
    "trees": Plan([CAIRN, *MOUNTED_PEERS], TREE_ROWS, 900),
    "amplification": Plan([CAIRN], AMPLIFICATION_ROWS, 1200, rounds=1, free_gib=25),
    "s3": Plan([CAIRN, MINIO, MINIO_CLUSTER], S3_ROWS, 600, checks_syncs=True),
}
