"""A run sends only what is new, in few requests, and the target learns neither names nor contents."""

import subprocess
import sys

from fixture import CERTIFICATE, FULL, HTTPS, MIB, content

from .source import TargetTest, code_blocks, source

# Upper bound of what one file adds to the lists of a run.
LIST_BYTES_PER_FILE = 250


class Increments(TargetTest):
    def test_run_after_ten_changes_sends_only_them_and_the_list(self) -> None:
        count = 10_000 if FULL else 200
        self.store_random({f"small-{number}": 1000 for number in range(count)} | {"large": 5 * MIB})
        first = self.backup("create")
        self.assertLess(first["requests"], 14)
        self.store_random({f"small-{number}": 20_000 for number in range(8)})
        self.store({"large": self.files["large"] + b"appended", "copy": self.files["large"][: 4 * MIB]})
        source("mv", f"{self.prefix}small-9", f"{self.prefix}renamed")
        self.files["renamed"] = self.files.pop("small-9")
        second = self.backup("create")
        self.assertEqual(second["copied_files"], 10)
        self.assertLess(second["sent_bytes"], 8 * 20_000 + MIB + count * LIST_BYTES_PER_FILE)
        self.assertLess(second["requests"], 18)

        source("rm", f"{self.prefix}renamed")
        one = self.backup("restore", "--key", f"{self.prefix}renamed")
        self.assertEqual(one["files"], 1)
        self.assertLess(one["received_bytes"], 1.2 * MIB + count * LIST_BYTES_PER_FILE)
        self.assertLess(self.backup("restore")["received_bytes"], count * LIST_BYTES_PER_FILE + 10_000)
        self.assert_restores()

    def assert_downloads_little(self) -> int:
        """Returns the number of requests of a whole restore."""
        source("rm", "-r", self.prefix, "--yes")
        restored = self.backup("restore")
        self.assertEqual(restored["bytes"], sum(map(len, self.files.values())))
        self.assertLess(restored["received_bytes"], 1.5 * restored["bytes"])
        return restored["requests"]

    def test_restore_downloads_the_small_files_of_many_runs_once(self) -> None:
        runs, customers = (100, 25) if FULL else (34, 4)
        for day in range(runs):
            self.store_random({f"{customer}-{day:03}": 40_000 if FULL else 5000 for customer in range(customers)})
            self.backup("create")
        self.assertLess(self.assert_downloads_little(), len(self.files) // 2)

    def test_restore_skips_the_replaced_files_in_a_pack(self) -> None:
        self.store_random({f"{number:02}": 10_000 for number in range(40)})
        self.backup("create")
        self.store_random({f"{number:02}": 1000 for number in range(40) if number % 4})
        self.backup("create")
        self.assert_downloads_little()
        self.assert_restores()

    def test_objects_are_unreadable_except_by_the_documented_format(self) -> None:
        self.configure(HTTPS, ca_file=CERTIFICATE)
        self.store({"payroll-of-may": b"Salary: 1234567\n" * 99, "noise": content(4 * MIB + 5), "empty": b""})
        self.backup("create")
        for key in filter(lambda key: not key.endswith("/"), self.keys()):
            data, path = self.get(key), self.scratch / key
            for secret in [b"payroll", b"Salary", self.prefix.encode(), self.files["noise"][:16]]:
                self.assertFalse(secret in data or secret in key.encode(), key)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)
        (program,) = code_blocks("fs/docs/reference/s3-backups.md", "Format")
        for name, data in self.files.items():
            command = [sys.executable, "-c", program, self.scratch / "site", self.key_file, self.prefix + name]
            self.assert_bytes(subprocess.check_output(command), data)

    def test_new_key_sends_everything_and_the_old_one_still_opens_its_backups(self) -> None:
        self.store_random({"a": 100_000})
        old = self.backup("create")["backup"]
        self.key_file.write_text("ab" * 32 + "\n" + self.key_file.read_text())
        self.assertGreater(self.backup("create")["sent_bytes"], 100_000)
        self.assert_restores(old)
        self.key_file.write_text("ab" * 32)
        self.assert_restores()
        self.backup("verify", code=1, saying="not in the key file")
