"""Tests of `make figures`. The figures in this file are made up."""

import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import chart
import tables
from parts import PARTS

HERE = Path(__file__).resolve().parent
PAGE, CHART = "tests/BENCHMARKS.md", "fs/docs/images/comparison.svg"
MOUNT_OUTPUT = """cairn #1            read cold     1.00 MiB/s  1.00 s

2026-01-01; 2 x CPU, 8 GiB, Linux 6.1; cairn 0.4.0+abc1234, moosefs 3.0

| row | unit | cairn | moosefs | cairn / better peer | better peer |
|---|---|---:|---:|---:|---|
| read <cold> | MiB/s | 1.00 | 4.00 | 0.25 (0.25..0.25) | moosefs |
| write, synced | MiB/s | 7.77 (no sync shown) | 1.00 | 7.77 (7.00..8.00) | moosefs |

Device bytes per user byte, written / read:

| row | cairn | moosefs |
|---|---:|---:|
| write, synced | 1.50 / 0.00 | 3.00 / 0.00 |
"""


class Figures(unittest.TestCase):
    def test_published_chart_matches_the_published_tables(self) -> None:
        page = (HERE.parents[2] / PAGE).read_text()
        self.assertEqual(chart.draw(page), (HERE.parents[2] / CHART).read_text())
        for part in PARTS:
            self.assertTrue(tables.split_page(page, part)[1].strip(), part)

    def test_caption_mentions_thin_lines_only_if_the_chart_has_some(self) -> None:
        for cairn, ratio, has_lines in [
            ("1", "0.50", False),
            ("1", "0.50 (0.25..0.75)", True),
            (f"1{tables.NO_SYNC}", "0.50 (0.25..0.75)", False),
        ]:
            table = f"| row | unit | Cairn | {tables.RATIO} | {tables.PEER} |\n|---|\n| a | s | {cairn} | {ratio} | b |"
            parts = [f"<!-- begin {part} -->\nCommit `a`\n\n{table}\n<!-- end {part} -->\n" for part in chart.GROUPS]
            image = chart.draw("".join(parts))
            self.assertEqual('stroke-width="1"' in image, has_lines, (cairn, ratio))
            self.assertEqual(chart.RANGE_NOTE in image, has_lines, (cairn, ratio))

    def test_failed_part_keeps_its_table_and_later_parts_run(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            root, original = Path(directory), (HERE.parents[2] / PAGE).read_text()
            command = [sys.executable, "-B", str(shutil.copytree(HERE, root / "tests/bench/figures")), directory]
            (root / CHART).parent.mkdir(parents=True)
            (root / PAGE).write_text(original)
            scripts = {"cairn": "echo cairn 0.4.0+abc1234", "cairn-bench": f"[ $1 = run ] && echo '{MOUNT_OUTPUT}'"}
            for name, script in scripts.items():
                (root / name).write_text(f"#!/bin/sh\n{script}\n")
                (root / name).chmod(0o755)

            run = subprocess.run([*command, "s3", "mount"], capture_output=True, text=True, check=False)
            self.assertEqual(run.returncode, 1)
            self.assertIn("keep their previous tables: s3\n", run.stderr)
            page, image = (root / PAGE).read_text(), (root / CHART).read_text()
            before, section, after = tables.split_page(page, "mount")
            self.assertEqual((before, after), tables.split_page(original, "mount")[::2])
            for expected in ("`abc1234`", "moosefs 3.0. One round.", "| 0.25 | MooseFS |", "| 1.50 / 0.00 |"):
                self.assertIn(expected, section.replace("\n", " "))
            slower_bar = f'H{chart.position(0.25)}" stroke="{chart.SLOWER}"'
            for expected in ("read &lt;cold&gt;", slower_bar, "not comparable"):
                self.assertIn(expected, image)

            (root / PAGE).write_text(original)
            (root / "cairn-bench").unlink()
            subprocess.run([*command, "--redraw"], capture_output=True, check=True)
            self.assertEqual((root / PAGE).read_text(), page)

    def test_s3_uses_the_fastest_peer_that_has_a_ratio(self) -> None:
        text = tables.s3(
            "| row | unit | Cairn | MinIO | Cairn / MinIO | MinIO cluster | Cairn / MinIO cluster |\n|---|\n"
            "| a | MiB/s | 90 | 90 | 1.00 | 180 | 0.50 |\n"
            "| b | MiB/s | 90 | 90 | 1.00 | 180 | — |\n"
            "| c | MiB/s | 90 | 90 | — | 180 | — |\n"
        )
        best = [row[-2:] for row in tables.find_table(text, tables.PEER)[1:]]
        self.assertEqual(best, [["0.50", "MinIO cluster"], ["1.00", "MinIO"], ["—", "—"]])

    def test_scale_shows_the_highest_memory_and_failed_steps(self) -> None:
        text = tables.scale(
            "real, 10 files: load: peak memory of a master, MiB: 200.00\n"
            "real, 10 files: df: call, ms: 3.00\n"
            "real, 10 files: df: peak memory of a master, MiB: 100.00\n"
            "real, 100 files: df: peak memory of a master, MiB: 300.00\n"
            "real, 100 files: df failed\n"
        )
        self.assertIn("MiB | 200 | 300 | 1.50 |\n| df: call, ms | 3 | not measured | — |", text)
        self.assertIn("`df` failed with 100 files", text)


if __name__ == "__main__":
    unittest.main()
