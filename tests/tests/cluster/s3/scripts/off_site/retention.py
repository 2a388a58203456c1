"""Pruning deletes only what has expired, and a versioned target survives a stolen access key."""

import datetime
import os
import sys
import time

from fixture import DEV_KEY, HTTP, client

from .source import TargetTest, code_blocks, shell


class Retention(TargetTest):
    def test_create_needs_no_right_to_delete_and_a_second_key_prunes(self) -> None:
        self.configure(key=self.create_key(read="", write="", list=""))
        self.store_random({"kept": 1000})
        for _ in range(4):
            self.store_random({"changing": 50_000})
            created = self.backup("create", "--keep", 1)
        self.assertRegex(created["not_pruned"], "AccessDenied.*only for pruning to delete")
        self.configure()
        before = self.keys()
        self.assertEqual(self.backup("prune", "--keep", 1, "--keep-for", "1h", "--yes")["backups"], [])
        self.assertEqual(len(self.backup("prune", "--keep", 3)["backups"]), 1)
        self.assertEqual(self.keys(), before)
        self.assertEqual(len(self.backup("prune", "--keep-for", "1ms", "--yes")["backups"]), 2)
        self.assertEqual([len(self.backup("list")), len(self.objects("packs"))], [2, 3])
        self.backup("verify")
        self.assert_restores()

    def test_recipe_restores_after_a_thief_has_overwritten_and_deleted_everything(self) -> None:
        protect, rescue, _ = code_blocks("fs/docs/backup.md", "Survive a stolen key")
        shell(protect, {"aws ": f"{os.path.dirname(sys.executable)}/aws ", "vault": self.bucket})
        key = self.create_key(all="")
        self.configure(key=key)
        self.store_random({"reused": 100_000})
        self.backup("create")
        self.store_random({"later": 1000})
        self.backup("create", "--keep", 1)
        # The target's times have whole seconds.
        moment = datetime.datetime.fromtimestamp(int(time.time()) + 1, datetime.UTC)
        time.sleep(2)
        thief, (pack, *_) = client(HTTP, key), self.objects("packs")
        with self.refused(403):
            thief.delete_object(**self.at(pack), VersionId=self.head(pack)["VersionId"])
        for name in self.objects("packs") + self.objects("lists"):
            thief.put_object(**self.at(name), Body=b"ransom")
        for name in self.objects("parts"):
            thief.delete_object(**self.at(name))
        self.backup("verify", code=1, saying="altered")

        self.configure()
        rescued = self.new_bucket()
        names = {"2031-05-01T09:00:00Z": f"{moment:%FT%TZ}", "vault/": f"{self.bucket}/", "rescue/": f"{rescued}/"}
        remote = {"TYPE": "s3", "PROVIDER": "Other", "ENDPOINT": HTTP}
        remote |= {"ACCESS_KEY_ID": DEV_KEY.id, "SECRET_ACCESS_KEY": DEV_KEY.secret}
        variables = {f"RCLONE_CONFIG_STORE_{name}": value for name, value in remote.items()}
        shell(rescue, names | {"/etc/cairn": self.scratch, " --settings": ""}, **variables)
        self.assert_restores(f"s3://{rescued}/site")
