"""Runs tiny plans on real systems. Needs root, FUSE, and the program that CAIRN_PROGRAM names."""

import contextlib
import io
import json
import os
import tempfile
import unittest
from dataclasses import replace
from pathlib import Path
from typing import Any

import plans
import rows
from cluster import Settings
from contents import KIB, MIB
from machine import namespace_file
from plans import CAIRN, LOCAL_DISK, PLANS, Plan
from rounds import compare

Record = dict[str, Any]

LIMIT_S = 300
TINY_SCALE = 0.001


class Rounds(unittest.TestCase):
    def run_plan(self, plan: Plan) -> list[Record]:
        """Runs one round, checks that each row has a result and that nothing remains, and returns the output."""
        with tempfile.TemporaryDirectory() as directory, contextlib.redirect_stdout(io.StringIO()) as output:
            cairn, data = Path(os.environ["CAIRN_PROGRAM"]), Path(directory) / "data"
            settings = Settings(cairn, data, is_trial=True, namespace=f"cairn-compare-{os.getpid()}")
            compare(replace(plan, free_gib=0), settings, rounds=1, limit_s=LIMIT_S)
            records = [json.loads(line) for line in output.getvalue().splitlines()]
            self.assertEqual([record for record in records if record["kind"] == "failure"], [])
            self.assertFalse(data.exists() or namespace_file(settings.namespace).exists())
        measured = {record["row"] for record in records if record["kind"] == "result" and record["rate"] > 0}
        self.assertEqual(measured, {row.title for row in plan.rows})
        return records

    def test_every_row_of_a_mount_runs_on_the_local_disk(self) -> None:
        for name in ("local-disk", "file-sizes", "trees", "amplification", "disk-cache"):
            with self.subTest(name):
                self.run_plan(replace(PLANS[name].scaled(TINY_SCALE), systems=[LOCAL_DISK]))

    def test_cairn_has_results_counted_bytes_and_syncs(self) -> None:
        write = rows.WriteFiles("write", 2, 3 * MIB, counters=plans.DAEMON_COUNTERS)
        tiny_rows = [write, rows.ReadFiles("read", 2, 3 * MIB), *plans.objects(2, 4 * KIB)]
        records = self.run_plan(Plan([CAIRN], tiny_rows, LIMIT_S, checks_syncs=True))
        written = next(record for record in records if record.get("row") == write.title)
        self.assertGreater(written["NETWORK"], 1)
        syncs = {record["write"]: record for record in records if record["kind"] == "syncs"}
        for call in ("fsync", "PUT"):
            small, large = syncs[f"{call} of 4 KiB"], syncs[f"{call} of 8 MiB"]
            self.assertTrue(small["is_sufficient"] and small["needed_masters"] == 2, small)
            # On a busy machine, a write may continue without its slowest nodes.
            self.assertTrue(large["masters"] >= 2 and large["stores"] >= 3, large)


if __name__ == "__main__":
    unittest.main()
