"""An HTTP gateway in front of the S3 server, which records requests and injects faults."""

import contextlib
import http.client
import http.server
import ssl
import threading
import urllib.parse
from collections.abc import Callable

from servers.process import TIMEOUT_S

# Takes a request's method and path, and may block. Returns a status and an S3 error code, or None to pass the request on.
Fault = Callable[[str, str], tuple[int, str] | None]


class Gateway(http.server.ThreadingHTTPServer):
    """Serves from its creation until it is closed."""

    request_queue_size = 128

    def __init__(self, upstream_port: int, tls: ssl.SSLContext | None = None, host: str = "127.0.0.1") -> None:
        super().__init__((host, 0), Handler)
        self.upstream_port, self.url = upstream_port, f"{'https' if tls else 'http'}://{host}:{self.server_port}"
        self.fault: Fault | None = None
        self.requests: list[tuple[str, str]] = []
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()


class Handler(http.server.BaseHTTPRequestHandler):
    """Passes requests on unchanged, so that their signatures hold."""

    server: Gateway
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def forward(self) -> None:
        """Serves one request of any method."""
        body, fault = self.rfile.read(int(self.headers.get("Content-Length", 0))), self.server.fault
        self.server.requests.append((self.command, self.path))
        if fault and (error := fault(self.command, self.path)):
            self.respond(error[0], {}, f"<Error><Code>{error[1]}</Code></Error>".encode())
            return
        path = urllib.parse.urlsplit(self.path)._replace(scheme="", netloc="").geturl()
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.server.upstream_port, TIMEOUT_S)) as upstream:
            upstream.request(self.command, path, body, dict(self.headers))
            response = upstream.getresponse()
            headers = {name: value for name, value in response.getheaders() if name not in ("Transfer-Encoding", "Connection")}
            self.respond(response.status, headers, response.read())

    def respond(self, status: int, headers: dict[str, str], body: bytes) -> None:
        """Sends a whole response."""
        self.send_response_only(status)
        for name, value in {**headers, "Content-Length": str(len(body))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_DELETE = forward
