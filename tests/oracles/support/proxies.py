"""Fault-injecting proxies between Runi and a server.

A rule selects the request to disturb, so no fault depends on timing.
"""

import contextlib
import http.client
import http.server
import os
import socket
import socketserver
import threading
import urllib.parse

from support.workspace import Workspace, manifest


class Cut(Exception):
    """A rule raises this to end the connection."""


class Proxy(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, handler, target):
        super().__init__(("127.0.0.1", 0), handler)
        self.target, self.port, self.rule = target, self.server_address[1], None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    @contextlib.contextmanager
    def following(self, rule):
        self.rule = rule
        try:
            yield
        finally:
            self.rule = None


class Request(http.server.BaseHTTPRequestHandler):
    """A request to S3. The rule gets it, and returns the answer: that of `forward` or `refuse`. Without an answer, it is forwarded.

    Connections stay open, as those to S3 do.
    """

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def forward(self):
        with contextlib.closing(
            http.client.HTTPConnection(*self.server.target)
        ) as server:
            server.request(self.command, self.path, self.body, dict(self.headers))
            answer = server.getresponse()
            return (
                answer.status,
                {name.lower(): value for name, value in answer.getheaders()},
                answer.read(),
            )

    def refuse(self, status, code, message):
        """An error in the form of S3."""
        body = f'<?xml version="1.0" encoding="UTF-8"?>\n<Error><Code>{code}</Code><Message>{message}</Message></Error>'.encode()
        return (
            status,
            {"content-type": "application/xml", "content-length": str(len(body))},
            body,
        )

    def is_commit(self):
        """Whether it adds a version to a Delta table."""
        return (
            self.command == "PUT"
            and "/_delta_log/" in self.path
            and self.path.endswith(".json")
        )

    def is_upload(self):
        """Whether it sends rows."""
        return (
            self.command == "PUT"
            and bool(self.body)
            and "/_delta_log/" not in self.path
        )

    def answer(self):
        length = int(self.headers.get("Content-Length") or 0)
        self.body, rule = self.rfile.read(length), self.server.rule
        if len(self.body) < length:
            raise Cut
        status, headers, body = (rule and rule(self)) or self.forward()
        self.send_response_only(status)
        for name, value in ({"content-length": len(body)} | headers).items():
            if name not in ("connection", "transfer-encoding"):
                self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)
            # A rule has shortened the answer.
            if len(body) < int(headers.get("content-length", 0)):
                raise Cut

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = answer

    def handle(self):
        with contextlib.suppress(Cut, ConnectionError):
            super().handle()


class Session(socketserver.BaseRequestHandler):
    """A connection to PostgreSQL without encryption. The rule gets the kind and the content of each message, before it is passed on.

    The messages of the client have the kinds `>Q` (a query), `>d` (rows of a COPY) and so on. Those of the server begin with `<`.
    """

    def handle(self):
        with socket.create_connection(self.server.target) as server:
            for end in (server, self.request):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            answers = threading.Thread(
                target=self.relay, args=("<", server, self.request)
            )
            answers.start()
            self.relay(">", self.request, server)
            answers.join()

    def relay(self, direction, source, target):
        # The first message of a client has no letter for its kind.
        waiting, letters = b"", int(direction == "<")
        with contextlib.suppress(Cut, OSError):
            while data := source.recv(1 << 16):
                waiting, at = waiting + data, 0
                while len(waiting) >= at + letters + 4:
                    body = at + letters + 4
                    end = at + letters + int.from_bytes(waiting[body - 4 : body], "big")
                    if end > len(waiting):
                        break
                    if rule := self.server.rule:
                        rule(
                            direction + waiting[at : at + letters].decode(),
                            waiting[body:end],
                        )
                    at, letters = end, 1
                target.sendall(waiting[:at])
                waiting = waiting[at:]
        for end in (source, target):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


class Proxied(Workspace):
    """A workspace that reaches S3 through the proxy `s3`, and the database `shop` through the proxy `postgres`."""

    def __init__(self, runi, bucket, root, name, files):
        endpoint = urllib.parse.urlparse(bucket.endpoint)
        self.s3 = Proxy(Request, (endpoint.hostname, endpoint.port))
        self.postgres = Proxy(
            Session, (os.environ["PGHOST"], int(os.environ["PGPORT"]))
        )
        url = f"postgres://{os.environ['PGUSER']}@127.0.0.1:{self.postgres.port}/{os.environ['PGDATABASE']}?sslmode=disable"
        settings = {
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{self.s3.port}",
            "SHOP_PASSWORD": os.environ["PGPASSWORD"],
        }
        super().__init__(
            runi,
            root,
            {"Runi.toml": manifest(name, url)} | files,
            bucket.settings | settings,
        )
