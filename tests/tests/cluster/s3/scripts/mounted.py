"""A mount with `--prefix mounted/ -o directories` shows the objects of the bucket `mounted`."""

import os
from pathlib import Path

from fixture import MIB, PART, BucketTest, client, content, etag, wait_until

MOUNT = Path(os.environ["TEST_MOUNT"])
# Clients do not mistake an ETag with a dash for an MD5.
FILE_ETAG = r'^"[0-9a-f]{32}-1"$'


class Mounted(BucketTest):
    @classmethod
    def setUpClass(cls):
        client().create_bucket(Bucket="mounted")

    def new_bucket(self):
        return "mounted"

    def wait_for_file(self, key, data):
        path = MOUNT / key
        wait_until(f"{key} is on the mount", lambda: path.exists() and path.stat().st_size == len(data))
        self.assert_bytes(path.read_bytes(), data)
        return path

    def test_objects_are_files(self):
        self.put("objects/a b/small", b"small")
        self.upload("objects/parts").put_all([content(PART), content(MIB + 1)]).complete()
        self.wait_for_file("objects/a b/small", b"small")
        parts = self.wait_for_file("objects/parts", content(PART) + content(MIB + 1))
        self.assertEqual(sorted(os.listdir(MOUNT / "objects")), ["a b", "parts"])
        with parts.open("ab") as file:
            file.write(b"appended")
        self.assert_object("objects/parts", content(PART) + content(MIB + 1) + b"appended")
        self.s3.delete_object(**self.at("objects/parts"))
        wait_until("the deleted object is gone from the mount", lambda: not parts.exists())

    def test_files_are_objects(self):
        (MOUNT / "files").mkdir()
        for size in [0, 10, MIB + 1]:
            key = f"files/{size}"
            with (MOUNT / key).open("wb", buffering=0) as file:
                file.write(content(size))
            tag = self.head(key)["ETag"]
            self.assertRegex(tag, FILE_ETAG)
            self.assertEqual(self.s3.list_objects_v2(Bucket=self.bucket, Prefix=key)["Contents"][0]["ETag"], tag)
            self.assert_bytes(self.get(key, IfMatch=tag), content(size))
            self.put(key, b"replaced", IfMatch=tag)
            self.wait_for_file(key, b"replaced")

    def test_changed_file_gets_a_new_etag_and_loses_its_headers(self):
        for mode in ["wb", "ab", "r+b"]:
            for size in [10, MIB]:
                with self.subTest(mode=mode, size=size):
                    key, data = f"changed/{mode}-{size}", content(size)
                    tags = [self.put(key, data, ContentEncoding="gzip", Metadata={"md5": "stale"})["ETag"]]
                    path = self.wait_for_file(key, data)
                    for change in [b"one", b"two"]:
                        with path.open(mode) as file:
                            file.write(change)
                        head = self.head(key, ChecksumMode="ENABLED")
                        self.assertRegex(head["ETag"], FILE_ETAG)
                        self.assertNotIn(head["ETag"], tags)
                        tags.append(head["ETag"])
                        stale = (head["Metadata"], head.get("ContentEncoding"), head.get("ChecksumCRC32"))
                        self.assertEqual(stale, ({}, None, None))
                    self.assert_object(key, path.read_bytes())

    def test_copy_computes_no_checksum_of_a_huge_file(self):
        with (MOUNT / "huge").open("wb") as file:
            self.addCleanup(os.remove, file.name)
            file.truncate(6 << 30)
            os.fsync(file.fileno())
        with self.refused(400, "InvalidRequest"):
            self.s3.copy_object(**self.at("copy"), CopySource=self.at("huge"), ChecksumAlgorithm="CRC32")

    def test_rename_and_chmod_keep_etag_and_headers(self):
        self.put("before", b"data", Metadata={"a": "b"})
        self.wait_for_file("before", b"data").rename(MOUNT / "after")
        (MOUNT / "after").chmod(0o600)
        head = self.head("after")
        self.assertEqual((head["ETag"], head["Metadata"]), (etag(b"data"), {"a": "b"}))
