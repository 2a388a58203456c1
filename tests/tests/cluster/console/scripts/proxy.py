"""A reverse proxy that serves the console under a subpath, as nginx would. It records and can disturb the requests."""

import contextlib
import http.client
import shutil
import ssl
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from webdriver import DEADLINE_S

SUBPATH = "/storage/console/"
# The limit of common content delivery networks.
LARGEST_BODY = 100_000_000
BUFFER_BYTES = 1 << 20


class Request(NamedTuple):
    method: str
    path: str
    is_from_script: bool


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: "Proxy"

    def body(self) -> Iterator[bytes]:
        left = int(self.headers.get("Content-Length", 0))
        while left > 0 and (piece := self.rfile.read(min(left, BUFFER_BYTES))):
            left -= len(piece)
            yield piece

    def handle(self) -> None:
        # The browser drops spare connections, and the first one with an unknown certificate.
        with contextlib.suppress(ssl.SSLError, ConnectionError):
            super().handle()

    def described(self) -> Request:
        return Request(self.command, self.path.removeprefix(SUBPATH), self.headers["Sec-Fetch-Mode"] == "cors")

    def refusal(self) -> int | None:
        if not self.path.startswith(SUBPATH):
            return 404
        if int(self.headers.get("Content-Length", 0)) > LARGEST_BODY:
            return 413
        request = self.described()
        self.server.requests.append(request)
        return self.server.disturb(request)

    def forward(self) -> None:
        upstream = http.client.HTTPConnection(self.server.upstream, timeout=DEADLINE_S)
        try:
            if status := self.refusal():
                for _ in self.body():
                    pass
                self.send_error(status)
                return
            # Like nginx by default, this names the upstream server as the host.
            headers = {name: value for name, value in self.headers.items() if name.lower() != "host"}
            body = self.body() if "Content-Length" in self.headers else None
            upstream.request(self.command, "/" + self.path.removeprefix(SUBPATH), body, headers)
            response = upstream.getresponse()
            if self.server.loses_response(self.described()):
                self.send_error(502)
                return
            self.server.resumed_downloads += response.status == 206
            self.send_response_only(response.status)
            for name, value in response.getheaders():
                if name.lower() != "transfer-encoding":
                    self.send_header(name, value)
            if response.chunked:
                self.send_header("Connection", "close")
            self.end_headers()
            if self.server.download_cuts and "api/content" in self.path:
                self.wfile.write(response.read(self.server.download_cuts.pop()))
                self.close_connection = True
                return
            shutil.copyfileobj(response, self.wfile, BUFFER_BYTES)
            # Otherwise the browser would wait for the rest of an interrupted response.
            if response.length:
                self.close_connection = True
        except ConnectionError:
            # The page cancels requests. If it is the gateway that has left, the page reports that.
            self.close_connection = True
        finally:
            upstream.close()

    do_GET = do_POST = do_PUT = do_DELETE = forward

    def log_message(self, format: str, *arguments: Any) -> None:
        """Keeps the requests out of the test's report."""


class Proxy(ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self, console_url: str, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.upstream = urlsplit(console_url).netloc
        if tls:
            # The handshake must not block the thread that accepts connections.
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}{SUBPATH}"
        self.reset()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def reset(self) -> None:
        self.requests: list[Request] = []
        # May delay a request, or return a status to respond with instead of forwarding it.
        self.disturb: Callable[[Request], int | None] = lambda _: None
        # Selects the requests that are forwarded, but whose response is replaced by an error.
        self.loses_response: Callable[[Request], bool] = lambda _: False
        # The next downloads break after these numbers of bytes.
        self.download_cuts: list[int] = []
        self.resumed_downloads = 0
