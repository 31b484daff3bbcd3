"""Rows from `runi synth`, checked with jsonschema, python-stdnum and DuckDB."""

import json
from pathlib import Path

import duckdb
import jsonschema
import pytest
from stdnum import bic, iban, isin, lei, luhn
from stdnum.ca import sin

from support.workspace import (
    Workspace,
)

ROWS = {"Customer": 300, "Line": 1000, "Everything": 300}

# Each query counts rows that must not exist.
QUERIES = [
    *(
        f"select count(*) - count(distinct {key}) from 'Customer.parquet'"
        for key in ["id", "number", "email", "code"]
    ),
    *(
        f"select count({key}) - count(distinct {key}) from 'Everything.parquet'"
        for key in ["huge", "single", "wide", "raw", "paris", "isin"]
    ),
    "select count(*) - count(distinct (customer, position)) from 'Line.parquet'",
    "select count(*) from 'Line.parquet' anti join 'Customer.parquet' on customer = id",
    "select count(referrer) from 'Customer.parquet' a anti join 'Customer.parquet' b on a.referrer = b.id",
    "select count(*) from 'Line.parquet' where total <> net + tax or kind = 'refund' and net >= 0 or pack % 6 <> 0 or pack <= 0",
    "select count(*) from 'Line.parquet' where shipped_on - ordered_at::date not between 0 and 10",
]

CHECK_DIGITS = {"isin": isin, "lei": lei, "bic": bic, "card": luhn, "sin": sin}


@pytest.fixture(scope="module")
def shop(runi, tmp_path_factory):
    """A workspace with generated rows for each contract."""
    workspace = Workspace(runi, tmp_path_factory.mktemp("shop"))
    workspace.copy_from(Path(__file__).with_name("shop"))
    for contract, count in ROWS.items():
        for extension in ["jsonl", "parquet"]:
            workspace.run(
                "synth",
                contract,
                f"--rows={count}",
                "--seed=7",
                "--locale=de-DE",
                f"--out={contract}.{extension}",
            )
    return workspace


def read_rows(workspace, name):
    with open(workspace.root / name, encoding="utf-8") as file:
        return [json.loads(line) for line in file]


def validator_for(workspace, contract):
    schema = json.loads(
        workspace.stdout("contract", "export", contract, "--to", "json-schema")
    )
    return jsonschema.validators.validator_for(schema)(
        schema, format_checker=jsonschema.FormatChecker()
    )


@pytest.mark.parametrize("contract", ROWS)
def test_rows_satisfy_the_schema_and_check_digits(shop, contract):
    validator, rows = (
        validator_for(shop, contract),
        read_rows(shop, f"{contract}.jsonl"),
    )
    assert len(rows) == ROWS[contract]

    for row in rows:
        validator.validate(row)
        assert not row.get("iban") or iban.is_valid(row["iban"], check_country=False)
        for field, standard in CHECK_DIGITS.items():
            assert not row.get(field) or standard.is_valid(row[field])


@pytest.mark.parametrize("contract", ROWS)
def test_violations_fail_the_schema(shop, contract):
    report = shop.stdout(
        "synth", contract, "--rows=100", "--violations", "--out=wrong.jsonl"
    )
    validator, rows = validator_for(shop, contract), read_rows(shop, "wrong.jsonl")

    for violation in json.loads(report)["violations"]:
        # JSON Schema cannot express the other rules.
        if violation["rule"].split(":")[0] in ["required", "enum", "length", "matches"]:
            assert not validator.is_valid(rows[violation["row"] - 1]), violation


@pytest.mark.parametrize("query", QUERIES)
def test_keys_references_and_rules_hold(shop, monkeypatch, query):
    monkeypatch.chdir(shop.root)
    with duckdb.connect() as database:
        database.execute("set TimeZone = 'UTC'")
        assert database.execute(query).fetchone() == (0,)
