"""What holds for both kinds of target. The bucket is encrypted, and the directory is not."""

import json
import subprocess
import sys
import zlib
from pathlib import Path

from fixture import CERTIFICATE, FULL, HTTPS, MIB, cairn, content, wait_until
from rights import printed_key

from .source import TargetTest, code_blocks, shell, source, status

# Upper bound of what one file adds to the lists of a run.
LIST_BYTES_PER_FILE = 250


class InBucket(TargetTest):
    encrypts = True

    def delete(self, key: str) -> None:
        self.s3.delete_object(**self.at(key))

    def back_up_one_file(self) -> None:
        self.store_random({"a": 200_000})
        self.first = self.backup("create")["backup"]

    def test_another_cluster_needs_a_switch(self) -> None:
        self.back_up_one_file()
        with self.assertRaisesRegex(AssertionError, "another cluster.*--switch-to"):
            cairn("backup", "create", *self.place(), "--prefix", self.prefix)

    def test_missing_and_swapped_packs_are_found_and_sent_again(self) -> None:
        self.back_up_one_file()
        for name in "bc":
            self.store_random({name: 200_000})
            self.backup("create")
        one, two, three = self.objects("packs")
        self.put(one, self.get(two))
        self.delete(three)
        verified = self.backup("verify", code=1, saying=f"{one.removeprefix('site/')} has been altered.*is missing")
        self.assertEqual([verified["damaged"], verified["damaged_packs"]], [[self.prefix + name for name in "ac"], 2])
        self.backup("restore", "--key", f"{self.prefix}b")
        source("rm", f"{self.prefix}a")
        self.backup("restore", code=1, saying="has been altered.*try an earlier backup")
        source("cat", f"{self.prefix}a", code=3)
        self.store({"a": self.files["a"]})
        repaired = self.backup("create", saying="sending its data again")
        self.assertLess(repaired["sent_bytes"], 450_000)
        self.backup("verify", url=repaired["backup"])
        self.assert_restores()

    def test_swapped_manifest_is_not_restored_or_reused(self) -> None:
        self.back_up_one_file()
        self.store_random({"b": 1000})
        self.backup("create")
        first, second = self.objects("lists")
        self.put(second, self.get(first))
        self.assertEqual(self.backup("restore", code=5, saying="restoring an earlier")["backups"], [self.first])
        self.backup("restore", "--overwrite", code=1, saying="nothing was restored")
        self.backup("prune", "--keep", 1, "--yes", code=1, saying="nothing was deleted")
        self.assertGreater(self.backup("create", saying="sending its data again")["sent_bytes"], 200_000)
        self.assert_restores()

    def test_deleted_newest_manifest_is_noticed(self) -> None:
        self.back_up_one_file()
        self.store_random({"b": 1000})
        self.backup("create")
        self.delete(self.objects("lists")[-1])
        self.backup("verify", code=1, saying="lists/.* is missing")
        self.assertEqual(self.backup("restore", code=5, saying="restoring an earlier")["backups"], [self.first])
        self.backup("create")
        receipts = [key for key in self.objects("parts") if key.endswith("-done-0")]
        (lost,) = [key for key in receipts if key[:-7].replace("parts", "lists") not in self.objects("lists")]
        self.backup("verify", code=1, saying=f"deleting the object {lost.removeprefix('site/')}")
        self.delete(lost)
        self.backup("verify")

    def test_run_after_ten_changes_sends_only_them_and_the_list(self) -> None:
        count = 10_000 if FULL else 200
        self.store_random({f"small-{number}": 1000 for number in range(count)} | {"large": 5 * MIB})
        first = self.backup("create")
        # A run in a directory also lists the other series, and reads the packs that it reuses.
        self.assertLess(first["requests"], 14 if self.encrypts else 24)
        self.store_random({f"small-{number}": 20_000 for number in range(8)})
        self.store({"large": self.files["large"] + b"appended", "copy": self.files["large"][: 4 * MIB]})
        source("mv", f"{self.prefix}small-9", f"{self.prefix}renamed")
        self.files["renamed"] = self.files.pop("small-9")
        second = self.backup("create")
        self.assertEqual(second["copied_files"], 10)
        self.assertLess(second["sent_bytes"], 8 * 20_000 + MIB + count * LIST_BYTES_PER_FILE)
        self.assertLess(second["requests"], 18 if self.encrypts else 36)

        source("rm", f"{self.prefix}renamed")
        one = self.backup("restore", "--key", f"{self.prefix}renamed")
        self.assertEqual(one["files"], 1)
        self.assertLess(one["received_bytes"], 1.2 * MIB + count * LIST_BYTES_PER_FILE)
        self.assertLess(self.backup("restore")["received_bytes"], count * LIST_BYTES_PER_FILE + 10_000)
        self.assert_restores()

    def test_documented_format_reads_the_objects_and_a_key_hides_them(self) -> None:
        self.configure(HTTPS, ca_file=CERTIFICATE)
        self.store({"payroll-of-may": b"Salary: 1234567\n" * 99, "noise": content(4 * MIB + 5), "empty": b""})
        self.backup("create")
        for key in filter(lambda key: not key.endswith("/"), self.keys()):
            data, path = self.get(key), self.scratch / "copy" / key
            for secret in [b"payroll", b"Salary", self.prefix.encode(), self.files["noise"][:16]]:
                self.assertFalse(self.encrypts and secret in data or secret in key.encode(), key)
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)
        (program,) = code_blocks("fs/backup/DESIGN.md", "Format")
        for name, data in self.files.items():
            command = [sys.executable, "-c", program, self.scratch / "copy/site", self.prefix + name]
            command += [self.key_file] if self.encrypts else []
            self.assert_bytes(subprocess.check_output(command), data)

    def test_retention_of_a_number_and_m_deletes_nothing(self) -> None:
        self.store_random({"kept": 1000})
        place = self.place()
        create = ["backup", "create", *place, "--prefix", self.prefix]
        for time_given in ["0m", "0M", "0 m"]:
            created = source(*create, "--json", "--keep-for", time_given, saying="0min for minutes, or 0months")
            self.assertEqual(json.loads(created)["removed_backups"], 0)
            self.assertIn("ambiguous", json.loads(created)["not_pruned"])
            source("backup", "prune", *place, "--keep-for", time_given, "--yes", code=2, saying="ambiguous")
        self.assertIn("kept for 1 minute", source(*create, "--keep-for", "1min"))
        self.assertEqual(json.loads(source("backup", "verify", *place, "--json"))["backups"], 4)
        source("settings", "set", "--history", "2days 1m", saying="for 2 days 1 minute")

    def test_backup_that_lacks_an_object_expires_no_other(self) -> None:
        for _ in range(4):
            self.store_random({"changing": 1000})
            self.backup("create")
        for pack in self.objects("packs")[1:]:
            self.delete(pack)
        self.assertEqual(self.backup("prune", "--keep", 1, "--yes")["backups"], [])

    def test_lost_list_does_not_count_as_one_of_the_two_newest(self) -> None:
        self.back_up_one_file()
        self.backup("create")
        self.delete(self.objects("lists")[-1])
        created = self.backup("create", "--keep", 1)
        self.assertEqual([created["removed_backups"], created["removed_blobs"]], [0, 0])
        self.backup("verify", url=self.first)
        self.assertEqual(self.backup("create", "--keep", 1)["removed_backups"], 1)

    def test_pack_of_mostly_deleted_files_is_replaced(self) -> None:
        self.store_random({"kept": 1000, "deleted": 9 * MIB})
        self.backup("create")
        source("rm", f"{self.prefix}deleted")
        del self.files["deleted"]
        for _ in range(3):
            self.backup("create", "--keep", 1)
        self.assertLess(sum(len(self.get(pack)) for pack in self.objects("packs")), 2000)
        self.assert_restores()

    def test_killed_run_damages_nothing_and_the_next_one_resumes(self) -> None:
        self.back_up_one_file()
        earlier = set(self.objects("packs"))
        self.store_random({"large": 20 * MIB})
        killed = self.begin("create", "--bandwidth", "8MiB")
        is_full = lambda pack: pack.endswith("0") and pack not in earlier
        wait_until("a full pack is stored", lambda: any(map(is_full, self.objects("packs"))))
        killed.kill()
        killed.communicate()
        self.backup("verify")
        self.assertLess(self.backup("create")["sent_bytes"], 5 * MIB)
        self.assert_restores()

    def test_loss_degrades_the_health_until_it_is_acknowledged(self) -> None:
        self.store_random({"a": 1000})
        self.backup("create", "--every", "1h")
        [record] = status()["file_backups"]
        self.addCleanup(source, "backup", "forget", record["target"])
        self.delete(self.objects("packs")[0])
        self.backup("create", "--every", "1h", saying="sending its data again")
        [problem] = [it for it in status()["health"]["problems"] if it["kind"] == "backup_damaged"]
        shell(problem["message"].rpartition("run: ")[2], {"cairn ": "cairn "})
        self.assertEqual(status()["file_backups"][0]["damaged"], [])
        self.assert_restores()

    def test_folder_is_restored_beside_the_present_one(self) -> None:
        self.store({"a": b"saved"})
        self.backup("create")
        self.store({"a": b"changed"})
        beside = f"{self.bucket}-old/"
        self.assertIsNone(self.backup("restore", "--prefix", self.prefix, "--to", beside)["settings"])
        self.backup("restore", "--key", f"{self.prefix}a", "--to", f"{beside}b")
        contents = [source("cat", key) for key in [f"{self.prefix}a", f"{beside}a", f"{beside}b"]]
        self.assertEqual(contents, ["changed", "saved", "saved"])
        self.backup("restore", "--key", f"{self.prefix}a", "--to", self.prefix, code=4, saying="--overwrite")
        self.backup("restore", "--to", beside, code=2, saying="--prefix")
        source("rm", "-r", beside, "--yes")

    def test_all_keys_return_with_their_protection_and_access_keys_only_on_request(self) -> None:
        """Runs first, while the source has no other files."""
        self.store({"a": b"saved"})
        quota, name = ["quota", "set", self.prefix, "--bytes", "1GiB"], f"app-{self.bucket}"
        for command in [quota, ["snapshot", "create", "audit"], ["settings", "set", "--overwrite", "worm"]]:
            source(*command)
        secret = printed_key(source("access-key", "create", name, "--all", self.prefix, "--s3", "--json")).secret
        printed = source("backup", "create", *self.place())
        self.assertRegex(printed, r"contains: .*access keys, quotas.*\nomits: snapshots, .*have 1 snapshot")
        self.assertEqual("omits: S3 secrets, metadata (the backup is not encrypted" in printed, not self.encrypts)
        self.assertEqual(self.backup("list")[0]["metadata"], self.encrypts)
        source("snapshot", "delete", "audit", "--yes")

        # The target's own cluster stands for a new one.
        restore, protection = ["backup", "restore", *self.place()], lambda: cairn("settings") + cairn("quota", "list")
        before = protection()
        for options in [["--no-settings"], ["--prefix", self.prefix], ["--prefix", self.prefix, "--to", "beside/"]]:
            cairn(*restore, *options)
            self.assertEqual(protection(), before)
        cairn(*restore)
        self.assertRegex(protection(), f"(?s)worm.*{self.prefix}")
        self.assertNotIn(name, cairn("access-key", "list"))
        self.assertRegex(cairn(*restore, "--settings"), f"even if you have revoked them since: .*{name}")
        self.assertIn(name, cairn("access-key", "list"))
        cairn("settings", "set", "--overwrite", "replace", "--yes")

        source("access-key", "disable", name)
        source(*restore, "--settings", "--overwrite", code=4, saying=f"{name}.*a restore never enables one")
        source("settings", "set", "--overwrite", "replace", "--yes")
        if not self.encrypts:
            [part] = [path for path in (self.scratch / "site/parts").iterdir() if "settings" in path.name]
            saved = zlib.decompress(part.read_bytes()[41:-16]).decode()
            self.assertTrue(name.encode().hex() in saved and secret.encode().hex() not in saved)


class InDirectory(InBucket):
    encrypts = False

    def setUp(self) -> None:
        super().setUp()
        self.url = str(self.scratch / "site")

    def place(self, url: str = "") -> list[object]:
        return [url or self.url]

    def path(self, key: str) -> Path:
        """Returns the file of an object in the series of the test's prefix."""
        [series] = Path(self.url).glob("scopes/*")
        return series / key.removeprefix("site/")

    def keys(self) -> list[str]:
        return sorted(f"site/{path.parent.name}/{path.name}" for path in self.path("").glob("*/[0-9a-f]*"))

    def get(self, key: str) -> bytes:
        return self.path(key).read_bytes()

    def put(self, key: str, data: bytes) -> None:
        self.path(key).write_bytes(data)

    def delete(self, key: str) -> None:
        self.path(key).unlink()

    def test_encryption_is_neither_dropped_nor_assumed(self) -> None:
        self.back_up_one_file()
        self.config.write_text('encryption_key = "vault.key"')
        encrypted = [self.scratch / "encrypted", "--target-config", self.config]
        source("backup", "create", *encrypted, "--prefix", self.prefix)
        for verb in ["create", "restore", "verify"]:
            source("backup", verb, encrypted[0], code=1, saying="is encrypted.*--target-config")
            source("backup", verb, self.path(""), *encrypted[1:], code=1, saying="is not encrypted")
        source("backup", "create", self.url, *encrypted[1:], code=1, saying="has backups that are not encrypted")
