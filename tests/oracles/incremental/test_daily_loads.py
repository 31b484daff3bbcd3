"""A month of daily incremental loads, with every write mode and destination.

Rows are updated, deleted and late. Files are corrected, and runs are repeated and
killed. In the end, each table must equal one DuckDB query over all inputs.
"""

import functools
import itertools
import json
import random
import shutil
import signal
from collections import Counter, namedtuple
from datetime import UTC, datetime, timedelta

import duckdb
import pyarrow
import pytest

from support.proxies import Cut, Proxied
from support.workspace import (
    delta,
    sql,
)

FIRST, DAYS = datetime(2026, 1, 1, tzinfo=UTC), 31
# The file of the second day in each pair is corrected on the first one.
CORRECTIONS = {5: 4, 13: 12, 21: 20, 29: 28}
# On these days, the command runs twice.
REPEATED = {2, 16, 24}
# On these days, the run is killed. Nobody tries it again: the run of the next day has to make up for it.
KILLED = [0, 3, 6, 10, 15, 18, 23, 26]

LOCATIONS = {
    "disk": 'type=delta, path="out/{mode}"',
    "vectors": 'type=delta, path="out/vectors-{mode}"',
    "postgres": 'type=postgres, connection=shop, table="loads.{mode}"',
    "s3": 'type=delta, path="s3://bucket/loads/{mode}"',
}

CONTRACTS = "\n".join(
    f"""Contract: {name}
  @version(1.0.0)
  @owner(tests)
  {key}

  id  int64  @required
  shop  int64  @required
  amount  int64
  {rest}
"""
    for name, key, rest in [
        (
            "Change",
            "",
            "changed_at  timestamp(UTC)  @required\n  gone  boolean  @required",
        ),
        (
            "Order",
            "@key(id, duplicates=keep_last, order=changed_at)",
            "changed_at  timestamp(UTC)  @required",
        ),
        (
            "Version",
            "@key(id, valid_from)",
            "valid_from  timestamp(UTC)\n  valid_to  timestamp(UTC)",
        ),
    ]
)

# The settings of each mode, and what its table must contain. `inputs` has all rows that have ever arrived, with the number of
# their `load` and the day of their `file`. `kept` has those that no later load takes back.
MODES = {
    "append": (
        "contract=Change",
        "select id, shop, amount, changed_at, gone from kept",
    ),
    "replace": (
        # A shop has rows on many days, and the last load is meant to replace them.
        'contract=Change, by="shop", allow_overlap=true',
        "select id, shop, amount, changed_at, gone from inputs qualify load = max(load) over (partition by shop)",
    ),
    "merge": (
        'contract=Order, delete="gone"',
        """
        select id, shop, amount, changed_at from inputs
        qualify row_number() over (partition by id order by changed_at desc, load desc) = 1 and not gone""",
    ),
    "history": (
        'contract=Version, delete="gone"',
        """
        select id, shop, amount, changed_at as valid_from, lead(changed_at) over (partition by id order by changed_at) as valid_to
        from (
            from (from inputs qualify load = max(load) over (partition by id, changed_at))
            qualify (shop, amount, gone) is distinct from lag((shop, amount, gone)) over (partition by id order by changed_at)
        )
        qualify not gone""",
    ),
}

Change = namedtuple("Change", "id shop amount changed_at gone")


def deliveries(seed, days):
    """For each day, the files that arrive: a list of the number of a day and its rows.

    The order of the loads must not matter. But tables forget deletions, and rows that have changed nothing, as
    `docs/reference/language/incremental.md` says. So no row arrives after one of those that is newer.
    """
    draw, files, latest, settled = random.Random(seed), {}, {}, {}
    seconds = iter(draw.sample(range(86_400), 86_400))

    def change(day, open_ids):
        id, kind = (
            draw.randrange(60),
            draw.choices(["new", "same", "gone"], [7, 1, 2])[0],
        )
        late = draw.choice([0, 0, 0, 1, 2])
        row = Change(
            id,
            draw.randrange(30),
            draw.choice([None, *range(9)]) if id not in latest else next(amounts),
            FIRST + timedelta(days=day - late, seconds=next(seconds)),
            kind == "gone",
        )
        if row.changed_at < settled.get(id, FIRST) or (
            kind != "new" and id in open_ids
        ):
            return None
        is_latest = id not in latest or row.changed_at > latest[id].changed_at
        if kind == "same":
            if id not in latest or not is_latest:
                return None
            # This also brings a deleted row back as it was.
            row = latest[id]._replace(changed_at=row.changed_at, gone=False)
        if kind != "new":
            settled[id] = row.changed_at
        if is_latest:
            latest[id] = row
        return row

    def corrected(rows):
        """The file loses a row, and others get new amounts."""
        rows = rows[1:]
        for at, row in enumerate(rows):
            if row.changed_at > settled.get(row.id, FIRST) and draw.random() < 0.5:
                rows[at] = row._replace(amount=next(amounts))
                if latest[row.id] == row:
                    latest[row.id] = rows[at]
        return rows

    amounts = itertools.count(100)
    for day in range(days):
        # The rows of a file that will come again.
        open_ids = {row.id for row in files.get(CORRECTIONS.get(day), [])}
        files[day] = [row for _ in range(30) if (row := change(day, open_ids))]
        yield [(day, files[day])] + (
            [(CORRECTIONS[day], corrected(files[CORRECTIONS[day]]))]
            if day in CORRECTIONS
            else []
        )


def date(day):
    return f"{FIRST + timedelta(days=day):%Y-%m-%d}"


def has_vectors(location, mode):
    return (location == "vectors" and mode != "append") or (location, mode) == (
        "s3",
        "merge",
    )


def csv(rows):
    lines = (
        f"{row.id},{row.shop},{'' if row.amount is None else row.amount},{row.changed_at.isoformat()},{row.gone}\n"
        for row in rows
    )
    return ",".join(Change._fields) + "\n" + "".join(lines)


class Month(Proxied):
    """A scenario with a sink for each mode and location."""

    def __init__(self, runi, bucket, root, seed, locations, days, source, modes):
        self.bucket, self.locations, self.modes = bucket, locations, modes
        self.deliveries = deliveries(seed, days)
        self.draw, self.loads = random.Random(seed), []

        lines = ["Feature: Month", "", "Scenario: Load", f"  {source}"]
        for mode in modes:
            if mode == "history":
                lines += [
                    "  @step(name=Versions)",
                    "    @do  rename changed_at to valid_from",
                ]
            for location in locations:
                target = LOCATIONS[location].format(mode=mode) + (
                    ", deletion_vectors=true" if has_vectors(location, mode) else ""
                )
                lines.append(
                    f"  @sink({target}, mode={mode}, {MODES[mode][0]}, name={mode}_{location})"
                )
        super().__init__(
            runi,
            bucket,
            root,
            "loads",
            {
                "contracts/all.contract": CONTRACTS,
                "features/month.dsl": "\n".join(lines) + "\n",
            },
        )
        sql("create schema loads")

    def load(self, day, *args):
        """Runs the command of a day."""
        if day not in KILLED:
            for _ in range(2 if day in REPEATED else 1):
                self.run("run", *args)
                if day % 2:
                    self.lose_machine()
            return
        where = ["after a commit", "while it sends rows", "before a commit"][
            KILLED.index(day) % 3
        ]
        commits, fatal, is_publishing = (
            itertools.count(),
            self.draw.randrange(len(self.modes)),
            False,
        )

        def kill():
            self.process.kill()
            raise Cut

        def in_s3(request):
            if where == "while it sends rows" and request.is_upload():
                kill()
            if (
                where.endswith("commit")
                and request.is_commit()
                and next(commits) == fatal
            ):
                if where.startswith("after"):
                    request.forward()
                kill()

        def in_postgres(kind, content):
            nonlocal is_publishing
            is_publishing |= b"set constraints" in content
            commit = {
                "before a commit": (">Q", b"commit\0"),
                "after a commit": ("<C", b"COMMIT\0"),
            }
            if (where == "while it sends rows" and kind == ">d") or (
                is_publishing and (kind, content) == commit.get(where)
            ):
                kill()

        with self.s3.following(in_s3), self.postgres.following(in_postgres):
            self.run("run", *args, exit=-signal.SIGKILL)
        # Each kind of kill happens with and without a commit journal for the next run.
        if KILLED.index(day) % 2 == 0:
            self.lose_machine()

    def lose_machine(self):
        """The next run starts in a new container."""
        shutil.rmtree(self.root / ".runi")

    def rows(self, location, mode):
        """A table, as another program reads it."""
        if location == "postgres":
            return [
                json.loads(line)
                for line in sql(
                    f"select to_jsonb(t) - '_runi_load' from loads.{mode} t"
                ).splitlines()
            ]
        path = LOCATIONS[location].format(mode=mode).split('"')[1]
        table = path if location == "s3" else self.root / path
        if location == "vectors" and mode in ("merge", "history"):
            assert any(table.glob("deletion_vector_*.bin")), (
                f"{mode} has no deletion vectors"
            )
        return delta(table, self.bucket.reader).to_pylist()

    def compare(self, kept="from inputs"):
        """`self.loads` has the files of each load, by day."""
        db = duckdb.connect()
        rows = [
            {"load": load, "file": day} | row._asdict()
            for load, files in enumerate(self.loads)
            for day in files
            for row in files[day]
        ]
        db.register("inputs", pyarrow.Table.from_pylist(rows))
        wrong = []
        for mode in self.modes:
            expected = (
                db.sql(f"with kept as ({kept}) {MODES[mode][1]}")
                .to_arrow_table()
                .to_pylist()
            )
            assert len(expected) > 20, f"{mode} has too few rows to show anything"
            for location in self.locations:
                if (found := counted(self.rows(location, mode))) != (
                    right := counted(expected)
                ):
                    wrong.append(
                        f"{mode}, {location}: lacks {sorted(right - found)[:5]}, and has {sorted(found - right)[:5]} too often"
                    )
        assert not wrong, "\n".join(wrong)


def counted(rows):
    """How often each row is there. Columns are sorted, because `jsonb` does not keep their order."""

    def text(value):
        value = datetime.fromisoformat(value) if isinstance(value, str) else value
        return str(value.astimezone(UTC) if isinstance(value, datetime) else value)

    return Counter(
        " ".join(f"{name}={text(row[name])}" for name in sorted(row)) for row in rows
    )


@pytest.fixture(params=[["disk", "vectors", "postgres"], ["s3"]], ids="-".join)
def start_month(request, runi, s3, postgres, tmp_path, seed):
    # The S3 emulator is slow, so it gets the whole month only in soak runs.
    days = 8 if "s3" in request.param and not request.config.option.soak else DAYS
    return functools.partial(Month, runi, s3, tmp_path, seed, request.param, days)


def test_daily_intervals(start_month):
    """Each day has its file. If that is corrected, the day runs again."""
    month = start_month(
        '@source(type=csv, path="in/${start}.csv", contract=Change) as changes\n  @interval(day)',
        list(MODES),
    )
    for today, [(_, rows), *corrections] in enumerate(month.deliveries):
        month.write(f"in/{date(today)}.csv", csv(rows))
        month.load(today, "--start", date(0), "--end", date(today))
        month.loads.append({today: rows})
        for day, rows in corrections:
            month.write(f"in/{date(day)}.csv", csv(rows))
            # The file has lost a row, which a history keeps only if the user accepts that.
            rerun = ["run", "--start", date(day), "--end", date(day), "--force"]
            assert "E0841" in month.run(*rerun, exit=1)
            month.run(*rerun, "--adopt")
            month.loads.append({day: rows})
    month.compare(kept="from inputs qualify load = max(load) over (partition by file)")


def test_new_files(start_month):
    """Each run reads the files that are new or corrected. An append needs a new name for a correction."""
    source = (
        '@source(type=csv, path="in/*.csv", contract=Change, since=last) as changes'
    )
    month = start_month(source, ["append", "merge", "history"])
    for today, files in enumerate(month.deliveries):
        for day, rows in files:
            month.write(f"in/{date(day)}-{today:02}.csv", csv(rows))
        month.load(today)
        month.loads.append(dict(files))
    month.compare()


def test_new_rows(start_month):
    """Each run reads the new rows of a table, and those of the last five days again."""
    table = "loads.changes"
    source = f'@source(type=postgres, connection=shop, table="{table}", contract=Change, since=changed_at, lookback=5d) as changes'
    month = start_month(source, ["merge", "history"])
    sql(
        f"create table {table} (id bigint, shop bigint, amount bigint, changed_at timestamptz, gone boolean, file int)"
    )
    for today, files in enumerate(month.deliveries):
        for day, rows in files:
            values = ", ".join(
                f"({r.id}, {r.shop}, {'null' if r.amount is None else r.amount}, '{r.changed_at}', {r.gone}, {day})"
                for r in rows
            )
            sql(
                f"delete from {table} where file = {day}; insert into {table} values {values}"
            )
        month.load(today)
        month.loads.append(dict(files))
    month.compare()
