"""The cluster under test, as `../script_runner.rs` describes it in variables, and the base class of all tests."""

import base64
import contextlib
import functools
import hashlib
import itertools
import json
import os
import random
import re
import subprocess
import tempfile
import time
import unittest
import urllib.request
import zlib
from pathlib import Path
from typing import NamedTuple

import boto3
from botocore import UNSIGNED
from botocore.config import Config
from botocore.exceptions import ClientError

MIB = 1 << 20
# The smallest size of any part but the last.
PART = 5 * MIB
# Upper bound on what nodes receive for the last row, which a completion or copy writes again.
ENCODED_ROW = MIB // 2
FULL = os.environ.get("CAIRN_FULL") == "1"
REGION = os.environ["AWS_REGION"]
# The gateway of `cairn dev`, and a second gateway that serves HTTPS.
HTTP = os.environ["AWS_ENDPOINT_URL"]
HTTPS = os.environ["TEST_HTTPS_ENDPOINT"]
CERTIFICATE = os.environ["TEST_CERTIFICATE"]
DEV_DIR = Path(os.environ["TEST_DEV_DIR"])
# Timeout for one request, command or awaited condition on a busy machine.
DEADLINE_S = 300
PROBE_INTERVAL_S = 0.2
EXIT_NOT_FOUND = 3


class AccessKey(NamedTuple):
    id: str
    secret: str

    def __repr__(self):
        return f"AccessKey({self.id})"


# The access key of `cairn dev`, which has all rights on all keys.
DEV_KEY = AccessKey(os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"])


@functools.cache
def client(endpoint=HTTP, key=DEV_KEY, signature_version=None):
    """Returns a boto3 client that never retries, so that no failure stays hidden."""
    config = Config(
        retries={"total_max_attempts": 1},
        read_timeout=DEADLINE_S,
        max_pool_connections=32,
        signature_version=signature_version,
    )
    return boto3.client(
        "s3",
        endpoint_url=endpoint,
        verify=CERTIFICATE,
        aws_access_key_id=key.id,
        aws_secret_access_key=key.secret,
        config=config,
    )


def run(*command, exit_codes=(0,), **environment):
    """Runs a command and returns its standard output. Fails with all its output on an unexpected exit code."""
    command = [str(word) for word in command]
    done = subprocess.run(command, env=os.environ | environment, capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode in exit_codes, f"{command} exited with {done.returncode}\n{done.stdout}\n{done.stderr}"
    return done.stdout


def cairn(*arguments):
    return run(os.environ["TEST_CAIRN"], *arguments)


def stored_upload_keys():
    """Returns the keys that hold open multipart uploads."""
    return run(os.environ["TEST_CAIRN"], "ls", ".s3/*", exit_codes=(0, EXIT_NOT_FOUND)).splitlines()


def wait_until(what, holds):
    end = time.monotonic() + DEADLINE_S
    while not holds():
        assert time.monotonic() < end, f"timed out waiting until {what}"
        time.sleep(PROBE_INTERVAL_S)


def node_written_bytes():
    """Returns the number of bytes that clients have written to all nodes."""
    total = 0
    for daemon in json.loads(cairn("dev", "status", "--json", "--dir", DEV_DIR))["daemons"]:
        if daemon["name"].startswith("node-"):
            with urllib.request.urlopen(f"http://{daemon['http']}/metrics", timeout=DEADLINE_S) as response:
                metrics = response.read().decode()
            total += int(re.search(r"^cairn_node_written_bytes_total\S* (\d+)$", metrics, re.MULTILINE)[1])
    return total


def content(size, seed=0):
    return random.Random(f"{size} {seed}").randbytes(size)


def b64(digest):
    return base64.b64encode(digest).decode()


def crc32(data):
    return b64(zlib.crc32(data).to_bytes(4, "big"))


def etag(data):
    return f'"{hashlib.md5(data).hexdigest()}"'


def multipart_etag(part_etags):
    digests = [bytes.fromhex(tag.strip('"')) for tag in part_etags]
    return f'"{hashlib.md5(b"".join(digests)).hexdigest()}-{len(digests)}"'


def allow(action, resource, **more):
    """Returns a policy statement that allows `action` to everyone."""
    resource = f"arn:aws:s3:::{resource}"
    return {"Effect": "Allow", "Principal": "*", "Action": f"s3:{action}", "Resource": resource} | more


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})


class Upload:
    """A multipart upload, with the ETags of its acknowledged parts. `s3` may be replaced at any time."""

    def __init__(self, s3, bucket, key, **options):
        self.s3 = s3
        self.id = s3.create_multipart_upload(Bucket=bucket, Key=key, **options)["UploadId"]
        self.target = {"Bucket": bucket, "Key": key, "UploadId": self.id}
        self.etags = {}

    def put(self, number, data):
        self.etags[number] = self.s3.upload_part(**self.target, PartNumber=number, Body=data)["ETag"]

    def put_all(self, parts):
        for number, data in enumerate(parts, 1):
            self.put(number, data)
        return self

    def copy(self, number, source, **options):
        response = self.s3.upload_part_copy(**self.target, PartNumber=number, CopySource=source, **options)
        self.etags[number] = response["CopyPartResult"]["ETag"]

    def complete(self, parts=None, **options):
        """Completes the upload with `parts`, which are pairs of number and ETag; by default with all parts."""
        parts = sorted(self.etags.items()) if parts is None else parts
        listed = [{"PartNumber": number, "ETag": tag} for number, tag in parts]
        return self.s3.complete_multipart_upload(**self.target, MultipartUpload={"Parts": listed}, **options)

    def listed_parts(self, page_size=1000):
        pages = self.s3.get_paginator("list_parts").paginate(**self.target, PaginationConfig={"PageSize": page_size})
        return [(part["PartNumber"], part["ETag"]) for page in pages for part in page.get("Parts", [])]


class BucketTest(unittest.TestCase):
    """Gives each test a new bucket and a scratch directory."""

    maxDiff = None
    _numbers = itertools.count()

    def setUp(self):
        self.s3 = client()
        self.bucket = self.new_bucket()
        scratch = tempfile.TemporaryDirectory()
        self.addCleanup(scratch.cleanup)
        self.scratch = Path(scratch.name)

    def new_bucket(self):
        name = f"bucket-{os.getpid()}-{next(self._numbers)}"
        self.s3.create_bucket(Bucket=name)
        return name

    def at(self, key):
        return {"Bucket": self.bucket, "Key": key}

    def put(self, key, data=b"data", **options):
        return self.s3.put_object(**self.at(key), Body=data, **options)

    def get(self, key, **options):
        return self.s3.get_object(**self.at(key), **options)["Body"].read()

    def head(self, key, **options):
        return self.s3.head_object(**self.at(key), **options)

    def tags(self, key):
        return {tag["Key"]: tag["Value"] for tag in self.s3.get_object_tagging(**self.at(key))["TagSet"]}

    def keys(self):
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=self.bucket)
        return [entry["Key"] for page in pages for entry in page.get("Contents", [])]

    def public_keys(self):
        """Returns the objects that an anonymous caller can read through the other gateway."""
        keys = []
        for key in self.keys():
            try:
                client(HTTPS, signature_version=UNSIGNED).get_object(**self.at(key))["Body"].read()
                keys.append(key)
            except ClientError as error:
                self.assertEqual(error.response["Error"]["Code"], "AccessDenied")
        return keys

    def upload(self, key, **options):
        return Upload(self.s3, self.bucket, key, **options)

    def assert_bytes(self, actual, expected):
        """Compares bytes without printing them."""
        self.assertTrue(actual == expected, f"got {len(actual)} bytes that differ from the {len(expected)} expected")

    def assert_object(self, key, expected):
        self.assert_bytes(self.get(key), expected)

    def assert_absent(self, key):
        with self.refused(404, "NoSuchKey"):
            self.get(key)

    @contextlib.contextmanager
    def refused(self, status, code=None):
        """Asserts that a boto3 call fails with the HTTP status and, if given, the S3 error code."""
        with self.assertRaises(ClientError) as caught:
            yield
        response = caught.exception.response
        actual = (response["ResponseMetadata"]["HTTPStatusCode"], code and response["Error"]["Code"])
        self.assertEqual(actual, (status, code), response["Error"])

    def assert_response(self, response, status, code=None):
        """Asserts the HTTP status and, if given, the S3 error code of a response from `raw_http`."""
        self.assertEqual((response.status, code and response.code), (status, code), response.body[:500])
