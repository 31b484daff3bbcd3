"""Sliding windows over duplicate, invalid and late events, while Runi is being killed.

Every sink must equal one DuckDB query over the events that were not late. With
`late=update`, that must hold up to the watermark, and again once all windows are final.
"""

import json
import random
import shutil
import time
from datetime import datetime, timedelta

import duckdb
import pytest

from support.workspace import (
    delta,
    loaded_rows,
)

CONTRACT = """Contract: Click
  @version(1.0.0)
  @owner(tests)
  @key(id, at, duplicates=keep_first)
  @drift(missing=warn, extra=warn)

  id      int64      @required
  page    string     @required
  visitor int64      @required
  at      timestamp  @required
  amount  int64      @range(min=0, max=1000)
"""

COUNT = """Contract: Count
  @version(1.0.0)
  @owner(tests)
  @key(window_start, page)

  window_start timestamp  @required
  page         string     @required
  clicks       int64
  visitors     int64
  amount       int64
"""

EVEN = """Contract: Even
  @version(1.0.0)
  @owner(tests)
  @key(window_start)

  window_start timestamp  @required
  clicks       int64      @required
  amount       int64
"""

FEATURE = """Feature: Clicks

Scenario: Count
  @source(type=json, path="inbox/*.jsonl", contract=Click, stream=true) as clicks
  @window(sliding=20m, every=10m, on=at, watermark=1m)
  @step(name=Count)
    @do select window_start, page, count(*) as clicks, count(distinct visitor) as visitors, sum(amount) as amount
        from clicks group by window_start, page
  @sink(type=delta, path="out/merged", name=merged, contract=Count, mode=merge)
  @sink(type=delta, path="s3://bucket/counts", name=bucket, mode=append)
  @sink(type=parquet, path="out/files", name=files, mode=append)
  @sink(type=postgres, connection=shop, table="public.counts", name=database, mode=append)
  @sink(type=delta, path="out/invalid", on=invalid, mode=append)

Scenario: Update
  @source(type=json, path="inbox/*.jsonl", contract=Click, stream=true) as clicks
  @window(sliding=20m, every=10m, on=at, watermark=1m, late=update, lateness=1h)
  @step(name=Even)
    @do select window_start, count(*) as clicks, sum(amount) as amount from clicks group by window_start having count(*) % 2 = 0
  @sink(type=delta, path="out/even", name=table, mode=replace, by=window_start)
  @sink(type=postgres, connection=shop, table="public.even", name=database, mode=replace, by=window_start)
  @sink(type=postgres, connection=shop, table="public.keyed", name=keyed, contract=Even, mode=replace, by=window_start)
  @sink(type=delta, path="out/refused", on=invalid, mode=append)
"""

EXPECTED = """
select time_bucket(interval 10 minutes, "at") - hop * interval 10 minutes, page, count(*), count(distinct visitor), sum(amount)
from (select distinct id, page, visitor, "at"::timestamp as "at", amount from read_json($files, union_by_name = true)), range(2) hops(hop)
where amount >= 0 and id not in (select unnest($late)) group by all
"""

UPDATED = f"""
select window_start, sum(clicks), sum(amount) from ({EXPECTED}) counts(window_start, page, clicks, visitors, amount)
where epoch_ms(window_start + interval 20 minutes) <= $watermark group by all having sum(clicks) % 2 = 0
"""

FILES, EVENTS = 12, 300


def hour(number, draw):
    """The events of an hour. Those that may be late have a negative ID."""
    events = []
    for at in range(EVENTS):
        is_late = number > 2 and draw.random() < 0.04
        delay = (
            draw.choice([2400, 2400, 3000, 9000]) if is_late else draw.uniform(0, 59)
        )
        moment = datetime(2020, 3, 1) + timedelta(
            seconds=round(number * 3600 + at * 3600 / EVENTS - delay)
        )
        event = {
            "id": (number * EVENTS + at + 1) * (-1 if is_late else 1),
            "page": draw.choice("abc"),
            "visitor": draw.randrange(50),
        }
        event |= {"at": moment.isoformat(), "amount": draw.randrange(-10, 1000)} | (
            {"device": "phone"} if number >= FILES // 2 else {}
        )
        events += [event] * (2 if not is_late and draw.random() < 0.02 else 1)
    return events


@pytest.fixture
def workspace(pg_workspace, s3):
    pg_workspace.env |= s3.settings
    pg_workspace.write_all(
        {
            "contracts/click.contract": CONTRACT,
            "contracts/count.contract": COUNT,
            "contracts/even.contract": EVEN,
            "features/clicks.dsl": FEATURE,
        }
    )
    return pg_workspace


def stream_with_kills(workspace, draw):
    """Delivers all events to a stream that is killed repeatedly, and returns them."""
    root, events = workspace.root, []

    def arrive(number):
        new = hour(number, draw)
        events.extend(new)
        workspace.write(
            "inbox/.new", "".join(json.dumps(event) + "\n" for event in new)
        )
        (root / "inbox/.new").rename(root / f"inbox/{number:02}.jsonl")

    for number in range(0, FILES, 3):
        if number == FILES // 2:
            workspace.write("contracts/click.contract", CONTRACT + "  device  string\n")
        arrive(number)
        stream = workspace.start("run", "--follow", "--format", "json")
        batch = stream.stdout.readline()
        assert batch, stream.stderr.read()

        arrive(number + 1)
        arrive(number + 2)
        # The next batch takes about as long as this one.
        time.sleep(
            draw.uniform(0.3, 1.2) * json.loads(batch)["duration_ms"] / 1000 + 0.1
        )
        stream.kill()
        workspace.finish(stream, exit=-9)
        if draw.random() < 0.5:
            shutil.rmtree(root / ".runi")

    return events


def late_ids(quarantine):
    rows = delta(quarantine).to_pylist()
    return [json.loads(row["record"])["id"] for row in rows if row["rules"] == ["late"]]


def texts(rows):
    return sorted("|".join(map(str, row)) for row in rows)


def delta_rows(path, storage_options=None):
    return texts(row.values() for row in delta(path, storage_options).to_pylist())


def postgres_rows(table):
    return sorted(loaded_rows(table).splitlines())


def expected_rows(root, query, **parameters):
    rows = duckdb.execute(
        query, {"files": f"{root}/inbox/*.jsonl"} | parameters
    ).fetchall()
    assert rows
    return texts(rows)


def assert_updated_windows(root, watermark):
    expected = expected_rows(
        root, UPDATED, late=late_ids(root / "out/refused"), watermark=watermark
    )
    assert delta_rows(root / "out/even") == expected
    assert postgres_rows("even") == expected
    assert postgres_rows("keyed") == expected


def test_windows_are_exactly_once(workspace, s3, seed):
    root = workspace.root
    events = stream_with_kills(workspace, random.Random(seed))

    report = json.loads(workspace.stdout("run", "--wait", "update", "--format", "json"))
    assert_updated_windows(root, report["runs"][-1]["stream"]["watermark_ms"])
    workspace.run("run", "--wait", "--close")
    assert_updated_windows(root, 2**62)

    for quarantine in [root / "out/invalid", root / "out/refused"]:
        late = late_ids(quarantine)
        assert late and max(late) < 0
        origins = [(row["file"], row["row"]) for row in delta(quarantine).to_pylist()]
        valid = {event["id"] for event in events if event["amount"] >= 0} - set(late)
        assert len(set(origins)) == len(origins) == len(events) - len(valid)
    # Only the events with the longest delay exceed the allowed lateness.
    assert len(late_ids(root / "out/refused")) < len(late_ids(root / "out/invalid"))

    expected = expected_rows(root, EXPECTED, late=late_ids(root / "out/invalid"))
    assert delta_rows(root / "out/merged") == expected
    assert delta_rows("s3://bucket/counts", s3.reader) == expected
    assert (
        texts(duckdb.read_parquet(f"{root}/out/files/*.parquet").fetchall()) == expected
    )
    assert postgres_rows("counts") == expected
