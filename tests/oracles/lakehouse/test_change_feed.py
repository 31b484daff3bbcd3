"""`since=last` replicates the updates and deletes that delta-rs makes in a table."""

import json
import random
import shutil

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from support.databases import contract, scenario
from support.workspace import Workspace, delta

pytestmark = pytest.mark.fast

FIELDS = "id int64 @required; part int64; v string"
SCHEMA = pyarrow.schema([("id", "int64"), ("part", "int64"), ("v", "string")])
FEED = {"delta.enableChangeDataFeed": "true"}


class Replica(Workspace):
    def __init__(
        self, runi, root, source=", deleted=gone", sink='mode=merge, delete="gone"'
    ):
        change = FIELDS + "; gone boolean" * ("gone" in source)
        contracts = contract("Change", change, "@key(id)") + contract(
            "Row", FIELDS, "@key(id)"
        )
        copy = scenario(
            "Copy",
            f'type=delta, path="t", contract=Change, since=last{source}',
            f'  @sink(type=delta, path="copy", contract=Row, {sink})\n',
        )
        files = {
            "Runi.toml": '[workspace]\nname = "replica"\n',
            "contracts/all.contract": contracts,
            "features/f.dsl": f"Feature: F\n{copy}",
        }
        super().__init__(runi, root, files)

    def put(self, ids, **options):
        write_deltalake(self.root / "t", rows(ids, "new"), **options)

    def add_sink(self, mode='mode=merge, delete="gone"'):
        sink = f'path="other", name=other, contract=Row, {mode}'
        feature = self.read("features/f.dsl").rstrip()
        self.write("features/f.dsl", f"{feature}\n  @sink(type=delta, {sink})\n")

    def table(self):
        return DeltaTable(self.root / "t")

    def rows(self, name):
        return sorted(delta(self.root / name).to_pylist(), key=lambda row: row["id"])

    def assert_catches_up(self):
        self.run("run")
        assert self.rows("copy") == self.rows("t")

    def assert_fails(self, part):
        before = self.rows("copy")
        output = " ".join(self.run("run", exit=1).replace("│", " ").split())
        assert part in output, output
        assert self.rows("copy") == before


def rows(ids, v):
    return pyarrow.Table.from_pylist(
        [{"id": id, "part": id % 3, "v": v} for id in ids], SCHEMA
    )


def change_at_random(replica, rng):
    table, ids = replica.table(), rng.sample(range(20), 4)
    listed = f"id in ({', '.join(map(str, ids))})"
    # Few values, so that rows often return to an earlier version.
    v = rng.choice("ab")

    match rng.randrange(8):
        case 0:
            present = {row["id"] for row in replica.rows("t")}
            replica.put(set(ids) - present, mode="append")
        case 1:
            table.update(new_values={"v": v}, predicate=listed)
        case 2:
            table.update(new_values={"part": rng.randrange(3)}, predicate=listed)
        case 3:
            table.delete(listed)
        case 4:
            table.delete(f"part = {rng.randrange(3)}")
        case 5:
            merge = table.merge(rows(ids, v), "s.id = t.id", "s", "t")
            merge.when_matched_update_all().when_not_matched_insert_all().execute()
        case 6:
            table.optimize.compact()
        case 7:
            replica.put(rng.sample(range(20), 10), mode="overwrite")


@pytest.mark.parametrize("partition", [None, "part"])
def test_a_replica_equals_its_source_after_random_changes(
    runi, tmp_path, seed, partition
):
    rng = random.Random(f"{seed} {partition}")
    replica = Replica(runi, tmp_path)
    replica.put(range(10), configuration=FEED, partition_by=partition)

    for _ in range(10):
        replica.assert_catches_up()
        for _ in range(rng.randint(1, 4)):
            change_at_random(replica, rng)
    replica.assert_catches_up()


def test_an_appended_duplicate_is_no_update(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    replica.put(range(3), configuration=FEED)
    replica.assert_catches_up()

    write_deltalake(tmp_path / "t", rows([1], "duplicate"), mode="append")

    replica.assert_fails("has a new row with the key of an earlier one")
    replica.table().delete("v = 'duplicate'")
    replica.assert_catches_up()


def test_a_delete_is_never_ignored(runi, tmp_path):
    replica = Replica(runi, tmp_path, "", "mode=merge")
    replica.put(range(3), configuration=FEED)
    replica.run("run")
    replica.table().update(new_values={"v": "edited"}, predicate="id = 1")
    replica.assert_catches_up()

    replica.table().delete("id = 2")

    replica.assert_fails("deleted=gone")


@pytest.mark.parametrize(
    ("properties", "sink"), [({}, "mode=merge"), (FEED, "mode=append")]
)
def test_an_update_needs_the_feed_and_a_merge(runi, tmp_path, properties, sink):
    replica = Replica(runi, tmp_path, "", sink)
    replica.put(range(3), configuration=properties)
    replica.run("run")

    replica.table().update(new_values={"v": "edited"}, predicate="id = 1")

    replica.assert_fails("--full-refresh")


def test_sinks_at_different_checkpoints_converge(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    replica.add_sink()
    replica.put(range(3), configuration=FEED)
    replica.run("run")
    replica.table().update(new_values={"v": "edited"}, predicate="id = 1")
    replica.put([50], mode="append")
    replica.run("run")
    replica.run("table", "restore", "other", "--to", "0", "--yes")

    replica.table().update(new_values={"v": "new"}, predicate="id = 1")
    replica.table().delete("id = 50")

    replica.assert_catches_up()
    assert replica.rows("other") == replica.rows("t")


@pytest.mark.parametrize("cause", ["recreated source", "new sink"])
def test_a_reread_never_skips_a_delete(runi, tmp_path, cause):
    replica = Replica(runi, tmp_path)
    replica.put(range(3), configuration=FEED)
    replica.run("run")

    if cause == "new sink":
        replica.table().delete("id = 1")
        replica.add_sink()
    else:
        shutil.rmtree(tmp_path / "t")
        replica.put([9], configuration=FEED)
    replica.assert_fails("skips its deletes")

    replica.run("run", "copy", "--full-refresh", "--yes")
    assert replica.rows("copy") == replica.rows("t")


@pytest.mark.parametrize("configuration", [FEED, None], ids=["feed", "no feed"])
@pytest.mark.parametrize("cause", ["recreated source", "new sink"])
def test_a_reread_never_ignores_a_delete(runi, tmp_path, cause, configuration):
    replica = Replica(runi, tmp_path, "", "mode=merge")
    replica.put(range(3), configuration=configuration)
    replica.run("run")

    if cause == "new sink":
        replica.table().delete("id = 1")
        replica.add_sink("mode=merge")
    else:
        shutil.rmtree(tmp_path / "t")
        replica.put([0, 2], configuration=configuration)
        replica.assert_fails("merge_schema=True")
    replica.assert_fails("skips its deletes")

    replica.run("run", "copy", "--accept-gaps")
    replica.run("run")
    assert [row["id"] for row in replica.rows("copy")] == [0, 1, 2]


def test_a_new_sink_catches_up_with_a_table_that_has_no_feed(runi, tmp_path):
    replica = Replica(runi, tmp_path, "", "mode=merge")
    replica.put(range(3))
    replica.run("run")
    replica.put([9], mode="append")

    replica.add_sink("mode=merge")

    replica.assert_catches_up()
    assert replica.rows("other") == replica.rows("t")


def test_a_new_sink_catches_up_with_a_feed_that_has_no_deletes(runi, tmp_path):
    replica = Replica(runi, tmp_path, "", "mode=merge")
    replica.put(range(3), configuration=FEED)
    replica.run("run")
    replica.table().update(new_values={"v": "edited"}, predicate="id = 1")
    replica.put([9], mode="append")

    replica.add_sink("mode=merge")

    replica.assert_catches_up()
    assert replica.rows("other") == replica.rows("t")


def test_a_cursor_cannot_read_deletes(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    replica.put(range(3), configuration=FEED)
    feature = replica.read("features/f.dsl")

    replica.write("features/f.dsl", feature.replace("since=last", "since=id"))

    assert "`deleted=` has no effect" in replica.run("check", exit=1)


def test_a_new_sink_catches_up_with_an_unchanged_source(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    replica.put(range(3), configuration=FEED)
    replica.run("run")

    replica.add_sink()

    replica.assert_catches_up()
    assert replica.rows("other") == replica.rows("t")


def test_rows_without_a_checkpoint_are_only_kept_on_request(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    replica.put(range(3), configuration=FEED)
    write_deltalake(tmp_path / "copy", rows([9], "old"))
    replica.assert_fails("skips its deletes")
    replica.assert_fails("To keep them, run `runi run copy --accept-gaps` once")

    replica.run("run", "copy", "--accept-gaps")

    assert [row["id"] for row in replica.rows("copy")] == [0, 1, 2, 9]


def test_the_advice_for_a_lost_state_keeps_the_flags_of_the_run(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    replica.put(range(3), configuration=FEED)
    replica.run("run")
    shutil.rmtree(tmp_path / "copy" / "_delta_log" / "_runi")

    for flag in ["--adopt", "--accept-gaps"]:
        output = replica.run("run", "copy", flag, exit=1)
        output = " ".join(output.replace("│", " ").split())
        assert "`runi run copy --accept-gaps --adopt`" in output, output

    replica.run("run", "copy", "--accept-gaps", "--adopt")

    assert [row["id"] for row in replica.rows("copy")] == [0, 1, 2]


def test_vacuumed_changes_fail(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    replica.put(range(3), configuration=FEED)
    replica.run("run")
    replica.table().delete("id = 1")

    for file in (tmp_path / "t/_change_data").iterdir():
        file.unlink()

    replica.assert_fails("--full-refresh")


def test_an_expired_log_names_its_retention_and_no_cursor(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    replica.put(range(3), configuration=FEED)
    replica.run("run")
    replica.table().delete("id = 1")
    replica.put([4], mode="append")
    replica.table().create_checkpoint()

    for version in (0, 1):
        (tmp_path / f"t/_delta_log/{version:020}.json").unlink()

    replica.assert_fails("future, raise the table's `delta.logRetentionDuration`")


@pytest.mark.parametrize(
    ("removed", "error"), [("new", "several rows"), ("newer", "has a new row")]
)
def test_a_key_stays_while_one_of_its_rows_does(runi, tmp_path, removed, error):
    replica = Replica(runi, tmp_path)
    replica.put(range(3), configuration=FEED)
    replica.run("run")
    write_deltalake(tmp_path / "t", rows([1], "newer"), mode="append")

    replica.table().update(
        new_values={"part": 9}, predicate=f"id = 1 and v = '{removed}'"
    )
    replica.assert_fails(error)

    replica.table().delete(f"id = 1 and v = '{removed}'")
    replica.assert_catches_up()


@pytest.mark.parametrize("retracts", [True, False])
def test_a_delete_is_never_quarantined(runi, tmp_path, retracts):
    sink = 'mode=merge, delete="gone"' + ", retract=false" * (not retracts)
    replica = Replica(runi, tmp_path, sink=sink)
    contracts = replica.read("contracts/all.contract")
    strict = lambda text: text.replace("v string", "v string @required", 1)
    replica.write("contracts/all.contract", strict(contracts))
    replica.put(range(3), configuration=FEED)
    replica.run("run")
    replica.table().update({"v": "null"}, predicate="id = 1")
    replica.run("run")

    replica.table().delete("id = 1")
    if not retracts:
        replica.assert_fails("contract of the sink")
        replica.write("contracts/all.contract", contracts)

    replica.assert_catches_up()


def test_a_deleted_row_frees_its_unique_value(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    contracts = replica.read("contracts/all.contract")
    unique = contracts.replace("v string", "v string @unique", 1)
    replica.write("contracts/all.contract", unique)
    replica.put([1], configuration=FEED)
    replica.assert_catches_up()

    replica.table().delete("id = 1")
    replica.put([2], mode="append")

    replica.assert_catches_up()


@pytest.mark.parametrize(
    ("step", "delete"),
    [
        ("", "gone and part = 0"),
        ("  @do select id, part, upper(v) as v, gone from rows\n", "gone"),
    ],
    ids=["condition", "step"],
)
def test_an_invalid_delete_bypasses_nothing(runi, tmp_path, step, delete):
    replica = Replica(runi, tmp_path, sink=f'mode=merge, delete="{delete}"')
    feature = replica.read("features/f.dsl")
    replica.write("features/f.dsl", feature.replace("  @sink", f"{step}  @sink"))
    contracts = replica.read("contracts/all.contract")
    strict = contracts.replace("v string", "v string @required", 1)
    replica.write("contracts/all.contract", strict)
    replica.put(range(3), configuration=FEED)
    replica.run("run")
    replica.table().update({"v": "null"}, predicate="id = 1")
    replica.run("run")

    replica.table().delete("id = 1")

    replica.assert_fails("contract of the sink")


def test_a_delete_closes_the_current_version(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    times = "; valid_from timestamp(UTC) @required; valid_to timestamp(UTC)"
    version = contract("Version", FIELDS + times, "@key(id, valid_from)")
    replica.write("contracts/version.contract", version)
    replica.put(range(2), configuration=FEED)

    def define(start):
        body = (
            f"  @do select *, {start} as valid_from from rows\n"
            '  @sink(type=delta, path="copy", contract=Version, mode=history, delete="gone")\n'
        )
        source = 'type=delta, path="t", contract=Change, since=last, deleted=gone'
        replica.write("features/f.dsl", "Feature: F\n" + scenario("Copy", source, body))

    define("case when part > 0 then now() else now() - interval '1 day' end")
    assert "E0112" in replica.run("check", exit=1)

    define("timestamptz '2020-01-01 00:00:00+00'")
    assert "E0112" in replica.run("check", exit=1)

    define("now()")
    replica.run("run")
    replica.table().delete("id = 1")
    replica.run("run")

    kept, closed = replica.rows("copy")
    assert kept["valid_to"] is None
    assert closed["valid_to"] > closed["valid_from"]


def test_a_delete_ends_the_same_versions_as_an_update(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    times = "; valid_from date @required; valid_to date"
    version = contract("Version", FIELDS + times, "@key(id, valid_from)")
    replica.write("contracts/version.contract", version)
    body = (
        "  @do select *, current_date as valid_from from rows\n"
        '  @sink(type=delta, path="copy", contract=Version, mode=history, delete="gone")\n'
    )
    source = 'type=delta, path="t", contract=Change, since=last, deleted=gone'
    replica.write("features/f.dsl", "Feature: F\n" + scenario("Copy", source, body))
    replica.put(range(4), configuration=FEED)
    replica.run("run")

    replica.table().update(new_values={"v": "edited"}, predicate="id = 0")
    replica.table().delete("id = 1")
    replica.run("run")

    def periods(id, v):
        versions = [it for it in replica.rows("copy") if (it["id"], it["v"]) == (id, v)]
        return [(it["valid_from"], it["valid_to"]) for it in versions]

    # Both are empty, unless midnight has passed between the runs.
    assert periods(1, "new") == periods(0, "new")
    assert all(start < end for start, end in periods(1, "new"))
    assert [end for _, end in periods(0, "edited")] == [None]


def test_the_order_of_a_feed_is_not_inferred(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    replica.put(range(3), configuration=FEED)
    contracts = replica.read("contracts/all.contract")
    ordered = "@key(id, duplicates=keep_last, order=part)"

    replica.write("contracts/all.contract", contracts.replace("@key(id)", ordered, 1))
    assert "E0436" in replica.run("check", exit=1)

    replica.write("contracts/all.contract", contracts.replace("@key(id)", ordered))
    replica.run("check")


def ordered_replica(runi, root, ordered, deletes=False, options=""):
    """A replica of the rows 0 to 2, whose `ordered` contracts have `order=part`."""
    source = ", deleted=gone" * deletes
    sink = "mode=merge" + ', delete="gone"' * deletes + options
    replica = Replica(runi, root, source, sink)

    key = lambda name: (
        "@key(id, duplicates=keep_last, order=part)" if name in ordered else "@key(id)"
    )
    change = contract("Change", FIELDS + "; gone boolean" * deletes, key("Change"))
    replica.write(
        "contracts/all.contract", change + contract("Row", FIELDS, key("Row"))
    )

    replica.put(range(3), configuration=FEED)
    replica.assert_catches_up()
    return replica


@pytest.mark.parametrize("cause", ["update", "restore"])
@pytest.mark.parametrize(
    ("ordered", "deletes", "options"),
    [
        (["Change"], False, ""),
        (["Change"], False, ", allow_late=true"),
        (["Row"], True, ""),
        (["Row"], True, ", allow_late=true"),
        (["Row"], False, ", allow_late=true"),
        (["Change", "Row"], True, ""),
    ],
    ids=["inferred", "inferred-late", "sink", "sink-late", "no-deletes", "both"],
)
def test_a_lower_ordering_value_is_never_ignored(
    runi, tmp_path, ordered, deletes, options, cause
):
    replica = ordered_replica(runi, tmp_path, ordered, deletes, options)

    # Equal values are applied, and only the net change of a row counts.
    replica.table().update(new_values={"v": "edited"}, predicate="id = 2")
    replica.table().update(new_values={"part": 20}, predicate="id = 1")
    replica.table().update(new_values={"part": 10}, predicate="id = 1")
    replica.assert_catches_up()

    if cause == "update":
        replica.table().update(new_values={"part": 9}, predicate="id = 1")
    else:
        replica.table().restore(0)
    replica.assert_catches_up()


def test_a_sink_that_is_ahead_ignores_no_lower_ordering_value(runi, tmp_path):
    replica = ordered_replica(runi, tmp_path, ["Row"], deletes=True)
    replica.add_sink()
    replica.run("run")
    replica.table().update(new_values={"part": 20}, predicate="id = 1")
    replica.run("run")
    replica.run("table", "restore", "other", "--to", "0", "--yes")

    replica.table().update(new_values={"part": 10}, predicate="id = 1")

    replica.assert_catches_up()
    assert replica.rows("other") == replica.rows("t")


def add_step(replica, step):
    """Adds a step before the sink, and reloads the replica."""
    feature = replica.read("features/f.dsl")
    replica.write("features/f.dsl", feature.replace("  @sink", f"  {step}\n  @sink"))
    replica.run("run", "copy", "--full-refresh", "--yes")


def append(replica, id, part, v="again"):
    row = pyarrow.Table.from_pylist([{"id": id, "part": part, "v": v}], SCHEMA)
    write_deltalake(replica.root / "t", row, mode="append")


def test_a_lower_computed_ordering_value_is_applied(runi, tmp_path):
    replica = ordered_replica(runi, tmp_path, ["Row"], deletes=True)
    add_step(replica, "@do select id, -part as part, v, gone from rows")

    replica.table().update(new_values={"part": 7}, predicate="id = 1")
    replica.run("run")

    assert [row["part"] for row in replica.rows("copy")] == [0, -7, -2]


@pytest.mark.parametrize("options", ["", ", allow_late=true"], ids=["strict", "late"])
@pytest.mark.parametrize("ordered", [["Row"], ["Change", "Row"]], ids=["sink", "both"])
def test_a_reinserted_row_is_never_ignored(runi, tmp_path, ordered, options):
    replica = ordered_replica(runi, tmp_path, ordered, True, options)
    replica.table().delete("id > 0")
    replica.assert_catches_up()

    append(replica, id=1, part=1)
    append(replica, id=2, part=0)

    replica.assert_catches_up()


def test_a_reinserted_row_is_applied_after_its_tombstone_has_expired(runi, tmp_path):
    replica = ordered_replica(runi, tmp_path, ["Change", "Row"], deletes=True)
    # A table retains 100,000 deletes. Those with the lowest `part` expire first.
    replica.put(range(3, 100_010), mode="append")
    replica.run("run")
    replica.table().delete("id >= 3")
    replica.assert_catches_up()

    append(replica, id=3, part=-1)

    replica.assert_catches_up()


def test_a_lower_ordering_value_undoes_a_retraction(runi, tmp_path):
    replica = ordered_replica(runi, tmp_path, ["Change", "Row"], deletes=True)
    add_step(replica, "@do select * from rows where part < 5")
    replica.table().update(new_values={"part": 9}, predicate="id = 1")
    replica.run("run")
    assert [row["id"] for row in replica.rows("copy")] == [0, 2]

    replica.table().update(new_values={"part": 1}, predicate="id = 1")

    replica.assert_catches_up()


def test_an_appended_version_competes_with_the_rows_of_the_source(runi, tmp_path):
    replica = ordered_replica(runi, tmp_path, ["Change", "Row"], deletes=True)
    values = lambda: [row["v"] for row in replica.rows("copy")]

    append(replica, id=1, part=5, v="newer")
    assert "quarantined" not in replica.run("run")
    assert values() == ["new", "newer", "new"]

    append(replica, id=1, part=3, v="late")
    replica.run("run")
    assert values() == ["new", "newer", "new"]

    # One run has both a late version and a correction.
    append(replica, id=1, part=4, v="late")
    replica.table().update(new_values={"part": 0, "v": "lowered"}, predicate="id = 2")
    replica.run("run")
    assert values() == ["new", "newer", "lowered"]


@pytest.mark.parametrize(
    ("step", "change", "error"),
    [
        (None, {"part": 0}, "`part` has decreased"),
        (None, {"v": "other"}, "`v` has changed"),
        (None, None, "a deleted row"),
        ("abs(part - 9) as part", {"part": 9}, "`part` has changed"),
    ],
    ids=["lowered", "moved", "deleted", "computed"],
)
def test_a_change_that_may_reveal_another_winner_fails(
    runi, tmp_path, step, change, error
):
    replica = Replica(runi, tmp_path)
    by_value = "@key(v, duplicates=keep_last, order=part)"
    replica.write(
        "contracts/all.contract",
        contract("Change", FIELDS + " @required; gone boolean", "@key(id)")
        + contract("Row", FIELDS, by_value),
    )
    replica.put(range(3), configuration=FEED)
    replica.run("run")
    if step:
        add_step(replica, f"@do select id, {step}, v, gone from rows")
    else:
        replica.table().update(new_values={"part": 5}, predicate="id = 1")
        replica.run("run")
    [winner] = replica.rows("copy")
    assert winner["id"] == (0 if step else 1)

    if change:
        replica.table().update(new_values=change, predicate=f"id = {winner['id']}")
    else:
        replica.table().delete(f"id = {winner['id']}")
    replica.assert_fails(error)
    replica.assert_fails("--full-refresh")

    replica.run("run", "copy", "--full-refresh", "--yes")
    [successor] = [row for row in replica.rows("copy") if row["v"] == "new"]
    assert successor["id"] == (1 if step else 2)


@pytest.mark.parametrize(
    ("step", "rule"),
    [
        ("@do keep where v = 'new'", ""),
        ("@do select * from rows where v = 'new'", ""),
        ("@do select rows.* from rows join (select 'new' as w) k on v = k.w", ""),
        (
            "@do select rows.* from rows left join (select 'new' as w) k on v = k.w"
            " where k.w is not null",
            "",
        ),
        (None, " @required"),
    ],
    ids=["keep", "where", "join", "left-join", "rule"],
)
def test_an_update_that_may_drop_the_winner_fails(runi, tmp_path, step, rule):
    replica = Replica(runi, tmp_path)
    by_team = "@key(team, duplicates=keep_last, order=part)"
    fields = "team int64 @required; " + FIELDS
    replica.write(
        "contracts/all.contract",
        contract("Change", fields + "; gone boolean", "@key(id)")
        + contract("Row", fields + rule, by_team),
    )
    team = rows(range(3), "new").append_column("team", pyarrow.array([7] * 3))
    write_deltalake(replica.root / "t", team, configuration=FEED)
    if step:
        add_step(replica, step)
    else:
        replica.run("run")
    winners = lambda: [row["id"] for row in replica.rows("copy")]

    # No condition reads `part`.
    replica.table().update(new_values={"part": 5}, predicate="id = 1")
    replica.run("run")
    assert winners() == [1]

    replica.table().update({"v": "null"}, predicate="id = 1")
    replica.assert_fails("`v` has changed")

    replica.run("run", "copy", "--full-refresh", "--yes")
    assert winners() == [2]


@pytest.mark.parametrize("order", ["", ", order=part"], ids=["commit", "column"])
def test_one_run_applies_the_last_of_several_appended_versions(runi, tmp_path, order):
    replica = ordered_replica(runi, tmp_path, ["Row"])
    contracts = replica.read("contracts/all.contract")
    key = f"@key(id, duplicates=keep_last{order})"
    replica.write("contracts/all.contract", contracts.replace("@key(id)", key))
    replica.run("run", "copy", "--full-refresh", "--yes")

    for part in [2, 3, 4, 5, 6, 9, 7, 8]:
        append(replica, id=1, part=part)
    replica.run("run")

    assert [row["part"] for row in replica.rows("copy")] == [0, 9 if order else 8, 2]


def add_writer(replica):
    """Lets a second scenario replace the row 1."""
    sink = '  @sink(type=delta, path="copy", contract=Row, mode=merge)\n'
    other = scenario("Other", 'type=csv, path="in.csv", contract=Row, since=last', sink)
    replica.write("in.csv", "id,part,v\n1,9,other\n")
    replica.write("features/f.dsl", replica.read("features/f.dsl") + other)
    replica.run("run", "other")


@pytest.mark.parametrize("options", ["", ", allow_late=true"], ids=["strict", "late"])
@pytest.mark.parametrize("ordered", [["Row"], ["Change", "Row"]], ids=["sink", "both"])
def test_a_shared_table_ignores_no_reinserted_row(runi, tmp_path, ordered, options):
    replica = ordered_replica(runi, tmp_path, ordered, True, options)
    replica.table().delete("id = 2")
    replica.assert_catches_up()
    add_writer(replica)

    append(replica, id=2, part=0)
    replica.assert_fails("E0853")

    replica.table().update(new_values={"part": 3}, predicate="id = 2")
    replica.run("run", "copy")
    assert [row["v"] for row in replica.rows("copy")] == ["new", "other", "again"]


def test_a_feed_does_not_override_the_newer_rows_of_another_scenario(runi, tmp_path):
    replica = ordered_replica(runi, tmp_path, ["Row"], deletes=True)
    add_writer(replica)

    replica.table().update(new_values={"part": 5}, predicate="id = 1")
    replica.run("run", "copy")
    assert [row["v"] for row in replica.rows("copy")] == ["new", "other", "new"]

    replica.table().delete("id = 2")
    replica.assert_fails("a deleted row")


def test_the_advice_for_a_shared_table_protects_the_other_writers(runi, tmp_path):
    replica = ordered_replica(runi, tmp_path, ["Row"], deletes=True)
    add_writer(replica)

    replica.table().delete("id = 2")

    replica.assert_fails("`--full-refresh` also deletes the rows of the others")


@pytest.mark.parametrize("origin", ["table", "file"])
def test_a_replica_keeps_the_newer_rows_of_another_origin(runi, tmp_path, origin):
    replica = ordered_replica(runi, tmp_path, ["Change", "Row"])
    feature = replica.read("features/f.dsl")
    if origin == "file":
        replica.write("in.csv", "id,part,v\n1,1,new\n")
        from_file = feature.replace('type=delta, path="t"', 'type=csv, path="in.csv"')
        replica.write("features/f.dsl", from_file)
        replica.run("run", "copy", "--full-refresh", "--yes")

    older = pyarrow.Table.from_pylist([{"id": 1, "part": 0, "v": "old"}], SCHEMA)
    write_deltalake(tmp_path / "archive", older, configuration=FEED)
    replica.write("features/f.dsl", feature.replace('path="t"', 'path="archive"'))
    replica.assert_fails("E0841")
    replica.assert_fails("even newer ones")

    replica.run("run", "copy", "--accept-gaps")
    assert [row["v"] for row in replica.rows("copy") if row["id"] == 1] == ["old"]


def test_a_replica_rereads_the_table_that_it_has_followed(runi, tmp_path):
    replica = ordered_replica(runi, tmp_path, ["Change", "Row"])
    replica.table().update(new_values={"part": 0}, predicate="id = 2")

    sink = '@sink(type=delta, path="second", name=second, contract=Row, mode=merge)'
    feature = replica.read("features/f.dsl").rstrip()
    replica.write("features/f.dsl", f"{feature}\n  {sink}\n")

    replica.assert_catches_up()
    assert replica.rows("second") == replica.rows("t")


@pytest.mark.parametrize(
    ("ids", "fails"), [(["1", "01"], True), ([1.0, 1.0], False)], ids=["text", "float"]
)
def test_a_conversion_never_hides_the_versions_of_a_key(runi, tmp_path, ids, fails):
    replica = Replica(runi, tmp_path, "", "mode=merge")
    key = "@key(id, duplicates=keep_last, order=part)"
    change = contract("Change", FIELDS, key, "@drift(retyped=warn)")
    replica.write("contracts/all.contract", change + contract("Row", FIELDS, key))

    def put(id, part):
        row = pyarrow.table({"id": [id], "part": [part], "v": ["new"]})
        write_deltalake(tmp_path / "t", row, mode="append", configuration=FEED)

    put(ids[0], part=5)
    replica.run("run")
    put(ids[1], part=2)

    if fails:
        replica.assert_fails("has the key column `id` as string")
    else:
        replica.run("run")
    assert [row["part"] for row in replica.rows("copy")] == [5]


@pytest.mark.parametrize("key", ["@key(id)", "@key(id, on_fail=quarantine)"])
def test_a_replica_keeps_no_row_that_has_become_a_duplicate(runi, tmp_path, key):
    replica = ordered_replica(runi, tmp_path, ["Row"])
    contracts = replica.read("contracts/all.contract")
    replica.write("contracts/all.contract", contracts.replace("@key(id)", key))
    append(replica, id=3, part=0)
    replica.assert_catches_up()

    append(replica, id=1, part=5)
    replica.assert_fails("has a new row with the key of an earlier one")

    replica.table().delete("id = 1 and part = 1")
    replica.assert_catches_up()


def rename_workspace(replica):
    replica.write("Runi.toml", '[workspace]\nname = "renamed"\n')


@pytest.mark.parametrize("deletes", [False, True])
def test_a_renamed_workspace_misses_no_lower_ordering_value(runi, tmp_path, deletes):
    replica = ordered_replica(runi, tmp_path, ["Row"], deletes)
    replica.table().update(new_values={"part": 0}, predicate="id = 2")
    rename_workspace(replica)
    replica.assert_fails("`runi run copy --adopt`")

    replica.run("run", "copy", "--adopt")
    assert replica.rows("copy") == replica.rows("t")

    replica.table().update(new_values={"part": 0}, predicate="id = 1")
    replica.assert_catches_up()


def test_a_reread_hides_no_change_that_may_reveal_another_winner(runi, tmp_path):
    replica = ordered_replica(runi, tmp_path, ["Row"])
    feature = replica.read("features/f.dsl").rstrip()
    add_writer(replica)
    replica.table().update(new_values={"part": 0}, predicate="id = 2")
    replica.assert_fails("`part` has decreased")

    sink = '@sink(type=delta, path="second", name=second, contract=Row, mode=merge)'
    shared = replica.read("features/f.dsl")
    replica.write("features/f.dsl", shared.replace(feature, f"{feature}\n  {sink}"))

    replica.assert_fails("skips its deletes")


def test_a_renamed_scenario_stays_a_replica(runi, tmp_path):
    replica = ordered_replica(runi, tmp_path, ["Row"], deletes=True)
    feature = replica.read("features/f.dsl")
    replica.write("features/f.dsl", feature.replace("Scenario: Copy", "Scenario: Twin"))

    replica.table().delete("id = 2")

    replica.assert_catches_up()


def test_a_removed_writer_is_retired_until_it_returns(runi, tmp_path):
    replica = ordered_replica(runi, tmp_path, ["Row"], deletes=True)
    alone = replica.read("features/f.dsl")
    add_writer(replica)
    shared = replica.read("features/f.dsl")
    replica.table().delete("id = 2")
    assert "E0803" in replica.run("run", "copy", "--adopt", exit=1)

    replica.write("features/f.dsl", alone)
    replica.assert_fails("also has rows of")
    replica.run("run", "copy", "--adopt")
    assert [row["v"] for row in replica.rows("copy")] == ["new", "other"]

    replica.table().delete("id = 1")
    replica.assert_catches_up()

    replica.write("features/f.dsl", shared)
    replica.write("in.csv", "id,part,v\n1,9,other\n7,7,other\n")
    replica.run("run", "other")
    replica.table().delete("id = 0")
    replica.assert_fails("a deleted row")


def test_a_full_refresh_reloads_all_feeds_of_a_table(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    second = scenario(
        "Second",
        'type=delta, path="u", contract=Change, since=last, deleted=gone',
        '  @sink(type=delta, path="copy", contract=Row, mode=merge, delete="gone")\n',
    )
    replica.write("features/f.dsl", replica.read("features/f.dsl") + second)
    replica.put([0], configuration=FEED)
    write_deltalake(tmp_path / "u", rows([9], "new"), configuration=FEED)
    replica.run("run", "copy")
    replica.run("run", "second", "--accept-gaps")

    replica.run("run", "--full-refresh", "--yes")

    assert [row["id"] for row in replica.rows("copy")] == [0, 9]


def test_a_checkpoint_passes_versions_without_rows(runi, tmp_path):
    replica = Replica(runi, tmp_path, "", "mode=merge")
    replica.put([0], configuration=FEED)
    replica.put([1], mode="append")
    replica.run("run")
    replica.table().optimize.compact()
    replica.table().alter.set_table_description("compacted")
    replica.run("run")

    # The first idle run may still record that it had no input.
    replica.run("run")
    version = DeltaTable(tmp_path / "copy").version()
    replica.run("run")
    assert DeltaTable(tmp_path / "copy").version() == version

    replica.table().create_checkpoint()
    for expired in range(3):
        (tmp_path / "t/_delta_log" / f"{expired:020}.json").unlink()
    replica.put([2], mode="append")

    replica.assert_catches_up()


def test_the_ordered_versions_of_a_key_can_be_deleted(runi, tmp_path):
    replica = ordered_replica(runi, tmp_path, ["Change", "Row"], deletes=True)
    for part in [7, 5, 6]:
        append(replica, id=1, part=part)
    replica.run("run")
    parts = lambda: [row["part"] for row in replica.rows("copy")]

    replica.table().delete("id = 1 and part = 1")
    replica.run("run")
    assert parts() == [0, 7, 2]

    replica.table().delete("part = 7")
    replica.run("run")
    assert parts() == [0, 6, 2]

    replica.table().delete("id = 1")
    replica.assert_catches_up()


@pytest.mark.parametrize("ordered", [[], ["Row"]], ids=["plain", "ordered"])
def test_a_null_key_can_be_repaired_or_deleted(runi, tmp_path, ordered):
    replica = ordered_replica(runi, tmp_path, ordered, deletes=True)
    for part in [5, 6, 7]:
        append(replica, id=None, part=part)
    replica.run("run")

    replica.table().update(new_values={"id": 5}, predicate="part = 5")
    assert "quarantined" not in replica.run("run")
    assert [row["id"] for row in replica.rows("copy")] == [0, 1, 2, 5]

    replica.table().delete("id is null")
    replica.assert_catches_up()


@pytest.mark.parametrize(("strict", "kept"), [("Change", ["new"]), ("Row", [])])
def test_only_the_source_contract_keeps_the_last_valid_version(
    runi, tmp_path, strict, kept
):
    replica = Replica(runi, tmp_path)
    fields = lambda name: FIELDS + " @required" * (name == strict)
    change = contract("Change", fields("Change") + "; gone boolean", "@key(id)")
    row = contract("Row", fields("Row"), "@key(id)")
    replica.write("contracts/all.contract", change + row)
    replica.put(range(3), configuration=FEED)
    replica.run("run")

    replica.table().update({"v": "null"}, predicate="id = 1")
    assert "1 quarantined" in replica.run("run")
    assert [row["v"] for row in replica.rows("copy") if row["id"] == 1] == kept

    replica.table().update(new_values={"v": "corrected"}, predicate="id = 1")
    replica.assert_catches_up()


def test_deletes_from_replaced_columns_fail(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    replica.put(range(3), configuration=FEED)
    replica.run("run")

    # As in Spark's `REPLACE TABLE`, each column gets a new physical name.
    log = tmp_path / "t/_delta_log"
    entry = (log / f"{0:020}.json").read_text()
    actions = [json.loads(line) for line in entry.splitlines()]
    [metadata] = [action["metaData"] for action in actions if "metaData" in action]
    schema = json.loads(metadata["schemaString"])
    for id, field in enumerate(schema["fields"], start=1):
        field["metadata"] = {
            "delta.columnMapping.id": id,
            "delta.columnMapping.physicalName": f"col-{id}",
        }
    metadata["schemaString"] = json.dumps(schema)
    metadata["configuration"]["delta.columnMapping.mode"] = "name"
    metadata["configuration"]["delta.columnMapping.maxColumnId"] = "3"

    protocol = {"minReaderVersion": 2, "minWriterVersion": 5}
    replace = [{"protocol": protocol}, {"metaData": metadata}]
    for file in (action["add"] for action in actions if "add" in action):
        removed = {"path": file["path"], "size": file["size"], "dataChange": True}
        replace.append({"remove": removed})
    (log / f"{1:020}.json").write_text("\n".join(map(json.dumps, replace)))

    replica.assert_fails("another column mapping")


def test_a_column_that_is_dropped_and_added_again_fails(runi, tmp_path):
    replica = Replica(runi, tmp_path, "", "mode=merge")
    replica.put(range(3))
    replica.run("run")

    log = tmp_path / "t/_delta_log"
    entry = (log / f"{0:020}.json").read_text()
    actions = [json.loads(line) for line in entry.splitlines()]
    [metadata] = [action["metaData"] for action in actions if "metaData" in action]
    schema = json.loads(metadata["schemaString"])

    def map_columns(version, columns):
        for field, (id, name) in zip(schema["fields"], columns.items(), strict=True):
            field["metadata"] = {
                "delta.columnMapping.id": id,
                "delta.columnMapping.physicalName": name,
            }
        metadata["schemaString"] = json.dumps(schema)
        metadata["configuration"] = {
            "delta.columnMapping.mode": "name",
            "delta.columnMapping.maxColumnId": str(max(columns)),
        }
        protocol = {"minReaderVersion": 2, "minWriterVersion": 5}
        commit = [{"protocol": protocol}, {"metaData": metadata}]
        (log / f"{version:020}.json").write_text("\n".join(map(json.dumps, commit)))

    # Enabling column mapping changes no value.
    map_columns(1, {1: "id", 2: "part", 3: "v"})
    replica.run("run")

    map_columns(2, {1: "id", 2: "part", 4: "col-4"})
    replica.assert_fails("has replaced a column")

    replica.run("run", "copy", "--full-refresh", "--yes")
    assert [row["v"] for row in replica.rows("copy")] == [None] * 3


def test_a_sink_that_is_ahead_gets_no_labeled_values(runi, tmp_path):
    replica = Replica(runi, tmp_path)
    replica.add_sink()
    copy = replica.read("features/f.dsl")
    labeled = f"{FIELDS} @pii(email) @access(hr)"

    def load(id, fields, step):
        contracts = contract("Input", labeled, "@key(id)")
        contracts += contract("Stored", fields, "@key(id)")
        replica.write("contracts/load.contract", contracts)
        lines = f"id,part,v\n0,0,ann@example.com\n{id},0,bob@example.com\n"
        replica.write("in.csv", lines)

        sink = '  @sink(type=delta, path="t", contract=Stored)\n'
        source = 'type=csv, path="in.csv", contract=Input'
        feature = "Feature: F\n" + scenario("Load", source, step + sink)
        replica.write("features/f.dsl", feature)
        replica.run("run")
        replica.write("features/f.dsl", copy)

    redact = "  @do select id, part, 'none' as v from rows\n"
    load(1, FIELDS, redact)
    replica.table().alter.set_table_properties(FEED)
    replica.run("run")
    load(2, FIELDS, redact)
    replica.run("run")
    replica.run("table", "restore", "other", "--to", "0", "--yes")

    load(3, labeled, "")
    load(4, FIELDS, redact)

    replica.assert_fails("privacy labels")


@pytest.mark.parametrize("reader", ["since=last, deleted=gone", "version=0"])
def test_earlier_rows_keep_their_labels(workspace, reader):
    plain = "id int64 @required; v string"
    labeled = f"{plain} @pii(email) @access(hr)"

    def define(fields, step, *readers):
        change = fields + "; gone boolean" * ("gone" in reader)
        contracts = [contract("Input", labeled, "@key(id)")]
        for name, own in [("Stored", fields), ("Change", change)]:
            contracts.append(contract(name, own, "@key(id)"))
        workspace.write(
            "contracts/all.contract",
            "".join(contracts) + contract("Id", "id int64 @required", "@key(id)"),
        )

        sink = '  @sink(type=delta, path="t", contract=Stored)\n'
        load = scenario("Load", 'type=csv, path="in.csv", contract=Input', step + sink)
        workspace.write("features/f.dsl", "Feature: F\n" + load + "".join(readers))

    delete = ', delete="gone"' * ("gone" in reader)
    sink = f'  @sink(type=delta, path="copy", contract=Id, mode=merge{delete})\n'
    copy = scenario("Copy", f'type=delta, path="t", contract=Change, {reader}', sink)

    workspace.write("in.csv", "id,v\n1,ann@example.com\n")
    define(labeled, "")
    workspace.run("run")
    DeltaTable(workspace.root / "t").alter.set_table_properties(FEED)
    if "gone" in reader:
        define(labeled, "", copy)
        workspace.run("run", "copy")

    workspace.write("in.csv", "id,v\n2,bob@example.com\n")
    define(plain, "  @do select id, 'none' as v from rows\n", copy)
    workspace.run("run", "load")

    output = " ".join(workspace.run("run", "copy", exit=1).split())
    assert "privacy labels" in output or "sensitive columns" in output, output
