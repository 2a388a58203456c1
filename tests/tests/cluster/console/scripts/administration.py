"""Buckets, access keys and the overview."""

import errno

from botocore.exceptions import ClientError
from fixture import DEV_KEY, S3_URL, AccessKey, ConsoleTest, cairn, fetch, s3, write_tree


class Administration(ConsoleTest):
    def take_secret(self) -> AccessKey:
        self.see("Copy the secret now")
        key = AccessKey(self.value("Access key id"), self.value("Secret"))
        self.confirm("Close")
        return key

    def status_of(self, key: AccessKey) -> int:
        try:
            return s3(key).head_object(Bucket=self.name, Key="file")["ResponseMetadata"]["HTTPStatusCode"]
        except ClientError as error:
            return error.response["ResponseMetadata"]["HTTPStatusCode"]

    def test_bucket_is_created_and_configured(self) -> None:
        self.click("Buckets")
        self.click("New bucket")
        self.type("Name", self.name)
        self.confirm("Create")
        self.until("the mount has the bucket", self.mounted.is_dir)
        write_tree(self.mounted, {"file": b"1"})

        url = f"{S3_URL}/{self.name}/file"
        for action, status in [("Make public", 200), ("Make private", 403)]:
            self.act_on(self.name, action)
            self.confirm(action)
            self.until(f"anonymous requests get {status}", lambda: fetch(url)[0] == status)
        for action, state in [("Enable", "Enabled"), ("Suspend", "Suspended")]:
            self.act_on(self.name, f"{action} versioning")
            self.confirm(action)
            self.assertEqual(s3().get_bucket_versioning(Bucket=self.name)["Status"], state)

        self.act_on(self.name, "Set quota")
        self.type("Total size", "2")
        self.choose("Unit", "KiB")
        self.confirm("Save")
        self.see("B of 2.0 KiB")
        with self.assertRaises(OSError) as refused:
            write_tree(self.mounted, {"large": bytes(4096)})
        self.assertEqual(refused.exception.errno, errno.EDQUOT)
        self.click(self.name)
        self.see("New directory")
        self.browser.drop(write_tree(self.local, {"upload": bytes(4096)}) / "upload")
        self.see("1 upload failed")
        self.assertIn("quota", self.texts("#uploads li small")[0])
        self.click("Buckets")
        self.act_on(self.name, "Set quota")
        self.type("Total size", "")
        self.confirm("Save")
        self.click("Try again")
        self.until("the mount has the upload", (self.mounted / "upload").exists)

    def test_access_key_is_created_rotated_and_disabled(self) -> None:
        s3().create_bucket(Bucket=self.name)
        s3().put_object(Bucket=self.name, Key="file", Body=b"1")
        self.click("Access keys")
        self.click("New access key")
        self.type("Name", self.name)
        self.type("Prefix", self.prefix)
        self.type("Your own secret", "wrong")
        self.click("Create")
        self.until("the dialog shows the refusal", lambda: self.texts("dialog [role=alert]")[0])
        self.type("Your own secret", DEV_KEY.secret)
        self.confirm("Create")
        first = self.take_secret()
        self.assertEqual(self.status_of(first), 200)
        with self.assertRaisesRegex(ClientError, "AccessDenied"):
            s3(first).delete_object(Bucket=self.name, Key="file")

        self.act_on(self.name, "Rotate the secret")
        self.type("Your own secret", DEV_KEY.secret)
        self.confirm("Rotate")
        second = self.take_secret()
        self.assertEqual((self.status_of(first), self.status_of(second)), (403, 200))
        self.act_on(self.name, "Disable")
        self.confirm("Disable")
        self.assertEqual(self.status_of(second), 403)
        self.act_on(self.name, "Enable")
        self.type("Your own secret", DEV_KEY.secret)
        self.confirm("Enable")
        self.assertEqual(self.status_of(second), 200)

    def test_restricted_key_sees_only_its_files_until_it_is_disabled(self) -> None:
        write_tree(self.mounted, {"mine/file": b"1", "other/file": b"2"})
        rights = ["--read", f"{self.prefix}mine/", "--list", f"{self.prefix}mine/"]
        self.sign_in_with_new_key(*rights)
        self.see_names(self.name)
        self.click(self.name)
        self.see_names("mine")
        self.click("mine")
        self.click("Actions for file")
        self.see_all(".menu button", ["Download", "Share"])
        self.assertNotIn("Upload", self.text())
        self.assertNotIn("Access keys", self.text())
        for view, query in [("file", {"key": f"{self.prefix}other/file"}), ("keys", {})]:
            self.open(view, **query)
            self.see("Your access key cannot see this")
        self.open("overview")
        self.see("Hosts")
        cairn("access-key", "disable", self.name)
        self.see("Sign in again")

    def test_restricted_key_uploads_restores_and_undoes_in_its_directory(self) -> None:
        write_tree(self.mounted, {"mine/file": b"old"})
        self.sign_in_with_new_key("--all", f"{self.prefix}mine/")
        self.open("files", path=f"{self.prefix}mine/")
        self.browser.drop(write_tree(self.local, {"file": b"newer"}) / "file")
        self.click("Replace")
        self.see("5 B")
        self.see_mounted({"mine/file": b"newer"})
        self.click("file")
        self.click("Restore", context="3 B")
        self.confirm("Restore")
        self.see_mounted({"mine/file": b"old"})
        self.click("Delete")
        self.confirm("Delete")
        self.see_mounted({})
        self.click("Undo", context="Deleted")
        self.click("Undo this change")
        self.see_mounted({"mine/file": b"old"})

    def test_overview_shows_a_queue_with_its_oldest_file_as_text(self) -> None:
        write_tree(self.mounted, {"<u>scan": b"1"})
        cairn("queue", "create", self.name, self.prefix, "--existing")
        self.addCleanup(cairn, "queue", "delete", self.name, "--yes")
        self.click("Overview")
        self.see("1 waiting, 0 workers")
        self.see(f'"{self.prefix}<u>scan"')

    def test_overview_shows_the_cluster_and_a_lost_connection(self) -> None:
        self.click("Overview")
        self.see("is the only master")
        for text in ["node-1", "Backups", "Masters"]:
            self.see(text)
        self.proxy.disturb = lambda _: 502
        self.see("The cluster’s health is unknown")
        self.proxy.reset()
        self.see("is the only master")
