"""The benchmarks whose figures are published."""

from collections.abc import Callable
from dataclasses import dataclass

import tables

# `cairn-bench run` repeats noisy rows until its time limit, and skips a round that would exceed it.
MAX_MINUTES_PER_ROUND = 12
PEERS = "--peers gluster,moosefs,seaweedfs,minio --no-baselines --rounds {rounds} --minutes {minutes}"
SIZES = [size + threads for size in ("16k", "300k", "2m", "8m") for threads in ("", "-threads")]
MOUNT_ROWS = [
    *(f"write-{size}" for size in SIZES),
    *("write-3m", "write", "write-synced"),
    *("write-ranges", "write-random", "read-while-writing", "append-synced", "sqlite"),
    *("create-synced", "create-synced-threads", "create-empty-threads"),
    *(f"read-{size}" for size in SIZES),
    *("read-cold", "read-random", "read-random-small", "list-names"),
]


@dataclass(frozen=True)
class Part:
    """One run of `cairn-bench`, and the function that converts its output to Markdown."""

    command: str
    render: Callable[[str], str]
    default_rounds: int = 1

    def arguments(self, rounds: int | None) -> list[str]:
        rounds = rounds or self.default_rounds
        return self.command.format(rounds=rounds, minutes=int(rounds * MAX_MINUTES_PER_ROUND)).split()


PARTS = {
    "mount": Part(f"run --suite file-sizes --rows {','.join(MOUNT_ROWS)} {PEERS}", tables.mount, default_rounds=2),
    "trees": Part(f"run --suite trees --rows unpack-tree,walk-tree,remove-tree {PEERS}", tables.mount),
    "s3": Part("s3 --seconds 2 --rounds {rounds}", tables.s3),
    "round-trips": Part("round-trips", tables.round_trips),
    "disk-cache": Part("disk-cache", tables.disk_cache),
    "node-writes": Part("node-writes", tables.node_writes),
    "scale-real": Part("scale --simulated 0 --memory 1GiB", tables.scale),
    "scale-simulated": Part("scale --real 0 --memory 1GiB", tables.scale),
}
