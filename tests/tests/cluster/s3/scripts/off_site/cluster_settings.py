"""A restore publishes nothing that was private, and brings back the stricter settings of the cluster."""

import json
import zlib
from typing import Any

from fixture import allow, client, policy
from raw_http import Request

from .source import TargetTest, gateway, source

LAX = ["--public-access", "on", "--log-deletions", "off", "--overwrite", "replace"]
STRICT = ["--public-access", "off", "--log-deletions", "on", "--overwrite", "worm"]


def settings() -> dict[str, Any]:
    return json.loads(source("settings", "--json"))


class ClusterSettings(TargetTest):
    def setUp(self) -> None:
        super().setUp()
        source("settings", "set", *LAX, "--history", "1d", "--yes")
        self.site, self.name = client(*gateway()), self.prefix.rstrip("/")
        self.site.create_bucket(Bucket=self.name)
        self.site.put_object(Bucket=self.name, Key="in/by-acl", Body=b"secret", ACL="public-read")
        self.places = [[self.url, "--target-config", self.config], [self.scratch / "backups"]]

    def back_up(self, *options: object) -> None:
        for place in self.places:
            source("backup", "create", *place, *options)

    def lose_everything(self, *changes: str) -> None:
        source("settings", "set", *LAX, *changes, "--yes")
        source("rm", "-r", self.prefix, "--yes")

    def assert_private(self, *keys: str) -> None:
        for key in keys:
            self.assertEqual(source("cat", self.prefix + key), "secret")
            self.assertEqual(Request("GET", f"/{self.prefix}{key}", endpoint=gateway()[0]).send().status, 403)

    def test_stricter_settings_return_and_private_objects_stay_private(self) -> None:
        self.site.put_object(Bucket=self.name, Key="by-policy", Body=b"secret")
        self.site.put_bucket_policy(Bucket=self.name, Policy=policy(allow("GetObject", f"{self.name}/by-policy")))
        source("settings", "set", *STRICT, "--history", "90d", "--collection-grace", "2h", "--repair-grace", "1h")
        saved = settings()
        self.back_up()
        for place in self.places:
            self.lose_everything("--history", "1d", "--collection-grace", "1s", "--repair-grace", "2h")
            saying = "only --settings.*public_access.*stays private"
            source("backup", "restore", *place, "--prefix", self.prefix, saying=saying)
            self.assert_private("in/by-acl", "by-policy")
            self.assertTrue(settings()["public_access"])
            source("backup", "restore", *place, "--no-settings")

            source("rm", f"{self.prefix}in/by-acl")
            source("put", self.config, f"{self.prefix}in/by-acl")
            order = "log_deletions is now on.*history is now 90 days.*stays private.*overwrite is now worm"
            source("backup", "restore", *place, "--settings", "--overwrite", saying=order)
            self.assertEqual(settings(), saved)
            self.assert_private("in/by-acl", "by-policy")

    def test_public_access_returns_only_on_request(self) -> None:
        keys = ["in/by-acl", "by-policy"]
        self.site.put_object(Bucket=self.name, Key="by-policy", Body=b"secret")
        self.site.put_bucket_policy(Bucket=self.name, Policy=policy(allow("GetObject", f"{self.name}/by-policy")))
        place = self.places[1]
        source("backup", "create", *place, "--prefix", self.prefix)
        restore = ["backup", "restore", *place]

        self.site.delete_bucket_policy(Bucket=self.name)
        self.site.put_object_acl(Bucket=self.name, Key="in/by-acl", ACL="private")
        source(*restore, "--settings", code=4)
        self.assert_private(*keys)

        self.lose_everything()
        printed = source(*restore, saying="by-acl.* stays private.*only --settings")
        self.assertRegex(printed, "withheld from 2 keys; --settings restores it")
        source(*restore, "--overwrite")
        self.assert_private(*keys)

        # Only the block hides the restored ACL and policy.
        source(*restore, "--settings")
        block = {"IgnorePublicAcls": True, "RestrictPublicBuckets": True}
        self.site.put_public_access_block(Bucket=self.name, PublicAccessBlockConfiguration=block)
        self.site.put_bucket_tagging(Bucket=self.name, Tagging={"TagSet": [{"Key": "newer", "Value": "tag"}]})
        source(*restore, "--overwrite", saying="keeps its block of public access")
        self.assert_private(*keys)

        source(*restore, "--settings", "--overwrite")
        for key in keys:
            self.assertEqual(Request("GET", f"/{self.prefix}{key}", endpoint=gateway()[0]).send().status, 200)
        source("rm", "-r", self.prefix, "--yes")

    def test_present_policy_publishes_no_object_that_was_private(self) -> None:
        publish = {"Bucket": self.name, "Policy": policy(allow("GetObject", f"{self.name}/*"))}
        self.site.put_object(Bucket=self.name, Key="plain", Body=b"secret")
        for public_access in ["on", "off"]:
            source("settings", "set", "--public-access", public_access)
            self.back_up()
            source("settings", "set", "--public-access", "on")
            for place in self.places:
                source("rm", f"{self.prefix}plain")
                self.site.put_bucket_policy(**publish)
                source("backup", "restore", *place, "--key", f"{self.prefix}plain", code=4, saying="would publish")
                self.assertNotIn("plain", source("ls", self.prefix + "*"))
                beside = ["--key", f"{self.prefix}in/by-acl", "--to", f"{self.prefix}plain"]
                source("backup", "restore", *place, *beside, code=4)
                source("backup", "restore", *place, "--overwrite", "--no-settings")
                self.assert_private("plain")
        self.site.put_bucket_policy(**publish)
        self.back_up()
        source("rm", f"{self.prefix}plain")
        source("backup", "restore", *self.places[0])
        self.assertEqual(Request("GET", f"/{self.prefix}plain", endpoint=gateway()[0]).send().status, 200)
        source("backup", "create", self.scratch / "one", "--key", f"{self.prefix}plain")
        source("rm", f"{self.prefix}plain")
        source("backup", "restore", self.scratch / "one", saying="does not show whether they were public")

    def test_every_setting_is_saved_and_none_is_loosened(self) -> None:
        source("settings", "set", "--cell-size", "32KiB")
        self.back_up()
        [path] = (self.scratch / "backups/parts").glob("*-files-0")
        saved = json.loads(zlib.decompress(path.read_bytes()[41:-16]).splitlines()[0])["backup"]["settings"]
        self.assertEqual(sorted(saved), sorted(line.split()[0] for line in source("settings").splitlines()[1:]))
        source("settings", "set", *STRICT, "--history", "2d", "--cell-size", "64KiB")
        before, skipped = settings(), ["public_access", "log_deletions", "history", "cell_size", "overwrite"]
        for place in self.places:
            saying = ".*".join(f"skipped the setting {name}" for name in skipped)
            source("backup", "restore", *place, "--settings", saying=saying)
            self.assertEqual(settings(), before)
        for name, value in saved.items():
            source("settings", "set", f"--{name.replace('_', '-')}", value, "--yes")

    def test_acl_that_its_bucket_ignored_is_restored_only_with_that_block(self) -> None:
        self.site.put_public_access_block(Bucket=self.name, PublicAccessBlockConfiguration={"IgnorePublicAcls": True})
        self.back_up()
        inner = ["--prefix", f"{self.prefix}in/"]
        source("backup", "create", self.scratch / "inner", *inner)
        for place in self.places:
            self.lose_everything()
            source("backup", "restore", *place, "--settings")
            self.assert_private("in/by-acl")
            self.site.delete_public_access_block(Bucket=self.name)
            self.assertIn("AllUsers", repr(self.site.get_object_acl(Bucket=self.name, Key="in/by-acl")))
        for options in [[*self.places[0], *inner], [*self.places[1], "--no-bucket-settings"], [self.scratch / "inner"]]:
            self.lose_everything()
            source("backup", "restore", *options, "--settings", saying="its bucket ignored public ACLs")
            self.assert_private("in/by-acl")
