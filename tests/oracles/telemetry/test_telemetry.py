"""Lets other programs receive the telemetry of `runi run` and of a cluster, and fails if one of them refuses or misreads it.

`.ci/telemetry` installs them.
"""

import argparse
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
import tempfile
import time
import urllib.parse
import urllib.request
from pathlib import Path

import jsonschema
import openlineage.client.generated
import referencing

REPOSITORY = Path(__file__).resolve().parent.parent
MONITORING = REPOSITORY / "packaging/monitoring"
SCENARIO = "validate-and-enrich-trades"
TRACE, SPAN = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"
PATIENCE = 120
# Linux takes the ports of outgoing connections from 32768 on, so none of them gets one of these.
PORTS = iter(random.sample(range(10000, 32768), 1000))
FLUENT = """
const server = new (require("@fluent-org/logger").FluentServer)({ listenOptions: { host: "127.0.0.1", port: Number(process.argv[1]) } });
server.on("entry", (tag, time, record) => console.log(JSON.stringify({ tag, time: time.epoch, ...record })));
server.listen();
"""


def eventually(what, find):
    deadline = time.monotonic() + PATIENCE
    while True:
        with contextlib.suppress(OSError):
            if found := find():
                return found
        if time.monotonic() > deadline:
            sys.exit(f"waited in vain for {what}")
        time.sleep(0.2)


def free_address():
    """No address is returned twice."""
    for port in PORTS:
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return f"127.0.0.1:{port}"
    sys.exit("no port is free")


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
        process = subprocess.Popen(command, stdout=self.enter_context(log.open("w")), stderr=subprocess.STDOUT, **options)
        self.callback(process.wait)
        self.callback(process.kill)
        eventually(command[0], lambda: process.poll() is not None or socket.create_connection((host, port)).close() is None)
        if process.poll() is None:
            return address, log
        # Another program was faster.
        if "already in use" in log.read_text():
            return self.start(command_at, **options)
        sys.exit(f"{command[0]} has ended:\n{log.read_text()}")


def lint(metrics):
    subprocess.run(["promtool", "check", "metrics"], input=metrics, text=True, check=True)


def check_lineage(events, directory):
    """Each facet is checked with its schema, or else with its class in the library for Python."""
    schemas = {schema["$id"]: schema for schema in (json.loads(path.read_text()) for path in directory.rglob("*.json"))}
    registry = referencing.Registry().with_resources((url, referencing.Resource.from_contents(one)) for url, one in schemas.items())
    generated = openlineage.client.generated
    modules = [importlib.import_module(f"{generated.__name__}.{module.name}") for module in pkgutil.iter_modules(generated.__path__)]
    classes = {one._get_schema(): one for module in modules for one in vars(module).values() if hasattr(one, "_get_schema")}
    items = {"assertions": "Assertion", "tags": "TagsRunFacetFields", "tests": "TestExecution"}

    def validate(value, url):
        jsonschema.Draft202012Validator({"$ref": url}, registry=registry, format_checker=jsonschema.FormatChecker()).validate(value)

    seen = set()
    for event in events:
        # The schema of all events would also accept one without a run.
        assert event["schemaURL"].endswith("#/$defs/RunEvent")
        validate(event, event["schemaURL"])
        for part in [event["run"], event["job"], *event["inputs"], *event["outputs"]]:
            for key, facet in (part["facets"] | part.get("inputFacets", {}) | part.get("outputFacets", {})).items():
                seen.add(key)
                url = facet["_schemaURL"]
                if url.split("#")[0] in schemas:
                    validate(facet, url)
                    continue
                fields = {name: value for name, value in facet.items() if not name.startswith("_")}
                for name in items.keys() & fields.keys():
                    fields[name] = [getattr(sys.modules[classes[url].__module__], items[name])(**item) for item in fields[name]]
                classes[url](**fields)
    assert seen >= {"columnLineage", "dataQualityAssertions", "errorMessage", "outputStatistics", "parent", "schema", "test"}, seen


def check_dashboard(address):
    """Each variable has values, and each query has an answer with the labels of its legend."""
    values = {"$__rate_interval": "5m", "$__range": "1h", "$job": "runi", "$herd": ".*", "$domain": ".*", "$environment": ".*"}
    dashboard = json.loads((MONITORING / "dashboard.json").read_text())
    ask = lambda path, fields: json.loads(get(f"http://{address}/api/v1/{path}?{urllib.parse.urlencode(fields)}"))["data"]
    for variable in dashboard["templating"]["list"]:
        if variable["type"] == "query":
            metric, label = re.fullmatch(r"label_values\((\w+), (\w+)\)", variable["query"]).groups()
            eventually(variable["query"], lambda: ask(f"label/{label}/values", {"match[]": metric}))
    targets = [(panel, target) for panel in dashboard["panels"] for target in panel.get("targets", [])]
    for panel, target in targets:
        # Without this, Grafana does not say whose bar it is if there is only one.
        assert panel["type"] != "bargauge" or "displayName" in panel["fieldConfig"]["defaults"], panel["title"]
        query = target["expr"]
        for name, value in values.items():
            query = query.replace(name, value)
        path = "query" if target["instant"] else "query_range"
        fields = lambda: {"query": query, "start": time.time() - 60, "end": time.time(), "step": 2}
        series = eventually(query, lambda: ask(path, fields())["result"])
        # The slice of the run itself has no step.
        labels = set(re.findall(r"{{(\w+)}}", target.get("legendFormat", ""))) - {"step"}
        assert all(labels <= one["metric"].keys() for one in series), (panel["title"], series)
    return len(targets)


def check_focus(path, total):
    command = [Path(sys.executable).parent / "focus-validator", "--validate-version", "1.0", "--data-file", path]
    # It finds its list of currencies only from there, and its exit code is always 0.
    done = subprocess.run(command, cwd=package("focus_validator").parent, capture_output=True, text=True)
    assert "Validation succeeded" in done.stdout, done.stdout + done.stderr
    rows = list(csv.DictReader(path.read_text().splitlines()))
    assert total > 0 and abs(sum(float(row["BilledCost"]) for row in rows) - total) < total * 1e-9, (total, rows)


def test(options, directory, servers):
    signals = ["--debug-log", "traces", "--debug-log", "logs", "--debug-log-verbosity", "detailed"]
    rotel = [package("rotel") / "rotel-agent", "start", "--exporter", "blackhole", *signals]
    otlp, collected = servers.start(lambda at: [*rotel, "--otlp-http-endpoint", at, "--otlp-grpc-endpoint", free_address()])
    fluent, forwarded = servers.start(lambda at: ["node", "-e", FLUENT, at.split(":")[1]], cwd=options.node_modules)
    gateway, _ = servers.start(lambda at: ["prometheus-pushgateway", f"--web.listen-address={at}", "--persistence.file="])
    workspace, lineage = directory / "trades", directory / "lineage.jsonl"
    shutil.copytree(REPOSITORY / "fixtures/trades", workspace, ignore=shutil.ignore_patterns(".runi", "out"))
    with (workspace / "herds/finance.herd").open("a") as herd:
        herd.write('\n[budget]\nwarn = 0.01\n\n[roles.monitoring]\nmembers = ["@prometheus"]\nonly = ["read:metrics"]\n')
    # Only a schedule can be late. This one is due once in four years.
    feature, source = workspace / "features/trades.dsl", "contract=Instrument) as instruments\n"
    feature.write_text(feature.read_text().replace(source, source + '  @schedule("0 0 29 2 *")\n'))
    for arguments in (["init", "-q"], ["add", "-A"], ["commit", "-q", "--no-gpg-sign", "-m", "first"]):
        subprocess.run(["git", "-c", "user.name=A", "-c", "user.email=a@example.com", *arguments], cwd=workspace, check=True)
    environment = os.environ | {
        "XDG_STATE_HOME": str(directory / "home"),
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{otlp}",
        "RUNI_FLUENT_ADDRESS": fluent,
        "OPENLINEAGE__TRANSPORT__TYPE": "file",
        "OPENLINEAGE__TRANSPORT__LOG_FILE_PATH": str(lineage),
        "RUNI_TELEMETRY_WAIT": str(PATIENCE),
    }

    def runi(*arguments, code=0, **variables):
        done = subprocess.run([options.runi, *arguments], cwd=workspace, env=environment | variables, capture_output=True, text=True)
        assert done.returncode == code and "telemetry:" not in done.stderr, (arguments, done.returncode, done.stderr)
        return done.stdout

    def lines(path):
        return [json.loads(line) for line in path.read_text().split("\n")[:-1]]

    def check_run(run, trace):
        is_end = lambda record: record.get("run_id") == run and record.get("state") == "succeeded"
        [end, *_] = eventually("the records of Fluent", lambda: list(filter(is_end, lines(forwarded))))
        assert (end["tag"], end["trace_id"], end["herd"], end["domain"]) == ("runi", trace, "finance", "finance"), end
        assert abs(end["time"] - time.time()) < 3600, end
        blocks = lambda: collected.read_text().replace("LogRecord #", "Span #").split("Span #")
        has = lambda *parts: lambda: any(all(part in block for part in (run, trace, *parts)) for block in blocks())
        eventually("the span of the run", has(f"run {SCENARIO}", end["span_id"]))
        eventually("the span of a stage", has("stage trades", "TradeRaw", "runi.rows.quarantined", "120"))
        eventually("the log record", has("the run has succeeded", "INFO", end["span_id"]))

    laptop = {
        "TRACEPARENT": f"00-{TRACE}-{SPAN}-01",
        "OPENLINEAGE_PARENT_ID": "airflow/daily.load/01a2b0a1-f573-76cf-adfb-eb6ce13e0f86",
        "RUNI_PUSHGATEWAY_URL": f"http://{gateway}",
        "RUNI_METRICS_FILE": str(directory / "runi.prom"),
    }
    check_run(json.loads(runi("run", "--format", "json", **laptop))["runs"][0]["run_id"], TRACE)
    assert SPAN in collected.read_text()
    lint((directory / "runi.prom").read_text())
    pushed = [line for line in get(f"http://{gateway}/metrics").splitlines() if line.startswith("runi_runs_total") and line.endswith(" 1")]
    assert len(pushed) == 2, pushed
    print("Rotel, Fluent's server and the Pushgateway have got the runs of `runi run`")

    up = [options.runi, "up", "--state", directory / "state"]
    member, log = servers.start(lambda at: [*up, "--listen", at], cwd=workspace, env=environment)
    eventually("the cluster", lambda: "Ready" in log.read_text())
    runi("cost", "set-prices", "--currency", "EUR", "--cpu", "3600", "--memory", "0.005", "--written", "2", "--from", "2020-01-01")
    runi("apply", "--wait")
    run = next(one["lastRun"]["id"] for one in json.loads(runi("ps", "--format", "json")) if one["name"] == SCENARIO)
    check_run(run, run.replace("-", ""))
    (workspace / "data/trades.jsonl").unlink()
    runi("trigger", "--wait", code=1)
    events = eventually("all events", lambda: len(lines(lineage)) == 12 and lines(lineage))
    kinds = [event["eventType"] for event in events[-4:]]
    assert sorted(kinds) == ["ABORT", "FAIL", "START", "START"], kinds
    check_lineage(events, options.schemas)
    print(f"{len(events)} events of OpenLineage are valid")

    settings = shutil.copytree(MONITORING, directory / "prometheus")
    runi("auth", "add", "prometheus", "--out", str(settings / "prometheus.json"))
    account = json.loads((settings / "prometheus.json").read_text())
    (settings / "runi-token").write_text(account["token"])
    (settings / "authority.pem").write_text(account["authority"])
    shipped = settings / "prometheus.yml"
    shipped.write_text(shipped.read_text().replace("127.0.0.1:7411", member).replace("15s", "2s") + "global: { evaluation_interval: 2s }\n")
    storage = f"--storage.tsdb.path={settings / 'data'}"
    prometheus, _ = servers.start(lambda at: ["prometheus", f"--config.file={shipped}", storage, f"--web.listen-address={at}"])
    queries = check_dashboard(prometheus)
    firing = lambda: {alert["labels"]["alertname"] for alert in json.loads(get(f"http://{prometheus}/api/v1/alerts"))["data"]["alerts"]}
    eventually("the alerts", lambda: firing() >= {"RuniRunFailed", "RuniBudgetWarning"})
    request = urllib.request.Request(f"https://{member}/metrics", headers={"Authorization": f"Bearer {account['token']}"})
    with urllib.request.urlopen(request, context=ssl.create_default_context(cadata=account["authority"])) as answer:
        metrics = answer.read().decode()
    lint(metrics)
    unknown = [name for name in re.findall(r"\bruni_\w+", (MONITORING / "alerts.yml").read_text()) if f"# TYPE {name} " not in metrics]
    assert not unknown, unknown
    print(f"Prometheus reads the cluster, fires its alerts, and answers the {queries} queries of the dashboard")

    period = ["cost", "--from", "2020-01-01"]
    total = sum(line["cost"] for line in json.loads(runi(*period, "--format", "json"))["lines"])
    for level in ["herd", "scenario", "dataset"]:
        (directory / "cost.csv").write_text(runi(*period, "--by", level, "--format", "focus"))
        check_focus(directory / "cost.csv", total)
    print("the cost is valid FOCUS 1.0")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runi", type=lambda path: Path(path).resolve(), required=True, help="the program to test")
    parser.add_argument("--node-modules", type=Path, required=True, help="the directory in which @fluent-org/logger is installed")
    parser.add_argument("--schemas", type=Path, required=True, help="the directory with the schemas of OpenLineage")
    with tempfile.TemporaryDirectory() as temporary, Servers(Path(temporary)) as servers:
        test(parser.parse_args(), Path(temporary), servers)


if __name__ == "__main__":
    main()
