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
        server = self.scratch / "server.toml"
        for bucket, code, saying in [(self.bucket, 0, ""), ("no-such-bucket", 2, "NoSuchBucket")]:
            server.write_text(f"disks = ['d']\nbackup = {{ target = 's3://{bucket}', target_config = 'vault.toml' }}")
            source("config", "check", server, code=code, saying=saying)
        self.configure(key=AccessKey(DEV_KEY.id, "another secret"))
        self.backup("create", code=1, saying="SignatureDoesNotMatch.*check access_key_id")
        self.configure(HTTPS)
        self.backup("create", code=1, saying="certificate.*ca_file")
        self.assertEqual(self.keys(), before)

    def test_target_inside_the_cluster_is_refused(self) -> None:
        client(*gateway()).create_bucket(Bucket=self.bucket)
        self.configure(*gateway())
        self.backup("create", code=1, saying="is in the cluster that is being backed up")
        left = client(*gateway()).list_objects_v2(Bucket=self.bucket).get("Contents", [])
        self.assertEqual([found["Key"] for found in left if not found["Key"].endswith("/")], [])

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
