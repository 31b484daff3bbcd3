"""Small servers for `kafka_topics.py`: a schema registry, and a broker that only knows how to refuse a password."""

import base64
import json
import socketserver
import struct
import threading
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
        self.sources, self.authorization = sources, "Basic " + base64.b64encode(login.encode()).decode()
        self.schemas, self.subjects, self.is_down, self.is_strict = [], {}, False, False

    def version(self, subject, number):
        schema_id = self.subjects[subject][number - 1]
        return {**self.schemas[schema_id - 1], "id": schema_id, "subject": subject, "version": number}


class RegistryRequest(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def answer(self):
        registry, address = self.server, urlsplit(self.path)
        body = json.loads(self.rfile.read(int(self.headers.get("content-length", 0))) or "{}")
        if self.headers.get("authorization") != registry.authorization:
            return 401, {"error_code": 401, "message": "Unauthorized"}
        if registry.is_down:
            return 404, {"detail": "a proxy without its server"}
        match self.command, [unquote(part) for part in address.path.split("/")[1:]]:
            case "GET", ["schemas", "ids", number] if 0 < int(number) <= len(registry.schemas):
                return 200, registry.schemas[int(number) - 1]
            case "GET", ["subjects", subject, "versions", number] if subject in registry.subjects:
                return 200, registry.version(subject, len(registry.subjects[subject]) if number == "latest" else int(number))
            case "POST", ["subjects", subject, *_]:
                schema = {"schema": body["schema"], "schemaType": body.get("schemaType", "AVRO"), "references": body.get("references") or []}
                if schema["schemaType"] == "PROTOBUF" and " " not in schema["schema"]:
                    schema["schema"] = registry.sources[FileDescriptorProto.FromString(base64.b64decode(schema["schema"])).name]
                if schema not in registry.schemas:
                    if registry.is_strict:
                        return 409, {"error_code": 409, "message": "incompatible with an earlier schema"}
                    registry.schemas.append(schema)
                versions, schema_id = registry.subjects.setdefault(subject, []), registry.schemas.index(schema) + 1
                versions.extend({schema_id} - set(versions))
                return 200, registry.version(subject, versions.index(schema_id) + 1)
        return 404, {"error_code": 40403 if "ids" in address.path else 40401, "message": "not found"}

    def do_GET(self):
        status, body = self.answer()
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    do_POST = do_GET


class Doorman(socketserver.ThreadingTCPServer):
    """The mock brokers of librdkafka have no SASL. `logins` gets what clients send."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), DoormanRequest)
        self.logins = []


class DoormanRequest(socketserver.StreamRequestHandler):
    def handle(self):
        metadata, handshake, versions, authenticate = 3, 17, 18, 36
        while size := self.rfile.read(4):
            request = self.rfile.read(int.from_bytes(size, "big"))
            key, version, number, name_length = struct.unpack(">hhih", request[:10])
            if key == versions:
                known = [(metadata, 0, 4), (handshake, 0, 1), (versions, 0, 3), (authenticate, 0, 0)]
                answer = struct.pack(">hb", 0, len(known) + 1) + b"".join(struct.pack(">hhhb", *api, 0) for api in known) + bytes(5)
            elif key == handshake:
                answer = struct.pack(">hih", 0, 1, 5) + b"PLAIN"
            else:
                self.server.logins.append(request[14 + name_length :])
                message = b"Authentication failed: Invalid username or password"
                answer = struct.pack(">hh", 58, len(message)) + message + bytes(4)
            self.wfile.write(struct.pack(">ii", len(answer) + 4, number) + answer)
