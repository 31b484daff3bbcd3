"""Avro container files from fastavro, and workbooks with several sheets from openpyxl."""

import json
import uuid
from datetime import UTC, date, datetime
from decimal import Decimal

import fastavro
import openpyxl
import pytest

from support.databases import contract, scenario

ID = {"name": "id", "type": "long"}


def read(workspace, source, fields, exit=0):
    """Returns the rows, or the output of the failed run."""
    workspace.write("contracts/row.contract", contract("Row", fields))
    sink = '  @sink(type=json, path="out.jsonl")\n'
    workspace.write(
        "features/f.dsl",
        "Feature: F\n" + scenario("S", f"{source}, contract=Row", sink),
    )

    output = workspace.run("run", "--force", exit=exit)
    if exit != 0:
        return output
    return list(map(json.loads, workspace.read("out.jsonl").splitlines()))


def write_avro(path, fields, records, **options):
    schema = {"type": "record", "name": "Row", "fields": fields}
    with path.open("wb") as file:
        fastavro.writer(file, schema, records, **options)


def logical(name, type, logical_type, **more):
    return {"name": name, "type": {"type": type, "logicalType": logical_type, **more}}


def test_avro_types_keep_their_values(workspace):
    place = {
        "type": "record",
        "name": "Place",
        "fields": [{"name": "city", "type": "string"}],
    }
    fields = [
        ID,
        logical("price", "bytes", "decimal", precision=12, scale=3),
        logical("day", "int", "date"),
        logical("at", "long", "timestamp-micros"),
        logical("token", "string", "uuid"),
        {
            "name": "side",
            "type": {"type": "enum", "name": "Side", "symbols": ["buy", "sell"]},
        },
        {"name": "tags", "type": {"type": "array", "items": ["null", "string"]}},
        {"name": "counts", "type": {"type": "map", "values": "long"}},
        {"name": "place", "type": [place, "null"]},
    ]
    same = {
        "id": -(2**63),
        "side": "sell",
        "tags": ["é", None],
        "counts": {"a": 1},
        "place": {"city": "Bonn"},
    }
    token = uuid.uuid4()
    typed = {
        "price": Decimal("-1.125"),
        "day": date(1969, 12, 31),
        "at": datetime(2026, 1, 2, 3, 4, 5, 6, UTC),
        "token": token,
    }
    write_avro(workspace.root / "in.avro", fields, [same | typed])

    workspace.run("contract", "gen", "in.avro")
    [generated] = (workspace.root / "contracts").iterdir()
    assert "decimal(12, 3)" in generated.read_text()
    generated.unlink()

    types = (
        "id int64; price decimal(12, 3); day date; at timestamp(UTC); token string; side string; "
        "tags list<string>; counts map<string, int64>; place struct<city: string>"
    )
    [row] = read(workspace, 'type=avro, path="in.avro"', types)
    assert row == same | {
        "price": -1.125,
        "day": "1969-12-31",
        "at": "2026-01-02T03:04:05.000006Z",
        "token": str(token),
    }


@pytest.mark.parametrize("codec", ["null", "deflate", "bzip2", "xz"])
def test_all_avro_blocks_are_read_in_order(workspace, codec):
    records = [{"id": id} for id in range(20_000)]
    write_avro(
        workspace.root / "in.avro", [ID], records, codec=codec, sync_interval=500
    )

    assert read(workspace, 'type=avro, path="in.avro"', "id int64") == records


@pytest.mark.parametrize(
    "damage",
    [
        lambda data: data[:-1],
        lambda data: data[:-30],
        lambda data: data[:20],
        lambda data: data[:-16] + bytes(16),
        lambda data: data + b"\x02",
        lambda data: b"id\n1\n",
    ],
    ids=["marker", "block", "header", "wrong marker", "trailer", "not avro"],
)
def test_a_damaged_avro_file_fails(workspace, damage):
    path = workspace.root / "in.avro"
    write_avro(path, [ID], [{"id": id} for id in range(1000)], sync_interval=500)
    path.write_bytes(damage(path.read_bytes()))

    assert "E0803" in read(workspace, 'type=avro, path="in.avro"', "id int64", exit=1)


@pytest.mark.parametrize("type", [["null", "string"], ["string", "null"]])
def test_an_invalid_union_index_fails(workspace, type):
    path = workspace.root / "in.avro"
    write_avro(path, [{"name": "v", "type": type}], [{"v": "text"}, {"v": None}])
    source = 'type=avro, path="in.avro"'
    assert read(workspace, source, "v string") == [{"v": "text"}, {"v": None}]

    # The index precedes the length of the string, or is all that a null has.
    data = bytearray(path.read_bytes())
    start = data.rindex(b"\x08text")
    data[start - 1 if type[0] == "null" else start + 5] = 4
    path.write_bytes(data)

    assert "E0803" in read(workspace, source, "v string", exit=1)


def test_a_union_of_several_types_is_json(workspace):
    inner = {"name": "v", "type": ["long", "string"]}
    record = {"type": "record", "name": "Inner", "fields": [inner]}
    field = {"name": "v", "type": ["null", "long", "string", record]}
    records = [{"v": value} for value in [1, "1", None, {"v": 2}, {"v": "x"}]]
    write_avro(workspace.root / "in.avro", [field], records)

    assert read(workspace, 'type=avro, path="in.avro"', "v json") == records
    assert "v  json" in workspace.stdout("contract", "gen", "in.avro", "--out", "-")


@pytest.mark.parametrize("is_nested", [False, True])
def test_a_union_of_several_types_is_not_a_string(workspace, is_nested):
    type, value, field = ["null", "string", "long"], "x", "v string"
    if is_nested:
        type, value, field = {"type": "array", "items": type}, [value], "v list<string>"
    write_avro(
        workspace.root / "in.avro", [{"name": "v", "type": type}], [{"v": value}]
    )

    assert "`json`" in read(workspace, 'type=avro, path="in.avro"', field, exit=1)


@pytest.fixture
def workbook(workspace):
    book = openpyxl.Workbook()
    book.remove(book.active)
    sheets = {
        "2026-01": [("id", "v"), (1, "a"), (2, "b")],
        "2026-02": [(), ("v", "id"), ("c", 3)],
        "Empty": [],
        "Draft": [("id", "v"), (9, "hidden")],
        "Older": [("id", "v"), (4, "d")],
    }
    for name, rows in sheets.items():
        sheet = book.create_sheet(name)
        for row in rows:
            sheet.append(row)
    book["Draft"].sheet_state = "hidden"
    book.save(workspace.root / "in.xlsx")
    return 'type=spreadsheet, path="in.xlsx"'


def test_a_pattern_reads_all_visible_sheets(workspace, workbook):
    rows = read(
        workspace,
        f'{workbook}, sheet="*", sheetname=tab',
        "id int64; v string; tab string",
    )
    assert [tuple(row.values()) for row in rows] == [
        (1, "a", "2026-01"),
        (2, "b", "2026-01"),
        (3, "c", "2026-02"),
        (4, "d", "Older"),
    ]

    rows = read(workspace, f'{workbook}, sheet="2026-*"', "id int64; v string")
    assert [row["id"] for row in rows] == [1, 2, 3]


def test_the_default_sheet_does_not_hide_a_continuation(workspace, workbook):
    output = read(workspace, workbook, "id int64; v string", exit=1)

    assert "E2101" in output and 'sheet="*"' in output


@pytest.mark.parametrize("codec", ["null", "deflate"])
def test_an_avro_block_without_records_must_be_empty(workspace, codec):
    path = workspace.root / "in.avro"
    write_avro(path, [ID], [{"id": 7}], codec=codec)
    data = path.read_bytes()
    marker = data[-16:]
    header, block, _ = data.split(marker)

    empty = b"\0\0" if codec == "null" else b"\0\x04\x03\0"
    path.write_bytes(data + empty + marker)
    assert read(workspace, 'type=avro, path="in.avro"', "id int64") == [{"id": 7}]

    path.write_bytes(header + marker + b"\0" + block[1:] + marker)
    assert "E0803" in read(workspace, 'type=avro, path="in.avro"', "id int64", exit=1)


def doubling_record(depth):
    inner = doubling_record(depth - 1) if depth else "long"
    fields = [
        {"name": "a", "type": inner},
        {"name": "b", "type": f"R{depth - 1}" if depth else "long"},
    ]
    return {"type": "record", "name": f"R{depth}", "fields": fields}


@pytest.mark.parametrize(
    "type",
    [
        doubling_record(30),
        {"type": "array", "items": "null"},
        ["null", {"type": "fixed", "name": "Wide", "size": 2_000_000_000}],
    ],
)
def test_an_avro_schema_cannot_be_a_bomb(workspace, type):
    write_avro(workspace.root / "in.avro", [ID, {"name": "bomb", "type": type}], [])

    assert "cannot be read as Avro" in read(
        workspace, 'type=avro, path="in.avro"', "id int64", exit=1
    )


def test_avro_nulls_cannot_be_a_bomb(workspace):
    wide = ["null", {"type": "fixed", "name": "Wide", "size": 1_000_000}]
    records = [{"id": 1, "bomb": None}] * 300
    write_avro(
        workspace.root / "in.avro", [ID, {"name": "bomb", "type": wide}], records
    )

    assert "E0803" in read(workspace, 'type=avro, path="in.avro"', "id int64", exit=1)


def test_a_snappy_block_cannot_claim_gigabytes(workspace, tmp_path):
    path = workspace.root / "in.avro"
    write_avro(path, [ID], [])
    header = path.read_bytes().replace(b"\x08null", b"\x0csnappy")
    # One record in 9 bytes: the length 2³² - 1, and a checksum.
    path.write_bytes(header + b"\x02\x12\xff\xff\xff\xff\x0f\0\0\0\0" + header[-16:])

    limited = tmp_path / "limited-runi"
    limited.write_text(f'#!/bin/sh\nulimit -d 3000000\nexec "{workspace.runi}" "$@"\n')
    limited.chmod(0o755)
    workspace.runi = str(limited)

    assert "E0803" in read(workspace, 'type=avro, path="in.avro"', "id int64", exit=1)


@pytest.mark.parametrize("argument", ["sheetname", "filename"])
def test_a_labeled_name_cannot_be_read_into_another_field(
    workspace, workbook, argument
):
    labeled = contract("Labeled", "id int64; who string @pii(name) @mask(redact)")
    workspace.write(
        "contracts/all.contract", labeled + contract("Plain", "id int64; tab string")
    )
    scenarios = [
        scenario(
            name,
            f'{workbook}, sheet="*", {argument}={field}, contract={name}',
            f'  @sink(type=json, path="{name}.jsonl")\n',
        )
        for name, field in [("Labeled", "who"), ("Plain", "tab")]
    ]
    workspace.write("features/f.dsl", "Feature: F\n" + "".join(scenarios))

    assert "E0504" in workspace.run("check", exit=1)
