"""The state of a Delta table: its cost in S3, and its survival under `deltalake`."""

import urllib.parse
from collections import Counter

import pytest
from deltalake import DeltaTable

from support.proxies import Proxy, Request
from support.workspace import Workspace, delta

# What twelve appends of one row cost with the `deltalake` package.
DELTALAKE_REQUESTS = 241

NEW_FILES = """Feature: Load

Scenario: Load
  @source(type=csv, path="in/*.csv", contract=Row, since=last) as rows
  @sink(type=delta, path="s3://bucket/small", contract=Row, mode=append)
"""

DAYS = """Feature: Load

Scenario: Load
  @source(type=csv, path="in/${start}.csv", contract=Row) as rows
  @interval(day)
  @sink(type=delta, path="out", contract=Row, mode=append)
"""

COPY = """Feature: Load

Scenario: Load
  @source(type=csv, path="in.csv", contract=Row) as rows
  @sink(type=delta, path="s3://bucket/people", contract=Row, mode=append)
"""

EXPORT = """Feature: Export

Scenario: Export
  @source(type=parquet, path="s3://bucket/people/{path}", contract=Open) as rows
  @sink(type=csv, path="public.csv")
"""


def files(feature):
    return {
        "Runi.toml": '[workspace]\nname = "state"\n',
        "contracts/row.contract": "Contract: Row\n  id  int64  @required\n",
        "features/load.dsl": feature,
    }


def ids(table, storage_options=None):
    return sorted(delta(table, storage_options)["id"].to_pylist())


@pytest.mark.fast
def test_small_loads_make_few_requests(runi, s3, tmp_path):
    endpoint = urllib.parse.urlparse(s3.endpoint)
    proxy = Proxy(Request, (endpoint.hostname, endpoint.port))
    settings = s3.settings | {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{proxy.port}"}
    workspace = Workspace(runi, tmp_path, files(NEW_FILES), settings)

    requests = []
    with proxy.following(
        lambda request: requests.append(f"{request.command} {request.path}")
    ):
        for number in range(12):
            workspace.write(f"in/{number}.csv", f"id\n{number}\n")
            workspace.run("run")

    assert ids("s3://bucket/small", s3.reader) == list(range(12))
    assert 0 < len(requests) <= 1.5 * DELTALAKE_REQUESTS, "\n".join(requests)


@pytest.mark.fast
def test_an_incremental_run_lists_its_source_once_to_plan_and_once_to_read(
    runi, s3, tmp_path
):
    endpoint = urllib.parse.urlparse(s3.endpoint)
    proxy = Proxy(Request, (endpoint.hostname, endpoint.port))
    settings = s3.settings | {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{proxy.port}"}
    feature = NEW_FILES.replace("in/*.csv", "s3://bucket/landing/*.csv")
    workspace = Workspace(runi, tmp_path, files(feature), settings)

    def count_listings():
        paths = []
        with proxy.following(lambda request: paths.append(request.path)):
            workspace.run("run")
        return sum("prefix=landing" in path for path in paths)

    s3.put("landing/0.csv", b"id\n0\n")
    workspace.run("run")
    s3.put("landing/1.csv", b"id\n1\n")
    assert count_listings() == 2
    assert ids("s3://bucket/small", s3.reader) == [0, 1]

    # The run has recorded the versions from planning, so the scenario is fresh.
    assert count_listings() == 1


def test_renamed_and_outdated_objects_are_copies(runi, s3, tmp_path):
    feature = NEW_FILES.replace("in/*.csv", "s3://bucket/landing/*.csv")
    workspace = Workspace(runi, tmp_path, files(feature), s3.settings)

    def put(name, rows):
        lines = ["id", *map(str, range(rows)), ""]
        s3.put(f"landing/{name}.csv", "\n".join(lines).encode())

    put("original", 100)
    workspace.run("run")

    put("outdated", 3)
    assert "E0854" in workspace.run("run", exit=1)

    skipping = feature.replace("since=last", "since=last, copies=skip")
    workspace.write("features/load.dsl", skipping)
    workspace.run("run")

    put("renamed", 100)
    s3.delete("landing/original.csv")
    workspace.run("run")
    assert ids("s3://bucket/small", s3.reader) == list(range(100))


def test_a_shared_first_record_compares_a_limited_number_of_objects(runi, s3, tmp_path):
    endpoint = urllib.parse.urlparse(s3.endpoint)
    proxy = Proxy(Request, (endpoint.hostname, endpoint.port))
    settings = s3.settings | {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{proxy.port}"}
    feature = NEW_FILES.replace("in/*.csv", "s3://bucket/landing/*.csv")
    workspace = Workspace(runi, tmp_path, files(feature), settings)

    for number in range(1, 41):
        s3.put(f"landing/{number}.csv", f"id\n0\n{number}\n".encode())
    workspace.run("run")

    s3.put("landing/41.csv", b"id\n0\n41\n")
    reads = Counter()
    with proxy.following(lambda request: reads.update([request.path])):
        workspace.run("run")

    # Each recent object is hashed once, because the store's clock may be skewed.
    # An original is also read for the comparison, and then checked for a concurrent change.
    old = [reads[f"/bucket/landing/{number}.csv"] for number in range(1, 41)]
    assert Counter(old) == {1: 24, 3: 16}
    assert ids("s3://bucket/small", s3.reader) == [0] * 41 + list(range(1, 42))


@pytest.mark.parametrize("labels", ["", "@pii(email) @access(support)"])
def test_a_data_file_is_read_only_if_its_table_has_no_labels(
    runi, s3, tmp_path, labels
):
    workspace = Workspace(runi, tmp_path, files(COPY), s3.settings)
    workspace.write(
        "contracts/row.contract",
        f"Contract: Row\n  email  string  {labels}\n\nContract: Open\n  email  string\n",
    )
    workspace.write("in.csv", "email\nann@example.com\n")
    workspace.run("run")

    [key] = [key for key in s3.keys("people/") if key.endswith(".parquet")]
    s3.put("people/_change_data/one.parquet", s3.get(key))

    for path in [key.removeprefix("people/"), "_change_data/*.parquet"]:
        # The reader knows nothing about the writer.
        workspace.write("features/load.dsl", EXPORT.format(path=path))
        if labels:
            assert "E0850" in workspace.run("run", exit=1)
            assert not (tmp_path / "public.csv").exists()
        else:
            workspace.run("run")
            assert workspace.read("public.csv") == "email\nann@example.com\n"


@pytest.mark.parametrize(
    ("status", "code"), [(403, "E0868"), (404, "E0801"), (405, "E0801")]
)
def test_a_reader_who_cannot_list_does_not_bypass_labels(
    runi, s3, tmp_path, status, code
):
    endpoint = urllib.parse.urlparse(s3.endpoint)
    proxy = Proxy(Request, (endpoint.hostname, endpoint.port))
    settings = s3.settings | {"AWS_ENDPOINT_URL": f"http://127.0.0.1:{proxy.port}"}
    workspace = Workspace(runi, tmp_path, files(COPY), settings)
    workspace.write(
        "contracts/row.contract",
        "Contract: Row\n  email  string  @pii(email) @access(support)\n\n"
        "Contract: Open\n  email  string\n",
    )
    workspace.write("in.csv", "email\nann@example.com\n")
    workspace.run("run")

    [key] = [key for key in s3.keys("people/") if key.endswith(".parquet")]
    s3.put("plain/one.parquet", s3.get(key))

    def refuse_listings(request):
        if "list-type=2" in request.path:
            return request.refuse(status, "AccessDenied", "Access Denied")
        return None

    with proxy.following(refuse_listings):
        in_table = EXPORT.format(path=key.removeprefix("people/"))
        workspace.write("features/load.dsl", in_table)
        assert code in workspace.run("run", exit=4)
        assert not (tmp_path / "public.csv").exists()

        outside = EXPORT.replace("people/", "plain/").format(path="one.parquet")
        workspace.write("features/load.dsl", outside)
        workspace.run("run")
        assert workspace.read("public.csv") == "email\nann@example.com\n"


def test_days_survive_foreign_maintenance_and_restores(runi, tmp_path):
    workspace, out = Workspace(runi, tmp_path, files(DAYS)), tmp_path / "out"

    def backfill(first, last, *options):
        days = ["--start", f"2026-01-0{first}", "--end", f"2026-01-0{last}"]
        workspace.run("run", *days, *options)

    for day in (1, 2, 3):
        workspace.write(f"in/2026-01-0{day}.csv", f"id\n{day}\n")
        backfill(day, day)

    DeltaTable(out).restore(0)
    DeltaTable(out).create_checkpoint()
    backfill(2, 2)
    backfill(1, 3)
    assert ids(out) == [1, 2, 3]

    DeltaTable(out).optimize.compact()
    DeltaTable(out).vacuum(
        0, dry_run=False, enforce_retention_duration=False, full=True
    )
    workspace.write("in/2026-01-01.csv", "id\n10\n")
    backfill(1, 1, "--force")
    assert ids(out) == [2, 3, 10]
