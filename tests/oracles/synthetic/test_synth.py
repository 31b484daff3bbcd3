"""Checks the rows of `runi synth` without Runi's engine: synthetic_rows.py RUNI WORKSPACE. It writes to the workspace."""

import json
import os
import subprocess
import sys

import duckdb
import jsonschema
from stdnum import bic, iban, isin, lei, luhn
from stdnum.ca import sin

ROWS = {"Customer": 300, "Line": 1000, "Everything": 300}

# Each query counts rows that must not exist.
QUERIES = [
    *(f"select count(*) - count(distinct {key}) from 'Customer.parquet'" for key in ["id", "number", "email", "code"]),
    *(f"select count({key}) - count(distinct {key}) from 'Everything.parquet'" for key in ["huge", "single", "wide", "raw", "paris", "isin"]),
    "select count(*) - count(distinct (customer, position)) from 'Line.parquet'",
    "select count(*) from 'Line.parquet' anti join 'Customer.parquet' on customer = id",
    "select count(referrer) from 'Customer.parquet' a anti join 'Customer.parquet' b on a.referrer = b.id",
    "select count(*) from 'Line.parquet' where total <> net + tax or kind = 'refund' and net >= 0 or pack % 6 <> 0 or pack <= 0",
    "select count(*) from 'Line.parquet' where shipped_on - ordered_at::date not between 0 and 10",
]

CHECK_DIGITS = {"isin": isin, "lei": lei, "bic": bic, "card": luhn, "sin": sin}


def runi(*arguments):
    done = subprocess.run([sys.argv[1], *map(str, arguments)], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def rows_of(path):
    with open(path, encoding="utf-8") as file:
        return [json.loads(line) for line in file]


def main():
    os.chdir(sys.argv[2])
    for contract, count in ROWS.items():
        schema = json.loads(runi("contract", "export", contract, "--to", "json-schema"))
        validator = jsonschema.validators.validator_for(schema)(schema, format_checker=jsonschema.FormatChecker())
        for extension in ["jsonl", "parquet"]:
            runi("synth", contract, "--rows", count, "--seed", 7, "--locale", "de-DE", "--out", f"{contract}.{extension}")
        rows = rows_of(f"{contract}.jsonl")
        assert len(rows) == count
        for row in rows:
            validator.validate(row)
            assert not row.get("iban") or iban.is_valid(row["iban"], check_country=False), row["iban"]
            for field, format in CHECK_DIGITS.items():
                assert not row.get(field) or format.is_valid(row[field]), row[field]

        # The validator has to notice the violations that JSON Schema can express.
        violations = json.loads(runi("synth", contract, "--rows", 100, "--violations", "--out", "wrong.jsonl"))["violations"]
        rows = rows_of("wrong.jsonl")
        for violation in violations:
            if violation["rule"].split(":")[0] in ["required", "enum", "length", "matches"]:
                assert not validator.is_valid(rows[violation["row"] - 1]), violation

    database = duckdb.connect()
    database.execute("set TimeZone = 'UTC'")
    for query in QUERIES:
        assert database.execute(query).fetchone() == (0,), query
    print(f"{sum(ROWS.values())} synthetic rows are valid")


if __name__ == "__main__":
    main()
