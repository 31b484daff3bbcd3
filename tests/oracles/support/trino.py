"""A Trino server whose catalog `delta` reads and writes Delta tables in MinIO."""

import contextlib
import json
import urllib.request
from pathlib import Path

from support.servers import S3_ACCESS_KEY, S3_SECRET_KEY, free_port, require, serve

HEADERS = {"X-Trino-User": "tests", "X-Trino-Catalog": "delta", "X-Trino-Schema": "s"}


class QueryError(Exception):
    def __init__(self, sql, error):
        super().__init__(f"{sql}: {error['message']}")
        self.name = error["errorName"]


class Trino:
    def __init__(self, port):
        self.url = f"http://127.0.0.1:{port}"

    def query(self, sql):
        """Runs a statement, and returns its rows as lists of JSON values."""
        page, rows = self._request(f"{self.url}/v1/statement", sql.encode()), []
        while True:
            if "error" in page:
                raise QueryError(sql, page["error"])
            rows += page.get("data", [])
            if "nextUri" not in page:
                return rows
            page = self._request(page["nextUri"])

    def register(self, name, location):
        """Gives an existing table this name, which an earlier test may have used."""
        if [name] in self.query("show tables"):
            self.query(f"call system.unregister_table('s', '{name}')")
        self.query(f"call system.register_table('s', '{name}', '{location}')")

    def is_ready(self):
        """Whether the server can schedule work in the catalog `delta`."""
        try:
            if self._request(f"{self.url}/v1/info")["starting"]:
                return False
        except OSError:
            return False

        # Node discovery can lag behind startup by seconds. Metadata queries succeed in the
        # meantime, so the probe has to read or write a table.
        try:
            self.query("create schema if not exists s")
            self.query("create table if not exists probe as select 1 as id")
            self.query("select id from probe")
        except QueryError as error:
            if error.name != "NO_NODES_AVAILABLE":
                raise
            return False
        return True

    @staticmethod
    def _request(url, body=None):
        request = urllib.request.Request(url, body, HEADERS)
        with urllib.request.urlopen(request) as response:
            return json.load(response)


def write_properties(path, properties):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("".join(f"{name}={value}\n" for name, value in properties.items()))


@contextlib.contextmanager
def run_trino(directory, s3_endpoint):
    # The conda environment also has the matching Java.
    prefix = Path(require("trino-server")).resolve().parents[1]
    installation = prefix / "opt/trino-server"

    # Loading all plugins would take minutes.
    (directory / "plugin").mkdir()
    (directory / "plugin/delta-lake").symlink_to(installation / "plugin/delta-lake")

    port = free_port()
    trino = Trino(port)
    server = {
        "node.environment": "tests",
        "node.bind-ip": "127.0.0.1",
        "node.internal-address": "127.0.0.1",
        "http-server.http.port": port,
        "discovery.uri": trino.url,
    }
    catalog = {
        "connector.name": "delta_lake",
        "hive.metastore": "file",
        "hive.metastore.catalog.dir": (directory / "metastore").as_uri(),
        "hive.s3.endpoint": s3_endpoint,
        "hive.s3.path-style-access": "true",
        "hive.s3.ssl.enabled": "false",
        "hive.s3.aws-access-key": S3_ACCESS_KEY,
        "hive.s3.aws-secret-key": S3_SECRET_KEY,
        "delta.register-table-procedure.enabled": "true",
        "delta.enable-non-concurrent-writes": "true",
        "delta.vacuum.min-retention": "0s",
        # Each commit of Trino writes a checkpoint.
        "delta.default-checkpoint-writing-interval": 1,
        # Tests create different tables at the same location.
        "delta.metadata.cache-ttl": "0s",
        "delta.metadata.live-files.cache-ttl": "0s",
    }
    write_properties(directory / "etc/config.properties", server)
    write_properties(directory / "etc/catalog/delta.properties", catalog)

    command = [
        prefix / "bin/java",
        "-Xmx1500m",
        # The optimizing compiler costs more than it saves in such a short life.
        "-XX:TieredStopAtLevel=1",
        "-Djdk.attach.allowAttachSelf=true",
        "-Dconfig=etc/config.properties",
        f"--class-path={installation}/lib/*",
        "io.trino.server.TrinoServer",
    ]
    with serve(port, command, trino.is_ready, cwd=directory):
        yield trino
