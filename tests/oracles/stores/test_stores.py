"""Files and Delta tables in S3 (MinIO), Azure (Azurite) and a stand-in for GCS."""

import base64
import gzip
import http.server
import json
import os
import random
import shutil
import signal
import ssl
import subprocess
import threading
import time
import urllib.parse
import urllib.request

import jwt
import pyarrow.csv
import pyarrow.dataset
import pyarrow.fs
import pyarrow.json
import pyarrow.parquet
import pytest
import trustme
from deltalake import DeltaTable

from support import buckets
from support.servers import S3_ACCESS_KEY, S3_SECRET_KEY, free_port, serve
from support.workspace import (
    Workspace,
    delta,
)

CONTRACTS = """Contract: Row
  @version(1.0.0)
  @owner(tests)

  id    int64   @required
  name  string

Contract: Change
  @version(1.0.0)
  @owner(tests)
  @key(id, duplicates=keep_last, order=at)

  id    int64  @required
  city  string @required
  at    int64  @required
  gone  boolean

Contract: Version
  @version(1.0.0)
  @owner(tests)
  @key(id, valid_from)

  id          int64  @required
  city        string @required
  valid_from  timestamp
  valid_to    timestamp
"""

FILES = """Feature: Files

Scenario: Up
  @source(type=csv, path="in/rows.csv", contract=Row) as rows
  @sink(type=csv, path="s3://bucket/data/rows.csv", contract=Row, name=text)
  @sink(type=parquet, path="s3://bucket/data/rows.parquet", contract=Row, name=table)

Scenario: Down
  @source(type=csv, path="s3://bucket/data/*.csv", contract=Row) as text
  @source(type=parquet, path="s3://bucket/data/rows.parquet", contract=Row) as rows
  @step(name=Both)
    @do  select t.id, r.name from text t join rows r on r.id = t.id order by t.id
  @sink(type=csv, path="out/rows.csv", contract=Row)
"""

MODES = {
    "overwrite": "",
    "append": ", mode=append",
    "replace": ', mode=replace, by="city"',
    "merge": ', mode=merge, delete="gone"',
}


def tables(location):
    """A feature that writes a table with each mode."""
    lines = [
        "Feature: Tables",
        "",
        "Scenario: Load",
        '  @source(type=csv, path="in/*.csv", contract=Change) as changes',
    ]
    for mode, settings in MODES.items():
        partition = ', partition="city"' if mode != "append" else ""
        lines.append(
            f'  @sink(type=delta, path="{location}/{mode}", contract=Change, name={mode}{settings}{partition})'
        )
    lines += [
        "  @step(name=Versions)",
        "    @do  valid_from = to_timestamp_seconds(at)",
        "    @then valid_from is not null",
        f'  @sink(type=delta, path="{location}/history", contract=Version, mode=history, delete="gone")',
    ]
    return "\n".join(lines) + "\n"


class BucketWorkspace(Workspace):
    """A workspace with access to the bucket. In `features`, `s3://bucket` stands for the bucket of any store."""

    def __init__(self, runi, bucket, root, features):
        self.bucket = bucket
        files = {
            "Runi.toml": '[workspace]\nname = "stores"\n',
            "contracts/all.contract": CONTRACTS,
        }
        super().__init__(
            runi,
            root,
            files
            | {
                "features/all.dsl": features.replace("s3://bucket", self.bucket.address)
            },
            self.bucket.settings,
        )

    def rows(self, table):
        """The rows of a table, as another program reads them."""
        return sorted(
            str(sorted(row.items()))
            for row in delta(table, self.bucket.reader).to_pylist()
        )


@pytest.fixture
def azure(node_modules):
    port = free_port()
    options = f"--blobHost 127.0.0.1 --blobPort {port} --inMemoryPersistence --disableTelemetry --skipApiVersionCheck --silent"
    account = {"AZURITE_ACCOUNTS": f"tests:{base64.b64encode(b'secret').decode()}"}
    with serve(
        port,
        [node_modules / ".bin/azurite-blob", *options.split()],
        env=os.environ | account,
    ):
        yield buckets.Azure(f"http://127.0.0.1:{port}")


@pytest.fixture
def gcs(moto):
    return buckets.Google(moto)


@pytest.fixture
def emulated_s3(moto):
    """For KMS keys and temporary credentials, which MinIO would have to verify."""
    return buckets.S3(moto)


@pytest.fixture
def bucket(request):
    """An empty bucket, in S3 unless the test is decorated with `stores`."""
    return request.getfixturevalue(getattr(request, "param", "s3"))


def stores(*names):
    return pytest.mark.parametrize("bucket", names, indirect=True)


@stores("s3", "gcs", "azure")
def test_files(runi, bucket, tmp_path):
    workspace = BucketWorkspace(runi, bucket, tmp_path, FILES)
    # The second run replaces the objects of the first one. They need several requests.
    for rows in (10, 200_000):
        expected = "id,name\n" + "".join(
            f"{n},name {n} {'x' * 50}\n" for n in range(rows)
        )
        workspace.write("in/rows.csv", expected)
        workspace.run("run")
        assert (workspace.root / "out/rows.csv").read_text() == expected, (
            f"{rows} rows are not the same"
        )
        keys = bucket.keys("data")
        assert keys == ["data/rows.csv", "data/rows.parquet"], keys


@stores(pytest.param("s3", marks=pytest.mark.fast), "gcs", "azure")
def test_formats(runi, bucket, tmp_path):
    """Arrow reads each format that Runi has written to the store, and Runi reads it, too."""
    readers = {
        "csv": pyarrow.csv.read_csv,
        "csv.gz": lambda data: pyarrow.csv.read_csv(gzip.open(data)),
        "json": pyarrow.json.read_json,
        "json.zst": lambda data: pyarrow.json.read_json(
            pyarrow.CompressedInputStream(data, "zstd")
        ),
        "parquet": pyarrow.parquet.read_table,
        "arrow": lambda data: pyarrow.ipc.open_file(data).read_all(),
    }

    lines = ["Feature: Formats"]
    for number, ending in enumerate(readers):
        location = f'type={ending.split(".")[0]}, path="s3://bucket/formats/rows.{ending}", contract=Row'
        lines += [
            "",
            f"Scenario: Up {number}",
            '  @source(type=csv, path="in.csv", contract=Row) as rows',
            f"  @sink({location})",
            "",
            f"Scenario: Down {number}",
            f"  @source({location}) as rows",
            f'  @sink(type=csv, path="out/{ending}.csv", contract=Row)',
        ]
    workspace, rows = (
        BucketWorkspace(runi, bucket, tmp_path, "\n".join(lines) + "\n"),
        [{"id": n, "name": f"Zoë {n}"} for n in range(3000)],
    )
    workspace.write(
        "in.csv", "id,name\n" + "".join(f"{row['id']},{row['name']}\n" for row in rows)
    )

    workspace.run("run")
    for ending, read in readers.items():
        assert (
            read(pyarrow.BufferReader(bucket.get(f"formats/rows.{ending}"))).to_pylist()
            == rows
        ), ending
        assert workspace.read(f"out/{ending}.csv") == workspace.read("in.csv"), ending
    assert len(bucket.keys("formats")) == len(readers)


@stores(pytest.param("s3", marks=pytest.mark.fast), "gcs", "azure")
def test_object_names(runi, bucket, tmp_path):
    """The name of an object is what people write, also if it looks like a part of a URL. The library for Delta tables refuses some."""
    wanted = ["names/a b.csv", "names/a%20b.csv", "names/a%zz.csv", "names/é.csv"]
    lines = ["Feature: Names"]
    for number, name in enumerate(wanted):
        table = f"tables {name[:-4].replace('%20', '%')}"
        lines += [
            "",
            f"Scenario: Up {number}",
            '  @source(type=csv, path="in.csv", contract=Row) as rows',
            f"  @step(name=Own{number})",
            f"    @do  id = {number}",
            f'  @sink(type=csv, path="s3://bucket/{name}", contract=Row)',
            f'  @sink(type=delta, path="s3://bucket/{table}", contract=Row, name=t{number})',
            "",
            f"Scenario: Down {number}",
            f'  @source(type=csv, path="s3://bucket/{name}", contract=Row) as rows',
            f'  @source(type=delta, path="s3://bucket/{table}", contract=Row) as others',
            f"  @step(name=Both{number})",
            "    @do  select r.id, o.name from rows r join others o on o.id = r.id",
            f'  @sink(type=csv, path="out/{number}.csv", contract=Row)',
        ]

    workspace = BucketWorkspace(runi, bucket, tmp_path, "\n".join(lines) + "\n")
    workspace.write("in.csv", "id,name\n9,Ann\n")
    for _ in range(2):
        workspace.run("run", "--force")
        assert [
            (workspace.root / f"out/{number}.csv").read_text() for number in range(4)
        ] == [f"id,name\n{number},Ann\n" for number in range(4)]
    assert bucket.keys("names") == wanted


def partitioned(location, formats):
    """A feature that writes partitions in these formats, and copies each directory to a file."""
    lines = [
        "Feature: Partitions",
        "",
        "Scenario: Divide",
        '  @source(type=csv, path="in/rows.csv", contract=Row) as rows',
    ]
    lines += [
        f'  @sink(type={kind}, path="{location}/{kind}", contract=Row, name={kind}, partition=name, allow_empty=true)'
        for kind in formats
    ]
    for kind in formats:
        lines += [
            "",
            f"Scenario: Read {kind}",
            f'  @source(type={kind}, path="{location}/{kind}/", contract=Row) as rows',
            f"  @step(name=Sorted{kind})",
            "    @do  select * from rows order by id",
            f'  @sink(type=csv, path="back/{kind}.csv", contract=Row)',
        ]
    return "\n".join(lines) + "\n"


def test_partitions(runi, bucket, tmp_path):
    """pyarrow and Runi read the rows of all partitions, on a disk and in a store, also after a run has removed some."""
    formats = {"parquet": "parquet", "csv": "csv", "json": "json", "arrow": "ipc"}
    store = pyarrow.fs.S3FileSystem(
        access_key=S3_ACCESS_KEY,
        secret_key=S3_SECRET_KEY,
        region="us-east-1",
        endpoint_override=bucket.endpoint,
    )
    for location, directory, system in (
        ("out", f"{tmp_path}/out", None),
        ("s3://bucket/hive", "bucket/hive", store),
    ):
        workspace = BucketWorkspace(
            runi, bucket, tmp_path, partitioned(location, formats)
        )
        for values in (
            ["Rome", "São Paulo", "a/b%20", "x=y+z?#", "..", None, "Rome"],
            ["Oslo", "Rome"],
            [],
        ):
            rows = list(enumerate(values))
            text = "id,name\n" + "".join(f"{n},{name or ''}\n" for n, name in rows)
            workspace.write("in/rows.csv", text)
            workspace.run("run")
            for kind, format in formats.items():
                assert (workspace.root / f"back/{kind}.csv").read_text() == text, (
                    location,
                    kind,
                )
                # For pyarrow, an empty file is not JSON.
                if rows or kind != "json":
                    found = pyarrow.dataset.dataset(
                        f"{directory}/{kind}",
                        format=format,
                        partitioning="hive",
                        filesystem=system,
                    )
                    assert (
                        sorted(
                            (row["id"], row["name"])
                            for row in found.to_table().to_pylist()
                        )
                        == rows
                    ), (location, kind)
    keys = bucket.keys("hive/csv")
    assert keys == ["hive/csv/part-runi.csv"], keys


def test_killed_partitions(runi, bucket, tmp_path):
    """If a run is killed between two partitions, the next one completes its publish, and keeps foreign objects."""
    workspace = BucketWorkspace(
        runi, bucket, tmp_path, partitioned("s3://bucket/halves", ["csv"])
    )
    keys = lambda start: bucket.keys(f"halves/csv/{start}")
    bucket.put("halves/csv/README.md", b"")
    for batch in range(3):
        text = "id,name\n" + "".join(f"{n},{batch}-{n}\n" for n in range(60))
        workspace.write("in/rows.csv", text)
        process = workspace.start("run", "divide")
        while process.poll() is None and not keys(f"name={batch}-"):
            time.sleep(0.01)
        process.kill()
        process.communicate()
        workspace.run("run", "read-csv")
        assert (workspace.root / "back/csv.csv").read_text() == text, f"batch {batch}"
        assert len(keys("")) == 61, keys("")


@pytest.mark.parametrize("conditional_put", ("etag", "disabled"))
def test_state_of_objects(runi, bucket, tmp_path, conditional_put):
    """Another node continues the state of an object, even without conditional writes."""
    feature = FILES.split("Scenario: Down")[0]

    def run_on(node):
        workspace = BucketWorkspace(runi, bucket, f"{tmp_path}/{node}", feature)
        workspace.env |= {"AWS_CONDITIONAL_PUT": conditional_put}
        workspace.write("in/rows.csv", "id,name\n1,Ann\n")
        workspace.run("run")
        return json.loads(bucket.get("data/_runi/rows.csv.state").splitlines()[1])

    first = run_on("one")
    bucket.delete("data/rows.csv")
    second = run_on("two")

    assert (second["id"], second["revision"]) == (first["id"], 2)
    assert bucket.get("data/rows.csv") == b"id,name\n1,Ann\n"


@pytest.mark.fast
@stores("emulated_s3")
def test_server_side_encryption(runi, bucket, tmp_path):
    """The store encrypts all objects with the key that the environment names, also those that are copied."""
    workspace = BucketWorkspace(
        runi,
        bucket,
        tmp_path,
        FILES.split("Scenario: Down")[0]
        + tables("s3://bucket/secret/tables").split("Feature: Tables")[1],
    )
    workspace.env |= {
        "AWS_SERVER_SIDE_ENCRYPTION": "aws:kms",
        "AWS_SSE_KMS_KEY_ID": "our-key",
    }
    workspace.write("in/rows.csv", "id,name\n1,Ann\n")
    workspace.run("run", "up")
    workspace.write("in/rows.csv", changes(random.Random(1), 10))
    workspace.run("run", "load")
    keys = bucket.all_keys("data") + bucket.all_keys("secret")
    assert len(keys) > 8
    for key in keys:
        found = bucket.client.head_object(Bucket="bucket", Key=key)
        assert (found["ServerSideEncryption"], found["SSEKMSKeyId"]) == (
            "aws:kms",
            "our-key",
        ), (key, found)


SIGNED = """Feature: Signed

Scenario: Load
  @source(type=csv, path="in/rows.csv", contract=Row) as rows
  @sink(type=csv, path="s3://bucket/signed/rows.csv", contract=Row, name=text)
  @sink(type=delta, path="s3://bucket/signed/table", contract=Row, name=table, mode=append)
"""


@pytest.mark.fast
def test_signed_outputs(runi, bucket, tmp_path):
    workspace = BucketWorkspace(runi, bucket, tmp_path / "workspace", SIGNED)
    workspace.env |= {
        "XDG_STATE_HOME": str(tmp_path / "state"),
        "RUNI_KEY_PASSPHRASE": "correct horse",
    }
    workspace.write("in/rows.csv", "id,name\n1,Ann\n")
    workspace.run("artifact", "keys", "generate", "runs")
    workspace.run("run", "--sign")

    def verify(name, *flags, exit=0):
        url = f"{bucket.address}/signed/{name}"
        return workspace.run("artifact", "verify", url, *flags, exit=exit)

    assert "signed by `runs`" in verify("rows.csv")
    assert "version 0 of" in verify("table/")
    [data] = [key for key in bucket.keys("signed/table") if key.endswith(".parquet")]

    bucket.put("signed/copy.csv", bucket.get("signed/rows.csv"))
    assert "the signed content of" in verify("copy.csv", exit=1)

    workspace.write("in/rows.csv", "id,name\n2,Bob\n")
    workspace.run("run")
    assert "its bytes were modified" in verify("rows.csv", exit=1)
    assert "the last signed version is 0" in verify("table", exit=1)
    verify("table", "--table-version", "0")

    # The size in the log must not limit what is read.
    bucket.put(data, bucket.get(data) + b"more")
    assert ".parquet` was modified" in verify("table", "--table-version", "0", exit=1)


def changes(draw, count, start=0):
    rows = (
        f"{draw.randrange(60)},{draw.choice(['Rome', 'São Paulo', 'a/b%', '='])},{at},{draw.choice(['true', 'false', ''])}\n"
        for at in range(start, start + count)
    )
    return "id,city,at,gone\n" + "".join(rows)


@stores("s3", "gcs", "azure")
def test_every_mode(runi, bucket, tmp_path):
    """A table in the store has the same rows as one on the disk, after each batch."""
    location = f"{bucket.address}/tables"
    remote, local = (
        BucketWorkspace(runi, bucket, f"{tmp_path}/remote", tables(location)),
        BucketWorkspace(runi, bucket, f"{tmp_path}/local", tables("out")),
    )

    draw = random.Random(7)
    for batch in range(5):
        text = changes(draw, 40)
        for workspace in (remote, local):
            workspace.write("in/rows.csv", text)
            workspace.run("run")
        remote.touch("in/rows.csv")
        output = remote.run("run")
        assert output.count("nothing new") == 4, output
        for mode in [*MODES, "history"]:
            assert remote.rows(f"{location}/{mode}") == local.rows(
                f"{local.root}/out/{mode}"
            ), f"batch {batch}, {mode}"

    before = remote.rows(f"{location}/append")
    remote.run("table", "compact", f"{location}/append", "--yes")
    assert "no small files" in remote.run("table", "compact", f"{location}/append")
    assert remote.rows(f"{location}/append") == before
    remote.run("table", "vacuum", f"{location}/append", "--keep", "0s", "--yes")
    assert remote.rows(f"{location}/append") == before

    merged = remote.rows(f"{location}/merge")
    version = DeltaTable(f"{location}/merge", storage_options=bucket.reader).version()

    # A merge ignores changes that are older than its rows and its deletes.
    remote.write("in/rows.csv", changes(draw, 10, start=40))
    remote.run("run")
    assert remote.rows(f"{location}/merge") != merged
    remote.run("table", "restore", f"{location}/merge", "--to", str(version), "--yes")
    assert remote.rows(f"{location}/merge") == merged
    assert "restore" in remote.run("table", "history", f"{location}/merge")


APPEND = """Feature: Append

Scenario: Load
  @source(type=csv, path="in/rows.csv", contract=Row) as rows
  @sink(type=delta, path="s3://bucket/TABLE", contract=Row, mode=append)

Scenario: Count
  @source(type=delta, path="s3://bucket/TABLE", contract=Row) as rows
  @step(name=Counted)
    @do  select count(*) as rows, count(distinct id) as ids from rows
  @sink(type=csv, path="out/count.csv")
"""


@stores("s3", "azure")
def test_concurrent_writers(runi, bucket, tmp_path):
    """Several machines add rows to one table at the same time."""
    workspaces = [
        BucketWorkspace(
            runi,
            bucket,
            f"{tmp_path}/{n}",
            APPEND.replace("TABLE", "shared")
            .replace("mode=append", "mode=append, allow_new_writer=true")
            .replace("Load", f"Load {n}")
            .replace("in/rows.csv", f"in/rows-{n}.csv"),
        )
        for n in range(4)
    ]

    for n, workspace in enumerate(workspaces):
        workspace.write("Runi.toml", f'[workspace]\nname = "machine-{n}"\n')

    for batch in range(5):
        for n, workspace in enumerate(workspaces):
            workspace.write(
                f"in/rows-{n}.csv",
                "id,name\n"
                + "".join(f"{(batch * 4 + n) * 100 + row},x\n" for row in range(100)),
            )
        running = [
            workspace.start("run", f"load-{n}")
            for n, workspace in enumerate(workspaces)
        ]
        for workspace, process in zip(workspaces, running):
            workspace.finish(process)
    workspaces[0].run("run", "count")
    assert (workspaces[0].root / "out/count.csv").read_text() == "rows,ids\n2000,2000\n"


def test_killed_runs_append_once(runi, bucket, tmp_path):
    """A run that is killed and tried again adds its rows once."""
    workspace, draw = (
        BucketWorkspace(runi, bucket, tmp_path, APPEND.replace("TABLE", "killed")),
        random.Random(3),
    )
    for batch in range(15):
        workspace.write(
            "in/rows.csv",
            "id,name\n" + "".join(f"{batch * 5000 + row},x\n" for row in range(5000)),
        )
        process = workspace.start("run", "load")
        time.sleep(draw.uniform(0.05, 0.6))
        process.send_signal(signal.SIGKILL)
        process.communicate()
        workspace.run("run")
        rows = 5000 * (batch + 1)
        assert (
            workspace.root / "out/count.csv"
        ).read_text() == f"rows,ids\n{rows},{rows}\n", f"batch {batch}"


@pytest.mark.fast
def test_type_widening(runi, bucket, tmp_path):
    """Other programs read a table that has got wider types, and use what its log says about the values in each file."""
    workspace = BucketWorkspace(
        runi, bucket, tmp_path, APPEND.replace("TABLE", "wider")
    )
    workspace.write(
        "contracts/all.contract",
        CONTRACTS.replace(
            "id    int64   @required\n  name", "id    int32   @required\n  name"
        ),
    )

    ids = [range(n * 10, n * 10 + 10) for n in range(3)] + [
        range(5_000_000_000, 5_000_000_003)
    ]
    for batch in ids:
        workspace.write(
            "in/rows.csv", "id,name\n" + "".join(f"{n},name {n}\n" for n in batch)
        )
        if batch is ids[-1]:
            workspace.write("contracts/all.contract", CONTRACTS)
            assert "runi table widen" in workspace.run("run", "load", exit=1)
            workspace.run("table", "widen", "s3://bucket/wider", "Row", "--yes")
        workspace.run("run", "load")

    table = DeltaTable("s3://bucket/wider", storage_options=workspace.bucket.reader)
    read = lambda **filters: sorted(
        row["id"]
        for row in table.to_pyarrow_table(engine="datafusion", **filters).to_pylist()
    )
    assert read() == [n for batch in ids for n in batch]
    assert read(filters=[("id", ">=", 25), ("name", "<", "name 28")]) == [25, 26, 27]

    files = table.get_add_actions(flatten=True)
    found = sorted(
        zip(
            files["min.id"].to_pylist(),
            files["max.id"].to_pylist(),
            files["null_count.name"].to_pylist(),
        )
    )
    assert found == [(batch[0], batch[-1], 0) for batch in ids], found


class TokenService(http.server.BaseHTTPRequestHandler):
    """Gives keys for S3 to whoever has a token of the cluster, as a cloud does."""

    claims, login = [], None

    def do_POST(self):
        form = self.rfile.read(int(self.headers.get("Content-Length") or 0)).decode()
        fields = urllib.parse.parse_qs(
            urllib.parse.urlparse(self.path).query + "&" + form
        )
        [token], [role] = fields["WebIdentityToken"], fields["RoleArn"]
        login = json.loads(self.login.read_text())
        context = ssl.create_default_context(cadata=login["ca_certificate"])
        issuer = f"https://{login['addresses'][0]}"
        with urllib.request.urlopen(
            f"{issuer}/.well-known/openid-configuration", context=context
        ) as answer:
            provider = json.load(answer)
        key = jwt.PyJWKClient(
            provider["jwks_uri"], ssl_context=context
        ).get_signing_key_from_jwt(token)
        claims = jwt.decode(
            token,
            key,
            algorithms=["ES256"],
            audience="runi",
            issuer=provider["issuer"],
            options={"require": ["exp", "sub"]},
        )
        self.claims.append((role, claims))
        given = {
            "AccessKeyId": "a",
            "SecretAccessKey": "b",
            "SessionToken": "c",
            "Expiration": "2099-01-01T00:00:00Z",
        }
        given = "".join(f"<{name}>{value}</{name}>" for name, value in given.items())
        kind = "AssumeRoleWithWebIdentity"
        text = f"<{kind}Response><{kind}Result><Credentials>{given}</Credentials></{kind}Result></{kind}Response>".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_):
        pass


def test_cluster_credentials(runi, emulated_s3, tmp_path):
    """In a cluster, a run logs in with a secret of its herd, or with a token that says which scenario it is."""
    if os.geteuid() != 0:
        pytest.skip("only root can mount a private trust store")

    bucket = emulated_s3
    workspace = BucketWorkspace(
        runi,
        bucket,
        tmp_path / "workspace",
        FILES.split("\nScenario: Down")[0].replace(
            "Scenario:", "@herd(stores)\nScenario:"
        ),
    )
    workspace.env = {
        "HOME": str(tmp_path),
        "XDG_STATE_HOME": str(tmp_path / "state"),
        "XDG_CONFIG_HOME": str(tmp_path / "config"),
    }
    workspace.write("in/rows.csv", "id,name\n1,Ann\n")

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), TokenService)
    context, authority = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), trustme.CA()
    authority.issue_cert("localhost").configure_cert(context)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()

    # Only the machine of the cluster trusts the certificate, in a file system of its own.
    shutil.copytree("/etc/ssl", tmp_path / "ssl", symlinks=True)
    known = tmp_path / "ssl/certs/ca-certificates.crt"
    known.write_text(known.read_text() + authority.cert_pem.bytes().decode())
    (tmp_path / "home").mkdir()
    up = f"mount --bind {tmp_path}/ssl /etc/ssl && exec {runi} up --listen 127.0.0.1:0 --state {tmp_path}/home --data {workspace.root}"
    machine = subprocess.Popen(
        ["unshare", "--mount", "sh", "-c", up],
        cwd=tmp_path,
        env=os.environ | workspace.env,
        stderr=subprocess.PIPE,
        text=True,
    )

    try:
        while "Ready" not in (line := machine.stderr.readline()):
            assert line, "`runi up` has ended"
        threading.Thread(target=machine.stderr.read, daemon=True).start()
        [TokenService.login] = (tmp_path / "state").rglob("local.json")
        hosts = [
            f"localhost:{bucket.endpoint.rsplit(':', 1)[1]}",
            f"localhost:{server.server_port}",
        ]
        workspace.write(
            "herds/stores.herd",
            f'name = "stores"\n[isolation]\nnetwork = {json.dumps(hosts)}\n',
        )
        common = f'[workspace]\nname = "stores"\n[env.dev.stores]\nAWS_ENDPOINT_URL = "http://{hosts[0]}"\nAWS_ALLOW_HTTP = true\n'
        static = (
            'AWS_ACCESS_KEY_ID = "a"\nAWS_SECRET_ACCESS_KEY = "secret://stores/key"\n'
        )
        role = "arn:aws:iam::123456789012:role/runi"
        workspace.write("Runi.toml", common + static)
        assert "runi cluster secret set stores/key" in workspace.run(
            "apply", "--wait", exit=1
        )
        subprocess.run(
            [runi, "cluster", "secret", "set", "stores/key"],
            input="b",
            text=True,
            check=True,
            env=os.environ | workspace.env,
        )
        workspace.run("runs", "trigger", "--wait")
        bucket.delete("data/rows.csv")
        workspace.write(
            "Runi.toml",
            common
            + f'AWS_ROLE_ARN = "{role}"\nAWS_ENDPOINT_URL_STS = "https://{hosts[1]}"\n',
        )
        workspace.run("apply", "--wait")
        assert bucket.get("data/rows.csv") == b"id,name\n1,Ann\n"
        subject = "herd:stores:workspace:stores:environment:dev:scenario:up"
        # The run logs in once, and not for each request.
        assert [(given, claims["sub"]) for given, claims in TokenService.claims] == [
            (role, subject)
        ], TokenService.claims
    finally:
        machine.terminate()
        machine.wait()
        server.shutdown()
