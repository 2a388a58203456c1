"""S3 requests open no file and no directory."""

import json
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

from fixture import MIB, BucketTest, cairn, content


class Modes(BucketTest):
    def make_private(self, *keys: str) -> None:
        """Stores files of mode 600 in directories of mode 700."""
        for key in keys:
            (self.scratch / key).parent.mkdir(parents=True, exist_ok=True)
            (self.scratch / key).write_bytes(b"secret")
        for path in self.scratch.rglob("*"):
            path.chmod(0o700 if path.is_dir() else 0o600)
        cairn("put", "-r", self.scratch, self.bucket)

    def access(self, key: str) -> str:
        return str(json.loads(cairn("stat", "--json", f"s3://{self.bucket}/{key}"))["mode"])

    def test_writes_and_copies_keep_the_mode(self) -> None:
        self.make_private("d/f")
        directory, file = self.access("d/"), self.access("d/f")
        self.put("open")
        for write in [
            lambda: self.put("d/f", content(MIB)),
            lambda: self.upload("d/f").put_all([b"part"]).complete(),
            lambda: self.s3.copy_object(**self.at("d/f"), CopySource=self.at("open")),
        ]:
            write()
            self.assertEqual(self.access("d/f"), file)
        self.put("d/", b"")
        self.s3.copy_object(**self.at("e/"), CopySource=self.at("d/"))
        self.s3.copy_object(**self.at("copy"), CopySource=self.at("d/f"))
        upload = self.upload("joined")
        upload.copy(1, self.at("d/f"))
        upload.complete()
        self.assertEqual([self.access(key) for key in ["d/", "e/", "copy", "joined"]], [directory] * 2 + [file] * 2)

    def test_directory_goes_with_its_last_file(self) -> None:
        files = [f"d/e/{number}" for number in range(16)]
        self.make_private(*files)
        directory = self.access("d/")
        for key in ["d/", "d/e/"]:
            self.s3.delete_object(**self.at(key))
            self.assertEqual(self.access(key), directory)
        with ThreadPoolExecutor(len(files)) as pool:
            list(pool.map(lambda key: self.s3.delete_object(**self.at(key)), files))
        self.s3.delete_bucket(Bucket=self.bucket)

    def test_directory_that_s3_created_goes_immediately(self) -> None:
        self.put("d/", b"")
        self.put("d/f")
        self.s3.delete_object(**self.at("d/"))
        self.assertEqual(self.keys(), ["d/f"])

    def test_versioned_bucket_is_emptied_in_the_order_of_its_listing(self) -> None:
        self.s3.put_bucket_versioning(Bucket=self.bucket, VersioningConfiguration={"Status": "Enabled"})
        self.make_private("d/f")
        self.put("d/", b"")
        directory = self.access("d/")
        for version in self.s3.list_object_versions(Bucket=self.bucket)["Versions"]:
            self.assertEqual(self.access("d/"), directory)
            self.s3.delete_object(**self.at(version["Key"]), VersionId=version["VersionId"])
        self.s3.delete_bucket(Bucket=self.bucket)

    def test_undeleted_object_is_still_in_its_private_directory(self) -> None:
        self.s3.put_bucket_versioning(Bucket=self.bucket, VersioningConfiguration={"Status": "Enabled"})
        self.make_private("d/f")
        directory = self.access("d/")
        self.s3.delete_object(**self.at("d/"))
        marker = self.s3.delete_object(**self.at("d/f"))["VersionId"]
        self.s3.delete_object(**self.at("d/f"), VersionId=marker)
        self.assertEqual((self.keys(), self.access("d/")), (["d/", "d/f"], directory))

    def test_bucket_with_settings_is_not_renamed(self) -> None:
        self.put("f")
        self.s3.put_bucket_tagging(Bucket=self.bucket, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        command = [os.environ["TEST_CAIRN"], "mv", "-r", self.bucket, f"{self.bucket}-new"]
        refused = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertEqual((refused.returncode, self.keys()), (1, ["f"]))
        self.assertIn("tags; create another bucket", refused.stderr)
        self.s3.delete_bucket_tagging(Bucket=self.bucket)
        cairn(*command[1:])
