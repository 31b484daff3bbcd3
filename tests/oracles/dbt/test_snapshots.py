"""`mode=history` must keep the same row versions as dbt snapshots."""

import random
from collections import Counter
from datetime import datetime, timedelta

import duckdb
from dbt.cli.main import dbtRunner

from support.workspace import (
    Workspace,
    delta,
)

FIRST, DAYS = datetime(2026, 1, 1), 8

# The strategy of dbt, what it does with rows that are gone, and the columns that Runi compares. With `updated_at` among them, a row gets a
# version whenever it was touched. Without it, only if its values have changed.
KINDS = {
    "kept": ("strategy='timestamp'", "ignore", ["id", "city", "tier", "updated_at"]),
    "ended": (
        "strategy='timestamp'",
        "invalidate",
        ["id", "city", "tier", "updated_at"],
    ),
    "checked": (
        "strategy='check', check_cols=['city', 'tier']",
        "invalidate",
        ["id", "city", "tier"],
    ),
}

DBT = {
    "dbt_project.yml": "name: history\nprofile: history\n",
    "profiles.yml": "history:\n  target: dev\n  outputs:\n    dev: {type: duckdb, path: \"{{ env_var('HISTORY') }}/dbt.duckdb\"}\n",
    # dbt ends a row that is gone at the time of its run. Here, that is the end of the day.
    "macros/clock.sql": "{% macro duckdb__snapshot_get_time() %} '{{ env_var('END') }}'::timestamp {% endmacro %}\n",
}

SNAPSHOT = """{{% snapshot {name} %}}
{{{{ config(unique_key='id', updated_at='updated_at', hard_deletes='{deletes}', {strategy}) }}}}
select * from read_csv('{root}/in/{{{{ env_var("DAY") }}}}.csv', columns={{id: 'bigint', city: 'text', tier: 'bigint', updated_at: 'timestamp'}})
{{% endsnapshot %}}
"""

FIELDS = {
    "id": "int64  @required",
    "city": "string",
    "tier": "int64",
    "updated_at": "timestamp  @required",
    "valid_from": "timestamp",
    "valid_to": "timestamp",
}


def contract(name, key, fields):
    return (
        f"Contract: {name}\n  @version(1.0.0)\n  @owner(tests)\n  @key({key})\n\n"
        + "".join(f"  {f}  {FIELDS[f]}\n" for f in fields)
        + "\n"
    )


def scenario(name, deletes, columns):
    """Runi learns that a row is gone by a look at its own table."""
    shape, listed = name.title(), ", ".join(columns)
    previous, query = (
        "",
        f"select {listed}, updated_at as valid_from, false as gone from today",
    )
    if deletes == "invalidate":
        previous = f"\n  @source(type=previous, sink={name}, contract={shape}) as known"
        query += f" union all select {listed}, cast($end as timestamp), true from known where valid_to is null and id not in (select id from today)"
    return f"""
Scenario: Keep {name}
  @source(type=csv, path="in/${{start}}.csv", contract=Customer) as today{previous}
  @interval(day)
  @step(name=Changes{shape})
    @do  {query}
  @sink(type=delta, path="out/{name}", contract={shape}, name={name}, mode=history, delete="gone")
"""


def tables(seed):
    """The table at the end of each day. Rows come, change, are only touched, go, and come back with their old values."""
    draw, rows, gone = random.Random(seed), {}, {}
    for day in range(DAYS):
        # On one day, nothing happens.
        for id in draw.sample(range(40), 0 if day == 4 else 25):
            at = FIRST + timedelta(days=day, seconds=draw.randrange(1, 86_400))
            values = (draw.choice(["Rome", "Oslo", ""]), draw.choice(["1", "2", ""]))
            if id in rows and draw.random() < 0.25:
                gone[id] = rows.pop(id)
            else:
                earlier = rows.get(id) or gone.get(id)
                rows[id] = (
                    *(earlier[:2] if earlier and draw.random() < 0.3 else values),
                    at.isoformat(),
                )
        yield (
            FIRST + timedelta(days=day),
            "id,city,tier,updated_at\n"
            + "".join(f"{id},{','.join(row)}\n" for id, row in rows.items()),
        )


def test_history_matches_dbt_snapshots(runi, seed, monkeypatch, tmp_path):
    contracts, feature, files = (
        contract("Customer", "id", ["id", "city", "tier", "updated_at"]),
        "Feature: History\n",
        dict(DBT),
    )
    for name, (strategy, deletes, columns) in KINDS.items():
        contracts += contract(
            name.title(), "id, valid_from", [*columns, "valid_from", "valid_to"]
        )
        feature += scenario(name, deletes, columns)
        files[f"snapshots/{name}.sql"] = SNAPSHOT.format(
            name=name, strategy=strategy, deletes=deletes, root=tmp_path
        )
    files |= {
        "Runi.toml": '[workspace]\nname = "history"\n',
        "contracts/all.contract": contracts,
        "features/history.dsl": feature,
    }
    workspace, sizes = Workspace(runi, tmp_path, files), {}
    monkeypatch.setenv("HISTORY", str(tmp_path))
    monkeypatch.setenv("DO_NOT_TRACK", "1")

    for start, text in tables(seed):
        day = f"{start:%Y-%m-%d}"
        workspace.write(f"in/{day}.csv", text)
        workspace.run("run", "--start", day, "--end", day)
        monkeypatch.setenv("DAY", day)
        monkeypatch.setenv("END", str(start + timedelta(days=1)))
        done = dbtRunner().invoke(
            [
                "snapshot",
                "--quiet",
                "--project-dir",
                str(tmp_path),
                "--profiles-dir",
                str(tmp_path),
                "--log-level-file",
                "none",
            ]
        )
        assert done.success, done.exception
        with duckdb.connect(tmp_path / "dbt.duckdb") as db:
            for name, (_, _, columns) in KINDS.items():
                expected = Counter(
                    db.sql(
                        f"select {', '.join(columns)}, dbt_valid_from, dbt_valid_to from {name}"
                    ).fetchall()
                )
                found = Counter(
                    tuple(row.values())
                    for row in delta(tmp_path / "out" / name).to_pylist()
                )
                assert found == expected, (
                    f"{day}, {name}: only dbt has {list(expected - found)}, and only Runi {list(found - expected)}"
                )
                sizes[name] = found.total()
    assert sizes["checked"] < sizes["ended"], "no row was touched without a change"
