"""Unsupported features and oversized requests get an S3 error and change nothing."""

import hashlib

from fixture import MIB, BucketTest, b64
from raw_http import Request, sha256


class Unsupported(BucketTest):
    def test_operations(self):
        self.put("object")
        bucket, target = {"Bucket": self.bucket}, self.at("object")
        calls = {
            "put_bucket_versioning": bucket | {"VersioningConfiguration": {"MFADelete": "Enabled"}},
            "put_bucket_website": bucket | {"WebsiteConfiguration": {}},
            "restore_object": target,
        }
        for operation, arguments in calls.items():
            with self.subTest(operation), self.refused(501, "NotImplemented"):
                getattr(self.s3, operation)(**arguments)
        self.assert_object("object", b"data")

    def test_options_of_writes(self):
        self.put("source")
        writes = {"put_object": {}, "copy_object": {"CopySource": self.at("source")}, "create_multipart_upload": {}}
        options = [
            {"ACL": "public-read-write"},
            {"GrantRead": "id=someone"},
            {"ServerSideEncryption": "AES256"},
            {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32},
            {"ExpectedBucketOwner": "someone"},
            {"WebsiteRedirectLocation": "/elsewhere"},
        ]
        for operation, arguments in writes.items():
            for option in options:
                with self.subTest(operation, option=option), self.refused(501, "NotImplemented"):
                    getattr(self.s3, operation)(**self.at("object"), **arguments, **option)
        with self.refused(501, "NotImplemented"):
            self.put("source", b"appended", WriteOffsetBytes=4)
        self.assertEqual((self.keys(), self.get("source")), (["source"], b"data"))

    def test_version_id_does_not_select_the_current_object(self):
        self.put("object")
        for call in [self.s3.get_object, self.s3.delete_object]:
            with self.subTest(call.__name__), self.refused(400, "InvalidArgument"):
                call(**self.at("object"), VersionId="older")
        self.assert_object("object", b"data")

    def test_queries_describe_a_store_without_versions_and_tags(self):
        self.put("object")
        self.assertNotIn("Status", self.s3.get_bucket_versioning(Bucket=self.bucket))
        self.assertEqual(self.s3.get_object_tagging(**self.at("object"))["TagSet"], [])
        versions = self.s3.list_object_versions(Bucket=self.bucket)["Versions"]
        self.assertEqual([(version["Key"], version["VersionId"]) for version in versions], [("object", "null")])


class Limits(BucketTest):
    def test_key_length(self):
        # The limits include the bucket. The keys of an upload's parts contain the object's key, so its limit is lower.
        longest_put, longest_upload = ("k" * (limit - len(f"{self.bucket}/")) for limit in [1024, 979])
        self.put(longest_put)
        upload = self.upload(longest_upload)
        upload.put(10_000, b"data")
        upload.complete()
        for write, longest in [(self.put, longest_put), (self.upload, longest_upload)]:
            with self.subTest(write.__name__), self.refused(400, "KeyTooLongError"):
                write(longest + "k")
        self.assertEqual(self.keys(), [longest_upload, longest_put])

    def test_metadata_size(self):
        self.put("fits", Metadata={"a": "v" * 2000})
        with self.refused(400, "MetadataTooLarge"):
            self.put("object", Metadata={"a": "v" * 3000})
        self.assertEqual(self.keys(), ["fits"])

    def test_header_size(self):
        request = Request("PUT", f"/{self.bucket}/object", headers={"padding": "p" * 20_000})
        self.assert_response(request.sign().send(), 400, "RequestHeaderSectionTooLarge")
        self.assert_absent("object")

    def test_xml_size(self):
        """The gateway refuses the declared length without waiting for the body."""
        upload = self.upload("object")
        for path, query in [("", {"delete": ""}), ("/object", {"uploadId": upload.id})]:
            with self.subTest(query):
                request = Request("POST", f"/{self.bucket}{path}", query).sign()
                self.assert_response(request.finish(request.open(1024 * MIB)), 400, "MaxMessageLengthExceeded")

    def test_xml_elements(self):
        """Each of these elements would take over twenty times its length in memory."""
        body = b"<CompleteMultipartUpload>" + b"<Part/>" * 500_000 + b"</CompleteMultipartUpload>"
        request = Request("POST", f"/{self.bucket}/object", {"uploadId": self.upload("object").id})
        self.assert_response(request.sign().send(body), 400, "MalformedXML")

    def test_object_size(self):
        request = Request("PUT", f"/{self.bucket}/object").sign()
        self.assert_response(request.finish(request.open(6 << 40)), 400, "EntityTooLarge")

    def test_bad_xml_deletes_nothing(self):
        self.put("object")
        good = b"<Delete><Object><Key>object</Key></Object></Delete>"
        cases = [(good[:-3], good[:-3], "MalformedXML"), (b"<a>" * 50_000, b"<a>" * 50_000, "MalformedXML")]
        for body, hashed, code in [*cases, (good, b"other", "BadDigest")]:
            with self.subTest(body[:60]):
                headers = {"content-md5": b64(hashlib.md5(hashed).digest())}
                request = Request("POST", f"/{self.bucket}", {"delete": ""}, headers)
                self.assert_response(request.sign().send(body), 400, code)
                self.assert_object("object", b"data")
        request = Request("POST", f"/{self.bucket}", {"delete": ""}).sign(sha256(b"other"))
        self.assert_response(request.send(good), 400, "XAmzContentSHA256Mismatch")
        self.assert_object("object", b"data")
