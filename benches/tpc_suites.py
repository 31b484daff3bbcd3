"""The tables and the queries of tpc.py."""

import importlib.resources
import re
import shutil
from typing import NamedTuple

import duckdb
import tpc_clickbench
from tpc_peer import DUCKDB_SETTINGS

GENERATORS = {"tpch": "dbgen", "tpcds": "dsdgen"}

WIDE_COLUMNS = ", ".join(f"(hash(id + {n} * 1000003) % 100000)::bigint as c{n}" for n in range(1, 100))

# The tables of the other suites. `{million}` is a million rows at scale 1.
TABLES = {
    "wide": {"wide": f"select id, {WIDE_COLUMNS} from range({{million}}) t(id)"},
    "memory": {
        "events": """select i as id, (hash(i) % {million})::bigint as account, i % 3 as kind, (hash(i + 1) % 1000)::bigint as amount,
                     md5(i::varchar) as token from range(6 * {million}) t(i)""",
        "accounts": "select i as account, i % 50 as region from range({million}) t(i)",
    },
}

KEYS = {
    "tpch": {
        "customer": "c_custkey",
        "lineitem": "l_orderkey, l_linenumber",
        "nation": "n_nationkey",
        "orders": "o_orderkey",
        "part": "p_partkey",
        "partsupp": "ps_partkey, ps_suppkey",
        "region": "r_regionkey",
        "supplier": "s_suppkey",
    },
    "tpcds": {
        "call_center": "cc_call_center_sk",
        "catalog_page": "cp_catalog_page_sk",
        "catalog_returns": "cr_item_sk, cr_order_number",
        "catalog_sales": "cs_item_sk, cs_order_number",
        "customer": "c_customer_sk",
        "customer_address": "ca_address_sk",
        "customer_demographics": "cd_demo_sk",
        "date_dim": "d_date_sk",
        "household_demographics": "hd_demo_sk",
        "income_band": "ib_income_band_sk",
        "inventory": "inv_date_sk, inv_item_sk, inv_warehouse_sk",
        "item": "i_item_sk",
        "promotion": "p_promo_sk",
        "reason": "r_reason_sk",
        "ship_mode": "sm_ship_mode_sk",
        "store": "s_store_sk",
        "store_returns": "sr_item_sk, sr_ticket_number",
        "store_sales": "ss_item_sk, ss_ticket_number",
        "time_dim": "t_time_sk",
        "warehouse": "w_warehouse_sk",
        "web_page": "wp_web_page_sk",
        "web_returns": "wr_item_sk, wr_order_number",
        "web_sales": "ws_item_sk, ws_order_number",
        "web_site": "web_site_sk",
    },
    "clickbench": {"hits": "CounterID, EventDate, UserID, EventTime, WatchID"},
    "wide": {"wide": "id"},
    "memory": {"events": "id", "accounts": "account"},
}


class Query(NamedTuple):
    name: str
    sql: str
    # The limits, unless the command line has others. `None` is the default of each engine.
    memory: str | None = None
    workers: int | None = None
    # Whether an alias had to be added or changed.
    renamed: bool = False


QUERIES = {
    "wide": [
        Query("twice", "select count(*) as n from wide where c1 > (select avg(c1) from wide)"),
        Query("selective", "select id, c1, c2 from wide where id < 1000"),
    ],
    "memory": [
        Query(
            "join",
            "select count(*) as n, max(e.token) as a, max(f.token) as b\n"
            "from events e join accounts a on e.account = a.account join events f on f.id = e.id",
            memory="256MB",
        ),
        Query("distinct", "select count(distinct token) as tokens, count(distinct account) as accounts from events", memory="256MB"),
        Query("workers", "select a.id, a.token, b.token as other from events a join events b on a.account = b.id", memory="1GiB", workers=32),
        Query("window", "select id, token, amount - max(amount) over (partition by kind) as n from events", memory="256MB"),
    ],
}


def load_extension(connection, suite):
    package = importlib.resources.files(f"duckdb_extension_{suite}")
    connection.load_extension(str(package / "extensions" / f"v{duckdb.__version__}" / f"{suite}.duckdb_extension"))


def generate(directory, suite, scale, hits):
    """Returns the Parquet file of each table, and writes the files unless they exist. `hits` is the official data of ClickBench, or `None`."""
    if not directory.exists():
        partial = directory.with_name(f"{directory.name}.partial")
        shutil.rmtree(partial, ignore_errors=True)
        partial.mkdir(parents=True)
        write_tables(partial, suite, scale, hits)
        partial.rename(directory)
    return {table: directory / f"{table}.parquet" for table in KEYS[suite]}


def write_tables(directory, suite, scale, hits):
    # A database on disk, because large scales do not fit in memory.
    database = directory / "generator.duckdb"
    with duckdb.connect(database) as connection:
        connection.execute("set enable_progress_bar = false")
        if suite in GENERATORS:
            load_extension(connection, suite)
            connection.execute(f"call {GENERATORS[suite]}(sf = {scale})")
        elif hits:
            tpc_clickbench.create_official_view(connection, hits)
        elif suite == "clickbench":
            tpc_clickbench.create_generated_view(connection, round(scale * 1_000_000))
        for table, sql in TABLES.get(suite, {}).items():
            connection.execute(f"create view {table} as {sql.format(million=round(scale * 1_000_000))}")

        for table in KEYS[suite]:
            connection.execute(f"copy (from {table}) to '{directory / table}.parquet'")
    database.unlink()


def connect(files):
    """Returns a DuckDB connection with a view for each file."""
    connection = duckdb.connect()
    connection.execute(DUCKDB_SETTINGS)
    for table, path in files.items():
        connection.execute(f"create view {table} as from read_parquet('{path}')")
    return connection


def queries(connection, suite, clickbench_file):
    if suite in QUERIES:
        return QUERIES[suite]

    if suite == "clickbench":
        texts = enumerate(tpc_clickbench.read_queries(clickbench_file))
    else:
        load_extension(connection, suite)
        texts = connection.execute(f"from {suite}_queries()").fetchall()

    found = []
    for number, text in texts:
        original = text.strip().removesuffix(";")
        sql = name_columns(original, connection.sql(original).columns)
        # Runi's names are case-sensitive, and TPC-DS query 49 spells this alias in two ways.
        sql = sql.replace(") CATALOG", ") catalog")
        found.append(Query(str(number), sql, renamed=sql != original))
    return found


def tables_of(connection, sql, tables):
    """Returns those of `tables` that a query reads."""
    (tree,) = connection.execute("select json_serialize_sql(?)", [sql]).fetchone()
    named = set(re.findall(r'"table_name":"(\w+)"', tree))
    return [table for table in tables if table in named]


def top_level(sql):
    """Blanks out quoted text and everything in parentheses, so that a search finds only the clauses of the outermost query."""
    depth, characters = 0, []
    for character in re.sub(r"'[^']*'|\"[^\"]*\"", lambda quoted: "_" * len(quoted[0]), sql):
        depth += character == "("
        characters.append("_" if depth else character)
        depth -= character == ")"
    return "".join(characters)


def name_columns(sql, names):
    """Adds an alias to each output column that has no name, or the name of an earlier column."""
    outline = top_level(sql)
    select = re.search(r"\bselect\b.*?(?=\s+from\b)", outline, re.IGNORECASE | re.DOTALL)
    ends = [index for index in range(*select.span()) if outline[index] == ","] + [select.end()] if select else []

    for index, (name, end) in reversed(list(enumerate(zip(names, ends)))):
        if "(" in name or name.isdigit() or name in names[:index]:
            sql = f"{sql[:end]} AS column_{index + 1}{sql[end:]}"
    return sql
