"""Each fault gets its cause and the next step, and damages no earlier backup."""

import re

from fixture import DEV_KEY, HTTPS, MIB, AccessKey, cairn, client, wait_until

from .link import Link
from .source import TargetTest, gateway, source


class Faults(TargetTest):
    def setUp(self) -> None:
        super().setUp()
        self.store_random({"a": 200_000})
        self.first = self.backup("create")["backup"]

    def test_wrong_settings_change_nothing(self) -> None:
        before, right = self.keys(), self.key_file.read_text()
        self.key_file.write_text("ab" * 32)
        for verb, *options in [["create"], ["verify"], ["restore"], ["list"], ["prune", "--keep", 1, "--yes"]]:
            self.backup(verb, *options, code=1, saying="not in the key file.*set encryption_key")
        self.key_file.write_text("a password")
        self.backup("create", code=2, saying="restore the file")
        self.key_file.write_text(right)
        self.backup("create", url="s3://no-such-bucket/site", code=1, saying="NoSuchBucket.*create the bucket")
        source("backup", "create", "s3:/vault/site", code=2, saying="has the form s3://")
        source("backup", "create", self.url, code=2, saying="needs --target-config")
        source("backup", "create", self.url, "--target-config", self.config, code=1, saying="backups of one prefix")
        self.configure(key=AccessKey(DEV_KEY.id, "another secret"))
        self.backup("create", code=1, saying="SignatureDoesNotMatch.*check access_key_id")
        self.configure(HTTPS)
        self.backup("create", code=1, saying="certificate.*ca_file")
        self.assertEqual(self.keys(), before)

    def test_target_inside_the_cluster_is_refused(self) -> None:
        client(*gateway()).create_bucket(Bucket=self.bucket)
        self.configure(*gateway())
        self.backup("create", code=1, saying="is in the cluster that is being backed up")

    def test_another_cluster_needs_a_switch(self) -> None:
        with self.assertRaisesRegex(AssertionError, "another cluster.*--switch-to"):
            cairn("backup", "create", self.url, "--target-config", self.config, "--prefix", self.prefix)

    def test_full_target_keeps_the_earlier_backup(self) -> None:
        cairn("quota", "set", f"{self.bucket}/", "--bytes", "1MiB")
        earlier = dict(self.files)
        self.store_random({"b": 2 * MIB})
        self.backup("create", code=1, saying="add space at the target")
        self.backup("verify")
        self.files = earlier
        self.assert_restores()

    def test_full_target_is_freed_of_the_failed_run(self) -> None:
        cairn("quota", "set", f"{self.bucket}/", "--bytes", "18MiB")
        self.store_random({"mistake": 19 * MIB})
        # The pack of 16 MiB must be the one that fits.
        link = Link()
        self.addCleanup(link.close)
        self.configure(link.endpoint)

        def fill(*options: object, saying: str) -> None:
            def hold_second_pack(data: bytes) -> bool:
                if re.match(rb"PUT \S+/packs/\S+-00000001 ", data):
                    wait_until("the first pack is stored", lambda: len(self.objects("packs")) > 1)
                return True

            link.on_request = hold_second_pack
            self.backup("create", *options, code=1, saying=saying)

        fill(saying="add space at the target.*--unfinished")
        self.backup("prune", "--keep", 1, "--yes", saying="16.0 MiB of unfinished runs stay")
        self.assertGreater(self.backup("prune", "--unfinished")["bytes"], 16 * MIB)
        self.assertEqual(len(self.objects("packs")), 2)
        self.backup("prune", "--unfinished", "--yes")
        self.assertEqual(len(self.objects("packs")), 1)
        fill("--keep", 2, saying="deleted 16.0 MiB of unfinished runs")
        self.assertEqual([len(self.objects("packs")), len(self.backup("list"))], [1, 2])
        source("rm", f"{self.prefix}mistake")
        del self.files["mistake"]
        self.backup("verify")
        self.assert_restores()
        self.store_random({"ordinary": 3 * MIB})
        self.assertEqual(self.backup("create", "--keep", 2)["copied_files"], 2)
        self.assertIn(self.first, [listed["backup"] for listed in self.backup("list")])
        self.backup("verify")

    def test_missing_and_swapped_packs_are_found_and_sent_again(self) -> None:
        for name in "bc":
            self.store_random({name: 200_000})
            self.backup("create")
        one, two, three = self.objects("packs")
        self.put(one, self.get(two))
        self.s3.delete_object(**self.at(three))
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
        self.store_random({"b": 1000})
        self.backup("create")
        self.s3.delete_object(**self.at(self.objects("lists")[-1]))
        self.backup("verify", code=1, saying="lists/.* is missing")
        self.assertEqual(self.backup("restore", code=5, saying="restoring an earlier")["backups"], [self.first])
        self.backup("create")
        receipts = [key for key in self.objects("parts") if key.endswith("-done-0")]
        (lost,) = [key for key in receipts if key[:-7].replace("parts", "lists") not in self.objects("lists")]
        self.backup("verify", code=1, saying=f"deleting the object {lost.removeprefix('site/')}")
        self.s3.delete_object(**self.at(lost))
        self.backup("verify")
