"""An S3 store in memory, which lacks the parts of S3 that a test names. It checks no signatures."""

import hashlib
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

Response = tuple[int, dict[str, str], bytes]


def error(status: int, code: str) -> Response:
    return status, {}, f"<Error><Code>{code}</Code><Message>The mock refuses.</Message></Error>".encode()


class MockStore(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, bucket: str) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.bucket = bucket
        self.objects: dict[str, bytes] = {}
        # Any of "path style", "bulk deletion", "checksums", "ranges" and "etags".
        self.lacks: set[str] = set()
        # The responses to the next requests for packs.
        self.failures: list[Response] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.shutdown()
        self.server_close()

    def etag(self, key: str) -> dict[str, str]:
        return {} if "etags" in self.lacks else {"ETag": f'"{hashlib.md5(self.objects[key]).hexdigest()}"'}

    def listing(self, prefix: str) -> Response:
        def entry(key: str) -> str:
            fields = {"Key": key, "Size": len(self.objects[key]), "LastModified": "2031-05-01T09:00:00Z"}
            return "".join(f"<{name}>{value}</{name}>" for name, value in (fields | self.etag(key)).items())

        entries = [f"<Contents>{entry(key)}</Contents>" for key in sorted(self.objects) if key.startswith(prefix)]
        return 200, {}, f"<ListBucketResult>{''.join(entries)}</ListBucketResult>".encode()


class Handler(BaseHTTPRequestHandler):
    server: MockStore

    def log_message(self, *_: object) -> None:
        """Keeps the requests out of the test's output."""

    def do_GET(self) -> None:
        status, headers, body = self.respond(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET

    def respond(self, body: bytes) -> Response:
        store, url = self.server, urlsplit(self.path)
        is_virtual = self.headers["Host"].startswith(f"{store.bucket}.")
        if "path style" in store.lacks and not is_virtual:
            return error(403, "SecondLevelDomainForbidden")
        key = url.path.removeprefix("" if is_virtual else f"/{store.bucket}").lstrip("/")
        if store.failures and "/packs/" in key and self.command != "HEAD":
            return store.failures.pop()
        if "checksums" in store.lacks and "x-amz-checksum-sha256" in self.headers:
            return error(400, "InvalidArgument")
        if self.command == "POST":
            if "bulk deletion" in store.lacks:
                return error(501, "NotImplemented")
            names = re.findall("<Key>(.*?)</Key>", body.decode())
            for name in names:
                store.objects.pop(name, None)
            deleted = "".join(f"<Deleted><Key>{name}</Key></Deleted>" for name in names)
            return 200, {}, f"<DeleteResult>{deleted}</DeleteResult>".encode()
        if self.command == "PUT":
            store.objects[key] = body
            return 200, store.etag(key), b""
        if not key:
            return store.listing(parse_qs(url.query)["prefix"][0])
        if key not in store.objects:
            return error(404, "NoSuchKey")
        if self.command == "DELETE":
            del store.objects[key]
            return 204, {}, b""
        return self.read(store.objects[key], store.etag(key))

    def read(self, data: bytes, headers: dict[str, str]) -> Response:
        if "Range" not in self.headers or "ranges" in self.server.lacks:
            return 200, headers, data
        first, last = map(int, re.findall(r"\d+", self.headers["Range"]))
        part = data[first : last + 1]
        return 206, headers | {"Content-Range": f"bytes {first}-{first + len(part) - 1}/{len(data)}"}, part
