"""S3 and PostgreSQL fail while Runi uses them.

Runi must exit with the documented code and an actionable message, and leave no output
half written. Once the fault is gone, the same command must add its rows exactly once.
"""

import contextlib
import functools
import itertools
import re
import subprocess
import threading

import pyarrow
import pytest
from deltalake import DeltaTable, write_deltalake

from support.proxies import Cut, Proxied
from support.workspace import (
    PSQL,
    delta,
    sql,
)

CONTRACT = """Contract: Order
  @version(1.0.0)
  @owner(tests)
  @key(id)

  id      int64  @required
  amount  int64
"""

# The arguments of sources and sinks.
LOCATIONS = {
    "file": 'type=csv, path="in.csv"',
    "object": 'type=csv, path="s3://bucket/faults/orders.csv"',
    "delta": 'type=delta, path="s3://bucket/faults/orders"',
    "postgres": 'type=postgres, connection=shop, table="faults.orders"',
}


def csv(rows):
    return "id,amount\n" + "".join(f"{id},{amount}\n" for id, amount in rows)


def parsed(text, separator=","):
    return sorted(
        tuple(map(int, line.split(separator)))
        for line in text.splitlines()
        if line != "id,amount"
    )


class Case(Proxied):
    """A scenario that has copied some rows from `source` to `sink`, and to a file. More rows are waiting for the next run."""

    def __init__(
        self, runi, bucket, root, source="file", sink="delta", mode="append", rows=10
    ):
        self.name, self.bucket, self.source, self.sink = "faults", bucket, source, sink
        feature = f"""Feature: Faults

Scenario: Copy
  @source({LOCATIONS[source]}, contract=Order) as orders
  @sink({LOCATIONS[sink]}, contract=Order{"" if sink == "object" else f", mode={mode}"})
  @sink(type=csv, path="out.csv", contract=Order, name=file)
"""
        files = {"contracts/order.contract": CONTRACT, "features/copy.dsl": feature}
        super().__init__(runi, bucket, root, self.name, files)
        sql(f"create schema {self.name}")
        self.table = f"{self.name}.orders" if "postgres" in (source, sink) else None
        self.old, self.new = [(1, 1), (2, 2)], [(id, id) for id in range(3, 3 + rows)]
        self.all = (
            self.new if sink == "object" or mode == "overwrite" else self.old + self.new
        )
        self.offer(self.old)
        self.run("run")
        self.offer(self.new)

    def offer(self, rows):
        if self.source == "file":
            self.write("in.csv", csv(rows))
        elif self.source == "object":
            self.bucket.put(f"{self.name}/orders.csv", csv(rows).encode())
        else:
            sql(
                f"drop table if exists {self.table}; create table {self.table} as "
                f"select id::bigint, id::bigint as amount from generate_series({rows[0][0]}, {rows[-1][0]}) id"
            )

    def rows(self):
        """What another program finds in the sink."""
        if self.sink == "postgres":
            return parsed(sql(f"select id, amount from {self.table}"), "|")
        if self.sink == "object":
            return parsed(self.bucket.get(f"{self.name}/orders.csv").decode())
        return sorted(
            (int(row["id"]), row["amount"])
            for row in delta(
                f"s3://bucket/{self.name}/orders", self.bucket.reader
            ).to_pylist()
        )

    def fails(self, exit, code, cause, advice, **settings):
        """`cause` and `advice` are patterns for the message."""
        output = self.run("run", exit=None, **settings)
        assert self.process.returncode > 0, output
        text = " ".join(f"{output} exit code {self.process.returncode}.".split())
        for pattern in (f"exit code {exit}\\.", code, cause, advice):
            assert re.search(pattern, text), output
        return output

    def assert_unchanged(self):
        assert self.rows() == self.old and parsed(self.read("out.csv")) == self.old, (
            "a run that failed has changed an output"
        )

    def assert_complete(self):
        assert self.rows() == self.all, (
            f"{self.sink} has {len(self.rows())} rows instead of {len(self.all)}: {self.rows()[:20]}"
        )
        assert parsed(self.read("out.csv")) == self.new
        assert not self.bucket.keys(f"{self.name}/.runi/"), "a temporary object is left"

    def recovers(self):
        self.run("run")
        self.assert_complete()


@pytest.fixture
def start_case(runi, s3, postgres, tmp_path):
    return functools.partial(Case, runi, s3, tmp_path)


def when(condition, answer):
    """A rule for the proxy of S3."""
    return lambda request: answer(request) if condition(request) else None


def always(_):
    return True


def at(*numbers, of=always):
    """A condition that holds for these of the requests for which `of` holds. The first one has the number 0."""
    count = itertools.count()
    return lambda request: of(request) and next(count) in numbers


def is_publish(request):
    return request.is_commit() or "x-amz-copy-source" in request.headers


def expired(request):
    return request.refuse(400, "ExpiredToken", "The provided token has expired.")


def slow_down(request):
    return request.refuse(503, "SlowDown", "Please reduce your request rate.")


# What a message may advise.
LOG_IN, AGAIN = r"AWS_\w+|credentials|log in", r"(run|try)( it)? again|@retry"
ROUTES = [
    {"source": "object", "sink": "postgres"},
    {"sink": "object"},
    {"sink": "delta"},
]


def test_wrong_password(start_case):
    case = start_case(sink="postgres")
    output = case.fails(
        4,
        "E0801",
        "authentication failed",
        "check the user and the password",
        SHOP_PASSWORD="not-this-one",
    )
    assert "not-this-one" not in output
    case.assert_unchanged()
    case.recovers()


@pytest.mark.parametrize("route", ROUTES)
def test_wrong_key(start_case, route):
    case = start_case(**route)
    with case.s3.following(
        lambda request: request.refuse(
            403,
            "SignatureDoesNotMatch",
            "The request signature we calculated does not match.",
        )
    ):
        case.fails(4, "E0801", "403|SignatureDoesNotMatch", LOG_IN)
    case.assert_unchanged()
    case.recovers()


@pytest.mark.parametrize("route", ROUTES)
def test_expired_token(start_case, route):
    case = start_case(**route)
    with case.s3.following(expired):
        # The answer to HEAD has no text, so Runi may only know the status.
        case.fails(4, "E0801", "400|expired", LOG_IN)
    case.assert_unchanged()
    case.recovers()


@pytest.mark.parametrize("sink", ("object", "delta"))
def test_token_expires_during_the_publish(start_case, sink):
    case, is_over = start_case(sink=sink), threading.Event()

    def from_the_publish_on(request):
        if is_publish(request):
            is_over.set()
        return is_over.is_set()

    with case.s3.following(when(from_the_publish_on, expired)):
        case.fails(4, "E0815", "400|expired", AGAIN)
    assert case.rows() == case.old
    case.recovers()


@pytest.mark.parametrize("route", ROUTES)
def test_throttled_for_a_while(start_case, route):
    """Each request is refused twice. The run does not notice."""
    case, conditions = start_case(**route), {}
    with case.s3.following(
        when(
            lambda request: conditions.setdefault(
                (request.command, request.path), at(0, 1)
            )(request),
            slow_down,
        )
    ):
        case.recovers()
    assert conditions


@pytest.mark.parametrize(
    "condition, route",
    [(always, {}), (lambda request: request.is_upload(), {"sink": "object"})],
    ids=["everything", "uploads"],
)
def test_throttled_forever(start_case, condition, route):
    case = start_case(**route)
    with case.s3.following(when(condition, slow_down)):
        case.fails(4, "E0801", "503|SlowDown", AGAIN)
    case.assert_unchanged()
    case.recovers()


def test_download_is_cut(start_case):
    """Half of an object does not count as all of it. Runi asks for the rest."""

    def half(request):
        status, headers, body = request.forward()
        return status, headers, body[: len(body) // 2]

    case = start_case(source="object", sink="postgres", rows=5000)
    with case.s3.following(
        when(
            at(
                0,
                of=lambda request: (
                    request.command == "GET" and request.path.endswith(".csv")
                ),
            ),
            half,
        )
    ):
        case.recovers()


@pytest.mark.parametrize("mode", ("append", "merge", "overwrite"))
def test_commit_response_is_lost(start_case, mode):
    """S3 has stored the commit, but reports an error. The request is sent again, and finds its own commit."""

    def lost(request):
        request.forward()
        return request.refuse(
            500, "InternalError", "We encountered an internal error. Please try again."
        )

    case = start_case(mode=mode)
    with case.s3.following(when(at(0, of=is_publish), lost)):
        case.recovers()
    assert len(case.bucket.keys(f"{case.name}/orders/_delta_log/0")) == 2


def cut(kind, after):
    """A rule for the proxy of PostgreSQL. It ends each connection that sends a message of this kind after so many bytes of them."""
    size = 0

    def rule(found, content):
        nonlocal size
        size += len(content) if found == kind else 0
        if found == kind and size > after:
            raise Cut

    return rule


@pytest.mark.parametrize(
    "kind, route", [(">d", {"sink": "postgres"}), ("<d", {"source": "postgres"})]
)
def test_copy_is_cut(start_case, kind, route):
    case = start_case(rows=30_000, **route)
    with case.postgres.following(cut(kind, after=300_000)):
        case.fails(4, "E0801", "connection", AGAIN)
    case.assert_unchanged()
    case.recovers()


@pytest.mark.parametrize("message", [(">Q", b"commit\0"), ("<C", b"COMMIT\0")])
def test_commit_is_cut(start_case, message):
    """The connection ends before the server gets the commit, or before Runi gets the answer. The run finds out which it was."""
    case, seen = start_case(sink="postgres"), []

    def rule(kind, content):
        if b"set constraints" in content and not seen:
            seen.append("changes")
        if seen == ["changes"] and (kind, content) == message:
            seen.append("commit")
            raise Cut

    with case.postgres.following(rule):
        case.recovers()
    assert seen == ["changes", "commit"]


@contextlib.contextmanager
def transaction(statement):
    """Somebody else has run this statement, and does not commit."""
    with subprocess.Popen(
        PSQL, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as other:
        print(f"begin; {statement}; select 'done';", file=other.stdin, flush=True)
        assert other.stdout.readline() == "done\n"
        yield


@pytest.mark.parametrize(
    "statement, route",
    [
        ("lock table TABLE", {"source": "postgres"}),
        ("lock table TABLE", {"sink": "postgres"}),
        ("update TABLE set amount = 0", {"sink": "postgres", "mode": "overwrite"}),
    ],
    ids=["source", "sink", "rows"],
)
def test_locked(start_case, statement, route):
    case = start_case(**route)
    with transaction(statement.replace("TABLE", case.table)):
        case.fails(4, "E0801", "lock", AGAIN)
    case.assert_unchanged()
    case.recovers()


@pytest.mark.parametrize("sink", ("delta", "postgres"))
def test_key_type_changes(start_case, sink):
    """As texts, `01` and `1` are different keys. They must not be merged as numbers."""
    case = start_case(sink=sink, mode="merge")
    case.write(
        "contracts/order.contract", CONTRACT.replace("id      int64", "id      string")
    )
    case.offer([("01", 7)])
    case.fails(1, r"E0\d{3}", "`id`", "mode=overwrite|alter |change the|--full-refresh")
    case.assert_unchanged()
    case.write("contracts/order.contract", CONTRACT)
    case.offer(case.new)
    case.recovers()


@pytest.mark.parametrize("mode", ("append", "merge", "overwrite"))
def test_concurrent_commit(start_case, mode):
    """Another program commits to a table, just before Runi does."""
    theirs = (100, 100)
    case = start_case(mode=mode)
    address = f"s3://bucket/{case.name}/orders"
    rows = pyarrow.Table.from_pylist(
        [dict(zip(("id", "amount"), theirs))], delta(address, case.bucket.reader).schema
    )
    with case.s3.following(
        when(
            at(0, of=is_publish),
            lambda _: write_deltalake(
                address, rows, mode="append", storage_options=case.bucket.reader
            ),
        )
    ):
        if mode == "overwrite":
            case.fails(5, "E0816", "another writer", "`runi run copy --force`")
            assert case.rows() == case.old + [theirs]
        else:
            case.run("run")
    case.all = case.all + [theirs] * (mode != "overwrite")
    case.recovers()


def test_a_conflicting_merge_is_replanned(start_case):
    """Another program merges one of the same keys, just before Runi commits."""
    case = start_case(mode="merge")
    address = f"s3://bucket/{case.name}/orders"
    table = DeltaTable(address, storage_options=case.bucket.reader)
    theirs = pyarrow.table({"id": [case.new[-1][0], 100], "amount": [-1, 100]})

    def merge(_):
        columns = {"id": "s.id", "amount": "s.amount"}
        merger = table.merge(theirs, "s.id = t.id", "s", "t")
        merger.when_matched_update(columns).when_not_matched_insert(columns).execute()

    with case.s3.following(when(at(0, of=is_publish), merge)):
        output = case.run("run")

    assert "another writer committed first" in output
    assert "E0816" not in output and "Failed" not in output
    assert case.rows() == case.all + [(100, 100)]


def test_concurrent_object_write(start_case):
    """Another program writes the object after a run was killed in its publish."""
    case = start_case(sink="object")

    def kill(_):
        case.process.kill()
        raise Cut

    with case.s3.following(when(is_publish, kill)):
        case.run("run", exit=-9)
    case.bucket.put(f"{case.name}/orders.csv", csv([(100, 100)]).encode())
    case.fails(5, "E0816", "another writer", "`runi run copy --env dev`")
    assert case.rows() == [(100, 100)]
    case.recovers()


def test_concurrent_partitioned_overwrite(runi, s3, postgres, tmp_path):
    """A partition that another writer adds during the commit must not go unnoticed."""
    feature = """Feature: Faults

Scenario: Copy
  @source(type=csv, path="in.csv", contract=Order) as orders
  @sink(type=csv, path="s3://bucket/orders", contract=Order, partition=id)
"""
    files = {
        "contracts/order.contract": CONTRACT,
        "features/copy.dsl": feature,
        "in.csv": csv([(1, 1)]),
    }
    workspace = Proxied(runi, s3, tmp_path, "faults", files)

    def add_partition(request):
        if "x-amz-copy-source" in request.headers:
            s3.put("orders/id=2/part-runi.csv", b"amount\n2\n")

    with workspace.s3.following(add_partition):
        assert "E0816" in workspace.run("run", exit=5)

    workspace.run("run")
    assert [key for key in s3.keys("orders/id=") if "id=1/" not in key] == []
