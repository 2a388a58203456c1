"""Objects keep their ETag, headers and checksum when `cairn` restores or rewrites them."""

from fixture import MIB, PART, BucketTest, cairn, content

HEADERS = {"ContentType": "text/x-test", "Metadata": {"colour": "blue"}}
OBJECTS = {"empty": b"", "inline": b"inline", "large": content(MIB + 1), "parts": content(PART) + b"last"}


class Maintenance(BucketTest):
    def setUp(self):
        super().setUp()
        for key in ["empty", "inline", "large"]:
            self.put(key, OBJECTS[key], **HEADERS)
        self.upload("parts", **HEADERS).put_all([content(PART), b"last"]).complete()
        self.original = self.properties()

    def properties(self):
        listed = {entry["Key"]: entry["ETag"] for entry in self.s3.list_objects_v2(Bucket=self.bucket)["Contents"]}
        heads = {key: self.head(key, ChecksumMode="ENABLED") for key in OBJECTS}
        return listed, {
            key: [head.get(name) for name in ["ETag", "ChecksumCRC32", *HEADERS]] for key, head in heads.items()
        }

    def assert_unchanged(self):
        self.assertEqual(self.properties(), self.original)
        for key, data in OBJECTS.items():
            self.assert_object(key, data)

    def test_backup_and_restore(self):
        cairn("backup", "create", self.scratch / "backup", "--prefix", f"{self.bucket}/")
        self.s3.delete_objects(Bucket=self.bucket, Delete={"Objects": [{"Key": key} for key in OBJECTS]})
        self.s3.delete_bucket(Bucket=self.bucket)
        cairn("backup", "restore", self.scratch / "backup")
        self.assert_unchanged()

    def test_revert_and_undelete(self):
        cairn("snapshot", "create", self.bucket)
        for key in OBJECTS:
            self.put(key, b"newer", Metadata={"colour": "red"})
            cairn("revert", f"{self.bucket}/{key}", "--at", self.bucket)
        self.assert_unchanged()
        for key in OBJECTS:
            self.s3.delete_object(**self.at(key))
        cairn("undelete", f"{self.bucket}/*")
        self.assert_unchanged()

    def test_find_matches_only_the_metadata_that_s3_reports(self):
        def found(*condition):
            return cairn("find", f"{self.bucket}/", "--name", "photo", *condition).split()

        key = f"{self.bucket}/photo"
        self.put("photo", b"first", Metadata={"camera": "X100"}, Tagging="album=2026")
        for condition in ["Camera=X100", "x-amz-meta-camera"]:
            self.assertEqual(found("--metadata", condition), [key])
        self.assertEqual(found("--metadata", "camera=x100"), [])
        cairn("snapshot", "create", f"{self.bucket}-photo")
        cairn("put", __file__, key)
        self.assertEqual(self.s3.head_object(**self.at("photo"))["Metadata"], {})
        self.assertEqual((found("--metadata", "camera"), found("--tag", "album")), ([], [key]))
        self.assertEqual(found("--metadata", "camera", "--at", f"{self.bucket}-photo"), [key])

    def test_recode(self):
        cairn("recode", f"{self.bucket}/*", "--layout", "3+1")
        for key in ["large", "parts"]:
            self.assertIn("3+1", cairn("stat", f"{self.bucket}/{key}"))
        self.assert_unchanged()
