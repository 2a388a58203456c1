"""Sends requests that an SDK would not send: incomplete, changed after signing, or with wrong checksums."""

import hashlib
import hmac
import http.client
import re
import socket
import ssl
from datetime import datetime, timezone
from typing import NamedTuple
from urllib.parse import quote, urlsplit

from fixture import CERTIFICATE, DEADLINE_S, DEV_KEY, HTTP, REGION

UNSIGNED = "UNSIGNED-PAYLOAD"
SIGNED_CHUNKS = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
UNSIGNED_CHUNKS = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def code(self):
        found = re.search(rb"<Code>(.*?)</Code>", self.body)
        return found and found[1].decode()


def sha256(data):
    return hashlib.sha256(data).hexdigest()


class Request:
    """A request whose `headers` can be changed before and after `sign`."""

    def __init__(self, method, path, query=None, headers=None, endpoint=HTTP):
        self.method = method
        self.endpoint = urlsplit(endpoint)
        self.path = quote(path)
        pairs = sorted((query or {}).items())
        self.query = "&".join(f"{name}={quote(str(value), safe='')}" for name, value in pairs)
        self.headers = {"host": self.endpoint.netloc} | (headers or {})

    @classmethod
    def from_url(cls, method, url, headers=None):
        parts = urlsplit(url)
        request = cls(method, "", headers=headers, endpoint=url)
        request.path, request.query = parts.path, parts.query
        return request

    def sign(self, payload_hash=UNSIGNED, key=DEV_KEY, at=None):
        """Adds a V4 signature that covers all current headers."""
        self._time = (at or datetime.now(timezone.utc)).strftime("%Y%m%dT%H%M%SZ")
        self._scope = f"{self._time[:8]}/{REGION}/s3/aws4_request"
        self._key = f"AWS4{key.secret}".encode()
        for step in self._scope.split("/"):
            self._key = hmac.digest(self._key, step.encode(), "sha256")
        self.headers |= {"x-amz-date": self._time, "x-amz-content-sha256": payload_hash}
        names = ";".join(sorted(self.headers))
        lines = "".join(f"{name}:{value}\n" for name, value in sorted(self.headers.items()))
        canonical = "\n".join([self.method, self.path, self.query, lines, names, payload_hash])
        self._sign_next("AWS4-HMAC-SHA256", sha256(canonical.encode()))
        self.headers["authorization"] = (
            f"AWS4-HMAC-SHA256 Credential={key.id}/{self._scope}, SignedHeaders={names}, Signature={self._signature}"
        )
        return self

    def _sign_next(self, algorithm, *lines):
        text = "\n".join([algorithm, self._time, self._scope, *lines])
        self._signature = hmac.digest(self._key, text.encode(), "sha256").hex()

    def signed_chunks(self, chunks):
        """Returns the aws-chunked body of a request that was signed with `SIGNED_CHUNKS`."""
        body = b""
        for chunk in [*chunks, b""]:
            self._sign_next("AWS4-HMAC-SHA256-PAYLOAD", self._signature, sha256(b""), sha256(chunk))
            body += f"{len(chunk):x};chunk-signature={self._signature}\r\n".encode() + chunk + b"\r\n"
        return body

    def open(self, length):
        """Sends the headers for a body of `length` bytes, and returns the connection."""
        connection = socket.create_connection((self.endpoint.hostname, self.endpoint.port), DEADLINE_S)
        if self.endpoint.scheme == "https":
            context = ssl.create_default_context(cafile=CERTIFICATE)
            connection = context.wrap_socket(connection, server_hostname=self.endpoint.hostname)
        target = f"{self.path}?{self.query}" if self.query else self.path
        lines = "".join(f"{name}: {value}\r\n" for name, value in ({"content-length": length} | self.headers).items())
        send_until_refused(connection, f"{self.method} {target} HTTP/1.1\r\n{lines}\r\n".encode())
        return connection

    def open_accepted(self, length):
        """Like `open`, but returns only once the gateway has admitted the request and asks for its body."""
        self.headers["expect"] = "100-continue"
        connection = self.open(length)
        with connection.makefile("rb", buffering=0) as lines:
            status = lines.readline()
            assert status.startswith(b"HTTP/1.1 100 ") and lines.readline() == b"\r\n", status
        return connection

    def send(self, body=b""):
        return self.finish(self.open(len(body)), body)

    def finish(self, connection, rest=b""):
        """Sends the rest of the body, returns the response and closes the connection."""
        with connection:
            send_until_refused(connection, rest)
            response = http.client.HTTPResponse(connection, method=self.method)
            response.begin()
            return Response(response.status, response.headers, response.read())


def send_until_refused(connection, data):
    """Sends `data`. A server may respond and close before it has read everything, which is no failure."""
    try:
        connection.sendall(data)
    except (BrokenPipeError, ConnectionResetError):
        return


def unsigned_chunks(chunks, trailer):
    """Returns an aws-chunked body without signatures that ends with the header line `trailer`, if there is one."""
    body = b"".join(f"{len(chunk):x}\r\n".encode() + chunk + b"\r\n" for chunk in chunks)
    return body + b"0\r\n" + (f"{trailer}\r\n".encode() if trailer else b"") + b"\r\n"
