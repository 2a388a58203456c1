"""The benchmarks that `figures` runs."""

import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import comparison
import tables

COMPARE = Path(__file__).resolve().parents[1] / "compare"


@dataclass(frozen=True)
class Benchmark:
    """One run of `cairn-bench`, and the function that converts its output to Markdown."""

    arguments: str
    render: Callable[[str], str]

    def command(self, programs: Path, _cairn: Path, _options: list[str]) -> list[str]:
        return [str(programs / "cairn-bench"), *self.arguments.split()]

    def caption(self, _output: str) -> list[str]:
        return []


@dataclass(frozen=True)
class Comparison:
    """One plan of `compare`."""

    plan: str

    def command(self, programs: Path, cairn: Path, options: list[str]) -> list[str]:
        return [sys.executable, "-B", str(COMPARE), self.plan, str(cairn), str(programs / "figures"), *options]

    def render(self, output: str) -> str:
        return comparison.render(output)

    def caption(self, output: str) -> list[str]:
        return comparison.caption(output)


# Each has a section in BENCHMARKS.md.
PUBLISHED: dict[str, Benchmark | Comparison] = {
    **{plan: Comparison(plan) for plan in ("tls", "fastest", "slow-link", "slow-disks")},
    "round-trips": Benchmark("round-trips", tables.round_trips),
    "disk-cache": Comparison("disk-cache"),
    "node-writes": Benchmark("node-writes", tables.node_writes),
    "scale-real": Benchmark("scale --simulated 0 --memory 1GiB", tables.scale),
    "scale-simulated": Benchmark("scale --real 0 --memory 1GiB", tables.scale),
}
# The plans of `make bench` and `make bench-*`.
PRINTED = {
    plan: Comparison(plan) for plan in ("local-disk", "peers", "file-sizes", "trees", "amplification", "s3", "pools")
}
PARTS = {**PUBLISHED, **PRINTED}
