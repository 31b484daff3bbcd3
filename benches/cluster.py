"""Measures a cluster of Runi in turn with etcd, and the start of a run in turn with bubblewrap. Prints medians.

    cargo build --profile dist --features runi-cli/full --workspace --bin runi --bench load        # prints the path of `load`
    python benches/cluster.py --runi target/dist/runi --load target/dist/deps/load-…
    python benches/cluster.py … --only calls failover

Needs `etcd`, `etcdctl`, `openssl` and `bwrap`. All members run on this machine. The clients of `load` do, too, so they take a part of its CPU.
"""

import argparse
import json
import os
import re
import shutil
import signal
import socket
import ssl
import statistics
import subprocess
import sys
import time
import urllib.request
from contextlib import ExitStack
from datetime import date, datetime, timedelta
from pathlib import Path

CLIENTS = (1, 16, 128)
DAYS = [date(2025, 1, 1) + timedelta(number) for number in range(50)]


def wait_until(condition, seconds=60):
    end = time.monotonic() + seconds
    while (result := condition()) is None:
        assert time.monotonic() < end, "it takes too long"
        time.sleep(0.05)
    return result


def free_addresses(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    addresses = [f"127.0.0.1:{bound.getsockname()[1]}" for bound in sockets]
    for bound in sockets:
        bound.close()
    return addresses


class Cluster:
    """Members on this machine, of which each has a number. They end with `stack`."""

    def __init__(self, args, stack, size):
        self.work, self.addresses, self.processes = args.work / self.name.replace(" ", "-"), free_addresses(size), {}
        shutil.rmtree(self.work, ignore_errors=True)
        self.work.mkdir(parents=True)
        stack.callback(self.close)

    def spawn(self, number, command, **options):
        log = open(self.work / f"{number}.log", "a")
        self.processes[number] = subprocess.Popen(command, cwd=self.work, stdin=subprocess.DEVNULL, stdout=log, stderr=log, **options)

    def kill(self, number):
        process = self.processes.pop(number)
        process.kill()
        process.wait()

    def close(self):
        for number in list(self.processes):
            self.kill(number)

    def load(self, program, call, addresses, clients, seconds):
        """Starts `load`, which ends by itself."""
        command = [program, f"{self.kind}-{call}", ",".join(addresses), str(clients), str(seconds), *self.credentials]
        return subprocess.Popen(command, stdout=subprocess.PIPE)


class Runi(Cluster):
    name = kind = "runi"

    def __init__(self, args, stack, size, options=()):
        super().__init__(args, stack, size)
        self.options = options
        self.program, self.credentials = args.runi, [self.work / "runi/clusters/local.json"]
        self.environment = {"PATH": os.environ["PATH"], "XDG_STATE_HOME": str(self.work), "NO_COLOR": "1"}
        for number in range(size):
            self.start(number)

    def start(self, number):
        state = self.work / f"state-{number}"
        join = [] if number == 0 or state.exists() else ["--join", self.run("cluster", "join-token").strip()]
        log = self.work / f"{number}.log"
        log.write_text("")
        self.spawn(number, [self.program, "up", "--rate-limit", "1000000", "--name", f"m{number}", "--listen", self.addresses[number], "--state", state, *join, *self.options], env=self.environment)
        wait_until(lambda: re.search("Ready", log.read_text()))

    def run(self, *arguments, **options):
        return subprocess.run([self.program, *arguments], env=self.environment, check=True, capture_output=True, text=True, **{"cwd": self.work, **options}).stdout

    def runs(self):
        return json.loads(self.run("runs", "--cluster", "--last", "10000", "--format", "json"))

    def leader(self):
        return int(re.search(r"^m(\d).* leader ", self.run("cluster", "status"), re.M)[1])


class Etcd(Cluster):
    name, kind = "etcd", "etcd"
    scheme, credentials = "http", ()

    def __init__(self, args, stack, size):
        super().__init__(args, stack, size)
        self.peers = free_addresses(size)
        for number in range(size):
            self.start(number)
        wait_until(self.leader)

    def start(self, number):
        client, peer = f"{self.scheme}://{self.addresses[number]}", f"{self.scheme}://{self.peers[number]}"
        options = {
            "name": f"m{number}",
            "data-dir": f"state-{number}",
            "listen-client-urls": client,
            "advertise-client-urls": client,
            "listen-peer-urls": peer,
            "initial-advertise-peer-urls": peer,
            "initial-cluster": ",".join(f"m{other}={self.scheme}://{address}" for other, address in enumerate(self.peers)),
            **self.certificates(),
        }
        self.spawn(number, ["etcd", *(f"--{name}={value}" for name, value in options.items())])

    def certificates(self):
        return {}

    def leader(self):
        endpoints = ",".join(f"{self.scheme}://{address}" for address in self.addresses)
        command = ["etcdctl", f"--endpoints={endpoints}", *(["--cacert=ca.pem"] if self.credentials else []), "endpoint", "status", "-w", "json"]
        output = subprocess.run(command, cwd=self.work, capture_output=True, text=True, env={**os.environ, "ETCDCTL_API": "3"}).stdout
        members = [member["Status"] for member in json.loads(output or "[]")]
        leaders = [number for number, member in enumerate(members) if member.get("leader") == member["header"]["member_id"]]
        return leaders[0] if len(members) == len(self.addresses) and leaders else None


class EncryptedEtcd(Etcd):
    """Encrypts all connections, as Runi does."""

    name, scheme = "etcd with TLS", "https"

    def certificates(self):
        files = {"cert-file": "server.pem", "key-file": "server.key"}
        if not self.credentials:
            new = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "30"]
            server = ["-subj", "/CN=server", "-addext", "subjectAltName=DNS:server.runi,IP:127.0.0.1", "-addext", "basicConstraints=critical,CA:FALSE"]
            for names in (["ca", "-subj", "/CN=ca"], ["server", *server, "-CA", "ca.pem", "-CAkey", "ca.key"]):
                subprocess.run([*new, "-keyout", f"{names[0]}.key", "-out", f"{names[0]}.pem", *names[1:]], cwd=self.work, check=True, capture_output=True)
            self.credentials = [self.work / "credentials.json"]
            self.credentials[0].write_text(json.dumps({"ca_certificate": (self.work / "ca.pem").read_text()}))
        peers = {f"peer-{name}": file for name, file in files.items()}
        return {**files, **peers, "peer-trusted-ca-file": "ca.pem", "peer-client-cert-auth": "true"}


def table(*rows):
    widths = [max(len(str(cell)) for cell in column) for column in zip(*rows)]
    lines = ["| " + " | ".join(str(cell).ljust(width) for cell, width in zip(row, widths)) + " |" for row in rows]
    print("\n".join([lines[0], "|" + "|".join("-" * (width + 2) for width in widths) + "|", *lines[1:]]), "\n", flush=True)


def measure_calls(args, cluster, call, clients):
    """Repeats a measurement in which calls failed, as they do when a stalled disk causes an election."""
    for _ in range(3):
        load = cluster.load(args.load, call, [cluster.addresses[cluster.leader()]], clients, args.seconds)
        result = json.loads(load.communicate()[0])
        if result["repeated"] == 0:
            return result
        print(f"{cluster.name} had failed calls: {result}", file=sys.stderr)
    sys.exit(f"{cluster.name} is not stable")


def calls(args, stack):
    clusters = [Runi(args, stack, 3), EncryptedEtcd(args, stack, 3), Etcd(args, stack, 3)]
    rows = [("calls per second (p50, p99 in ms)", *(cluster.name for cluster in clusters), *(f"ratio to {cluster.name}" for cluster in clusters[1:]))]
    for call in ("put", "read"):
        for clients in CLIENTS:
            results = [[] for _ in clusters]
            for _ in range(args.rounds):
                for cluster, measured in zip(clusters, results):
                    measured.append(measure_calls(args, cluster, call, clients))
            median = lambda measured, name: statistics.median(one[name] for one in measured)
            cells = [f"{median(measured, 'per_second'):,.0f} ({median(measured, 'p50_ms'):.1f}, {median(measured, 'p99_ms'):.1f})" for measured in results]
            ratios = [statistics.median(ours["per_second"] / theirs["per_second"] for ours, theirs in zip(results[0], other)) for other in results[1:]]
            rows.append((f"{call}s, {clients} clients", *cells, *(f"{ratio:.2f}" for ratio in ratios)))
            print(*rows[-1], sep="; ", file=sys.stderr)
    table(*rows)


def failover(args, stack):
    """The longest time that a put takes while the leader is killed."""
    clusters = [Runi(args, stack, 3), Etcd(args, stack, 3)]
    gaps = [[] for _ in clusters]
    for _ in range(args.kills):
        for cluster, measured in zip(clusters, gaps):
            leader = cluster.leader()
            load = cluster.load(args.load, "put", cluster.addresses[leader:] + cluster.addresses[:leader], 1, 10)
            time.sleep(3)
            cluster.kill(leader)
            measured.append(json.loads(load.communicate()[0])["max_ms"] / 1000)
            cluster.start(leader)
            wait_until(cluster.leader)
            time.sleep(2)
    rows = [(cluster.name, f"{statistics.median(measured):.2f}", ", ".join(f"{gap:.2f}" for gap in sorted(measured))) for cluster, measured in zip(clusters, gaps)]
    table(("longest gap after kill -9, s", "median", "all"), *rows)


def idle(args, stack):
    """The first member of a new cluster."""
    clusters = [Runi(args, stack, 1), Etcd(args, stack, 1)]
    time.sleep(10)
    usage = lambda pid: sum(map(int, Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13])) / os.sysconf("SC_CLK_TCK")
    pids = [cluster.processes[0].pid for cluster in clusters]
    before, seconds = list(map(usage, pids)), 30
    time.sleep(seconds)
    rows = []
    for cluster, pid, used in zip(clusters, pids, before):
        memory = dict(re.findall(r"(\w+):\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text()))
        sizes = [f"{int(memory[name]) / 1000:.0f}" for name in ("VmRSS", "RssAnon", "VmHWM")]
        rows.append((cluster.name, *sizes, f"{(usage(pid) - used) / seconds:.2%}"))
    table(("idle", "memory, MB", "without files", "peak", "CPU of a core"), *rows)


def start(args, _):
    """`runi --version` alone, in a slice, and in bubblewrap with the same namespaces. The input of a slice is that of `runi-agent/src/run.rs`."""
    root = args.work / "start"
    (root / "data").mkdir(parents=True, exist_ok=True)
    (root / "root").mkdir(exist_ok=True)
    mount = {"target": str(root / "data"), "base": str(root), "path": "data", "writable": True}
    paths = {"root": str(root / "data"), "mounts": [mount], "hidden": [], "mount_point": str(root / "root"), "groups": [], "files": {}}
    text = json.dumps({**paths, "hostname": "start", "network": False, "hosts": [], "temporary": 1 << 29, "arguments": ["--version"], "secrets": {}}).encode()
    shown = [part for path in (args.runi, "/usr", "/lib", "/lib64") for part in ("--ro-bind", path, path)]
    isolated = ["bwrap", "--unshare-all", "--die-with-parent", "--cap-drop", "ALL", "--tmpfs", "/tmp", *shown, "--bind", root / "data", root / "data", "--chdir", root / "data"]
    contenders = {"not isolated": [args.runi, "--version"], "runi slice": [args.runi, "slice"], "bwrap": [*isolated, args.runi, "--version"]}
    times = {name: [] for name in contenders}
    for _ in range(args.starts):
        for name, command in contenders.items():
            begin = time.perf_counter()
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            if name == "runi slice":
                process.stdin.write(len(text).to_bytes(4, "big") + text)
                process.stdin.flush()
            # The slice ends with its input, so that stays open.
            assert process.stdout.read().startswith(b"runi") and process.wait() == 0, name
            times[name].append((time.perf_counter() - begin) * 1000)
            process.stdin.close()
            process.stdout.close()
    rows = [(name, f"{statistics.median(measured):.1f}", f"{statistics.quantiles(measured, n=10)[-1]:.1f}") for name, measured in times.items()]
    table(("start to end, ms", "median", "p90"), *rows)


def plan(args, stack):
    """`runi plan` after `runi apply`. The cluster has no data for the scenarios, so their runs wait, and are cancelled."""
    workspace = args.work / "workspace"
    subprocess.run([sys.executable, Path(__file__).with_name("gen_workspace.py"), "--out", workspace, "--features", str(args.features)], check=True)
    cluster = Runi(args, stack, 1)
    begin = time.perf_counter()
    cluster.run("apply", cwd=workspace)
    print(f"runi apply: {time.perf_counter() - begin:.1f} s", file=sys.stderr)
    login = json.loads(cluster.credentials[0].read_text())
    context = ssl.create_default_context(cadata=login["ca_certificate"])

    def request(method, path):
        sent = urllib.request.Request(f"https://{cluster.addresses[0]}/v1/runs{path}", method=method, headers={"authorization": f"Bearer {login['token']}"})
        return json.load(urllib.request.urlopen(sent, context=context))

    def waiting():
        page = {"nextPageToken": ""}
        while "nextPageToken" in page:
            page = request("GET", f"?pageSize=1000&pageToken={page['nextPageToken']}")
            yield from (run for run in page["runs"] if run["state"] == "WAITING")

    for run in list(waiting()):
        # Without it, those that read its output do not run either.
        if "after" not in run:
            request("POST", f"/{run['id']}/cancel")
    wait_until(lambda: None if any(waiting()) else True, 900)
    times = []
    for _ in range(args.rounds):
        begin = time.perf_counter()
        cluster.run("plan", cwd=workspace)
        times.append(time.perf_counter() - begin)
    table(("runi plan, s", "median", "all"), (f"{args.features} unchanged scenarios", f"{statistics.median(times):.2f}", ", ".join(f"{one:.2f}" for one in times)))


def independent_scenarios(workspace, count):
    files = {"Runi.toml": f'[workspace]\nname = "{workspace.name}"\n', "contracts/row.contract": "Contract: Row\n  id  int64\n"}
    for file in range(count // 100):
        scenario = '\nScenario: Copy {0}\n  @source(type=csv, path="data/rows.csv", contract=Row) as rows\n  @sink(type=csv, path="out/{0}.csv", contract=Row)\n'
        files[f"features/f{file}.dsl"] = f"Feature: F{file}\n" + "".join(scenario.format(file * 100 + number) for number in range(100))
    for name, text in files.items():
        (workspace / name).parent.mkdir(parents=True, exist_ok=True)
        (workspace / name).write_text(text)
    return workspace


def history(args, stack):
    """The memory and disk usage of a server, while a simulated agent completes runs."""
    workspace = independent_scenarios(args.work / "history", 100)
    cluster = Runi(args, stack, 1)
    cluster.run("cluster", "drain", "m0")
    worker = subprocess.Popen([args.load, "worker", cluster.run("cluster", "join-token", "--agent").strip()])
    stack.callback(worker.kill)
    cluster.run("apply", "--wait", cwd=workspace)

    # The Raft log grows until each snapshot, so a single sample would show only the phase of that cycle.
    rows, samples = [], []
    for runs in range(200, args.history + 1, 100):
        cluster.run("runs", "trigger", "--wait", cwd=workspace)
        memory = re.search(r"RssAnon:\s+(\d+) kB", Path(f"/proc/{cluster.processes[0].pid}/status").read_text())[1]
        disk = subprocess.run(["du", "-sk", cluster.work / "state-0"], capture_output=True).stdout.split()[0]
        samples.append((int(memory), int(disk)))
        if runs % (args.history // 8) == 0:
            rows.append((f"{runs:,}", *(f"{max(sizes) / 1000:.0f}" for sizes in zip(*samples))))
            samples.clear()
            print(*rows[-1], sep="; ", file=sys.stderr)
    table(("runs", "peak memory without files, MB", "peak disk, MB"), *rows)


def daily_loads(args, cluster, herd, scenarios):
    """Deploys a workspace whose scenarios mask a file per day, and returns a function that backfills some days."""
    scenario = (
        f"\n@herd({herd})\nScenario: Load {{0}}\n"
        '  @source(type=csv, path="in/${{start}}.csv", contract=Row) as rows\n  @interval(day)\n'
        '  @sink(type=csv, path="out/{0}/${{start}}.csv", contract=Row)\n'
    )
    workspace, data = args.work / herd, args.work / "data" / herd
    shutil.rmtree(data, ignore_errors=True)
    files = {
        workspace / "Runi.toml": f'[workspace]\nname = "{herd}"\n',
        workspace / "herds/own.herd": f'name = "{herd}"\n',
        workspace / "contracts/row.contract": "Contract: Row\n  id  int64\n  note  string  @mask(hash)\n",
        workspace / "features/loads.dsl": "Feature: Loads\n" + "".join(map(scenario.format, range(scenarios))),
        **{data / f"in/{day}.csv": "id,note\n1,a\n" for day in (*DAYS, date.today() - timedelta(1))},
    }
    for path, text in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    cluster.run("apply", "--wait", cwd=workspace)
    return lambda days, *options: cluster.run("runs", "trigger", "--start", str(days[0]), "--end", str(days[-1]), *options, cwd=workspace)


def with_data_root(args, stack, size):
    (args.work / "data").mkdir(parents=True, exist_ok=True)
    return Runi(args, stack, size, ["--data-root", args.work / "data"])


def fairness(args, stack):
    """Single runs of one herd, while another has queued a backfill of 1,000 runs."""
    cluster = with_data_root(args, stack, 1)
    busy, quiet = daily_loads(args, cluster, "busy", 20), daily_loads(args, cluster, "quiet", 1)
    busy(DAYS)
    for day in DAYS[:10]:
        quiet([day], "--wait")

    runs = cluster.runs()
    queued = sum(run["state"] == "WAITING" for run in runs)
    assert queued > 500, "the backfill is too fast to be in the way"

    at = lambda run, name: datetime.fromisoformat(run[name]).timestamp()
    starts = [at(run, "started") for run in runs if run["herd"] == "busy" and "started" in run]
    singles = [run for run in runs if run["herd"] == "quiet" and at(run, "created") > min(starts)][:10]
    overtakers = [sum(at(run, "created") < start < at(run, "started") for start in starts) for run in singles]
    # A round that is in progress when a run arrives fills a slot that was free before.
    ends = [at(run, "ended") for run in runs if run["herd"] == "busy" and "ended" in run]
    freed = lambda run: min(end for end in ends if end > at(run, "created"))
    lost = [sum(freed(run) < start < at(run, "started") for start in starts) for run in singles]
    waits = [at(run, "started") - at(run, "created") for run in singles]
    table(
        ("single runs", "backfill runs still queued", "backfill runs that started first", "after the next slot became free", "longest wait, s"),
        (len(singles), queued, ", ".join(map(str, overtakers)), ", ".join(map(str, lost)), f"{max(waits):.2f}"),
    )


def rotation(args, stack):
    """Rotates the keys of three servers every second, during a backfill whose runs need a mask key."""
    cluster = with_data_root(args, stack, 3)
    daily_loads(args, cluster, "busy", 10)(DAYS)

    rotations = 0
    while any(run["state"] in ("WAITING", "RUNNING") for run in cluster.runs()):
        cluster.run("cluster", "rotate-keys")
        rotations += 1
        time.sleep(1)

    runs = cluster.runs()
    outputs = [path.read_text() for path in (args.work / "data/busy/out").glob("*/*.csv")]
    assert len(outputs) == len(runs) and len(set(outputs)) == 1, "outputs are missing, or their masks differ"
    failed, retried = sum(run["state"] != "SUCCEEDED" for run in runs), sum(run["attempt"] > 1 for run in runs)
    table(("rotations", "runs", "failed", "retried"), (rotations, len(runs), failed, retried))


def placements(args, stack):
    """Independent scenarios on simulated agents, which accept runs and do nothing."""
    workspace = independent_scenarios(args.work / "placements", args.runs)
    cluster = Runi(args, stack, 1)
    cluster.run("cluster", "drain", "m0")
    token = cluster.run("cluster", "join-token", "--agent").strip()
    agents = subprocess.Popen([args.load, "agents", token, str(args.agents), str(args.runs)], stdout=subprocess.PIPE, text=True)
    stack.callback(agents.kill)
    assert agents.stdout.readline() == "ready\n"
    cluster.run("apply", cwd=workspace)
    result = json.loads(agents.stdout.readline())
    table(("placements", "per second"), (f"{args.runs} runs on {args.agents} agents", f"{result['per_second']:,.0f}"))


def main():
    parts = {part.__name__: part for part in (calls, failover, idle, start, plan, placements, history, fairness, rotation)}
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runi", required=True, type=Path)
    parser.add_argument("--load", required=True, type=Path)
    parser.add_argument("--only", nargs="+", choices=parts, default=list(parts))
    parser.add_argument("--work", default="benches/work/cluster", type=Path)
    parser.add_argument("--rounds", default=5, type=int)
    parser.add_argument("--seconds", default=4, type=int, help="how long each measurement of calls takes")
    parser.add_argument("--kills", default=5, type=int)
    parser.add_argument("--starts", default=50, type=int)
    parser.add_argument("--features", default=10_000, type=int)
    parser.add_argument("--agents", default=1000, type=int)
    parser.add_argument("--runs", default=10_000, type=int)
    parser.add_argument("--history", default=40_000, type=int, help="how many runs complete")
    args = parser.parse_args()
    args.runi, args.load, args.work = args.runi.resolve(), args.load.resolve(), args.work.resolve()
    # Members must not outlive this script.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    for part in args.only:
        with ExitStack() as stack:
            parts[part](args, stack)


if __name__ == "__main__":
    main()
