"""Drivers and executors as real processes, under faults and attacks.

Each run must end in bounded time, with the rows that DuckDB computes or with a coded error.
"""

import contextlib
import json
import os
import random
import re
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import duckdb
import pytest
from deltalake import DeltaTable
from namespaces import Network, require_root, with_tmpfs
from pods import JobSet

from support import servers
from support.buckets import MinIo
from support.workspace import COMMAND_TIMEOUT_SECONDS, Workspace, delta

CONTRACTS = """Contract: Order
  @version(1.0.0)
  @owner(tests)
  @key(id)

  id        int64   @required
  customer  int64   @required
  amount    int64   @required @range(min=0)
  email     string  @pii(email)

Contract: Customer
  @version(1.0.0)
  @owner(tests)

  id      int64  @required
  region  int64  @required
"""

TOTAL = """Contract: Total
  @version(1.0.0)
  @owner(tests)
  @key(id)

  id      int64  @required
  region  int64
  total   int64
"""

FEATURE = """Feature: Orders

Scenario: Load
  @source(type=csv, path="{base}in/orders.csv", contract=Order) as orders
  @source(type=csv, path="{base}in/customers.csv", contract=Customer) as customers
  @step(name=Totals)
    @do  {query}
  @sink(type=delta, path="{base}out/totals", mode=append)
  @sink(type=json, path="out/invalid.jsonl", on=invalid)
"""

# A join and a window with different keys, so that the rows are shuffled twice.
TOTALS = (
    "select o.id, c.region, sum(o.amount) over (partition by c.region) as total "
    "from orders o join customers c on o.customer = c.id"
)

CANARY = "canary-51f7c0de"
CUSTOMERS = 500
MODES = ["append", "merge"]
TOKEN = {"RUNI_EXECUTOR_TOKEN": "9f86d081884c7d659a2feaa0c55ad015" * 2}
OPTIONS = ["--split-size=256kB", "--heartbeat-timeout=5s"]


def wait_until(condition, process=None):
    """Fails if `process` exits first."""
    deadline = time.monotonic() + COMMAND_TIMEOUT_SECONDS
    while not condition():
        assert not process or process.poll() is None, process.communicate()
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.005)


def files_below(directory):
    """Unlike `Path.rglob`, this tolerates directories that disappear."""
    return {
        Path(parent, name) for parent, _, names in os.walk(directory) for name in names
    }


def shuffle_files(directory):
    return {path for path in files_below(directory) if path.suffix == ".arrow"}


def processes():
    """The parent of each process that has not exited."""
    table = subprocess.check_output(
        ["ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "stat="], text=True
    )
    rows = map(str.split, table.splitlines())
    return {int(id): int(parent) for id, parent, state in rows if state[0] != "Z"}


def children(process):
    return sorted(id for id, parent in processes().items() if parent == process.pid)


class Job(Workspace):
    """The workspace of a driver. With a `bucket`, its sources and its table are there."""

    def __init__(self, runi, directory, query=TOTALS, bucket=None, **orders):
        self.directory, self.query, self.bucket = directory, query, bucket
        self.base = "s3://bucket/" if bucket else ""
        self.executors = []
        self.earlier_files = set()
        self.is_quarantine_local = True
        files = {
            "Runi.toml": '[workspace]\nname = "tests"\n',
            "contracts/orders.contract": CONTRACTS,
            "features/load.dsl": FEATURE.format(base=self.base, query=query),
        }
        super().__init__(runi, directory / "driver/workspace", files, TOKEN)

        self.write_inputs(**orders)
        if bucket:
            self.move_to_bucket()

    def write_inputs(self, rows=20_000, customer=f"i % {CUSTOMERS}", padding=0):
        """Some orders are invalid, and some repeat the key of a distant one."""
        self.oracle = duckdb.connect()
        self.oracle.sql(f"""
            create table raw as
            select if(i % 997 = 1, {rows} - i, i) as id, {customer} as customer,
                   if(i % 997 = 500, -1, i % 100) as amount,
                   '{CANARY}-' || i || repeat('x', {padding}) as email
            from range({rows}) t(i);
            create table customers as
            select i as id, i % 13 as region from range({CUSTOMERS}) t(i);
            create view orders as
            from raw where amount >= 0 qualify count(*) over (partition by id) = 1
        """)

        (self.root / "in").mkdir()
        for table, name in [("raw", "orders"), ("customers", "customers")]:
            self.oracle.sql(f"copy {table} to '{self.root}/in/{name}.csv'")

    def move_to_bucket(self):
        """Only the driver gets the credentials."""
        for path in (self.root / "in").iterdir():
            self.bucket.put(f"in/{path.name}", path.read_bytes())
        shutil.rmtree(self.root / "in")

        settings = self.bucket.settings | {"AWS_SECRET_ACCESS_KEY": "secret://s3/key"}
        stores = "".join(f'{name} = "{value}"\n' for name, value in settings.items())
        secrets = '"secret://s3/key" = { env = "S3_KEY" }\n'
        environment = f"[env.dev.stores]\n{stores}[env.dev.secrets]\n{secrets}"
        self.write("Runi.toml", self.read("Runi.toml") + environment)
        self.env["S3_KEY"] = servers.S3_SECRET_KEY

    def replace(self, name, old, new):
        assert old in self.read(name)
        self.write(name, self.read(name).replace(old, new))

    def move_quarantine_to_bucket(self):
        """Afterwards, the scenario uses no local files."""
        self.replace("features/load.dsl", '"out/invalid', f'"{self.base}out/invalid')
        self.is_quarantine_local = False

    def prepare_merge(self):
        """Makes the sink a merge into a table that has outdated rows for half of the keys."""
        self.write("contracts/total.contract", TOTAL)
        self.replace("features/load.dsl", "mode=append", "contract=Total, mode=merge")

        outdated = (
            f"select id, region, -total as total from ({self.query}) where id % 2 = 0"
        )
        self.replace("features/load.dsl", self.query, outdated)
        self.run("run")
        self.replace("features/load.dsl", outdated, self.query)
        self.earlier_files = {it.name for it in self.root.glob("out/totals/*.parquet")}

    def start_local(self, executors=2):
        return self.start("run", f"--executors={executors}", *OPTIONS)

    def listen(self, *options, executors=2, host="127.0.0.1"):
        self.port = servers.free_port()
        self.address = f"{host}:{self.port}"
        listen = [f"--executors={executors}", f"--listen={self.address}"]
        return self.start("run", *listen, *OPTIONS, *options)

    def work_directory(self, executor):
        return self.directory / f"executor-{executor}"

    def join(self, *options, prefix=(), runi=None):
        """Starts the next executor. `prefix` puts it into namespaces."""
        work = self.work_directory(len(self.executors))
        arguments = [f"--join={self.address}", f"--work-dir={work}", "--cores=1"]
        executor = subprocess.Popen(
            [*prefix, runi or self.runi, "executor", *arguments, *options],
            cwd=self.directory,
            env=os.environ | TOKEN,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.started.append(executor)
        self.executors.append(executor)
        return executor

    def finish_executors(self):
        """All must exit with 0, and remove their files."""
        output = "".join(map(self.finish, self.executors))
        for executor in range(len(self.executors)):
            assert not files_below(self.work_directory(executor))
        return output

    def distribution(self):
        """What the record of the last run says about its executors."""
        command = [self.runi, "runs", "--format=json"]
        log = subprocess.check_output(command, cwd=self.root, env=os.environ | self.env)
        return json.loads(log)[0]["distribution"]

    def assert_complete(self):
        if self.bucket:
            table = delta("s3://bucket/out/totals", self.bucket.reader)
        else:
            table = delta(self.root / "out/totals")
        rows = sorted(tuple(row.values()) for row in table.to_pylist())
        assert rows == sorted(self.oracle.sql(self.query).fetchall())

        if self.is_quarantine_local:
            lines = self.read("out/invalid.jsonl").splitlines()
        else:
            lines = self.bucket.get("out/invalid.jsonl").splitlines()
        quarantined = [json.loads(json.loads(line)["record"])["id"] for line in lines]
        invalid = self.oracle.sql("select id from raw except all select id from orders")
        assert sorted(map(int, quarantined)) == sorted(
            id for (id,) in invalid.fetchall()
        )
        self.assert_no_orphans()

    def assert_nothing_published(self):
        assert not list(self.root.glob("out/totals/_delta_log/*.json"))
        assert not list(self.root.glob("out/totals/**/*.parquet"))
        if self.bucket:
            assert not self.bucket.keys("out/")
        self.assert_no_temporary_files()

    def assert_no_orphans(self):
        if self.bucket:
            table = DeltaTable(
                "s3://bucket/out/totals", storage_options=self.bucket.reader
            )
            stored = self.bucket.keys("out/totals/")
        else:
            table = DeltaTable(self.root / "out/totals")
            stored = map(str, files_below(self.root / "out/totals"))

        data = {Path(path).name for path in stored if "/_delta_log/" not in path}
        current = {Path(uri).name for uri in table.file_uris()}
        assert data == current | self.earlier_files
        self.assert_no_temporary_files()

    def assert_no_temporary_files(self):
        assert not files_below(self.root / ".runi/tmp")
        assert not [path for path in files_below(self.root) if ".runi-tmp" in str(path)]
        if self.bucket:
            assert not [key for key in self.bucket.all_keys("") if ".runi/" in key]


@pytest.fixture
def job(runi, tmp_path):
    return Job(runi, tmp_path)


@pytest.fixture
def network(request, monkeypatch):
    """Has two machines, or as many as an indirect parameter says."""
    require_root()
    with Network().running(machines=getattr(request, "param", 2)) as network:
        for name in ["no_proxy", "NO_PROXY"]:
            monkeypatch.setenv(name, network.host)
        yield network


@pytest.fixture
def remote_job(runi, tmp_path, network):
    with servers.run_minio(tmp_path / "minio", network.host) as endpoint:
        yield Job(runi, tmp_path, bucket=MinIo(endpoint))


def start_on_machines(job, network):
    """Returns the driver. Its executors see nothing of its workspace."""
    driver = job.listen("--staging=s3://bucket/staging", host=network.host)
    for machine in range(2):
        job.join(prefix=[*network.on(machine), *with_tmpfs(job.root.parent)])
    return driver


def test_executors_share_only_an_object_store(remote_job, network):
    output = remote_job.finish(start_on_machines(remote_job, network))

    assert "warning" not in output, output
    remote_job.finish_executors()
    remote_job.assert_complete()


def test_the_driver_reads_a_local_source_beside_an_object_store(remote_job, network):
    job = remote_job
    job.oracle.sql(f"copy customers to '{job.root}/customers.parquet'")
    job.replace(
        "features/load.dsl",
        f'type=csv, path="{job.base}in/customers.csv"',
        'type=parquet, path="customers.parquet"',
    )

    job.finish(start_on_machines(job, network))

    job.assert_complete()
    assert "customers" in job.distribution()["driver_stages"]


def test_a_partitioned_executor_is_given_up(remote_job, network):
    job = remote_job
    driver = start_on_machines(job, network)
    wait_until(lambda: shuffle_files(job.work_directory(0)), driver)

    network.disconnect(0)

    assert "stopped sending heartbeats" in job.finish(driver)
    job.assert_complete()
    assert "E0880" in job.finish(job.executors[0], exit=4)
    job.finish(job.executors[1])


def test_of_two_executors_that_cannot_reach_each_other_one_stays(remote_job, network):
    job = remote_job
    network.block(0, 1)
    network.block(1, 0)

    driver = start_on_machines(job, network)
    output = job.finish(driver)

    job.assert_complete()
    # Both stay if all tasks of each job happen to run on one executor.
    lost = [it for it in job.executors if "--advertise" in job.finish(it, exit=None)]
    assert len(lost) == ("--advertise" in output), output


@pytest.mark.parametrize("network", [5], indirect=True)
def test_the_kubernetes_manifest_in_the_docs(remote_job, network, tmp_path):
    job = remote_job
    job.bucket.client.create_bucket(Bucket="lake")
    job.replace("Runi.toml", "env.dev", "env.prod")
    job.move_quarantine_to_bucket()
    secrets = {
        "lake": {"key": servers.S3_SECRET_KEY},
        "orders-token": {"token": TOKEN["RUNI_EXECUTOR_TOKEN"]},
    }
    job_set = JobSet(job, network, tmp_path / "pods", secrets)

    # The second run is fresh, and finds the volume of the first.
    for _ in range(2):
        executors = job_set.start("executors")
        (driver,) = job_set.start("driver")

        assert "warning" not in (output := job.finish(driver)), output
        for executor in executors:
            job.finish(executor)
        job.assert_complete()


@pytest.mark.skipif(sys.platform != "linux", reason="executors need slices")
def test_a_cluster_stages_below_the_prefix_of_the_herd(runi, tmp_path):
    with (
        servers.run_minio(tmp_path / "minio", "127.0.0.1") as endpoint,
        # The agent's sockets need a short path.
        tempfile.TemporaryDirectory() as home,
    ):
        job = Job(runi, tmp_path, bucket=MinIo(endpoint))
        job.move_quarantine_to_bucket()
        job.env |= dict.fromkeys(["HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME"], home)

        host = endpoint.replace("http://127.0.0.1", "localhost")
        herd = f'name = "shop"\n[isolation]\nnetwork = ["{host}"]\n'
        job.write("herds/shop.herd", herd)
        job.replace("Runi.toml", endpoint, f"http://{host}")
        staging = '[env.dev]\nstaging = "s3://bucket/staging"\n'
        job.replace("Runi.toml", "[env.dev.stores]", f"{staging}[env.dev.stores]")
        job.replace(
            "features/load.dsl",
            "Scenario: Load\n",
            "@herd(shop)\nScenario: Load\n  @resources(executors=2, cpu=0.5, memory=1GiB)\n",
        )
        job.replace("Runi.toml", "secret://s3/key", "secret://shop/key")

        staged = set()
        with job.cluster():
            command = [runi, "cluster", "secret", "set", "shop/key"]
            key = servers.S3_SECRET_KEY.encode()
            env = os.environ | job.env
            subprocess.run(command, input=key, cwd=job.root, env=env, check=True)

            run = job.start("apply", "--wait")
            while run.poll() is None:
                staged.update(job.bucket.all_keys("staging/"))
                time.sleep(0.05)
            job.finish(run)

        assert staged
        assert all(key.startswith("staging/shop/tests/dev/") for key in staged)
        job.assert_complete()


def fail_without(job, hidden, *options):
    require_root()
    driver = job.listen(*options, executors=1)
    job.join(prefix=with_tmpfs(hidden))

    output = job.finish(driver, exit=4)

    assert "E0882" in output, output
    job.finish_executors()
    job.assert_nothing_published()
    return output


def test_a_source_that_only_the_driver_sees(job):
    assert "cannot open source" in fail_without(job, job.root / "in")


def test_an_executor_rejects_its_own_copy_of_a_source(job, tmp_path):
    require_root()
    original, copy = job.root / "in/customers.csv", tmp_path / "customers.csv"
    copy.write_text(original.read_text().replace(",1\n", ",2\n"))
    shutil.copystat(original, copy)

    driver = job.listen(executors=1)
    mount = f'mount --bind {copy} {original} && exec "$@"'
    job.join(prefix=["unshare", "--mount", "sh", "-c", mount, "sh"])

    assert "E0882" in job.finish(driver, exit=4)
    job.assert_nothing_published()


def test_a_staging_area_that_only_the_driver_sees(job, tmp_path):
    staging = tmp_path / "staging"

    output = fail_without(job, staging, f"--staging={staging}")

    assert "the staging area" in output
    assert not files_below(staging)


def test_an_executor_with_a_full_shuffle_disk_leaves(job):
    require_root()
    driver = job.listen()
    full = job.join(prefix=with_tmpfs(job.work_directory(0), size="16k"))
    job.join()

    assert "No space left on device" in job.finish(driver)
    job.assert_complete()
    assert "E0880" in job.finish(full, exit=4)


def test_full_shuffle_disks_publish_nothing(job):
    require_root()
    driver = job.listen("--join-timeout=15s")
    for executor in range(2):
        job.join(prefix=with_tmpfs(job.work_directory(executor), size="64k"))

    output = job.finish(driver, exit=4)

    assert re.search(r"error\[E08\d\d\].*space", output, re.DOTALL), output
    assert "Os {" not in output, output
    for executor in job.executors:
        job.finish(executor, exit=None)
    job.assert_nothing_published()


def toggle_build_id(program):
    """Changes the build ID of an ELF file, or changes it back."""
    with open(program, "r+b") as file:
        # The type and the name of the note precede the ID.
        header = (3).to_bytes(4, sys.byteorder) + b"GNU\0"
        start = file.read(1 << 20)
        offset = start.index(header) + len(header)
        file.seek(offset)
        file.write(bytes([start[offset] ^ 1]))


@pytest.mark.skipif(sys.platform != "linux", reason="the binary may be signed")
def test_an_executor_of_another_build_is_rejected(job, tmp_path):
    copy = Path(shutil.copy(job.runi, tmp_path / "runi"))
    toggle_build_id(copy)
    driver = job.listen(executors=1)

    output = job.finish(job.join(runi=copy), exit=4)
    assert "E0880" in output and "use the same binary" in output, output

    # Only the build matters, not the path or the time of the file.
    toggle_build_id(copy)
    job.finish(job.join(runi=copy))
    copy.unlink()

    assert "rejected an executor of another build" in job.finish(driver)
    job.assert_complete()


def test_a_frozen_executor_is_killed_and_replaced(job):
    driver = job.start_local(executors=1)
    wait_until(lambda: shuffle_files(job.root / ".runi/tmp"), driver)
    (frozen,) = children(driver)

    os.kill(frozen, signal.SIGSTOP)

    output = job.finish(driver)
    assert "stopped sending heartbeats" in output and "replacing" in output, output
    assert frozen not in processes()
    job.assert_complete()


def test_one_huge_key(runi, tmp_path):
    job = Job(runi, tmp_path, rows=200_000, customer="if(i % 100 = 0, i % 7, 1)")

    job.run("run", "--executors=2", "--memory=32MB", "--split-size=1MB")

    job.assert_complete()


def is_served(port, context=None):
    """Whether a server answers the preface of HTTP/2 (RFC 9113, section 3.4)."""
    preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])
    address = ("127.0.0.1", port)
    with socket.create_connection(address, COMMAND_TIMEOUT_SECONDS) as plain:
        try:
            with context.wrap_socket(plain) if context else plain as connection:
                connection.sendall(preface)
                answer = connection.recv(9)
        except (ssl.SSLError, ConnectionError):
            return False

    is_tls_alert = answer.startswith(b"\x15\x03")
    return bool(answer) and not is_tls_alert


def stranger(certificate=None):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    if certificate:
        context.load_cert_chain(certificate, certificate.with_name("key.pem"))
    return context


def test_both_ports_refuse_strangers(job, tmp_path):
    certificate = servers.create_certificate(tmp_path)
    driver = job.listen()
    shuffle_port = servers.free_port()
    executor = job.join(f"--listen=127.0.0.1:{shuffle_port}")

    for port, server in [(job.port, driver), (shuffle_port, executor)]:
        wait_until(lambda: servers.is_listening(port), server)
        for context in [None, stranger(), stranger(certificate)]:
            assert not is_served(port, context)

    # A client that never completes its handshake must not hold up others.
    with (
        socket.create_connection(("127.0.0.1", job.port)),
        socket.create_connection(("127.0.0.1", shuffle_port)),
    ):
        job.join()
        job.finish(driver)
    job.finish_executors()
    job.assert_complete()


def open_files(process, directory):
    """The files below `directory` that a process has open, including those without a name."""
    found = set()
    with contextlib.suppress(OSError):
        for link in Path(f"/proc/{process.pid}/fd").iterdir():
            with contextlib.suppress(OSError):
                if link.readlink().is_relative_to(directory):
                    found.add(link)
    return found


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
def test_no_intermediate_file_has_a_plain_value(runi, tmp_path):
    # The groups need more memory than an executor has.
    query = (
        "select max(id) as id, count(*) as orders from orders group by email "
        "union all select id, region from customers"
    )
    job = Job(runi, tmp_path, query, rows=60_000, padding=400)
    staging, work = tmp_path / "staging", job.work_directory(0)
    driver = job.listen(f"--staging={staging}", "--workers=2", executors=1)
    executor = job.join("--memory=16MB")
    sizes = {}

    def scan():
        named = files_below(staging) | files_below(work)
        for path in named | open_files(executor, work):
            with contextlib.suppress(OSError):
                # A descriptor may have been reused for a source in the meantime.
                with open(path, "rb") as file:
                    target = Path(f"/proc/self/fd/{file.fileno()}").readlink()
                    size = os.fstat(file.fileno()).st_size
                    is_ours = staging in target.parents or work in target.parents
                    if is_ours and size != sizes.get(target, 0):
                        assert CANARY.encode() not in file.read(), target
                        sizes[target] = size
        return driver.poll() is not None

    wait_until(scan)

    assert CANARY not in job.finish(driver) + job.finish_executors()
    job.assert_complete()
    assert any(staging in path.parents for path in sizes), "no staging file was seen"
    assert any(path.suffix == ".arrow" for path in sizes), "no shuffle file was seen"
    spills = [it for it in sizes if work in it.parents and ".arrow" not in it.name]
    assert spills, "no spill file was seen"


def test_no_error_has_a_plain_value(runi, tmp_path):
    query = (
        "select o.id from orders o join customers c on cast(o.email as bigint) = c.id"
    )
    job = Job(runi, tmp_path, query, rows=2_000)
    driver = job.listen("-vvv", executors=1)
    # Its log could fill a pipe that nobody reads.
    log = tmp_path / "executor.log"
    job.join("-vvv", prefix=["sh", "-c", f'exec "$@" 2> {log}', "sh"])

    output = job.finish(driver, exit=1)

    assert "E0806" in output, output
    assert CANARY not in output + job.finish_executors() + log.read_text()
    assert not [
        path
        for path in files_below(job.root / ".runi") | files_below(job.root / "out")
        if CANARY.encode() in path.read_bytes()
    ]
    job.assert_nothing_published()


class Progress:
    """Measures a run by its shuffle files, of which each task writes at least one."""

    def __init__(self, job, driver):
        self.job, self.driver, self.seen = job, driver, set()

    def wait_for(self, count):
        """Also returns when the run ends."""

        def is_reached():
            self.seen |= shuffle_files(self.job.root / ".runi/tmp")
            return len(self.seen) >= count or self.driver.poll() is not None

        wait_until(is_reached)


@pytest.fixture(scope="module")
def total_progress(runi, tmp_path_factory):
    """The progress at the end of a run without faults, for each write mode."""
    totals = {}
    for mode in MODES:
        job = Job(runi, tmp_path_factory.mktemp(mode))
        if mode == "merge":
            job.prepare_merge()
        progress = Progress(job, job.start_local())
        progress.wait_for(float("inf"))

        job.finish(progress.driver)
        job.assert_complete()
        totals[mode] = len(progress.seen)
    return totals


@pytest.mark.parametrize("share", [0.1, 0.6, 0.95, 1])
def test_a_rerun_after_a_killed_driver_appends_each_row_once(
    job, total_progress, share
):
    driver = job.start_local()
    Progress(job, driver).wait_for(share * total_progress["append"])
    executors = children(driver)

    driver.kill()
    job.finish(driver, exit=None)
    wait_until(lambda: processes().keys().isdisjoint(executors))
    job.finish(job.start_local())

    job.assert_complete()


# Consecutive runs have their first kill in consecutive parts of the job.
PARTS = 5


@pytest.mark.parametrize(
    "run",
    [
        *range(PARTS),
        *(pytest.param(run, marks=pytest.mark.soak) for run in range(PARTS, 200)),
    ],
)
def test_random_kills_lose_and_duplicate_nothing(job, total_progress, seed, run):
    generator = random.Random(f"{seed} {run}")
    first = (run % PARTS + generator.random()) / PARTS
    later = [generator.uniform(first, 1.2) for _ in range(generator.randint(0, 2))]
    mode = MODES[run % len(MODES)]
    if mode == "merge":
        job.prepare_merge()
    driver = job.start_local()
    progress = Progress(job, driver)

    for share in [first, *sorted(later)]:
        progress.wait_for(max(1, share * total_progress[mode]))
        executors = children(driver)
        count = min(len(executors), generator.choice([1, 1, 2]))
        for executor in generator.sample(executors, count):
            with contextlib.suppress(ProcessLookupError):
                os.kill(executor, signal.SIGKILL)

    job.finish(driver)
    job.assert_complete()
    # In the last part, the run can end before the kill.
    assert job.distribution()["lost_executors"] or run % PARTS == PARTS - 1
