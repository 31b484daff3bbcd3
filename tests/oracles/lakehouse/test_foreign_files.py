"""Parquet and Arrow files with the encodings and the metadata of other writers."""

import json
from datetime import UTC, date, datetime, timedelta

import duckdb
import pyarrow
import pytest
from pyarrow import dataset, ipc, parquet

from support.workspace import Workspace

pytestmark = pytest.mark.fast


@pytest.fixture
def workspace(runi, tmp_path):
    return Workspace(runi, tmp_path, {"Runi.toml": '[workspace]\nname = "files"\n'})


def copy(workspace, name, type, step=""):
    """Reads the column `v` of a file, and returns its values."""
    format = name.split(".")[1]
    workspace.write("contracts/row.contract", f"Contract: Row\n  v  {type}\n")
    workspace.write(
        "features/copy.dsl",
        f"""Feature: Copy

Scenario: Copy
  @source(type={format}, path="{name}", contract=Row) as s
{step}
  @sink(type=json, path="out.jsonl")
""",
    )
    workspace.run("run", "--force")
    return [
        json.loads(line).get("v") for line in workspace.read("out.jsonl").splitlines()
    ]


def test_page_checksums_are_verified(workspace):
    path = workspace.root / "in.parquet"
    options = {"compression": "none", "write_statistics": False}
    rows = pyarrow.table({"v": ["pay 100"]})
    parquet.write_table(rows, path, write_page_checksum=True, **options)
    assert copy(workspace, "in.parquet", "string") == ["pay 100"]

    path.write_bytes(path.read_bytes().replace(b"pay 100", b"pay 900"))

    with pytest.raises(AssertionError, match="E0803"):
        copy(workspace, "in.parquet", "string")


@pytest.mark.parametrize(
    ("metadata", "expected"),
    [
        ({"version": "2.4.5"}, "1582-10-04"),
        ({"version": "3.5.1", "legacyDateTime": ""}, "1582-10-04"),
        ({"version": "3.5.1"}, "1582-10-14"),
    ],
)
def test_dates_in_the_legacy_calendar_of_spark(workspace, metadata, expected):
    eve = date(1582, 10, 15) - timedelta(days=1)
    metadata = {f"org.apache.spark.{key}": value for key, value in metadata.items()}
    rows = pyarrow.table({"v": [eve, date(2020, 1, 1)]}, metadata=metadata)
    parquet.write_table(rows, workspace.root / "in.parquet")

    assert copy(workspace, "in.parquet", "date") == [expected, "2020-01-01"]
    step = f"  @do select v from s where v = date '{expected}'"
    assert copy(workspace, "in.parquet", "date", step) == [expected]


def test_early_legacy_timestamps_need_the_zone_of_their_writer(workspace):
    def read(year, **metadata):
        metadata = {"version": "2.4.5"} | metadata
        metadata = {f"org.apache.spark.{key}": value for key, value in metadata.items()}
        values = [datetime(year, 1, 1, tzinfo=UTC), None]
        rows = pyarrow.table({"v": values}, metadata=metadata)
        parquet.write_table(rows, workspace.root / "in.parquet")
        return copy(workspace, "in.parquet", "timestamp(UTC)")

    assert read(1900) == ["1900-01-01T00:00:00Z", None]
    assert read(1800, timeZone="UTC") == ["1800-01-01T00:00:00Z", None]
    with pytest.raises(AssertionError, match="CORRECTED"):
        read(1800)


@pytest.mark.parametrize("is_nested", [False, True])
def test_a_null_in_a_dictionary_stays_null(workspace, is_nested):
    values = pyarrow.array(["a", None]).dictionary_encode(null_encoding="encode")
    if is_nested:
        values = pyarrow.ListArray.from_arrays([0, 2], values)
    rows = pyarrow.table({"v": values})
    with ipc.new_file(workspace.root / "in.arrow", rows.schema) as writer:
        writer.write(rows)

    read = copy(workspace, "in.arrow", "list<string>" if is_nested else "string")

    assert read == rows["v"].to_pylist()


def test_variants_are_json(workspace):
    values = [{"a": 1, "b": [True, "x"]}, {"a": 2}, "text"]
    texts = ", ".join(f"('{json.dumps(value)}')" for value in values)
    query = f"select text::json::variant as v from (values {texts}) as t(text)"
    duckdb.sql(query).write_parquet(str(workspace.root / "in.parquet"))

    assert copy(workspace, "in.parquet", "json") == values
    contract = workspace.stdout("contract", "gen", "in.parquet", "--out", "-")
    assert "v  json" in contract


def test_init_takes_a_partitioned_directory_for_one_source(workspace):
    rows = [
        {"id": 1, "day": date(2026, 1, 1), "shop": "007"},
        {"id": 2, "day": date(2026, 1, 2), "shop": "8"},
    ]
    dataset.write_dataset(
        pyarrow.Table.from_pylist(rows),
        workspace.root / "lake/sales",
        format="parquet",
        partitioning=["day", "shop"],
        partitioning_flavor="hive",
    )

    workspace.run("init", "new", "--from", "lake")
    workspace.run("-C", "new", "run")

    assert (
        parquet.read_table(workspace.root / "new/out/sales.parquet").to_pylist() == rows
    )


@pytest.mark.parametrize(
    ("compression", "codec"),
    [("auto", "SNAPPY"), ("none", "UNCOMPRESSED"), ("gzip", "GZIP"), ("zstd", "ZSTD")],
)
def test_a_parquet_sink_uses_its_codec(workspace, compression, codec):
    parquet.write_table(pyarrow.table({"v": ["a"]}), workspace.root / "in.parquet")
    sink = f'  @sink(type=parquet, path="out.parquet", compression={compression}, name=packed)'

    copy(workspace, "in.parquet", "string", sink)

    file = parquet.ParquetFile(workspace.root / "out.parquet")
    assert file.metadata.row_group(0).column(0).compression == codec
    assert file.read()["v"].to_pylist() == ["a"]
