"""Tests of the comparison that need no cluster. `test_rounds.py` has the others."""

import tempfile
import unittest
from pathlib import Path

import contents
import counters
import rows
import strace
import syncs
from contents import KIB, MIB
from counters import Counter
from machine import CompareError
from plans import PLANS
from syncs import Durability


class Compare(unittest.TestCase):
    def test_read_rejects_changed_moved_missing_and_extra_bytes(self) -> None:
        size = 2 * contents.CALL_BYTES + 1
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory) / "file"
            contents.write_synced(path, size)
            contents.read(path, size)
            data, other = path.read_bytes(), b"".join(contents.pieces("other", size))
            moved = data[contents.CALL_BYTES : -1] + data[: contents.CALL_BYTES] + data[-1:]
            longer = b"".join(contents.pieces("file", size + 1))
            for wrong in (data[:-1] + bytes([data[-1] ^ 1]), moved, other, data[:-1], longer):
                path.write_bytes(wrong)
                with self.assertRaises(CompareError):
                    contents.read(path, size)

    def test_each_row_finds_the_data_that_it_reads(self) -> None:
        sources = {
            rows.ReadLarge: rows.WriteLarge,
            rows.Walk: rows.Unpack,
            rows.Remove: rows.Unpack,
            rows.Get: rows.Put,
        }
        for plan in PLANS.values():
            self.assertEqual(len({row.title for row in plan.rows}), len(plan.rows))
            for system in plan.systems:
                known = {(type(row), row.count, getattr(row, "size", 0)) for row in plan.rows if system.column(row)}
                needed = {(sources[kind], count, size) for kind, count, size in known if kind in sources}
                self.assertLessEqual(needed, known, system.title)

    def test_scatter_rejects_a_lost_write(self) -> None:
        row, pages = rows.Scatter("scatter", 2), {MIB + 8 * KIB: memoryview(bytes(rows.RECORD_BYTES))}
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory) / "file"
            contents.write_synced(path, 2 * MIB)
            row.verify(path, {})
            with self.assertRaises(CompareError):
                row.verify(path, pages)

    def test_device_counts_sectors(self) -> None:
        sample = counters.parse_device("  10  1  2000  5  20  2  6000  7  0  9  12\n")
        self.assertEqual(sample, {Counter.DEVICE_READS: 1_024_000, Counter.DEVICE_WRITES: 3_072_000})
        self.assertEqual(counters.of_device(Path("/proc")), {})


class Syncs(unittest.TestCase):
    def synced(self, *calls: str) -> set[str]:
        return strace.synced_paths("\n".join(calls), strace.Window(101, 103), lambda path: path == "/attribute")

    def test_only_successful_syncs_within_the_window_count(self) -> None:
        self.assertEqual(self.synced("102.0 fdatasync(12</d/a>)   = 0 <0.5>"), {"/d/a"})
        for call in (
            "102.0 fdatasync(12</d/a>) = 0 <1.5>",
            "100.9 fsync(12</d/a>) = 0 <0.5>",
            "102.0 fsync(12</d/a>) = -1 EIO (Input/output error) <0.5>",
            "102.0 fsync(12</d/a> <detached ...>",
            '102.0 write(3</sync/a>, ""..., 9) = 9 <0.5>',
        ):
            self.assertEqual(self.synced(call), set(), call)

    def test_write_counts_if_its_file_is_synchronous(self) -> None:
        opened = '102.0 openat(AT_FDCWD</d>, "a", O_WRONLY|O_CREAT|O_DSYNC, 0666) = 9</d/a> <0.1>'
        written = '102.2 pwrite64(9</d/a>, ""..., 395, 0) = 395 <0.1>'
        self.assertEqual(self.synced(written, opened), {"/d/a"})
        self.assertEqual(self.synced(written.replace("/d/a", "/attribute")), {"/attribute"})
        self.assertEqual(self.synced(opened, written.replace("/d/a", "/d/b")), set())
        self.assertEqual(self.synced(opened.replace("|O_DSYNC", ""), written), set())

    def test_write_needs_a_majority_of_the_masters_and_its_stores(self) -> None:
        for masters, nodes, size, expected in [
            (2, 5, MIB, True),
            (1, 6, MIB, False),
            (3, 4, MIB, False),
            (2, 0, 4 * KIB, True),
            (1, 0, 4 * KIB, False),
        ]:
            synced = {f"master-{number}": {"/log"} if number < masters else set() for number in range(3)}
            synced |= {f"node-{number}": {"/a", "/b"} if number < nodes else set() for number in range(6)}
            evidence = syncs.judge(synced, Durability(stores=5, inline_bytes=4 * KIB), size)
            self.assertEqual(evidence.is_sufficient, expected, evidence)

    def test_every_process_of_a_daemon_is_traced(self) -> None:
        daemons = syncs.parse_daemons("master-1 7\nmaster-1 8\nother 9\nnode-12 10")
        self.assertEqual(daemons, {7: "master-1", 8: "master-1", 10: "node-12"})

    def test_each_drive_of_a_process_counts_once(self) -> None:
        paths = {f"/minio/drive-{drive}/{name}" for drive in range(1, 6) for name in ("part.1", "xl.meta")}
        self.assertEqual(syncs.judge({"node-1": paths}, Durability(stores=6), MIB), syncs.Evidence(0, 0, 5, 6))


if __name__ == "__main__":
    unittest.main()
