"""Uploads are safe beside the general commands. The mount shows all keys, with `-o directories`."""

import json
import os
from pathlib import Path

from fixture import EXIT_NOT_FOUND, MIB, PART, BucketTest, cairn, content, run, stored_upload_keys, wait_until

CAIRN = os.environ["TEST_CAIRN"]
MOUNT = Path(os.environ["TEST_MOUNT"])
PARTS = [content(PART), content(MIB)]
EXIT_PROBLEMS = 5


def on_mount(key):
    wait_until(f"{key} is on the mount", (MOUNT / key).exists)
    return MOUNT / key


def used_bytes():
    return {quota["prefix"]: quota["used_bytes"] for quota in json.loads(cairn("quota", "list", "--json"))["quotas"]}


def problems(kind, *options):
    report = json.loads(run(CAIRN, "fsck", "--json", *options, exit_codes=(0, EXIT_PROBLEMS)))
    return [problem["key"] for problem in report["problems"] if problem["kind"] == kind]


class InternalKeys(BucketTest):
    def assert_downloads(self, key, parts):
        """Unlike a read through S3, `cairn get` verifies the digest."""
        cairn("get", f"{self.bucket}/{key}", self.scratch / "copy")
        self.assert_bytes((self.scratch / "copy").read_bytes(), b"".join(parts))

    def set_quota(self, prefix, limit):
        cairn("quota", "set", prefix, "--bytes", limit)
        self.addCleanup(cairn, "quota", "remove", prefix)

    def test_commands_on_all_keys_omit_uploads_but_no_other_files(self):
        upload = self.upload("object").put_all([b"data"])
        internal, own = stored_upload_keys(), ".s3/parts/notes"
        self.assertNotIn(".s3", cairn("ls", "*"))
        self.assertNotIn(".s3", os.listdir(MOUNT))
        cairn("put", __file__, own)
        cairn("backup", "create", self.scratch / "backup")
        on_mount(own)
        run("rm", "-rf", MOUNT / ".s3", exit_codes=(0, 1))
        wait_until("the file is deleted", lambda: own not in stored_upload_keys())
        self.assertLessEqual(set(internal), set(stored_upload_keys()))
        upload.complete()
        cairn("backup", "restore", self.scratch / "backup")
        self.assertEqual([key for key in stored_upload_keys() if not key.endswith("/")], [own])

    def test_ended_upload_leaves_no_history(self):
        upload = self.upload("object").put_all([b"secret"])
        part = f".s3/parts/{upload.id}/00001"
        cairn("snapshot", "create", self.bucket)
        upload.complete()
        cairn("rm", "--purge", "--yes", f"{self.bucket}/object")
        run(CAIRN, "cat", part, "--at", self.bucket, exit_codes=(EXIT_NOT_FOUND,))
        run(CAIRN, "undelete", f".s3/*{upload.id}*", exit_codes=(EXIT_NOT_FOUND,))

    def test_masters_delete_the_parts_of_an_ended_upload(self):
        upload = self.upload("object").put_all([b"one", b"two"])
        cairn("rm", f".s3/uploads/{self.bucket}/object\x01{upload.id}")
        wait_until("the parts are deleted", lambda: upload.id not in "".join(stored_upload_keys()))

    def test_parts_count_once_against_the_quotas_of_their_object(self):
        bucket, total = f"{self.bucket}/", PART + MIB
        self.set_quota(".s3/", "1GiB")
        self.set_quota("", json.loads(cairn("du", "--json"))["bytes"] + total)
        before = used_bytes() | {bucket: 0}
        other = self.upload("other").put_all([b"data"])
        self.set_quota(bucket, total)
        self.assertEqual(used_bytes(), {prefix: used + 4 for prefix, used in before.items()})
        self.s3.abort_multipart_upload(**other.target)
        # The second completion copies the data, because its first part ends within a row.
        for parts in [PARTS, [content(PART + 1), content(MIB - 1)]]:
            upload, rival = self.upload("object"), self.upload("object")
            upload.put(1, b"replaced")
            upload.put(1, parts[0])
            with self.refused(403, "QuotaExceeded"):
                rival.put(1, content(2 * MIB))
            upload.put(2, parts[1])
            self.assertEqual(problems("quota"), [])
            upload.complete()
            self.assertEqual(used_bytes()[bucket], total)
            self.s3.abort_multipart_upload(**rival.target)
            self.s3.delete_object(**self.at("object"))
            self.assertEqual(used_bytes(), before)

    def test_recoded_parts_give_the_right_digest(self):
        upload = self.upload("object").put_all(PARTS)
        cairn("recode", f".s3/parts/{upload.id}/*", "--layout", "2+2")
        upload.complete()
        self.assert_downloads("object", PARTS)

    def test_edited_attribute_does_not_end_an_upload(self):
        own = self.upload("object").put_all([b"data"])
        own.complete()
        other = self.upload("other").put_all([b"data"])
        os.setxattr(on_mount(f"{self.bucket}/object"), "user.s3.upload", other.id.encode())
        run("sync", MOUNT / self.bucket / "object")
        own.target["UploadId"] = other.id
        own.complete()
        other.complete()
        self.assert_object("other", b"data")

    def test_wrong_digest_is_reported_and_repaired(self):
        upload, key, copy = self.upload("object").put_all(PARTS), f"{self.bucket}/object", f"{self.bucket}/copy"
        part = on_mount(f".s3/parts/{upload.id}/00002")
        wrong = PART.to_bytes(8, "big") + bytes(32)
        os.setxattr(part, "user.s3.digests", wrong + os.getxattr(part, "user.s3.digests"))
        run("sync", part)
        tag = upload.complete()["ETag"]
        self.s3.copy_object(**self.at("copy"), CopySource=self.at("object"))
        self.assertEqual(problems("corrupt", "--deep"), [copy, key])
        cairn("fsck", "--repair-digest", key)
        self.assert_downloads("object", PARTS)
        self.assertEqual(self.head("object")["ETag"], tag)

        # Other part sizes give another ETag, as other data would. Invalid sizes give none.
        for sizes, options in [(f"{3 * MIB}x2", ["--without-etag"]), ("unknown", [])]:
            os.setxattr(on_mount(copy), "user.s3.parts", sizes.encode())
            run("sync", MOUNT / copy)
            run(CAIRN, "fsck", "--repair-digest", copy, *options, exit_codes=(1,))
        cairn("fsck", "--repair-digest", copy, "--without-etag")
        self.assert_downloads("copy", PARTS)
