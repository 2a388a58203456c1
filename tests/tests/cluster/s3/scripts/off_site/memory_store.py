"""An S3 store in memory, with the faults that no real store produces on request. It checks no signature."""

import dataclasses
import email.message
import email.utils
import hashlib
import http.server
import re
import threading
import time
import urllib.parse
from collections.abc import Callable

Response = tuple[int, bytes, dict[str, str]]


@dataclasses.dataclass
class Stored:
    """An object. A change of `data` alone is damage that the store has not noticed."""

    data: bytes
    etag: str
    modified: float
    # Only STANDARD is readable. As at AWS, the listing of INTELLIGENT_TIERING does not show the archive tier.
    storage_class: str = "STANDARD"


def error(status: int, code: str) -> Response:
    return status, f"<Error><Code>{code}</Code><Message>injected</Message></Error>".encode(), {}


class MemoryStore:
    def __init__(self) -> None:
        self.objects: dict[str, Stored] = {}
        # Called with the method and the key of each request. Returns a response that replaces the normal one.
        self.intercept: Callable[[str, str], Response | None] = lambda _method, _key: None
        # The parts of S3 that the store lacks: "path style", "bulk deletion", "checksums", "ranges" or "etags".
        self.lacks: set[str] = set()
        store, lock = self, threading.Lock()

        class Handler(http.server.BaseHTTPRequestHandler):
            def serve(self) -> None:
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                url = urllib.parse.urlsplit(self.path)
                key, query = url.path[1:].partition("/")[2], dict(urllib.parse.parse_qsl(url.query))
                key = url.path[1:] if ".localhost" in self.headers["Host"] else key
                wanted = None if "ranges" in store.lacks else self.headers["Range"]
                with lock:
                    response = store.refusal(self.command, self.headers) or store.intercept(self.command, key)
                    response = response or store.respond(self.command, key, query, wanted, body)
                status, data, headers = response
                self.send_response_only(status)
                for name, value in ({"Content-Length": str(len(data))} | headers).items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(b"" if self.command == "HEAD" else data)

            do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = serve

        self._server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.endpoint = f"http://127.0.0.1:{self._server.server_port}"
        threading.Thread(target=self._server.serve_forever, daemon=True).start()

    def close(self) -> None:
        self._server.shutdown()
        self._server.server_close()

    def keys(self, directory: str) -> list[str]:
        return sorted(key for key in self.objects if key.startswith(f"site/{directory}/"))

    def put(self, key: str, data: bytes) -> None:
        self.objects[key] = Stored(data, f'"{hashlib.md5(data).hexdigest()}"', time.time())

    def flip_bit(self, key: str) -> None:
        """Damages an object, and leaves its listing as it is."""
        data = bytearray(self.objects[key].data)
        data[len(data) // 2] ^= 1
        self.objects[key].data = bytes(data)

    def refusal(self, method: str, headers: email.message.Message) -> Response | None:
        if "path style" in self.lacks and ".localhost" not in headers["Host"]:
            return error(403, "SecondLevelDomainForbidden")
        if "checksums" in self.lacks and "x-amz-checksum-sha256" in headers:
            return error(400, "InvalidArgument")
        return error(501, "NotImplemented") if "bulk deletion" in self.lacks and method == "POST" else None

    def respond(self, method: str, key: str, query: dict[str, str], wanted: str | None, body: bytes) -> Response:
        if "list-type" in query:
            entries = "".join(self._entry(key) for key in sorted(self.objects) if key.startswith(query["prefix"]))
            return 200, f"<ListBucketResult>{entries}</ListBucketResult>".encode(), {}
        if method == "PUT":
            self.put(key, body)
            return 200, b"", {} if "etags" in self.lacks else {"ETag": self.objects[key].etag}
        if method in ["POST", "DELETE"]:
            keys = re.findall("<Key>(.*?)</Key>", body.decode()) or [key]
            self.objects = {name: stored for name, stored in self.objects.items() if name not in keys}
            deleted = "".join(f"<Deleted><Key>{name}</Key></Deleted>" for name in keys)
            return 200, f"<DeleteResult>{deleted}</DeleteResult>".encode(), {}
        if (stored := self.objects.get(key)) is None:
            return error(404, "NoSuchKey")
        if method == "GET" and stored.storage_class != "STANDARD":
            return error(403, "InvalidObjectState")
        headers = {"ETag": stored.etag, "Last-Modified": email.utils.formatdate(stored.modified, usegmt=True)}
        if wanted is None:
            return 200, stored.data, headers
        first, last = map(int, re.findall(r"\d+", wanted))
        if not (part := stored.data[first : last + 1]):
            return error(416, "InvalidRange")
        return 206, part, headers | {"Content-Range": f"bytes {first}-{first + len(part) - 1}/{len(stored.data)}"}

    def _entry(self, key: str) -> str:
        stored = self.objects[key]
        modified = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(stored.modified))
        fields = {"Key": key, "Size": len(stored.data), "ETag": stored.etag, "LastModified": modified}
        if "etags" in self.lacks:
            del fields["ETag"]
        fields["StorageClass"] = stored.storage_class
        return "<Contents>" + "".join(f"<{name}>{value}</{name}>" for name, value in fields.items()) + "</Contents>"
