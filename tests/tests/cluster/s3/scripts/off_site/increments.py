"""A run sends only what is new, in few requests."""

from fixture import FULL

from .source import TargetTest, source


class Increments(TargetTest):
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

    def test_new_key_sends_everything_and_the_old_one_still_opens_its_backups(self) -> None:
        self.store_random({"a": 100_000})
        old = self.backup("create")["backup"]
        self.key_file.write_text("ab" * 32 + "\n" + self.key_file.read_text())
        self.assertGreater(self.backup("create")["sent_bytes"], 100_000)
        self.assert_restores(old)
        self.key_file.write_text("ab" * 32)
        self.assert_restores()
        self.backup("verify", code=1, saying="not in the key file")
