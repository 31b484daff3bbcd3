"""A table in MinIO is restored, swapped or emptied between two loads."""

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from support.loads import LOADS, TABLE, Loader
from support.workspace import delta

DELTA_LOADS = ["append", "merge", "intervals"]


@pytest.fixture
def loader(runi, s3, tmp_path, kind):
    return Loader(runi, s3, tmp_path, kind)


def rows(*ids):
    return pyarrow.table({"id": ids, "day": ids, "v": ["foreign"] * len(ids)})


def assert_loads_or_refuses(loader, last_day, ids):
    """A run either gives these rows, or fails without a change and names a repair that works."""
    before = loader.snapshot()
    command = loader.command(1, last_day)
    output = loader.run(*command, exit=None)
    if loader.process.returncode == 0:
        assert loader.ids() == ids
        return

    assert "E0841" in output and "--full-refresh" in output, output
    assert loader.snapshot() == before
    loader.run(*command, "--full-refresh", "--yes")
    assert loader.ids() == list(range(1, last_day + 1))


@pytest.mark.parametrize("kind", LOADS)
def test_a_restored_backup_gets_the_later_loads_again(loader):
    loader.load(1)
    backup = loader.snapshot()
    loader.load(2, 3)

    loader.restore(backup)
    loader.run(*loader.command(1, 3))

    assert loader.ids() == [1, 2, 3]


@pytest.mark.parametrize("kind", DELTA_LOADS)
def test_a_restored_version_gets_the_later_loads_again(loader, s3):
    loader.load(1, 2, 3)

    DeltaTable(TABLE, storage_options=s3.reader).restore(0)
    loader.run(*loader.command(1, 3))

    assert loader.ids() == [1, 2, 3]


@pytest.mark.parametrize("kind", LOADS)
def test_a_dropped_table_is_loaded_from_the_start(loader):
    loader.load(1, 2)

    loader.restore({})
    loader.run(*loader.command(1, 2))

    assert loader.ids() == [1, 2]


@pytest.mark.parametrize("kind", ["partitions"])
@pytest.mark.parametrize("prefix", ["t/day=", "t/day=1/"], ids=["all", "one"])
def test_deleted_partitions_are_loaded_again(loader, s3, prefix):
    loader.load(1, 2)

    for key in s3.keys(prefix):
        s3.delete(key)
    loader.run(*loader.command(1, 2))

    assert loader.ids() == [1, 2]


@pytest.mark.parametrize("kind", LOADS)
def test_a_table_without_its_state(loader, s3):
    loader.load(1, 2)
    loader.deliver(3)

    for key in set(s3.all_keys("t/")) - set(s3.keys("t/")):
        s3.delete(key)

    assert_loads_or_refuses(loader, 3, [1, 2, 3])


@pytest.mark.parametrize("kind", DELTA_LOADS)
@pytest.mark.parametrize("swap", ["recreated", "overwritten"])
def test_a_table_swapped_for_an_older_copy(loader, s3, swap):
    """Another tool has copied the rows after the first load, but not the state."""
    loader.load(1)
    copy = delta(TABLE, s3.reader)
    loader.load(2)
    loader.deliver(3)

    if swap == "recreated":
        loader.restore({})
    write_deltalake(
        TABLE,
        copy,
        mode="overwrite",
        schema_mode="overwrite",
        storage_options=s3.reader,
    )

    assert_loads_or_refuses(loader, 3, [1, 2, 3])


@pytest.mark.parametrize("kind", ["append"])
def test_a_recreated_source_is_not_read_from_the_old_position(loader, s3):
    source = "s3://bucket/source"
    loader.write(
        "features/load.dsl",
        f"""Feature: Load

Scenario: Load
  @source(type=delta, path="{source}", contract=Row, since=last)
  @sink(type=delta, path="{TABLE}", contract=Row, mode=append)
""",
    )

    def create_source(*ids):
        for key in s3.all_keys("source/"):
            s3.delete(key)
        for id in ids:
            write_deltalake(source, rows(id), mode="append", storage_options=s3.reader)

    create_source(1, 2)
    loader.run("run")
    create_source(11, 12, 13)

    assert "E0846" in loader.run("run", exit=1)
    assert loader.ids() == [1, 2]

    loader.run("run", "load", "--full-refresh", "--yes")
    assert loader.ids() == [11, 12, 13]
