"""A request does only what its signature covers."""

import base64
import hashlib
from datetime import datetime, timedelta, timezone
from unittest import mock
from urllib.parse import urlencode

from fixture import DEV_KEY, HTTP, HTTPS, AccessKey, BucketTest, client
from raw_http import Request

# boto3's names of the signature versions 4 and 2.
VERSIONS = ["s3v4", "s3"]


class Signatures(BucketTest):
    def presign(self, version, operation, key, endpoint=HTTP):
        return client(endpoint, DEV_KEY, version).generate_presigned_url(operation, self.at(key), ExpiresIn=3600)

    def test_presigned_urls(self):
        for version, endpoint in [("s3v4", HTTP), ("s3v4", HTTPS), ("s3", HTTP)]:
            with self.subTest(version=version, endpoint=endpoint):
                key, data = "a b+c/é", f"{version} {endpoint}".encode()
                put_url, get_url = (self.presign(version, name, key, endpoint) for name in ["put_object", "get_object"])
                self.assert_response(Request.from_url("PUT", put_url).send(data), 200)
                self.assertEqual(Request.from_url("GET", get_url).send().body, data)
                self.assert_response(Request.from_url("DELETE", get_url).send(), 403, "SignatureDoesNotMatch")
                other = Request.from_url("PUT", put_url.replace("/a%20b", "/other"))
                self.assert_response(other.send(data), 403, "SignatureDoesNotMatch")
                self.assertEqual(self.keys(), [key])

    def presign_with_query(self, operation, target, query):
        """Signs further parameters, as the SDKs do that move headers into the query."""

        def add(request, **_):
            request.url += ("&" if "?" in request.url else "?") + urlencode(query)

        signer = client(HTTP, DEV_KEY, "s3v4")
        signer.meta.events.register("before-sign.s3", add)
        try:
            return Request.from_url("PUT", signer.generate_presigned_url(operation, target))
        finally:
            signer.meta.events.unregister("before-sign.s3", add)

    def test_signed_checksum_admits_only_its_bytes(self):
        def digest(name, data):
            return base64.b64encode(hashlib.new(name, data).digest()).decode()

        sha256, by_sdk = "x-amz-checksum-sha256", {"x-amz-sdk-checksum-algorithm": "SHA256"}
        upload = self.s3.create_multipart_upload(**self.at("parts"))["UploadId"]
        targets = {"put_object": self.at("new"), "upload_part": self.at("parts") | {"UploadId": upload, "PartNumber": 1}}
        for data, query in [
            (b"signed", {sha256: digest("sha256", b"signed")}),
            (b"signed", {sha256: digest("sha256", b"signed")} | by_sdk),
            (b"signed", {"Content-MD5": digest("md5", b"signed")}),
            (b"", {sha256: digest("sha256", b"")}),
        ]:
            for operation, target in targets.items():
                with self.subTest(operation, query=query):
                    self.assert_response(self.presign_with_query(operation, target, query).send(b"other"), 400, "BadDigest")
                    self.assert_absent(target["Key"])
                    self.assert_response(self.presign_with_query(operation, target, query).send(data), 200)
                    self.s3.delete_object(**self.at("new"))
        self.s3.abort_multipart_upload(**self.at("parts"), UploadId=upload)

        # boto3 signs the header in version 4, and moves it into the query in version 2.
        for version in VERSIONS:
            claim = {"ChecksumSHA256": digest("sha256", b"signed")}
            url = client(HTTP, DEV_KEY, version).generate_presigned_url("put_object", self.at("new") | claim)
            self.assertIn(Request.from_url("PUT", url).send(b"other").status, [400, 403])
            self.assert_absent("new")

        # The SDK for JavaScript signs this for any body.
        placeholder = {"x-amz-checksum-crc32": "AAAAAA==", "x-amz-sdk-checksum-algorithm": "CRC32"}
        self.assert_response(self.presign_with_query("put_object", self.at("new"), placeholder).send(b"any"), 200)
        self.assert_object("new", b"any")

    def test_expired_urls(self):
        self.put("object")
        past = datetime.now(timezone.utc) - timedelta(hours=2)
        with mock.patch("botocore.auth.get_current_datetime", return_value=past):
            with mock.patch("botocore.auth.time.time", return_value=past.timestamp()):
                urls = [self.presign(version, "get_object", "object") for version in VERSIONS]
        for url in urls:
            self.assert_response(Request.from_url("GET", url).send(), 403, "AccessDenied")

    def test_unsigned_amz_headers_are_refused(self):
        self.put("private", b"private")
        for header in [{"x-amz-copy-source": f"/{self.bucket}/private"}, {"x-amz-meta-added": "later"}]:
            requests = {"header": Request("PUT", f"/{self.bucket}/target").sign()}
            for version in VERSIONS:
                requests[version] = Request.from_url("PUT", self.presign(version, "put_object", "target"))
            for kind, request in requests.items():
                with self.subTest(kind, header=header):
                    request.headers |= header
                    # A V2 signature covers all `x-amz-` headers.
                    code = "SignatureDoesNotMatch" if kind == "s3" else "AccessDenied"
                    self.assert_response(request.send(), 403, code)
                    self.assert_absent("target")
        signed = Request("PUT", f"/{self.bucket}/target", headers={"x-amz-copy-source": f"/{self.bucket}/private"})
        self.assert_response(signed.sign().send(), 200)
        self.assert_object("target", b"private")

    def test_added_parameters_select_no_other_operation(self):
        self.put("object")
        for version in VERSIONS:
            for added in ["tagging", "tagging&tagging", "attributes", "x-amz-acl=public-read", "response-expires=0"]:
                with self.subTest(version=version, added=added):
                    url = f"{self.presign(version, 'get_object', 'object')}&{added}"
                    self.assert_response(Request.from_url("GET", url).send(), 403, "SignatureDoesNotMatch")

    def test_wrong_credentials_and_clock(self):
        def put(**signing):
            return Request("PUT", f"/{self.bucket}/object").sign(**signing).send(b"data")

        self.assert_response(put(key=AccessKey(DEV_KEY.id, "wrong")), 403, "SignatureDoesNotMatch")
        self.assert_response(put(key=AccessKey("unknown", DEV_KEY.secret)), 403, "InvalidAccessKeyId")
        self.assert_response(put(at=datetime.now(timezone.utc) - timedelta(hours=1)), 403, "RequestTimeTooSkewed")
        self.assert_absent("object")

    def test_anonymous_requests_are_refused(self):
        self.put("object")
        bucket = f"/{self.bucket}"
        requests = [("GET", "/"), ("GET", bucket), ("PUT", f"{bucket}-new"), ("DELETE", bucket)]
        requests += [(method, f"{bucket}/{key}") for method in ["GET", "PUT", "DELETE"] for key in ["object", "new"]]
        for method, path in requests:
            with self.subTest(method=method, path=path):
                self.assert_response(Request(method, path).send(), 403, "AccessDenied")
        self.assertEqual((self.keys(), self.get("object")), (["object"], b"data"))
