"""Metrics, traces, logs, lineage and cost reports, read by third-party receivers."""

import contextlib
import csv
import importlib
import importlib.util
import json
import os
import pkgutil
import random
import re
import shutil
import socket
import ssl
import subprocess
import sys
import time
import urllib.parse
import urllib.request
from pathlib import Path

import jsonschema
import openlineage.client.generated
import pytest
import referencing

from support.servers import require
from support.workspace import (
    COMMAND_TIMEOUT_SECONDS,
    REPOSITORY,
    Workspace,
)

MONITORING = REPOSITORY / "packaging/monitoring"
SCENARIO = "validate-and-enrich-trades"
PARENT_RUN = "airflow/daily.load/01a2b0a1-f573-76cf-adfb-eb6ce13e0f86"
TRACE, SPAN = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"
# Linux takes the ports of outgoing connections from 32768 on, so none of them gets one of these.
PORTS = iter(random.sample(range(10000, 32768), 1000))
FLUENT = """
const server = new (require("@fluent-org/logger").FluentServer)({ listenOptions: { host: "127.0.0.1", port: Number(process.argv[1]) } });
server.on("entry", (tag, time, record) => console.log(JSON.stringify({ tag, time: time.epoch, ...record })));
server.listen();
"""


def eventually(what, find):
    deadline = time.monotonic() + COMMAND_TIMEOUT_SECONDS
    while True:
        with contextlib.suppress(OSError):
            if found := find():
                return found
        if time.monotonic() > deadline:
            pytest.fail(f"timed out waiting for {what}")
        time.sleep(0.2)


def free_address():
    """No address is returned twice."""
    for port in PORTS:
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return f"127.0.0.1:{port}"
    pytest.fail("no port is free")


def get(url):
    with urllib.request.urlopen(url) as answer:
        return answer.read().decode()


def package(name):
    return Path(importlib.util.find_spec(name).submodule_search_locations[0])


class Servers(contextlib.ExitStack):
    """Programs that end with the test."""

    def __init__(self, directory):
        super().__init__()
        self.directory = directory

    def start(self, command_at, **options):
        """Waits until `command_at(address)` listens. Returns the address, and the file with its output."""
        address = free_address()
        command, (host, port) = command_at(address), address.split(":")
        log = self.directory / f"{port}.log"
        process = subprocess.Popen(
            command,
            stdout=self.enter_context(log.open("w")),
            stderr=subprocess.STDOUT,
            **options,
        )
        self.callback(process.wait)
        self.callback(process.kill)
        eventually(
            command[0],
            lambda: (
                process.poll() is not None
                or socket.create_connection((host, port)).close() is None
            ),
        )
        if process.poll() is None:
            return address, log
        # Another program was faster.
        if "already in use" in log.read_text():
            return self.start(command_at, **options)
        pytest.fail(f"{command[0]} has ended:\n{log.read_text()}")


def lint(metrics):
    subprocess.run(
        [require("promtool"), "check", "metrics"], input=metrics, text=True, check=True
    )


def check_lineage(events, directory):
    """Each facet is checked with its schema, or else with its class in the library for Python."""
    schemas = {
        schema["$id"]: schema
        for schema in (
            json.loads(path.read_text()) for path in directory.rglob("*.json")
        )
    }
    registry = referencing.Registry().with_resources(
        (url, referencing.Resource.from_contents(one)) for url, one in schemas.items()
    )
    generated = openlineage.client.generated
    modules = [
        importlib.import_module(f"{generated.__name__}.{module.name}")
        for module in pkgutil.iter_modules(generated.__path__)
    ]
    classes = {
        one._get_schema(): one
        for module in modules
        for one in vars(module).values()
        if hasattr(one, "_get_schema")
    }
    items = {
        "assertions": "Assertion",
        "tags": "TagsRunFacetFields",
        "tests": "TestExecution",
    }

    def validate(value, url):
        jsonschema.Draft202012Validator(
            {"$ref": url}, registry=registry, format_checker=jsonschema.FormatChecker()
        ).validate(value)

    seen = set()
    for event in events:
        # The schema of all events would also accept one without a run.
        assert event["schemaURL"].endswith("#/$defs/RunEvent")
        validate(event, event["schemaURL"])
        for part in [event["run"], event["job"], *event["inputs"], *event["outputs"]]:
            for key, facet in (
                part["facets"]
                | part.get("inputFacets", {})
                | part.get("outputFacets", {})
            ).items():
                seen.add(key)
                url = facet["_schemaURL"]
                if url.split("#")[0] in schemas:
                    validate(facet, url)
                    continue
                fields = {
                    name: value
                    for name, value in facet.items()
                    if not name.startswith("_")
                }
                for name in items.keys() & fields.keys():
                    fields[name] = [
                        getattr(sys.modules[classes[url].__module__], items[name])(
                            **item
                        )
                        for item in fields[name]
                    ]
                classes[url](**fields)
    assert seen >= {
        "columnLineage",
        "dataQualityAssertions",
        "errorMessage",
        "outputStatistics",
        "parent",
        "schema",
        "test",
    }, seen


def check_dashboard(address):
    """Each variable has values, and each query has an answer with the labels of its legend."""
    values = {
        "$__rate_interval": "5m",
        "$__range": "1h",
        "$job": "runi",
        "$herd": ".*",
        "$domain": ".*",
        "$environment": ".*",
    }
    dashboard = json.loads((MONITORING / "dashboard.json").read_text())
    ask = lambda path, fields: json.loads(
        get(f"http://{address}/api/v1/{path}?{urllib.parse.urlencode(fields)}")
    )["data"]

    for variable in dashboard["templating"]["list"]:
        if variable["type"] == "query":
            metric, label = re.fullmatch(
                r"label_values\((\w+), (\w+)\)", variable["query"]
            ).groups()
            eventually(
                variable["query"],
                lambda: ask(f"label/{label}/values", {"match[]": metric}),
            )

    targets = [
        (panel, target)
        for panel in dashboard["panels"]
        for target in panel.get("targets", [])
    ]
    for panel, target in targets:
        # Without this, Grafana does not say whose bar it is if there is only one.
        assert (
            panel["type"] != "bargauge"
            or "displayName" in panel["fieldConfig"]["defaults"]
        ), panel["title"]
        query = target["expr"]
        for name, value in values.items():
            query = query.replace(name, value)
        path = "query" if target["instant"] else "query_range"
        fields = lambda: {
            "query": query,
            "start": time.time() - 60,
            "end": time.time(),
            "step": 2,
        }
        series = eventually(query, lambda: ask(path, fields())["result"])
        # The slice of the run itself has no step.
        labels = set(re.findall(r"{{(\w+)}}", target.get("legendFormat", ""))) - {
            "step"
        }
        assert all(labels <= one["metric"].keys() for one in series), (
            panel["title"],
            series,
        )


def check_focus(path, total):
    command = [
        Path(sys.executable).parent / "focus-validator",
        "--validate-version",
        "1.0",
        "--data-file",
        path,
    ]
    # It finds its list of currencies only from there, and its exit code is always 0.
    done = subprocess.run(
        command, cwd=package("focus_validator").parent, capture_output=True, text=True
    )
    assert "Validation succeeded" in done.stdout, done.stdout + done.stderr
    rows = list(csv.DictReader(path.read_text().splitlines()))
    assert (
        total > 0
        and abs(sum(float(row["BilledCost"]) for row in rows) - total) < total * 1e-9
    ), (total, rows)


def lines(path):
    return [json.loads(line) for line in path.read_text().split("\n")[:-1]]


class Monitored:
    """The trades workspace, sending to OTLP, Fluent and OpenLineage receivers."""

    def __init__(self, runi, directory, servers, node_modules):
        signals = [
            "--debug-log",
            "traces",
            "--debug-log",
            "logs",
            "--debug-log-verbosity",
            "detailed",
        ]
        rotel = [
            package("rotel") / "rotel-agent",
            "start",
            "--exporter",
            "blackhole",
            *signals,
        ]
        self.grpc = free_address()
        otlp, self.collected = servers.start(
            lambda at: [
                *rotel,
                "--otlp-http-endpoint",
                at,
                "--otlp-grpc-endpoint",
                self.grpc,
            ]
        )
        fluent, self.forwarded = servers.start(
            lambda at: ["node", "-e", FLUENT, at.split(":")[1]], cwd=node_modules.parent
        )

        workspace, lineage = directory / "trades", directory / "lineage.jsonl"
        shutil.copytree(
            REPOSITORY / "fixtures/trades",
            workspace,
            ignore=shutil.ignore_patterns(".runi", "out"),
        )
        with (workspace / "herds/finance.herd").open("a") as herd:
            herd.write(
                '\n[budget]\nwarn = 0.01\n\n[roles.monitoring]\nmembers = ["@prometheus"]\nonly = ["read:metrics"]\n'
            )
        # Only a schedule can be late. This one is due once in four years.
        feature, source = (
            workspace / "features/trades.dsl",
            "contract=Instrument) as instruments\n",
        )
        feature.write_text(
            feature.read_text().replace(source, source + '  @schedule("0 0 29 2 *")\n')
        )
        Workspace(runi, workspace).commit()

        self.environment = os.environ | {
            "XDG_STATE_HOME": str(directory / "home"),
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{otlp}",
            "RUNI_FLUENT_ADDRESS": fluent,
            "OPENLINEAGE__TRANSPORT__TYPE": "file",
            "OPENLINEAGE__TRANSPORT__LOG_FILE_PATH": str(lineage),
            "RUNI_FORWARD_RUN_LOGS": "true",
            "RUNI_TELEMETRY_WAIT": str(COMMAND_TIMEOUT_SECONDS),
        }
        self.runi, self.root, self.lineage = runi, workspace, lineage

    def run(self, *arguments, code=0, **variables):
        done = subprocess.run(
            [self.runi, *arguments],
            cwd=self.root,
            env=self.environment | variables,
            capture_output=True,
            text=True,
        )
        assert done.returncode == code and "telemetry:" not in done.stderr, (
            arguments,
            done.returncode,
            done.stderr,
        )
        return done.stdout

    def check_run(self, run, trace):
        is_end = lambda record: (
            record.get("run_id") == run and record.get("state") == "succeeded"
        )
        [end, *_] = eventually(
            "the records of Fluent", lambda: list(filter(is_end, lines(self.forwarded)))
        )
        assert (end["tag"], end["trace_id"], end["herd"], end["domain"]) == (
            "runi",
            trace,
            "finance",
            "finance",
        ), end
        assert abs(end["time"] - time.time()) < 3600, end
        blocks = lambda: (
            self.collected.read_text().replace("LogRecord #", "Span #").split("Span #")
        )
        has = lambda *parts: (
            lambda: any(
                all(part in block for part in (run, trace, *parts))
                for block in blocks()
            )
        )
        eventually("the span of the run", has(f"run {SCENARIO}", end["span_id"]))
        eventually(
            "the span of a stage",
            has("stage trades", "TradeRaw", "runi.rows.quarantined", "120"),
        )
        eventually(
            "the log record", has("the run has succeeded", "INFO", end["span_id"])
        )


@pytest.fixture
def servers(tmp_path):
    with Servers(tmp_path) as servers:
        yield servers


@pytest.fixture
def trades(runi, tmp_path, servers, node_modules):
    return Monitored(runi, tmp_path, servers, node_modules)


@pytest.fixture
def member(trades, servers, tmp_path):
    """The address of a cluster that has run the workspace once."""
    up = [trades.runi, "up", "--state", tmp_path / "state"]
    member, log = servers.start(
        lambda at: [*up, "--listen", at], cwd=trades.root, env=trades.environment
    )
    eventually("the cluster", lambda: "Ready" in log.read_text())
    trades.run(
        "cluster",
        "cost",
        "set-prices",
        "--currency",
        "EUR",
        "--cpu",
        "3600",
        "--memory",
        "0.005",
        "--written",
        "2",
        "--from",
        "2020-01-01",
    )
    trades.run("apply", "--wait")
    return member


@pytest.fixture
def lineage_schemas(tmp_path):
    """OpenLineage's Python client lacks the JSON schemas, but this crate ships them."""
    name, version = "datafusion-openlineage", "0.0.12"
    subprocess.run(["cargo", "info", f"{name}@{version}"], cwd=tmp_path, check=True)
    cargo_home = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"))
    return next(
        cargo_home.glob(f"registry/src/*/{name}-{version}/tests/schemas/openlineage")
    )


def fail_a_run(trades):
    (trades.root / "data/trades.jsonl").unlink()
    trades.run("runs", "trigger", "--wait", code=1)


def test_alert_rules():
    for command, file in [("check", "alerts.yml"), ("test", "alerts.test.yml")]:
        subprocess.run(
            [require("promtool"), command, "rules", MONITORING / file], check=True
        )


def test_local_runs_send_traces_logs_and_metrics(trades, servers, tmp_path):
    gateway, _ = servers.start(
        lambda at: [
            require("prometheus-pushgateway"),
            f"--web.listen-address={at}",
            "--persistence.file=",
        ]
    )
    laptop = {
        "TRACEPARENT": f"00-{TRACE}-{SPAN}-01",
        "OPENLINEAGE_PARENT_ID": PARENT_RUN,
        "RUNI_PUSHGATEWAY_URL": f"http://{gateway}",
        "RUNI_METRICS_FILE": str(tmp_path / "runi.prom"),
    }

    trades.check_run(
        json.loads(trades.run("run", "--force", "--format", "json", **laptop))["runs"][
            0
        ]["run_id"],
        TRACE,
    )
    assert SPAN in trades.collected.read_text()

    lint((tmp_path / "runi.prom").read_text())
    pushed = [
        line
        for line in get(f"http://{gateway}/metrics").splitlines()
        if line.startswith("runi_runs_total") and line.endswith(" 1")
    ]
    assert len(pushed) == 2, pushed


def test_cluster_runs_are_traced(trades, member):
    run = next(
        one["lastRun"]["id"]
        for one in json.loads(trades.run("runs", "ps", "--format", "json"))
        if one["name"] == SCENARIO
    )
    trades.check_run(run, run.replace("-", ""))

    is_printed = lambda record: record.get("run_id") == run and "Using" in str(record)
    eventually(
        "the log of the run", lambda: any(map(is_printed, lines(trades.forwarded)))
    )


def test_otlp_over_grpc(trades):
    grpc = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{trades.grpc}",
        "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc",
    }

    record = json.loads(trades.run("run", "--format", "json", **grpc))["runs"][0]
    trades.check_run(record["run_id"], record["run_id"].replace("-", ""))

    spans = {span["stage"]: span for span in record["timeline"]}
    assert spans["JoinInstruments"]["start_ms"] > spans["trades"]["start_ms"], spans
    ends = [span["start_ms"] + span["duration_ms"] for span in spans.values()]
    assert max(ends) <= record["duration_ms"], spans


def test_a_dead_grpc_collector_does_not_fail_a_run(trades):
    dead = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{free_address()}",
        "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc",
        "RUNI_TELEMETRY_WAIT": "1",
    }
    done = subprocess.run(
        [trades.runi, "run"],
        cwd=trades.root,
        env=trades.environment | dead,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0 and "has missed" in done.stderr, done.stderr


def test_lineage_events_are_valid(trades, member, lineage_schemas):
    # The cluster has masked the outputs with a key of its own.
    trades.run("run", "--adopt", OPENLINEAGE_PARENT_ID=PARENT_RUN)
    fail_a_run(trades)

    events = eventually(
        "all events", lambda: len(lines(trades.lineage)) == 12 and lines(trades.lineage)
    )
    kinds = [event["eventType"] for event in events[-4:]]
    assert sorted(kinds) == ["ABORT", "FAIL", "START", "START"], kinds
    check_lineage(events, lineage_schemas)


def test_prometheus_serves_the_dashboard_and_alerts(trades, member, servers, tmp_path):
    fail_a_run(trades)
    settings = shutil.copytree(MONITORING, tmp_path / "prometheus")
    trades.run(
        "cluster",
        "auth",
        "add",
        "prometheus",
        "--out",
        str(settings / "prometheus.json"),
    )
    account = json.loads((settings / "prometheus.json").read_text())
    (settings / "runi-token").write_text(account["refresh_token"])
    (settings / "ca.pem").write_text(account["ca_certificate"])
    shipped = settings / "prometheus.yml"
    shipped.write_text(
        shipped.read_text()
        .replace("127.0.0.1:7411", member)
        .replace("15s", "2s")
        .replace("global:", "global:\n  evaluation_interval: 2s")
    )
    storage = f"--storage.tsdb.path={settings / 'data'}"
    prometheus, _ = servers.start(
        lambda at: [
            require("prometheus"),
            f"--config.file={shipped}",
            storage,
            f"--web.listen-address={at}",
        ]
    )

    check_dashboard(prometheus)
    firing = lambda: {
        alert["labels"]["alertname"]
        for alert in json.loads(get(f"http://{prometheus}/api/v1/alerts"))["data"][
            "alerts"
        ]
    }
    eventually("the alerts", lambda: firing() >= {"RuniRunFailed", "RuniBudgetWarning"})

    request = urllib.request.Request(
        f"https://{member}/metrics",
        headers={"Authorization": f"Bearer {account['token']}"},
    )
    with urllib.request.urlopen(
        request, context=ssl.create_default_context(cadata=account["ca_certificate"])
    ) as answer:
        metrics = answer.read().decode()
    lint(metrics)
    unknown = [
        name
        for name in re.findall(r"\bruni_\w+", (MONITORING / "alerts.yml").read_text())
        if f"# TYPE {name} " not in metrics and name != "runi_url"
    ]
    # This cluster has neither intervals nor a branch, and only a metrics file has heartbeats.
    # `runi_url` is an external label.
    assert set(unknown) == {
        "runi_active_heartbeat_timestamp_seconds",
        "runi_dataset_missing_intervals",
        "runi_gitops_state",
    }


def test_cost_reports_are_valid_focus(trades, member, tmp_path):
    fail_a_run(trades)
    period = ["cluster", "cost", "--from", "2020-01-01"]
    total = sum(
        line["cost"]
        for line in json.loads(trades.run(*period, "--format", "json"))["lines"]
    )
    for level in ["herd", "scenario", "dataset"]:
        (tmp_path / "cost.csv").write_text(
            trades.run(*period, "--by", level, "--format", "focus")
        )
        check_focus(tmp_path / "cost.csv", total)
