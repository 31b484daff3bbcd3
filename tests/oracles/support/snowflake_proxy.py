"""A proxy in front of fakesnow, with the parts of Snowflake's protocol that fakesnow lacks.

The driver finds it in `HTTPS_PROXY`, so it uses TLS and real host names. The proxy is also the account's S3 bucket. It is modeled on the
sources of Snowflake's drivers.
"""

import base64
import gzip
import io
import json
import os
import re
import ssl
import threading
import urllib.error
import urllib.request
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

import jwt
import pyarrow as pa
import trustme
from cryptography.hazmat.primitives.asymmetric import rsa
from snowflake.connector.auth.keypair import AuthByKeyPair
from snowflake.connector.encryption_util import (
    EncryptionMetadata,
    SnowflakeEncryptionUtil,
)
from snowflake.connector.storage_client import SnowflakeFileEncryptionMaterial

SERVER = "acme-main.snowflakecomputing.com"
KEY = rsa.generate_private_key(65537, 2048)
AUTHORITY = trustme.CA()
TLS = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
STORE = "sfc.s3.eu-west-1.amazonaws.com"
AUTHORITY.issue_cert(SERVER, STORE).configure_cert(TLS)

# The transactions of fakesnow fail where those of Snowflake would wait for each other.
TURN = threading.RLock()


def failure(code, message, state=None):
    return {
        "success": False,
        "code": code,
        "message": message,
        "data": {"sqlState": state, "queryId": "01b2"},
    }


class SnowflakeProxy(ThreadingHTTPServer):
    """`before(sql)` can replace the answer to a statement, and `rewrite(sql)` the statement. With `is_hostile`, each answer takes the longest way that the protocol has."""

    def __init__(self, port, is_hostile=False):
        super().__init__(("127.0.0.1", 0), Handler)
        self.fake, self.is_hostile = f"http://127.0.0.1:{port}", is_hostile
        self.before = lambda sql: None
        self.rewrite = lambda sql: sql
        self.sessions, self.masters, self.answers, self.chunks, self.uploads = (
            {},
            {},
            {},
            {},
            {},
        )
        self.logins, self.statements, self.problems, self.seen, self.requests = (
            [],
            [],
            [],
            set(),
            0,
        )
        self.schemas, self.homes, self.statement_counts = {}, {}, {}
        self.aborted = threading.Event()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def environment(self, directory):
        """The variables with which a client uses and trusts this proxy."""
        directory.mkdir(parents=True, exist_ok=True)
        AUTHORITY.cert_pem.write_to_path(directory / "ca.pem")
        return {
            "HTTPS_PROXY": f"http://127.0.0.1:{self.server_port}",
            "SSL_CERT_FILE": str(directory / "ca.pem"),
            "SF_OCSP_RESPONSE_CACHE_SERVER_ENABLED": "false",
        }

    def handle_error(self, request, address):
        """A killed client breaks its connection."""

    def forward(self, path, body, token=None):
        request = urllib.request.Request(
            self.fake + path,
            json.dumps(body).encode(),
            {"Authorization": f'Snowflake Token="{token}"'},
        )
        with TURN, urllib.request.urlopen(request) as answer:
            return json.load(answer)

    def tokens(self, session):
        token, master = uuid.uuid4().hex, uuid.uuid4().hex
        self.sessions[token], self.masters[master] = session, (token, session)
        return token, master

    def login(self, path, query, body):
        data = body["data"]
        self.logins.append(data | query)
        try:
            if data.get("AUTHENTICATOR") == "SNOWFLAKE_JWT":
                issuer = f"ACME-MAIN.ANN.{AuthByKeyPair.calculate_public_key_fingerprint(KEY)}"
                jwt.decode(
                    data["TOKEN"],
                    KEY.public_key(),
                    ["RS256"],
                    issuer=issuer,
                    subject="ACME-MAIN.ANN",
                    options={"require": ["exp", "iat"]},
                )
            else:
                assert data.get("TOKEN", data.get("PASSWORD")) == "secret"
        except (jwt.InvalidTokenError, AssertionError):
            return failure("390100", "Incorrect username or password was specified.")
        answer = self.forward(path, body)
        answer["data"]["token"], answer["data"]["masterToken"] = self.tokens(
            answer["data"]["token"]
        )
        return answer

    def of_server(self, path, headers, body):
        """The answer to a request, or its status."""
        route, query = urlsplit(path).path, dict(parse_qsl(urlsplit(path).query))
        token = headers.get("Authorization", "")[17:-1]
        if route == "/session/v1/login-request":
            return self.login(path, query, body)
        if route == "/session/token-request":
            old, session = self.masters.pop(token)
            assert body == {"oldSessionToken": old, "requestType": "RENEW"}, body
            self.seen.add("renewal")
            return {
                "success": True,
                "data": dict(
                    zip(["sessionToken", "masterToken"], self.tokens(session))
                ),
            }
        self.requests += 1
        if token not in self.sessions or self.is_hostile and self.requests % 7 == 0:
            self.sessions.pop(token, None)
            return failure("390112", "Your session has expired. Please login again.")
        if route == "/session":
            return self.forward(path, body, self.sessions.pop(token))
        if route == "/queries/v1/abort-request":
            self.answers[body["requestId"]] = failure(
                "000604", "SQL execution canceled", "57014"
            )
            self.aborted.set()
            return {"success": True}
        key = query["requestId"] if body else route.split("/")[2]
        waiting = {
            "success": True,
            "code": "333333",
            "data": {"getResultUrl": f"/queries/{key}/result"},
        }
        if key not in self.answers:
            sql = self.rewrite(body["sqlText"])
            self.statements.append(sql)
            self.answers[key] = self.before(sql) or self.run(
                sql, body, headers, self.sessions[token]
            )
            if self.is_hostile and sql.startswith(
                ("begin", "create temporary table runi_lines")
            ):
                # The statement has run, but its answer is lost.
                self.seen.add("lost answer")
                return 503
            if self.is_hostile and sql.startswith(("copy", 'select "')):
                return waiting
        self.seen.add("poll" if body is None else "query")
        return waiting if self.answers[key] == "never" else self.answers[key]

    def run(self, sql, body, headers, session):
        statements = sql.split(";\n")
        assert self.statement_counts.get(session, 1) in (0, len(statements)), sql
        if count := re.fullmatch(
            r"alter session set multi_statement_count = (\d+)", sql
        ):
            self.statement_counts[session] = int(count[1])
            statements = ["select 'Statement executed successfully.' as status"]
        assert " is not true" not in sql, "Snowflake has no such operator"
        if changed := re.fullmatch(
            r"(?:use schema|create schema if not exists) (.*)", sql
        ):
            self.schemas[session] = changed[1]
        if "runi_rows_" in sql:
            assert (
                self.homes.setdefault(session, self.schemas[session])
                == self.schemas[session]
            ), "a temporary table is in another schema"
        if body.get("describeOnly"):
            return {"success": True, "data": {}}
        if sql.startswith("begin"):
            assert statements[-1] == "commit" and not any(
                it.startswith(("create", "drop", "alter")) for it in statements
            ), "it would not be atomic"
        with TURN:
            for statement in statements:
                answer = self.forward(
                    "/queries/v1/query-request", {"sqlText": statement}, session
                )
                if not answer["success"] and len(statements) > 1:
                    self.forward(
                        "/queries/v1/query-request", {"sqlText": "rollback"}, session
                    )
                    return failure(
                        "100132",
                        f"Execution of multiple statements failed. {answer['message']}",
                        "P0000",
                    )
        data = answer["data"]
        if sql.startswith("put"):
            assert headers["Accept"] == "application/json"
            self.redirect(data)
        elif self.is_hostile and data.get("rowsetBase64"):
            self.cut(data, sql.startswith("select"))
        return answer

    def cut(self, data, is_query):
        """Leaves the first row in the answer, and moves the others to chunks. Only queries have their rows in Arrow."""
        table = pa.ipc.open_stream(
            base64.b64decode(data.pop("rowsetBase64"))
        ).read_all()
        first, *others = [
            table.slice(0, 1),
            *(table.slice(at, 5) for at in range(1, len(table), 5)),
        ]
        if is_query:
            data["rowsetBase64"], chunks = (
                base64.b64encode(stream(first)).decode(),
                map(stream, others),
            )
        else:
            rows = lambda part: [
                list(map(json_cell, row.values())) for row in part.to_pylist()
            ]
            data.update(queryResultFormat="json", rowset=rows(first))
            chunks = (json.dumps(rows(part))[1:-1].encode() for part in others)
        named = {
            f"/results/{uuid.uuid4().hex}": gzip.compress(chunk) for chunk in chunks
        }
        self.chunks |= named
        data.update(
            chunks=[
                {"url": f"https://{STORE}{name}", "rowCount": len(part)}
                for name, part in zip(named, others)
            ],
            chunkHeaders={"x-key": "of chunks"},
        )

    def redirect(self, data):
        """Sends the client to an encrypted stage in S3."""
        master = base64.b64encode(os.urandom(16)).decode()
        directory, name = uuid.uuid4().hex, data["src_locations"][0].split("/")[-1]
        target = data["stageInfo"]["presignedUrl"]
        self.uploads[f"/tables/{directory}/{name}"] = (master, target)

        data["stageInfo"] = {
            "locationType": "S3",
            "location": f"sfc/tables/{directory}/",
            "region": "eu-west-1",
            "isClientSideEncrypted": True,
            "creds": {
                "AWS_KEY_ID": "id",
                "AWS_SECRET_KEY": "key",
                "AWS_TOKEN": "token",
            },
        }
        data["encryptionMaterial"] = {
            "queryStageMasterKey": master,
            "queryId": "01b2",
            "smkId": 1,
        }

    def of_store(self, method, path, headers, body):
        """Serves result chunks, and passes uploads on to fakesnow."""
        if path in self.chunks:
            assert headers["x-key"] == "of chunks"
            self.seen.add("chunk")
            return self.chunks[path]
        if path == "/?accelerate=":
            return b"<AccelerateConfiguration/>"
        if method == "HEAD":
            return 404 if path in self.uploads else b""

        master, target = self.uploads.pop(urlsplit(path).path)
        metadata = (
            headers[f"x-amz-meta-x-amz-{it}"] for it in ("key", "iv", "matdesc")
        )
        plain = io.BytesIO()
        SnowflakeEncryptionUtil.decrypt_stream(
            EncryptionMetadata(*metadata),
            SnowflakeFileEncryptionMaterial(master, "01b2", 1),
            io.BytesIO(body),
            plain,
        )
        upload = urllib.request.Request(target, plain.getvalue(), method="PUT")
        urllib.request.urlopen(upload).close()
        return b""


def json_cell(value):
    if isinstance(value, dict):
        return f"{value['epoch']}.{value['fraction']:09} {value['timezone']}"
    return None if value is None else str(value)


def stream(table):
    sink = io.BytesIO()
    with pa.ipc.new_stream(sink, table.schema) as writer:
        writer.write_table(table)
    return sink.getvalue()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *args):
        pass

    def do_CONNECT(self):
        self.send_response(200)
        self.end_headers()
        self.request = TLS.wrap_socket(self.connection, server_side=True)
        self.setup()
        self.close_connection = False

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if "aws-chunked" in self.headers.get("Content-Encoding", ""):
            size, _, rest = body.partition(b"\r\n")
            body = rest[: int(size, 16)]

        try:
            host = self.headers["Host"].removesuffix(":443")
            if host == SERVER:
                answer = self.server.of_server(
                    self.path, self.headers, json.loads(body) if body else None
                )
            else:
                answer = self.server.of_store(
                    self.command, self.path, self.headers, body
                )
        except Exception as error:
            self.server.problems.append(
                f"{urlsplit(self.path).path}: {error!r}: {error.read() if isinstance(error, urllib.error.HTTPError) else ''}"
            )
            answer = 400
        status, answer = (
            (answer, b"")
            if isinstance(answer, int)
            else (
                200,
                answer if isinstance(answer, bytes) else json.dumps(answer).encode(),
            )
        )
        self.send_response(status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    do_GET = do_HEAD = do_PUT = do_POST
