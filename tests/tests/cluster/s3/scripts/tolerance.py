"""Unusual requests that S3 accepts have the same effect here."""

from datetime import timedelta
from unittest import mock

from fixture import DEV_KEY, HTTP, HTTPS, BucketTest, Upload, client
from raw_http import SIGNED_CHUNKS, Request


class Tolerance(BucketTest):
    def request(self, method, query=None, headers=None):
        return Request(method, f"/{self.bucket}/object", query, headers).sign()

    def test_parts_without_an_effect_are_ignored(self):
        headers = {"x-amz-security-token": "", "x-amz-storage-class": "REDUCED_REDUNDANCY", "x-amz-future": "1"}
        self.assert_response(self.request("PUT", {"user": 7}, headers).send(b"data"), 200)
        listing = Request("GET", f"/{self.bucket}", {"list-type": 2, "metadata": "true"}).sign().send()
        self.assertIn(b"<Key>object</Key>", listing.body)
        signers = [client(HTTP, DEV_KEY, version) for version in ["s3v4", "s3"]]
        urls = [s3.generate_presigned_url("get_object", self.at("object")) for s3 in signers]
        for request in [self.request("GET"), *(Request.from_url("GET", url) for url in urls)]:
            request.headers["x-amz-cf-id"] = "added by a proxy"
            self.assertEqual(request.send().body, b"data")

    def test_headers_are_stored_as_sent(self):
        self.put("source")
        copy = {"x-amz-copy-source": f"{self.bucket}/source", "x-amz-metadata-directive": "REPLACE"}
        for expires, others in [("0", {}), ("Thu, 31 Dec 2099 20:00:00 +0000", copy)]:
            sent = {"content-disposition": 'attachment; filename="Résumé\u202f1.pdf"', "expires": expires}
            sent |= {"x-amz-meta-name": "=?unknown?B?!?=", "content-type": "multipart/form-data; boundary=b"}
            self.assert_response(self.request("PUT", headers=sent | others).send(), 200)
            stored = self.request("GET").send().headers
            self.assertEqual({name: stored[name].encode("latin-1").decode() for name in sent}, sent)
            self.assert_response(self.request("POST", {"uploads": ""}, sent).send(), 200)
        self.assertEqual(self.request("GET", {"response-expires": "-1"}).send().headers["expires"], "-1")

    def test_conditions_and_ranges_in_other_forms(self):
        tag = self.put("object")["ETag"]
        before = (self.head("object")["LastModified"] - timedelta(seconds=1)).strftime("%a, %d %b %Y %T +0000")
        cases = [("if-unmodified-since", before, 412), ("if-modified-since", "never", 200)]
        for name, value, status in [*cases, ("if-none-match", f'"a", {tag}', 304), ("range", "bytes=0-0,2-2", 200)]:
            with self.subTest(name):
                self.assert_response(self.request("GET", headers={name: value}).send(), status)

    def test_any_region(self):
        for region in ["eu-west-1", "auto", "FR", ""]:
            with self.subTest(region), mock.patch("raw_http.REGION", region):
                self.bucket += "x"
                self.s3.create_bucket(Bucket=self.bucket, CreateBucketConfiguration={"LocationConstraint": region})
                put = Request("PUT", f"/{self.bucket}/object", headers={"x-amz-decoded-content-length": 4})
                self.assert_response(put.send(put.sign(SIGNED_CHUNKS).signed_chunks([b"data"])), 200)
                self.assertEqual(self.request("GET").send().body, b"data")

    def test_location_of_a_completed_upload_is_its_url(self):
        for endpoint in [HTTP, HTTPS]:
            completed = Upload(client(endpoint), self.bucket, "a b/c").put_all([b"data"]).complete()
            self.assertEqual(completed["Location"], f"{endpoint}/{self.bucket}/a%20b/c")

    def test_deletion_reads_every_spelling_of_a_key(self):
        self.put("report")
        for key, text in [("report\U0001f600", "report&#128512;"), ("report&old", "report<![CDATA[&old]]>")]:
            self.put(key)
            body = f"<Delete><Object><Key>{text}</Key></Object></Delete>".encode()
            self.assert_response(Request("POST", f"/{self.bucket}", {"delete": ""}).sign().send(body), 200)
            self.assertEqual(self.keys(), ["report"])

    def test_proxy_may_remove_a_signed_expect_header(self) -> None:
        request = self.request("PUT", headers={"expect": "100-continue"})
        del request.headers["expect"]
        self.assert_response(request.send(b"data"), 200)

    def test_copy_source_may_be_raw_utf8(self) -> None:
        self.put("Résumé 1")
        copy = self.request("PUT", headers={"x-amz-copy-source": f"{self.bucket}/Résumé%201"})
        self.assert_response(copy.send(), 200)
        self.assert_object("object", b"data")

    def test_completion_may_repeat_the_listing_of_parts(self) -> None:
        upload = self.upload("object").put_all([b"data"])
        part = f"<PartNumber>1</PartNumber><Size>4</Size><LastModified/><ETag>{upload.etags[1]}</ETag>"
        body = f"<CompleteMultipartUpload><Part>{part}</Part></CompleteMultipartUpload>"
        self.assert_response(self.request("POST", {"uploadId": upload.id}).send(body.encode()), 200)
        self.assert_object("object", b"data")

    def test_health_probes_of_minio(self) -> None:
        for probe in ["live", "ready", "cluster", "cluster/read"]:
            for method in ["GET", "HEAD"]:
                self.assert_response(Request(method, f"/minio/health/{probe}").send(), 200)
        self.assert_response(Request("GET", "/minio/health/cluster", {"maintenance": "true"}).send(), 501)
        self.assert_response(Request("GET", "/minio/health/live").sign().send(), 404, "NoSuchBucket")
