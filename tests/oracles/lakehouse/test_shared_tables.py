"""Runi reads and writes Delta tables that delta-rs has created, with the features of their owner."""

import json
import time
from datetime import UTC, datetime
from decimal import Decimal

import duckdb
import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake
from pyarrow import parquet

from support.workspace import Workspace, delta

pytestmark = pytest.mark.fast

ROW = "Contract: Row\n  @key(id)\n\n  id  int64  @required\n  v  string\n"
MAPPED = {"delta.columnMapping.mode": "name"}


class SharedTable(Workspace):
    """A workspace that loads JSON rows into the table `t`, and copies that table."""

    def __init__(self, runi, root):
        files = {"Runi.toml": '[workspace]\nname = "shared"\n'}
        super().__init__(runi, root, files | {"contracts/row.contract": ROW})
        self.path = self.root / "t"

    def create(self, rows, schema=None, **options):
        write_deltalake(self.path, pyarrow.Table.from_pylist(rows, schema), **options)
        return DeltaTable(self.path)

    def scenario(self, source, sink, step=""):
        text = f"Feature: F\n\nScenario: S\n  @source({source}) as s\n{step}  @sink({sink})\n"
        self.write("features/f.dsl", text)

    def load(self, rows, options="mode=append", exit=0):
        self.write("in.jsonl", "".join(json.dumps(row) + "\n" for row in rows))
        self.scenario(
            'type=json, path="in.jsonl", contract=Row',
            f'type=delta, path="t", contract=Row, {options}',
        )
        # Appending to or overwriting the rows of another writer must be confirmed once.
        is_loaded = (self.path / "_delta_log/_runi").exists()
        flags = []
        if not is_loaded and "append" in options:
            flags = ["s", "--adopt"]
        elif not is_loaded and "overwrite" in options:
            flags = ["s", "--full-refresh", "--yes"]
        return self.run("run", *flags, exit=exit)

    def rejects(self, rows, options="mode=append"):
        before = self.log()
        output = self.load(rows, options, exit=None)
        assert self.process.returncode != 0, output
        assert self.log() == before
        return " ".join(output.replace("│", " ").split())

    def load_day(self, day, rows, exit=0):
        """Appends the rows of a day in January, or replaces them."""
        date = f"2026-01-{day:02}"
        self.write(f"{date}.jsonl", "".join(json.dumps(row) + "\n" for row in rows))
        self.scenario(
            'type=json, path="${start}.jsonl", contract=Row',
            'type=delta, path="t", contract=Row, mode=append',
            "  @interval(day)\n",
        )
        flags = ["--start", date, "--end", date, "--force"]
        return self.run("run", "s", *flags, exit=exit)

    def source_rows(self, options="", step=""):
        source = f'type=delta, path="t", contract=Row{options}'
        self.scenario(source, 'type=parquet, path="copy.parquet"', step)
        self.run("run", "--force")
        return by_id(parquet.read_table(self.root / "copy.parquet"))

    def rows(self):
        return by_id(delta(self.path))

    def log(self):
        entries = sorted((self.path / "_delta_log").glob("*.json"))
        return [list(map(json.loads, it.read_text().splitlines())) for it in entries]

    def latest(self, kind):
        return [it[kind] for entry in self.log() for it in entry if kind in it][-1]

    def commit_actions(self, *actions):
        name = f"t/_delta_log/{len(self.log()):020}.json"
        self.write(name, "\n".join(map(json.dumps, actions)))

    def alter_columns(self, change):
        metadata = self.latest("metaData")
        schema = json.loads(metadata["schemaString"])
        change(schema["fields"], metadata["configuration"])
        metadata["schemaString"] = json.dumps(schema)
        self.commit_actions({"metaData": metadata})

    def require_features(self, *features, properties=None):
        protocol = {"minReaderVersion": 1, "minWriterVersion": 7}
        metadata = self.latest("metaData")
        metadata["configuration"] |= properties or {}
        self.commit_actions(
            {"protocol": protocol | {"writerFeatures": features}},
            {"metaData": metadata},
        )


def by_id(table):
    return sorted(table.to_pylist(), key=lambda row: row["id"])


def rows(*values, start=1):
    return [{"id": id, "v": v} for id, v in enumerate(values, start)]


@pytest.fixture
def table(runi, tmp_path):
    return SharedTable(runi, tmp_path)


@pytest.mark.parametrize("mode", ["name", "id"])
@pytest.mark.parametrize("partition", [None, "v"])
def test_a_mapped_table_is_read_merged_and_compacted(table, mode, partition):
    mapping = {"delta.columnMapping.mode": mode}
    table.create(rows("a", "b"), configuration=mapping, partition_by=partition)
    options = ", partition=v" if partition else ""
    assert table.source_rows() == rows("a", "b")

    table.load(rows("x", "a", start=2), "mode=merge" + options)
    table.run("table", "compact", "t", "--yes")

    assert table.rows() == rows("a", "x", "a")
    step = "  @do select * from s where id > 1 and v = 'a'\n"
    assert table.source_rows(step=step) == rows("a", start=3)


def test_a_mapped_table_gets_deletion_vectors(table):
    table.create(rows(*"abcdefgh"), configuration=MAPPED)

    table.load(rows("x", start=2), "mode=merge, deletion_vectors=true")

    assert any("deletionVector" in it.get("add", {}) for it in table.log()[1])
    assert table.rows() == table.source_rows() == rows(*"axcdefgh")


def test_a_mapped_table_gains_columns_and_nested_fields(table):
    first = {"id": 1, "v": "a", "items": [{"n": 1}]}
    table.create([first], configuration=MAPPED)
    fields = "  items  list<struct<n: int64, at: timestamp>>\n  w  string\n"
    table.write("contracts/row.contract", ROW + fields)

    table.load([{"id": 2, "v": "b", "items": [{"n": 2, "at": None}], "w": "new"}])

    expected = [
        {"id": 1, "v": "a", "items": [{"n": 1, "at": None}], "w": None},
        {"id": 2, "v": "b", "items": [{"n": 2, "at": None}], "w": "new"},
    ]
    assert table.rows() == table.source_rows() == expected
    properties = table.latest("metaData")["configuration"]
    assert properties["delta.columnMapping.maxColumnId"] == "6"
    features = table.latest("protocol")["readerFeatures"]
    assert features == ["columnMapping", "timestampNtz"]


def test_a_dropped_column_does_not_return_under_its_name(table):
    table.create(rows("old"))
    table.commit_actions({"protocol": {"minReaderVersion": 2, "minWriterVersion": 5}})

    def replace_v(fields, properties):
        properties |= MAPPED | {"delta.columnMapping.maxColumnId": "3"}
        for field, id, name in zip(fields, (1, 3), ("id", "col-3"), strict=True):
            field["metadata"] = {
                "delta.columnMapping.id": id,
                "delta.columnMapping.physicalName": name,
            }

    table.alter_columns(replace_v)

    assert table.source_rows() == rows(None)
    table.load(rows("new", start=2), "mode=merge")
    assert table.rows() == rows(None, "new")


def test_the_log_of_a_mapped_table_has_no_sensitive_bounds(table):
    table.create(rows("a"), configuration=MAPPED)
    contract = ROW.replace("string", "string  @pii(email) @access(support)")
    table.write("contracts/row.contract", contract)

    table.load(rows("ann@example.com", start=2))

    statistics = json.loads(table.latest("add")["stats"])
    assert list(statistics["minValues"].values()) == [2]


def test_names_in_data_files_match_in_any_case(table):
    [name] = table.create(rows("a", "b")).file_uris()
    parquet.write_table(parquet.read_table(name).rename_columns(["ID", "V"]), name)
    file = table.latest("add")
    size = (table.path / file["path"]).stat().st_size
    table.commit_actions({"add": file | {"size": size}})
    assert table.source_rows() == rows("a", "b")

    table.load(rows("x", start=2), "mode=merge")

    assert table.rows() == rows("a", "x")


def test_absolute_paths_are_followed_only_inside_the_table(table, tmp_path):
    table.create(rows("a", "b"))
    entry = "t/_delta_log/00000000000000000000.json"
    original, name = table.read(entry), table.latest("add")["path"]

    table.write(entry, original.replace(name, (tmp_path / name).as_uri()))
    assert "outside" in table.rejects(rows("x", start=2), "mode=merge")

    table.write(entry, original.replace(name, (table.path / name).as_uri()))
    assert table.source_rows() == rows("a", "b")
    table.load(rows("x", start=2), "mode=merge")
    assert table.rows() == rows("a", "x")


def test_time_travel(table):
    table.create(rows("a"))
    time.sleep(1.1)
    between = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    table.create(rows("b"), mode="overwrite")

    assert table.source_rows(", version=0") == rows("a")
    assert table.source_rows(", version=1") == rows("b")
    assert table.source_rows(f', timestamp="{between}"') == rows("a")
    for missing in ("version=2", 'timestamp="2001-01-01"'):
        with pytest.raises(AssertionError, match="no such version"):
            table.source_rows(f", {missing}")
    with pytest.raises(AssertionError, match="needs the latest version"):
        table.source_rows(", version=0, since=last")


@pytest.mark.parametrize("mode", ["append", "merge", "overwrite"])
def test_not_null_and_comments_are_kept(table, mode):
    v = pyarrow.field("v", pyarrow.string(), False, {"comment": "the owner's"})
    schema = table.create(rows("a"), pyarrow.schema([("id", "int64"), v])).schema()

    assert "NOT NULL" in table.rejects(rows("b", None, start=2), f"mode={mode}")
    table.load(rows("b", start=2), f"mode={mode}")
    assert DeltaTable(table.path).schema() == schema

    table.write("contracts/row.contract", ROW.replace("  v  string\n", ""))
    assert "does not write it" in table.rejects([{"id": 3}], f"mode={mode}")


@pytest.mark.parametrize(
    ("options", "created"),
    [
        ("mode=merge", {}),
        ("mode=replace, by=id", {}),
        ("mode=merge, deletion_vectors=true", {}),
        ("mode=merge, partition=v", {"partition_by": "v"}),
        ("mode=merge", {"configuration": MAPPED}),
    ],
)
def test_an_update_keeps_undeclared_columns(table, options, created):
    theirs = [
        row | {"note": f"note {row['id']}", "items": [{"n": row["id"]}]}
        for row in rows(*"aaaaaaaa")
    ]
    table.create(theirs, **created)
    inserted = {"id": 9, "v": "a", "note": None, "items": None}

    for v in ("b", "c"):
        table.load(rows(v, "a", start=8), options)
        assert table.rows() == [*theirs[:7], theirs[7] | {"v": v}, inserted]


def test_a_replace_without_a_unique_key_does_not_null_undeclared_columns(table):
    theirs = [{"id": 1, "v": "a", "note": "x"}]
    table.create(theirs)
    table.write("contracts/row.contract", ROW.replace("string", "string  @required"))

    assert "does not write `note`" in table.rejects(rows("a"), "mode=replace, by=v")
    assert "`note`" in table.run("run", "s", "--adopt", exit=1)

    assert table.rows() == theirs


def test_an_update_does_not_choose_between_the_values_of_duplicates(table):
    table.create([{"id": 1, "v": "a", "note": note} for note in "xy"])

    assert "which values of `note`" in table.rejects(rows("b"), "mode=merge")


def test_an_update_keeps_a_column_that_was_added_to_a_managed_table(table):
    table.load(rows("a"), "mode=merge")
    theirs = pyarrow.Table.from_pylist([{"id": 2, "v": "b", "note": "x"}])
    write_deltalake(table.path, theirs, mode="append", schema_mode="merge")

    # The column is still the other tool's after a load.
    for v in ("c", "d"):
        table.load(rows(v, start=2), "mode=merge")
        assert table.rows()[1] == {"id": 2, "v": v, "note": "x"}


def test_a_column_that_runi_has_added_can_be_removed_again(table):
    table.create([{"id": 1, "v": "a", "note": "x"}])
    table.write("contracts/row.contract", ROW + "  w  string\n")
    table.load([{"id": 1, "v": "b", "w": "b"}], "mode=merge")

    table.write("contracts/row.contract", ROW)
    table.load(rows("c", "d"), "mode=merge")

    assert table.rows() == [
        {"id": 1, "v": "c", "note": "x", "w": "b"},
        {"id": 2, "v": "d", "note": None, "w": None},
    ]


@pytest.mark.parametrize("workspace", ["shared", "other"])
def test_an_update_keeps_the_column_of_another_sink(table, workspace):
    table.create(rows("a"))
    table.load(rows("b"), "mode=merge")

    manifest = table.read("Runi.toml")
    table.write("Runi.toml", manifest.replace("shared", workspace))
    table.write(
        "contracts/score.contract",
        ROW.replace("Row", "Score").replace("v  string", "score  int64"),
    )
    table.write("scores.jsonl", '{"id": 1, "score": 7}\n')
    table.write(
        "features/scores.dsl",
        "Feature: Scores\n\nScenario: Scores\n"
        '  @source(type=json, path="scores.jsonl", contract=Score) as scores\n'
        '  @sink(type=delta, path="t", contract=Score, mode=merge)\n',
    )
    table.run("run", "scores")
    assert table.rows() == [{"id": 1, "v": "b", "score": 7}]

    table.write("Runi.toml", manifest)
    table.write("in.jsonl", '{"id": 1, "v": "c"}\n')
    table.run("run", "s")
    assert table.rows() == [{"id": 1, "v": "c", "score": 7}]


def test_an_update_keeps_a_column_that_another_tool_has_added_again(table):
    table.create(rows("a"))
    table.write("contracts/row.contract", ROW + "  score  int64\n")
    table.load([{"id": 1, "v": "b", "score": 7}], "mode=merge")

    table.create(rows("c"), mode="overwrite", schema_mode="overwrite")
    theirs = {"id": 2, "v": "d", "score": 99}
    table.create([theirs], mode="append", schema_mode="merge")

    table.write("contracts/row.contract", ROW)
    table.load(rows("e", start=2), "mode=merge")

    assert table.rows()[1] == theirs | {"v": "e"}


def test_a_column_and_a_nested_field_can_be_removed_from_a_managed_table(table):
    contract = ROW.replace("string", "struct<x: int64, y: int64>") + "  w  string\n"
    table.write("contracts/row.contract", contract)
    table.load([{"id": 1, "v": {"x": 1, "y": 2}, "w": "a"}], "mode=merge")

    table.write("contracts/row.contract", ROW.replace("string", "struct<x: int64>"))
    for x in (2, 3):
        table.load(rows({"x": x}), "mode=merge")

    assert [row["v"]["x"] for row in table.rows()] == [3]


def test_a_removed_column_stays_removed_after_the_table_is_emptied(table):
    table.load(rows("a"), "mode=merge")
    table.write("contracts/row.contract", ROW.replace("  v  ", "  w  "))
    DeltaTable(table.path).delete()

    for w in ("b", "c"):
        table.load([{"id": 1, "w": w}], "mode=merge")

    assert [row["w"] for row in table.rows()] == ["c"]


def test_an_update_does_not_null_undeclared_nested_fields(table):
    table.create(rows([{"x": 1, "y": 2}]))
    contract = ROW.replace("string", "list<struct<x: int64>>")
    table.write("contracts/row.contract", contract)

    assert "does not write `v.y`" in table.rejects(rows([{"x": 3}]), "mode=merge")


def test_an_update_does_not_null_a_nested_field_that_was_added_to_a_managed_table(
    table,
):
    table.write("contracts/row.contract", ROW.replace("string", "struct<x: int64>"))
    table.load(rows({"x": 1}), "mode=merge")
    theirs = pyarrow.Table.from_pylist([{"id": 2, "v": {"x": 2, "y": 7}}])
    write_deltalake(table.path, theirs, mode="append", schema_mode="merge")

    assert "does not write `v.y`" in table.rejects(
        rows({"x": 3}, start=2), "mode=merge"
    )


@pytest.mark.parametrize(
    ("ty", "ours", "theirs", "field"),
    [
        ("string", "a", {"note": "x"}, "note"),
        ("struct<x: int64>", {"x": 1}, {"v": {"x": 1, "y": 2}}, "v.y"),
        ("list<struct<x: int64>>", [{"x": 1}], {"v": [{"x": 1, "y": 2}]}, "v.y"),
    ],
)
def test_a_reload_does_not_null_undeclared_fields(table, ty, ours, theirs, field):
    table.write("contracts/row.contract", ROW.replace("string", ty))
    table.load_day(1, rows(ours))
    table.load_day(2, rows(ours, start=2))

    # The other tool fills its field in one row, and puts both days into one file.
    tagged = DeltaTable(table.path).to_pyarrow_table(engine="datafusion")
    first, second = by_id(tagged)
    table.create([first | theirs, second], mode="overwrite", schema_mode="merge")
    filled, log = table.rows()[0], table.log()

    output = table.load_day(1, rows(ours, start=3), exit=1)
    assert "E0822" in output and f"`{field}`" in output
    assert table.log() == log

    table.load_day(2, rows(ours, start=4))
    assert [row["id"] for row in table.rows()] == [1, 4]
    assert table.rows()[0] == filled


def test_a_reload_does_not_null_the_column_of_another_sink(table):
    table.load_day(1, rows("a"))
    table.write(
        "contracts/score.contract", ROW.replace("Row", "Score") + "  score  int64\n"
    )
    table.write("scores.jsonl", '{"id": 2, "v": "b", "score": 7}\n')
    table.write(
        "features/scores.dsl",
        "Feature: Scores\n\nScenario: Scores\n"
        '  @source(type=json, path="scores.jsonl", contract=Score) as scores\n'
        '  @sink(type=delta, path="t", contract=Score, mode=append)\n',
    )
    table.run("run", "scores")
    DeltaTable(table.path).update(new_values={"score": 9}, predicate="id = 1")

    output = table.load_day(1, rows("c"), exit=1)

    assert "E0822" in output and "`score`" in output
    assert [row["score"] for row in table.rows()] == [9, 7]


@pytest.mark.parametrize("required", ["  @required", ""])
def test_a_column_in_another_case_is_named(table, required):
    table.create([{"id": 1, "V": "a", "note": "x"}])
    table.write("contracts/row.contract", ROW.replace("string", f"string{required}"))

    output = table.rejects(rows("b"), "mode=merge")

    assert "rename it to `V`" in output and "--full-refresh" not in output


def test_a_nested_field_in_another_case_is_named(table):
    table.create(rows([{"X": 1}]))
    contract = ROW.replace("string", "list<struct<x: int64>>")
    table.write("contracts/row.contract", contract)

    assert "rename it to `v.X`" in table.rejects(rows([{"x": 2}], start=2))


def test_other_columns_do_not_suggest_a_full_refresh(table):
    table.create(rows(1))

    output = table.rejects(rows("a"), "mode=merge")

    assert "do not match the table" in output and "--full-refresh" not in output


def test_binary_partition_values_are_read_as_they_were_written(table):
    values = [b"\x01\xff", b"ab", "é".encode(), None]
    written = [{"id": id, "v": value} for id, value in enumerate(values, 1)]
    table.create(written, partition_by="v")
    table.write("contracts/row.contract", ROW.replace("string", "binary"))

    assert table.source_rows() == written

    # Spark stores the bytes themselves.
    add = table.latest("add")
    for value in ["cafe", "50%", "a\\xb"]:
        table.commit_actions({"add": add | {"partitionValues": {"v": value}}})
        assert value.encode() in [row["v"] for row in table.source_rows()]


def test_an_omitted_partition_column_must_be_written(table):
    table.create([{"id": 1, "v": "a", "p": "x"}], partition_by="p")

    assert "the sink must write `p`" in table.rejects(rows("b"), "mode=merge")


def test_the_first_overwrite_must_be_confirmed(table):
    table.create(rows("a"))
    table.write("in.jsonl", '{"id": 1, "v": "b"}\n')
    table.scenario('type=json, path="in.jsonl", contract=Row', 'type=delta, path="t"')

    assert "E0841" in table.run("run", exit=1)
    assert "--full-refresh" in table.run("run", "s", "--adopt", exit=1)
    assert table.rows() == rows("a")

    table.run("run", "s", "--full-refresh", "--yes")
    assert table.rows() == rows("b")
    table.load(rows("c"), "mode=overwrite")
    assert table.rows() == rows("c")


@pytest.mark.parametrize("modes", [["append"], ["merge"], ["overwrite", "merge"]])
def test_an_overwrite_after_another_mode_must_be_confirmed(table, modes):
    table.create(rows("a"))
    for id, mode in enumerate(modes, 2):
        table.load(rows("b", start=id), f"mode={mode}")

    assert "E0841" in table.rejects(rows("c"), "mode=overwrite")

    table.run("run", "s", "--full-refresh", "--yes")
    table.load(rows("d"), "mode=overwrite")
    assert table.rows() == rows("d")


def test_a_later_overwrite_does_not_drop_undeclared_columns(table):
    table.create([{"id": 1, "v": "a", "note": "x"}])
    table.load(rows("b", start=2))

    assert "drop `note`" in table.rejects(rows("c"), "mode=overwrite")


def test_a_nested_not_null_is_kept(table):
    point = pyarrow.struct([pyarrow.field("x", pyarrow.int64(), False)])
    schema = pyarrow.schema([("id", "int64"), ("v", pyarrow.list_(point))])
    table.create(rows([{"x": 1}]), schema)
    table.write(
        "contracts/row.contract", ROW.replace("string", "list<struct<x: int64>>")
    )

    assert "NOT NULL" in table.rejects(rows([{"x": None}], start=2))
    table.load(rows(None, [None, {"x": 3}], start=2))

    assert table.source_rows() == rows([{"x": 1}], None, [None, {"x": 3}])


@pytest.mark.parametrize(
    ("constraint", "invalid"),
    [
        ("id < 10", {"id": 10, "v": "a"}),
        ("length(v) = 1", {"id": 2, "v": None}),
        ('`V` in ("a", "b") and not ID <=> 3', {"id": 3, "v": "b"}),
    ],
)
def test_check_constraints_are_enforced(table, constraint, invalid):
    table.create(rows("a"))
    properties = {"delta.constraints.rule": constraint}
    table.require_features("checkConstraints", properties=properties)

    assert "violates the constraint `rule`" in table.rejects([invalid])
    table.load(rows("b", start=2))

    assert table.rows() == rows("a", "b")


@pytest.mark.parametrize(
    ("ty", "declared", "valid", "invalid"),
    [
        ("string", "varchar(3)", "äöü", "abcd"),
        ("string", "char(3)", "abc", "abc "),
        ("list<string>", "array<varchar(3)>", ["abc", None], ["a", "abcd"]),
        (
            "struct<x: string, y: list<string>>",
            "struct<x:string,y:array<varchar(1)>>",
            {"x": "abc", "y": ["a"]},
            {"x": "a", "y": ["ab"]},
        ),
    ],
)
def test_string_lengths_are_enforced(table, ty, declared, valid, invalid):
    table.create(rows(valid))
    metadata = {"__CHAR_VARCHAR_TYPE_STRING": declared}
    table.alter_columns(lambda fields, _: fields[1].update(metadata=metadata))
    table.write("contracts/row.contract", ROW.replace("string", ty))

    assert f"length limit of `v {declared}`" in table.rejects(rows(invalid, start=2))
    table.load(rows(valid, None, start=2))

    assert table.rows() == rows(valid, valid, None)


def test_a_constraint_with_another_meaning_in_spark_is_not_guessed(table):
    table.create(rows("a"))
    properties = {"delta.constraints.half": "id / 2 <= 1"}
    table.require_features("checkConstraints", properties=properties)

    assert "cannot be checked" in table.rejects(rows("c", start=3))


def test_a_generated_column_must_have_its_value(table):
    table.create(rows("A"))
    table.require_features("generatedColumns")
    expression = {"delta.generationExpression": "case when id = 1 then 'A' end"}
    table.alter_columns(lambda fields, _: fields[1].update(metadata=expression))

    assert "generated column `v`" in table.rejects(rows("B", start=2))
    table.load(rows(None, start=2))


def test_appends_appear_in_the_change_feed(table):
    table.create(rows("a"), configuration={"delta.enableChangeDataFeed": "true"})

    assert "changeDataFeed" in table.rejects(rows("b"), "mode=merge")
    table.load(rows("b", start=2))

    changes = pyarrow.table(DeltaTable(table.path).load_cdf(starting_version=1))
    changes = changes.select(["id", "v", "_change_type"]).to_pylist()
    assert changes == [{"id": 2, "v": "b", "_change_type": "insert"}]


def test_commit_timestamps_rise_whatever_the_clock_says(table):
    table.create(rows("a"))
    future = 4_000_000_000_000
    properties = {
        "delta.enableInCommitTimestamps": "true",
        "delta.inCommitTimestampEnablementVersion": "1",
        "delta.inCommitTimestampEnablementTimestamp": str(future),
    }
    features = ["domainMetadata", "inCommitTimestamp"]
    table.require_features(*features, properties=properties)
    entry = "t/_delta_log/00000000000000000001.json"
    info = json.dumps({"commitInfo": {"inCommitTimestamp": future}})
    table.write(entry, f"{info}\n{table.read(entry)}")

    table.load(rows("b", start=2))

    assert table.log()[2][0]["commitInfo"]["inCommitTimestamp"] == future + 1
    assert table.source_rows(', timestamp="2090-01-01"') == rows("a")


def test_record_lineage_adds_columns_only_if_the_sink_asks_for_them(table):
    table.create(rows("a"))
    table.write(
        "Runi.toml", '[workspace]\nname = "shared"\n\n[lineage]\nrecords = true\n'
    )

    assert "`metadata=false`" in table.rejects(rows("b"), "mode=merge")

    table.load(rows("b"), "mode=merge, metadata=false")
    assert table.rows() == rows("b")

    table.load(rows("c"), "mode=merge, metadata=true")
    assert table.rows()[0]["_runi_source_row"] == 1


# For each type: its Arrow type, a value and how another writer spells it, and a second value and
# how the protocol spells it.
PARTITION_TYPES = {
    "timestamp(UTC)": (
        pyarrow.timestamp("us", "UTC"),
        (datetime(2024, 1, 1, tzinfo=UTC), "2024-01-01 00:00:00"),
        (datetime(1969, 1, 2, 3, 4, 5, 6, UTC), "1969-01-02T03:04:05.000006Z"),
    ),
    "timestamp": (
        pyarrow.timestamp("us"),
        (datetime(2024, 1, 1), "2024-01-01 00:00:00"),
        (datetime(1969, 1, 2, 3, 4, 5, 6), "1969-01-02 03:04:05.000006"),
    ),
    "decimal(12, 8)": (
        pyarrow.decimal128(12, 8),
        (Decimal("0.00000015"), "1.5E-7"),
        (Decimal("1.5"), "1.50000000"),
    ),
}


@pytest.mark.parametrize("ty", PARTITION_TYPES)
@pytest.mark.parametrize("mode", ["append", "overwrite", "merge", "replace"])
def test_timestamp_and_decimal_partitions_are_matched_by_value(table, ty, mode):
    arrow_type, (old, old_text), (new, new_text) = PARTITION_TYPES[ty]
    schema = pyarrow.schema({"id": pyarrow.int64(), "v": arrow_type})
    contract = ROW.replace("string", f"{ty}  @required").replace("(id)", "(id, v)")
    table.write("contracts/row.contract", contract)

    table.create(rows(old, old), schema, partition_by="v")
    file = table.latest("add")
    table.commit_actions({"add": file | {"partitionValues": {"v": old_text}}})

    loaded = rows(old, new, start=2)
    texts = [{"id": 2, "v": old}, {"id": 3, "v": new}]
    for row in texts:
        row["v"] = format(row["v"], "f") if "decimal" in ty else row["v"].isoformat()
    table.load(texts, f"mode={mode}, partition=v")

    kept = {"append": rows(old, old), "merge": rows(old)}.get(mode, [])
    assert table.rows() == kept + loaded
    added = [it["add"] for it in table.log()[-1] if "add" in it]
    assert {"v": new_text} in [file["partitionValues"] for file in added]

    # DuckDB takes the values from the names of the directories.
    query = "select v from read_parquet(?, hive_partitioning = true, "
    query += "hive_types_autocast = false, union_by_name = true) where id = 3"
    files = str(table.path / "v=*/*.parquet")
    assert duckdb.execute(query, [files]).fetchall() == [(new_text,)]

    table.run("table", "compact", "t", "--yes")
    assert table.rows() == kept + loaded
    if mode != "append":
        assert table.source_rows() == kept + loaded


def test_an_unsupported_feature_is_named(table):
    table.create(rows("a"))
    table.require_features("domainMetadata", "fromTheFuture", "rowTracking")

    assert "`fromTheFuture`, `rowTracking`" in table.rejects(rows("b", start=2))


def test_an_expired_compaction_names_the_risks_of_each_remedy(table):
    table.create(rows("a"))
    table.load(rows("b", start=2))
    table.create(rows("c", start=3), mode="append").optimize.compact()
    DeltaTable(table.path).create_checkpoint()
    for entry in sorted((table.path / "_delta_log").glob("*.json"))[:-1]:
        entry.unlink()

    output = table.rejects(rows("b", start=2))

    assert "has no log that shows how" in output
    assert "may duplicate the last batch" in output
    assert "including those of other tools" in output

    assert "`runi run s --adopt`" in output
    before = table.rows()
    adopted = " ".join(table.run("run", "s", "--adopt").split())
    assert "is assumed to still have its last batch" in adopted
    table.run("run", "s")
    assert table.rows() == before

    forced = " ".join(table.run("run", "s", "--adopt", "--force").split())
    assert "is assumed" not in forced and "gets the input appended" in forced
    assert len(table.rows()) == len(before) + 1


def test_a_full_refresh_previews_the_columns_that_it_drops(table):
    table.create([{"id": 1, "v": "a", "note": "x"}])
    table.load(rows("b"), "mode=merge")

    output = table.run("run", "s", "--full-refresh", exit=None)

    assert "does not write: `note`" in " ".join(output.split())
    assert table.rows() == [{"id": 1, "v": "b", "note": "x"}]


def test_a_restore_does_not_need_the_undone_log_entries(table):
    table.create(rows("a")).create_checkpoint()
    table.create(rows("b", start=2), mode="append")
    table.create(rows("c", start=3), mode="append").create_checkpoint()
    (table.path / f"_delta_log/{1:020}.json").unlink()

    table.run("table", "restore", "t", "--to", "0", "--yes")

    assert table.rows() == rows("a")


def test_an_unreadable_table_is_not_reported_as_a_sink(table):
    table.create(rows("a"))
    table.alter_columns(lambda fields, _: fields[1].update(type="unknown"))

    output = table.run("contract", "gen", "t", "--out", "-", exit=None)

    assert "cannot read the table" in output and "cannot write" not in output


def test_an_append_only_table_is_neither_erased_nor_restored(table):
    table.create(rows("a"), configuration={"delta.appendOnly": "true"})
    table.load(rows("b", start=2))

    for command in ("privacy erase Row.id=1 --yes", "table restore t --to 0 --yes"):
        output = table.run(*command.split(), exit=None)
        assert table.process.returncode != 0 and "append-only" in output, output

    assert table.rows() == rows("a", "b")


def test_a_mapped_table_is_erased(table):
    table.create(rows("forget me", "b"), configuration=MAPPED)
    table.load(rows("c", start=3))

    table.run("privacy", "erase", "Row.id=1", "--yes")

    assert table.rows() == rows("b", "c", start=2)
    files = [parquet.read_table(it) for it in table.path.rglob("*.parquet")]
    assert not any("forget me" in str(file.to_pylist()) for file in files)


def test_init_takes_a_table_for_one_source(table):
    table.create(rows("old"), configuration=MAPPED)
    table.create(rows("new"), mode="overwrite")

    table.run("init", "new", "--from", "t")
    table.run("-C", "new", "run")

    assert by_id(parquet.read_table(table.root / "new/out/t.parquet")) == rows("new")
    assert "id" in table.stdout("contract", "gen", "t", "--out", "-")
