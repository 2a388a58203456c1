"""boto3 and the AWS CLI store and fetch objects of every size class, over HTTP and HTTPS."""

import filecmp
import itertools
import json
import sys
import unittest

from boto3.s3.transfer import TransferConfig

from fixture import CERTIFICATE, FULL, HTTP, HTTPS, MIB, PART, BucketTest
from fixture import client, content, crc32, etag, multipart_etag, run

# Both clients switch to multipart uploads at this size, and use it for their parts.
DEFAULT_PART = 8 * MIB
SIZES = [0, 1, DEFAULT_PART + 1]
# More than the ten parts that a client uploads at once.
MANY_PARTS = 100


def aws(endpoint, *arguments, **environment):
    options = ["--endpoint-url", endpoint, "--ca-bundle", CERTIFICATE]
    return run(sys.executable, "-m", "awscli", *options, *arguments, AWS_MAX_ATTEMPTS="1", **environment)


def default_etag(data):
    if len(data) < DEFAULT_PART:
        return etag(data)
    return multipart_etag(etag(data[start : start + DEFAULT_PART]) for start in range(0, len(data), DEFAULT_PART))


class RoundTrips(BucketTest):
    def setUp(self):
        super().setUp()
        self.source, self.copy = self.scratch / "source", self.scratch / "copy"

    def test_boto3(self):
        for endpoint, size in itertools.product([HTTP, HTTPS], SIZES):
            with self.subTest(endpoint=endpoint, size=size):
                data = content(size, endpoint)
                self.source.write_bytes(data)
                client(endpoint).upload_file(self.source, self.bucket, "object")
                client(endpoint).download_file(self.bucket, "object", self.copy)
                self.assert_bytes(self.copy.read_bytes(), data)
                self.assertEqual(self.head("object")["ETag"], default_etag(data))

    def test_default_checksum_is_stored(self):
        """boto3 sends CRC32 as a header over HTTP, and as the trailer of an aws-chunked body over HTTPS."""
        for endpoint in [HTTP, HTTPS]:
            with self.subTest(endpoint=endpoint):
                data = content(100_000, endpoint)
                client(endpoint).put_object(**self.at("object"), Body=data)
                head = self.head("object", ChecksumMode="ENABLED")
                self.assertEqual((head["ChecksumCRC32"], head["ContentLength"]), (crc32(data), len(data)))
                self.assertNotIn("ContentEncoding", head)
                self.assertNotIn("ChecksumCRC32", self.head("object"))

    def test_aws_cli(self):
        self.source.mkdir()
        for scheme, endpoint in [("http", HTTP), ("https", HTTPS)] if FULL else [("https", HTTPS)]:
            with self.subTest(endpoint=endpoint):
                for size in SIZES:
                    (self.source / str(size)).write_bytes(content(size, endpoint))
                remote = f"s3://{self.bucket}/{scheme}/"
                aws(endpoint, "s3", "cp", "--recursive", "--no-progress", self.source, remote)
                aws(endpoint, "s3", "cp", "--recursive", remote, self.copy / scheme)
                for size in SIZES:
                    data = content(size, endpoint)
                    self.assert_bytes((self.copy / scheme / str(size)).read_bytes(), data)
                    self.assertEqual(self.head(f"{scheme}/{size}")["ETag"], default_etag(data))

    @unittest.skipUnless(FULL, "full size")
    def test_aws_cli_copies_between_buckets_and_removes_a_bucket(self):
        for size in SIZES:
            self.put(str(size), content(size), ContentType="text/x-test", Metadata={"size": str(size)})
        original, self.bucket = self.bucket, f"{self.bucket}-copy"
        aws(HTTP, "s3", "mb", f"s3://{self.bucket}")
        aws(HTTP, "s3", "cp", "--recursive", f"s3://{original}", f"s3://{self.bucket}")
        aws(HTTP, "s3", "rb", "--force", f"s3://{original}")
        for size in SIZES:
            self.assert_object(str(size), content(size))
        self.assertEqual((self.head("1")["ContentType"], self.head("1")["Metadata"]), ("text/x-test", {"size": "1"}))
        buckets = [bucket["Name"] for bucket in json.loads(aws(HTTP, "s3api", "list-buckets"))["Buckets"]]
        self.assertIn(self.bucket, buckets)
        self.assertNotIn(original, buckets)

    def check_many_parts(self, round_trip):
        etags, filler = [], content(PART)
        with self.source.open("wb") as file:
            for number in range(MANY_PARTS):
                # Each part is a different rotation of the same bytes, which is quicker than generating them.
                part = filler[number:] + filler[:number]
                file.write(part)
                etags.append(etag(part))
        round_trip()
        self.assertTrue(filecmp.cmp(self.source, self.copy, shallow=False))
        self.assertEqual(self.head("object")["ETag"], multipart_etag(etags))

    def boto3_many_parts(self, endpoint):
        def round_trip():
            s3 = client(endpoint)
            s3.upload_file(self.source, self.bucket, "object", Config=TransferConfig(multipart_chunksize=PART))
            s3.download_file(self.bucket, "object", self.copy)

        self.check_many_parts(round_trip)

    def aws_cli_many_parts(self, endpoint):
        def round_trip():
            config = self.scratch / "config"
            config.write_text(f"[default]\ns3 =\n  multipart_chunksize = {PART}\n")
            aws(endpoint, "s3", "cp", self.source, f"s3://{self.bucket}/object", AWS_CONFIG_FILE=str(config))
            aws(endpoint, "s3", "cp", f"s3://{self.bucket}/object", self.copy)

        self.check_many_parts(round_trip)

    @unittest.skipUnless(FULL, "full size")
    def test_many_parts_with_boto3_over_https(self):
        self.boto3_many_parts(HTTPS)

    @unittest.skipUnless(FULL, "full size")
    def test_many_parts_with_boto3_over_http(self):
        self.boto3_many_parts(HTTP)

    @unittest.skipUnless(FULL, "full size")
    def test_many_parts_with_aws_cli_over_https(self):
        self.aws_cli_many_parts(HTTPS)

    @unittest.skipUnless(FULL, "full size")
    def test_many_parts_with_aws_cli_over_http(self):
        self.aws_cli_many_parts(HTTP)
