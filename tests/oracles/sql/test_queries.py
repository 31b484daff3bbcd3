"""Checks the expected results of the SQL cases against DuckDB and PostgreSQL.

`cargo test` checks Runi against the same files.
"""

import re
from pathlib import Path

import pytest
from generate import Generator
from shrink import shrink

from support import cases
from support.answers import Failure, from_text, same, to_text
from support.cases import ENGINES
from support.engines import Engines

GOLDEN, DOCUMENTED = cases.golden(), cases.documented()
CASES = GOLDEN + DOCUMENTED
DATABASES = ["duckdb", "postgres"]
# Runi may reject a kind of query, as long as `runi check` says so.
UNSUPPORTED = "E0204"


@pytest.fixture(scope="module")
def engines(runi, postgres_installation):
    with postgres_installation.running():
        yield Engines(Path(runi))


@pytest.fixture(
    scope="module",
    params=[
        *(pytest.param(name, marks=pytest.mark.fast) for name in DATABASES),
        "runi",
    ],
)
def engine(request):
    return request.param


@pytest.fixture(scope="module")
def results(engines, engine):
    """Runs all cases at once, which is much faster than one process for each."""
    return engines.ask(GOLDEN, [engine]) + engines.ask(DOCUMENTED, [engine], plain=True)


@pytest.mark.parametrize("index", range(len(CASES)), ids=[case.name for case in CASES])
def test_expected_result(results, engine, index):
    case, actual = CASES[index], results[index][engine]
    if engine not in case.answers:
        assert isinstance(actual, Failure), "remove its `skipif`"
        return
    expected = from_text(case.expected(engine))

    assert same(expected, actual, case.ordered), (
        f"{case.query(engine)}\nreturned\n{to_text(actual)}\ninstead of\n{to_text(expected)}"
    )
    if isinstance(expected, Failure):
        assert actual.message.startswith(expected.message)


@pytest.mark.fast
def test_differences_between_engines_are_explained():
    for case in CASES:
        # Only Runi's errors have a code.
        results = {re.sub("^error.*", "error", text) for text in case.answers.values()}
        assert len(results) == 1 or case.why, case.name


@pytest.mark.soak
@pytest.mark.parametrize("batch", range(40))
def test_random_queries_agree_with_a_database(engines, seed, batch):
    drawn = Generator(seed + batch).cases(250)
    for case, answer in zip(drawn, engines.ask(drawn)):
        ours = answer["runi"]
        if isinstance(ours, Failure) and ours.message.startswith(UNSUPPORTED):
            continue
        if not any(same(ours, answer[name], case.ordered) for name in DATABASES):
            pytest.fail(describe(engines, shrink(engines, case, answer)))


def describe(engines, case):
    [answers] = engines.ask([case])
    tables = [f"table {name}:\n{rows}" for name, rows in case.used_tables().items()]
    results = [
        f"{name}: {case.query(name)}\n{to_text(answers[name])}" for name in ENGINES
    ]
    return "\n\n".join(tables + results)
