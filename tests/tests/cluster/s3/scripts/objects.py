"""Buckets, headers, ranges, conditions and copies."""

import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

from botocore.exceptions import ClientError

from fixture import ENCODED_ROW, HTTP, HTTPS, MIB, BucketTest, Upload, client, content, etag, node_written_bytes
from raw_http import Request

HEADERS = {
    "ContentType": "text/x-test; charset=utf-8",
    "CacheControl": "max-age=60",
    "ContentDisposition": 'attachment; filename="a b"',
    "ContentEncoding": "gzip",
    "ContentLanguage": "de",
    "Metadata": {"colour": "blue", "empty": ""},
}
OTHER_ETAG = etag(b"other")
RACERS = 8
RACES = 3


def headers_of(response):
    return {name: response.get(name) for name in HEADERS}


class Buckets(BucketTest):
    def test_only_an_empty_bucket_can_be_deleted(self):
        self.put("object")
        with self.refused(409, "BucketNotEmpty"):
            self.s3.delete_bucket(Bucket=self.bucket)
        self.s3.delete_object(**self.at("object"))
        self.s3.delete_bucket(Bucket=self.bucket)
        with self.refused(404):
            self.s3.head_bucket(Bucket=self.bucket)
        with self.refused(404, "NoSuchBucket"):
            client(HTTPS).put_object(**self.at("object"))
        with self.refused(404, "NoSuchBucket"):
            self.get("object")

    def test_bucket_in_the_host_name(self):
        self.put("object", b"hosted")
        response = Request("GET", "/object", headers={"host": f"{self.bucket}.localhost:9000"}).sign().send()
        self.assertEqual((response.status, response.body), (200, b"hosted"))


class Reads(BucketTest):
    def test_headers_are_stored_and_replaced(self):
        self.put("object", **HEADERS)
        self.assertEqual(headers_of(self.head("object")), HEADERS)
        self.assertEqual(headers_of(self.s3.get_object(**self.at("object"))), HEADERS)
        self.put("object")
        self.assertEqual((self.head("object")["Metadata"], self.head("object").get("CacheControl")), ({}, None))

    def test_ranges(self):
        # The masters store the small object, and the nodes the large one.
        for size in [100, MIB + 3]:
            data = content(size)
            self.put("object", data)
            last, middle = size - 1, size // 2
            ranges = {"0-0": (0, 0), f"1-{middle}": (1, middle), f"{middle}-": (middle, last), "-7": (size - 7, last)}
            ranges |= {f"{last}-{size + 9}": (last, last), f"-{size + 9}": (0, last)}
            for text, (start, end) in ranges.items():
                with self.subTest(size=size, range=text):
                    response = self.s3.get_object(**self.at("object"), Range=f"bytes={text}")
                    self.assert_bytes(response["Body"].read(), data[start : end + 1])
                    self.assertEqual(response["ResponseMetadata"]["HTTPStatusCode"], 206)
                    self.assertEqual(response["ContentRange"], f"bytes {start}-{end}/{size}")
            with self.refused(416, "InvalidRange"):
                self.get("object", Range=f"bytes={size}-")

    def test_conditions(self):
        tag = self.put("object")["ETag"]
        modified = self.head("object")["LastModified"]
        before = modified - timedelta(seconds=1)
        cases = [
            ({"IfMatch": tag}, 200),
            ({"IfMatch": OTHER_ETAG}, 412),
            ({"IfNoneMatch": OTHER_ETAG}, 200),
            ({"IfNoneMatch": tag}, 304),
            ({"IfModifiedSince": before}, 200),
            ({"IfModifiedSince": modified}, 304),
            ({"IfUnmodifiedSince": modified}, 200),
            ({"IfUnmodifiedSince": before}, 412),
            # A condition on the ETag takes precedence over one on the time.
            ({"IfMatch": tag, "IfUnmodifiedSince": before}, 200),
            ({"IfNoneMatch": tag, "IfModifiedSince": before}, 304),
        ]
        for conditions, status in cases:
            with self.subTest(conditions):
                if status == 200:
                    self.assertEqual(self.get("object", **conditions), b"data")
                    self.assertEqual(self.head("object", **conditions)["ETag"], tag)
                    continue
                for read in [self.get, self.head]:
                    with self.refused(status):
                        read("object", **conditions)


class Copies(BucketTest):
    def test_copy_shares_the_data_and_outlives_its_source(self):
        data = content(MIB + 1)
        before = node_written_bytes()
        self.put("a+b %2F&", data, **HEADERS)
        written = node_written_bytes()
        self.assertGreaterEqual(written - before, len(data))
        source, self.bucket = self.at("a+b %2F&"), self.new_bucket()
        self.s3.copy_object(**self.at("copy"), CopySource=source)
        self.s3.copy_object(**self.at("new"), CopySource=source, MetadataDirective="REPLACE", Metadata={"a": "b"})
        self.assertLess(node_written_bytes() - written, ENCODED_ROW)
        self.s3.delete_object(**source)
        for key in ["copy", "new"]:
            self.assert_object(key, data)
            self.assertEqual(self.head(key)["ETag"], etag(data))
        self.assertEqual((headers_of(self.head("copy")), self.head("new")["Metadata"]), (HEADERS, {"a": "b"}))

    def test_failed_condition_copies_nothing(self):
        tag = self.put("source")["ETag"]
        self.put("target", b"old")
        for condition in [{"CopySourceIfMatch": OTHER_ETAG}, {"CopySourceIfNoneMatch": tag}]:
            with self.subTest(condition), self.refused(412, "PreconditionFailed"):
                self.s3.copy_object(**self.at("target"), CopySource=self.at("source"), **condition)
        for condition in [{"IfNoneMatch": "*"}, {"IfMatch": OTHER_ETAG}]:
            with self.subTest(condition), self.refused(412, "PreconditionFailed"):
                self.s3.copy_object(**self.at("target"), CopySource=self.at("source"), **condition)
        self.assert_object("target", b"old")


class ConditionalWrites(BucketTest):
    def race(self, key, prepare):
        """Races writers through both gateways, and returns the ETag of the only winner.

        `prepare(s3, data)` returns the function that makes one writer's final request."""
        start = threading.Barrier(RACERS)

        def run(write):
            start.wait()
            try:
                return write()["ETag"]
            except ClientError as error:
                self.assertIn(error.response["Error"]["Code"], ["PreconditionFailed", "ConditionalRequestConflict"])
                return None

        self.races += 1
        bodies = [content(20_000, (self.races, racer)) for racer in range(RACERS)]
        writes = [prepare(client([HTTP, HTTPS][racer % 2]), data) for racer, data in enumerate(bodies)]
        with ThreadPoolExecutor(RACERS) as pool:
            winners = [(tag, data) for tag, data in zip(pool.map(run, writes), bodies) if tag]
        self.assertEqual(len(winners), 1)
        tag, data = winners[0]
        self.assert_object(key, data)
        return tag

    def check_races(self, prepare):
        self.races = 0
        for key in map(str, range(RACES)):
            tag = self.race(key, lambda s3, data: prepare(s3, key, data, IfNoneMatch="*"))
            self.race(key, lambda s3, data: prepare(s3, key, data, IfMatch=tag))

    def test_one_of_racing_puts_wins(self):
        def prepare(s3, key, data, **condition):
            return lambda: s3.put_object(**self.at(key), Body=data, **condition)

        self.check_races(prepare)

    def test_one_of_racing_completions_wins(self):
        def prepare(s3, key, data, **condition):
            upload = Upload(s3, self.bucket, key).put_all([data])
            return lambda: upload.complete(**condition)

        self.check_races(prepare)

    def test_condition_is_checked_when_the_body_ends(self):
        tag = self.put("replaced", b"first")["ETag"]
        for key, condition in [("created", {"if-none-match": "*"}), ("replaced", {"if-match": tag})]:
            with self.subTest(condition):
                slow = Request("PUT", f"/{self.bucket}/{key}", headers=condition).sign()
                connection = slow.open_accepted(4)
                client(HTTPS).put_object(**self.at(key), Body=b"quick")
                self.assertIn(slow.finish(connection, b"slow").status, [409, 412])
                self.assert_object(key, b"quick")

    def test_if_match_needs_an_object(self):
        with self.refused(404, "NoSuchKey"):
            self.put("object", IfMatch=OTHER_ETAG)
        self.assert_absent("object")
