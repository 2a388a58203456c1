"""Tests of `make figures`. The figures in this file are made up."""

import json
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import chart
import comparison
import tables
from parts import PUBLISHED

HERE = Path(__file__).resolve().parent
PAGE, CHART = "tests/BENCHMARKS.md", "fs/docs/images/comparison.svg"
ROW = "read <cold>"


def output(rates: dict[str, list[float | None]]) -> str:
    """Returns the output of `compare` for one row, from each system's rate in each round. `None` is a failure."""
    rows = [{"title": ROW, "unit": "MiB/s", "cpu_unit": "s per GiB"}]
    records: list[comparison.Record] = [
        {"kind": "version", "text": "moosefs 3.0"},
        {"kind": "plan", "columns": list(rates), "rows": rows},
    ]
    for column, rounds in rates.items():
        for number, rate in enumerate(rounds, 1):
            result = {"kind": "result", "round": number, "column": column, "row": ROW, "rate": rate, "cpu": 7 * number}
            failure = {"kind": "failure", "system": column, "when": f"in round {number}", "error": "/local/path"}
            records.append(failure if rate is None else result)
    return "\n".join(map(json.dumps, records))


class Figures(unittest.TestCase):
    def test_published_chart_matches_the_published_tables(self) -> None:
        page = (HERE.parents[2] / PAGE).read_text()
        self.assertEqual(chart.draw(page), (HERE.parents[2] / CHART).read_text())
        for part in PUBLISHED:
            self.assertTrue(tables.split_page(page, part)[1].strip(), part)

    def test_caption_mentions_thin_lines_only_if_the_chart_has_some(self) -> None:
        for ratio, has_lines in [("0.50", False), ("0.50 (0.25..0.75)", True), (tables.MISSING, False)]:
            table = f"| row | unit | Cairn | {tables.RATIO} | {tables.PEER} |\n|---|\n| a | s | 1 | {ratio} | b |"
            parts = [f"<!-- begin {part} -->\nCommit `a`\n\n{table}\n<!-- end {part} -->\n" for part in chart.PANELS]
            image = chart.draw("".join(parts))
            self.assertEqual('stroke-width="1"' in image, has_lines, ratio)
            self.assertEqual(chart.RANGE_NOTE in image, has_lines, ratio)

    def test_ratio_is_per_round_and_against_the_peer_with_the_best_median(self) -> None:
        text = comparison.render(
            output({"Cairn": [1, 6, 4], "Cairn, nocto": [9, 9, 9], "A": [1, 1, 50], "B": [4, 3, 8]})
        )
        self.assertIn("| MiB/s | 4 | 9 | 1 | 4 | 0.50 (0.25..2.00) | B |", text)
        self.assertIn("| s per GiB | 14 | 14 | 14 | 14 |", text)

    def test_failed_rounds_are_named_and_lose_no_other_result(self) -> None:
        text = comparison.render(output({"Cairn": [None, 6, 4], "A": [None] * 3, "B": [4, 3, None]}))
        self.assertIn("| MiB/s | 5 | — | 3.5 | 2.00 | B |", text)
        self.assertIn("- Cairn failed in round 1.\n- A failed in round 1.", text)
        self.assertNotIn("/local/path", text)
        self.assertIn("| 6 | — | — | — |", comparison.render(output({"Cairn": [6], "A": [None]})))
        with self.assertRaises(tables.FiguresError):
            comparison.render(output({"Cairn": [None], "A": [1]}))

    def test_local_disk_is_no_peer(self) -> None:
        self.assertIn("| 0.50 | A |", comparison.render(output({"Cairn": [1], "local disk": [9], "A": [2]})))
        self.assertNotIn(tables.RATIO, comparison.render(output({"Cairn": [1], "local disk": [9]})))

    def test_counters_and_syncs_have_tables(self) -> None:
        plan, result = (json.loads(line) for line in output({"Cairn": [1]}).splitlines()[1:])
        syncs = {"kind": "syncs", "system": "Cairn", "write": "PUT", "is_sufficient": False}
        records = [
            {**plan, "counters": {"NETWORK": "Network bytes", "DEVICE_READS": "Reads"}},
            {**result, "NETWORK": 1.5},
            {**syncs, "masters": 3, "needed_masters": 2, "stores": 4, "needed_stores": 5},
        ]
        text = comparison.render("\n".join(map(json.dumps, records)))
        for title, cell in [("Network bytes", "1.5"), ("Reads", tables.MISSING)]:
            self.assertIn(f"{title}, per user byte:\n\n| row | Cairn |\n|---|---:|\n| {ROW} | {cell} |", text)
        self.assertIn("| Cairn: PUT | 3 (needs 2) | 4 (needs 5) | NO |", text)

    def test_failed_part_keeps_its_table_and_later_parts_run(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            root, original = Path(directory), (HERE.parents[2] / PAGE).read_text()
            command = [sys.executable, "-B", str(shutil.copytree(HERE, root / "tests/bench/figures")), directory]
            (root / CHART).parent.mkdir(parents=True)
            (root / PAGE).write_text(original)
            (root / "cairn").write_text("#!/bin/sh\necho cairn 0.4.0+abc1234\n")
            (root / "cairn").chmod(0o755)
            measured = output({"Cairn": [1], "MooseFS": [4], "JuiceFS": [None]})
            compare = root / "tests/bench/compare"
            compare.write_text(f"import sys\nprint({measured!r})\nsys.exit(sys.argv[1] == 'tls')\n")

            variants = ["--trial", "--peers=moosefs", f"--cairn={root / 'cairn'}"]
            for arguments in (["trees"], *([flag, "fastest"] for flag in variants)):
                run = subprocess.run([*command, *arguments], capture_output=True, text=True, check=False)
                self.assertIn("| 0.25 | MooseFS |", run.stdout)
                self.assertEqual((root / PAGE).read_text(), original)

            run = subprocess.run([*command, "tls", "fastest"], capture_output=True, text=True, check=False)
            self.assertEqual(run.returncode, 1)
            self.assertIn("fastest is incomplete: JuiceFS failed in round 1.\n", run.stderr)
            self.assertIn("changed no table: tls\n", run.stderr)
            page, image = (root / PAGE).read_text(), (root / CHART).read_text()
            before, section, after = tables.split_page(page, "fastest")
            self.assertEqual((before, after), tables.split_page(original, "fastest")[::2])
            for expected in ("`abc1234`", "moosefs 3.0. One round.", "| 0.25 | MooseFS |"):
                self.assertIn(expected, section.replace("\n", " "))
            for expected in ("read &lt;cold&gt;", f'H{chart.position(0.25)}" stroke="{chart.SLOWER}"'):
                self.assertIn(expected, image)

            (root / PAGE).write_text(original)
            compare.unlink()
            subprocess.run([*command, "--redraw"], capture_output=True, check=False)
            self.assertEqual((root / PAGE).read_text(), page)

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
