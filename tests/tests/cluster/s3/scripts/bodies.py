"""A body that is damaged or incomplete is never committed, neither as an object nor as a part."""

import hashlib
import socket

from fixture import MIB, BucketTest, b64, content, crc32, etag
from raw_http import SIGNED_CHUNKS, UNSIGNED_CHUNKS, Request, sha256, unsigned_chunks

# The masters store the small body, and the nodes the large one.
SIZES = [100, MIB + 1]
OTHER = b"other"


def chunked(request, size):
    request.headers |= {"content-encoding": "aws-chunked", "x-amz-decoded-content-length": size}
    return request


def with_trailer(request, size):
    request.headers["x-amz-trailer"] = "x-amz-checksum-crc32"
    return chunked(request, size).sign(UNSIGNED_CHUNKS)


def crc32_trailer(data):
    return f"x-amz-checksum-crc32:{crc32(data)}"


def split(data):
    """Returns at least two chunks of at most 64 KiB, the usual size."""
    size = min(len(data) // 2, 64 << 10)
    return [data[start : start + size] for start in range(0, len(data), size)]


class Bodies(BucketTest):
    def check_refused(self, send, status=400, code=None):
        """Calls `send(request, data)` for a new object, an overwrite and a part, and checks that nothing changes."""
        self.put("old", b"old")
        upload = self.upload("parts")
        targets = [("new", {}), ("old", {}), ("parts", {"uploadId": upload.id, "partNumber": 1})]
        for size in SIZES:
            for key, query in targets:
                with self.subTest(size=size, key=key):
                    response = send(Request("PUT", f"/{self.bucket}/{key}", query), content(size))
                    self.assert_response(response, status, code)
        self.assertEqual((self.keys(), upload.listed_parts()), (["old"], []))
        self.assert_object("old", b"old")

    def check_wrong_header(self, name, value):
        def send(request, data):
            request.headers[name] = value
            return request.sign().send(data)

        self.check_refused(send, code="BadDigest")

    def test_wrong_content_md5(self):
        self.check_wrong_header("content-md5", b64(hashlib.md5(OTHER).digest()))

    def test_wrong_checksum_header(self):
        lengths = {"crc32": 4, "crc32c": 4, "crc64nvme": 8, "sha1": 20, "sha256": 32}
        for algorithm, length in lengths.items():
            with self.subTest(algorithm):
                self.check_wrong_header(f"x-amz-checksum-{algorithm}", b64(bytes(length)))

    def test_wrong_payload_sha256(self):
        self.check_refused(lambda request, data: request.sign(sha256(OTHER)).send(data))

    def test_wrong_trailer(self):
        def send(request, data):
            return with_trailer(request, len(data)).send(unsigned_chunks(split(data), crc32_trailer(OTHER)))

        self.check_refused(send, code="BadDigest")

    def test_missing_trailer(self):
        self.check_refused(lambda request, data: with_trailer(request, len(data)).send(unsigned_chunks([data], None)))

    def test_wrong_decoded_length(self):
        for error in [-1, 1]:

            def send(request, data):
                return with_trailer(request, len(data) + error).send(unsigned_chunks([data], crc32_trailer(data)))

            with self.subTest(error=error):
                self.check_refused(send)

    def test_changed_signed_chunk(self):
        def send(request, data):
            body = chunked(request, len(data)).sign(SIGNED_CHUNKS).signed_chunks(split(data))
            return request.send(body.replace(data[-20:-4], bytes(16)))

        self.check_refused(send, 403, "SignatureDoesNotMatch")

    def test_signed_chunks_that_end_early(self):
        def send(request, data):
            body = chunked(request, len(data)).sign(SIGNED_CHUNKS).signed_chunks(split(data))
            first_chunk_end = body.index(b"\r\n") + 2 + len(split(data)[0]) + 2
            return request.send(body[:first_chunk_end])

        self.check_refused(send)

    def test_connection_that_ends_early(self):
        def send(request, data):
            connection = request.sign().open_accepted(len(data))
            connection.sendall(data[:-1])
            connection.shutdown(socket.SHUT_WR)
            return request.finish(connection)

        self.check_refused(send)

    def test_intact_chunked_bodies(self):
        for size in SIZES:
            data = content(size)
            signed = chunked(Request("PUT", f"/{self.bucket}/signed"), size).sign(SIGNED_CHUNKS)
            self.assert_response(signed.send(signed.signed_chunks(split(data))), 200)
            unsigned = with_trailer(Request("PUT", f"/{self.bucket}/unsigned"), size)
            self.assert_response(unsigned.send(unsigned_chunks(split(data), crc32_trailer(data))), 200)
            self.assert_object("signed", data)
            self.assert_object("unsigned", data)

    def test_framing_is_never_stored_as_data(self) -> None:
        def put(headers: dict[str, str] | None = None) -> Request:
            return Request("PUT", f"/{self.bucket}/object", headers=headers)

        body = unsigned_chunks([b"da", b"ta"], None)
        without_length = put({"content-encoding": "gzip, aws-chunked"}).sign()
        for request in [without_length, chunked(put().sign(), 4), chunked(put(), 4).sign(sha256(body))]:
            self.assert_response(request.send(body), 400, "InvalidRequest")
        self.assert_absent("object")
        for sent in [body, b"data"]:
            self.assert_response(chunked(put(), 4).sign().send(sent), 200)
            self.assert_object("object", b"data")

    def test_one_large_signed_chunk(self):
        data = content(2 * MIB)
        request = chunked(Request("PUT", f"/{self.bucket}/object"), len(data)).sign(SIGNED_CHUNKS)
        self.assert_response(request.send(request.signed_chunks([data])), 200)
        self.assert_object("object", data)

    def test_one_huge_unsigned_chunk(self):
        """Some SDKs send a whole body as one chunk."""
        data = content(48 * MIB + 1)
        request = with_trailer(Request("PUT", f"/{self.bucket}/object"), len(data))
        response = request.send(unsigned_chunks([data], crc32_trailer(data)))
        self.assert_response(response, 200)
        self.assertEqual(response.headers["etag"], etag(data))
        self.assert_object("object", data)

    def test_response_without_100_continue_closes_the_connection(self):
        """Otherwise the AWS CLI takes this status for that of its next upload on the connection."""
        for path, length in [(f"/{self.bucket}/empty", 0), (f"/{self.bucket}-missing/object", 4)]:
            with self.subTest(path):
                request = Request("PUT", path).sign()
                request.headers["expect"] = "100-continue"
                connection = request.open(length)
                continues = connection.recv(12, socket.MSG_PEEK | socket.MSG_WAITALL) == b"HTTP/1.1 100"
                response = request.finish(connection, bytes(length) if continues else b"")
                self.assertTrue(continues or response.headers["connection"] == "close", response.status)
