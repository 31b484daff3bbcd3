"""A schema registry, and a broker with the features that librdkafka's mock lacks."""

import base64
import contextlib
import json
import socket
import socketserver
import struct
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote, urlsplit

from google.protobuf.descriptor_pb2 import FileDescriptorProto


def start(server):
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


class Registry(ThreadingHTTPServer):
    """A real registry converts the descriptors of Protobuf to text. This one finds the text in `sources`, by the name of its file."""

    def __init__(self, sources, login):
        super().__init__(("127.0.0.1", 0), RegistryRequest)
        self.sources, self.authorization = (
            sources,
            "Basic " + base64.b64encode(login.encode()).decode(),
        )
        self.schemas, self.subjects, self.is_down, self.is_strict = [], {}, False, False

    def version(self, subject, number):
        schema_id = self.subjects[subject][number - 1]
        return {
            **self.schemas[schema_id - 1],
            "id": schema_id,
            "subject": subject,
            "version": number,
        }


class RegistryRequest(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def answer(self):
        registry, address = self.server, urlsplit(self.path)
        body = json.loads(
            self.rfile.read(int(self.headers.get("content-length", 0))) or "{}"
        )
        if self.headers.get("authorization") != registry.authorization:
            return 401, {"error_code": 401, "message": "Unauthorized"}
        if registry.is_down:
            return 404, {"detail": "a proxy without its server"}
        match self.command, [unquote(part) for part in address.path.split("/")[1:]]:
            case "GET", ["schemas", "ids", number] if (
                0 < int(number) <= len(registry.schemas)
            ):
                return 200, registry.schemas[int(number) - 1]
            case "GET", ["subjects", subject, "versions", number] if (
                subject in registry.subjects
            ):
                return 200, registry.version(
                    subject,
                    len(registry.subjects[subject])
                    if number == "latest"
                    else int(number),
                )
            case "POST", ["subjects", subject, *_]:
                schema = {
                    "schema": body["schema"],
                    "schemaType": body.get("schemaType", "AVRO"),
                    "references": body.get("references") or [],
                }
                if schema["schemaType"] == "PROTOBUF" and " " not in schema["schema"]:
                    schema["schema"] = registry.sources[
                        FileDescriptorProto.FromString(
                            base64.b64decode(schema["schema"])
                        ).name
                    ]
                if schema not in registry.schemas:
                    if registry.is_strict:
                        return 409, {
                            "error_code": 409,
                            "message": "incompatible with an earlier schema",
                        }
                    registry.schemas.append(schema)
                versions, schema_id = (
                    registry.subjects.setdefault(subject, []),
                    registry.schemas.index(schema) + 1,
                )
                versions.extend({schema_id} - set(versions))
                return 200, registry.version(subject, versions.index(schema_id) + 1)
        return 404, {
            "error_code": 40403 if "ids" in address.path else 40401,
            "message": "not found",
        }

    def do_GET(self):
        status, body = self.answer()
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    do_POST = do_GET


def batch(first, last, records, attributes=0):
    """A batch from the offset `first` to `last`. `records` has the key and the value of the offsets that compaction has left."""
    body = b""
    for offset, (key, value) in records.items():
        # Numbers below 64 need one byte.
        record = bytes(
            [0, 0, 2 * (offset - first), 2 * len(key), *key, 2 * len(value), *value, 0]
        )
        body += bytes([2 * len(record)]) + record
    rest = (
        struct.pack(
            ">ibIhiqqqhii",
            0,
            2,
            0,
            attributes,
            last - first,
            0,
            0,
            PRODUCER,
            0,
            0,
            len(records),
        )
        + body
    )
    return struct.pack(">qi", first, len(rest)) + rest


PRODUCER, TRANSACTION, MARKER, END = 7, 0x10, 0x30, 12
METADATA, HANDSHAKE, VERSIONS, AUTHENTICATE, FETCH, OFFSETS = 3, 17, 18, 36, 1, 2


class Broker(socketserver.ThreadingTCPServer):
    """Needs a password, and has one partition of the topic `t`: it is compacted, also at its end, and has an aborted transaction."""

    def __init__(self, login):
        super().__init__(("127.0.0.1", 0), BrokerRequest)
        self.login = login
        message = b"", b"{}"
        self.log = [
            batch(2, 5, {2: message, 4: message}),
            batch(6, 7, {6: message, 7: message}, TRANSACTION),
            batch(8, 8, {8: (bytes(4), bytes(6))}, MARKER),
            batch(9, END - 1, {9: message}),
        ]


class BrokerRequest(socketserver.StreamRequestHandler):
    def answer(self, key, request):
        topic = struct.pack(">ihsii", 1, 1, b"t", 1, 0)
        if key == VERSIONS:
            known = [
                (0, 3, 3),
                (FETCH, 4, 4),
                (OFFSETS, 2, 2),
                (METADATA, 0, 0),
                (HANDSHAKE, 0, 1),
                (VERSIONS, 0, 3),
                (AUTHENTICATE, 0, 0),
            ]
            return (
                struct.pack(">hb", 0, len(known) + 1)
                + b"".join(struct.pack(">hhhb", *api, 0) for api in known)
                + bytes(5)
            )
        if key == HANDSHAKE:
            return struct.pack(">hih5s", 0, 1, 5, b"PLAIN")
        if key == AUTHENTICATE:
            return struct.pack(
                ">hh7si",
                0 if request[4:] == self.server.login else 58,
                7,
                b"Invalid",
                0,
            )
        if key == METADATA:
            broker = struct.pack(
                ">iih9si", 1, 1, 9, b"127.0.0.1", self.server.server_address[1]
            )
            # librdkafka reserves memory by the size of the answer, so a tiny one needs padding.
            return (
                broker
                + struct.pack(">ihhsihiiiiii", 1, 0, 1, b"t", 1, 0, 0, 1, 1, 1, 1, 1)
                + bytes(200)
            )
        if key == OFFSETS:
            return (
                bytes(4)
                + topic
                + struct.pack(">hqq", 0, -1, END if request[-8:] == b"\xff" * 8 else 2)
            )
        records = (
            b""
            if struct.unpack(">q", request[-12:-4]) == (END,)
            else b"".join(self.server.log)
        )
        time.sleep(0 if records else 0.05)
        return (
            bytes(4)
            + topic
            + struct.pack(">hqqiqqi", 0, END, END, 1, PRODUCER, 6, len(records))
            + records
        )

    def handle(self):
        with contextlib.suppress(ConnectionError):
            while size := self.rfile.read(4):
                request = self.rfile.read(int.from_bytes(size, "big"))
                key, _, number, name_length = struct.unpack(">hhih", request[:10])
                answer = self.answer(key, request[10 + name_length :])
                self.wfile.write(struct.pack(">ii", len(answer) + 4, number) + answer)


class TlsProxy(socketserver.ThreadingTCPServer):
    """Terminates TLS in front of a broker. `ports` maps the ports of all brokers to their proxies."""

    def __init__(self, port, context, ports):
        super().__init__(("127.0.0.1", 0), TlsConnection)
        self.port, self.context, self.ports = port, context, ports
        ports[port] = self.server_address[1]


class TlsConnection(socketserver.BaseRequestHandler):
    def handle(self):
        with (
            contextlib.suppress(OSError),
            self.server.context.wrap_socket(self.request, server_side=True) as client,
            socket.create_connection(("127.0.0.1", self.server.port)) as broker,
        ):
            while request := read_frame(client):
                broker.sendall(request)
                client.sendall(self.advertise_proxies(read_frame(broker)))

    def advertise_proxies(self, response):
        # Both host names have the same length, so the frame keeps its size.
        for broker, proxy in self.server.ports.items():
            response = response.replace(
                b"127.0.0.1" + broker.to_bytes(4), b"localhost" + proxy.to_bytes(4)
            )
        return response


def read_frame(connection):
    """A request or a response with its length prefix. Empty at the end of the stream."""
    frame = b""
    while missing := 4 + int.from_bytes(frame[:4]) * (len(frame) >= 4) - len(frame):
        if not (received := connection.recv(missing)):
            return b""
        frame += received
    return frame
