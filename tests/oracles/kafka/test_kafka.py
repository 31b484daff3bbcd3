"""Exchanges messages with Confluent's Python client and its serializers.

The brokers are librdkafka's mock cluster, which runs inside the producer.
"""

import datetime as dt
import importlib
import json
import math
import os
import ssl
import subprocess
import sys
import time
import uuid
from decimal import Decimal
from pathlib import Path

import grpc_tools
import pytest
import trustme
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
)
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from deltalake import DeltaTable
from grpc_tools import protoc
from kafka_servers import Broker, Registry, TlsProxy, start

from support.workspace import (
    Workspace,
)

AT = dt.datetime(2026, 1, 2, 3, 4, 5, 678000, dt.UTC)
PASSWORD = "hunter2-of-the-tests"
BY_TOPIC = {"subject.name.strategy.type": "TOPIC"}

PLACE = {
    "type": "record",
    "name": "Place",
    "namespace": "geo",
    "fields": [{"name": "city", "type": "string"}, {"name": "zip", "type": "int"}],
}
FIRST = [
    {"name": "id", "type": "long"},
    {
        "name": "amount",
        "type": {
            "type": "bytes",
            "logicalType": "decimal",
            "precision": 12,
            "scale": 3,
        },
    },
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "day", "type": {"type": "int", "logicalType": "date"}},
    {"name": "token", "type": {"type": "string", "logicalType": "uuid"}},
    {
        "name": "side",
        "type": {"type": "enum", "name": "Side", "symbols": ["buy", "sell"]},
    },
    {"name": "ratio", "type": "double"},
    {"name": "raw", "type": "bytes"},
    {"name": "tags", "type": {"type": "array", "items": "string"}},
    {"name": "counts", "type": {"type": "map", "values": "long"}},
    {"name": "place", "type": ["null", "geo.Place"]},
]
NOTE = {"name": "note", "type": ["null", "string"], "default": None}

PROTOS = {
    "geo/place.proto": 'syntax = "proto3"; package geo; message Place { string city = 1; sint32 zip = 2; }',
    "order.proto": """syntax = "proto3"; package shop; import "geo/place.proto"; import "google/protobuf/timestamp.proto";
        import "google/protobuf/wrappers.proto";
        message Order {
          enum Side { SIDE_UNSPECIFIED = 0; BUY = 1; }
          int64 id = 1; google.protobuf.Timestamp at = 2; Side side = 3; repeated string tags = 4; map<string, int64> counts = 5;
          geo.Place place = 6; optional string note = 7; google.protobuf.DoubleValue ratio = 8; bytes raw = 9;
        }
        message Outer { message Other {} message Inner { bytes raw = 1; string note = 3; int64 id = 4; } }""",
}

EVERY = """Contract: Every
  id      int64 @required
  flag    boolean
  small   int16
  huge    uint64
  ratio   float64
  amount  decimal(18, 4)
  name    string
  raw     binary
  day     date
  utc     timestamp(UTC)
  tags    list<string>
  counts  map<string, int64>
  place   struct<city: string, zip: int64>
"""
ROWS = [
    {
        "id": 1,
        "flag": True,
        "small": -3,
        "huge": 2**64 - 1,
        "ratio": 0.1,
        "amount": "-0.0128",
        "name": 'é"\n',
        "raw": "00ff",
        "day": "1969-12-31",
        "utc": "1969-12-31T23:59:59.25Z",
        "tags": ["a", ""],
        "counts": {"x": -1},
        "place": {"city": "Ulm", "zip": None},
    },
    {"id": 2, "amount": "0.0128", "tags": [], "counts": {}},
]


class KafkaHarness:
    """Brokers, a schema registry, and the current workspace."""

    def __init__(self, runi, directory):
        self.runi, self.directory, self.workspaces = runi, Path(directory), 0
        self.producer = Producer({"test.mock.num.brokers": 3, "log_level": 0})
        self.brokers = ",".join(
            f"{broker.host}:{broker.port}"
            for broker in self.producer.list_topics(timeout=60).brokers.values()
        )
        self.registry = start(Registry(PROTOS, f"ann@shop:{PASSWORD}"))
        self.host = f"127.0.0.1:{self.registry.server_port}"
        self.client = SchemaRegistryClient(
            {
                "url": f"http://{self.host}",
                "basic.auth.user.info": f"ann@shop:{PASSWORD}",
            }
        )

    def workspace(self, url=None):
        self.workspaces += 1
        self.root = self.directory / f"workspace{self.workspaces}"
        login = 'password = "secret://tests/password"\n' if url else ""
        self.write(
            "Runi.toml",
            f'[workspace]\nname = "shop"\n[env.dev.connections.bus]\nurl = "{url or "kafka://" + self.brokers}"\n{login}'
            f'registry = "http://ann@shop@{self.host}"\nregistry_password = "secret://tests/password"\n'
            '[env.dev.secrets]\n"secret://tests/password" = { env = "PASSWORD" }\n',
        )

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def run(self, *arguments, code=0, password=PASSWORD):
        done = subprocess.run(
            [self.runi, *arguments],
            cwd=self.root,
            capture_output=True,
            text=True,
            env={**os.environ, "PASSWORD": password},
        )
        text = done.stdout + done.stderr
        assert done.returncode == code and password not in text, (
            f"{arguments}: {done.returncode}\n{text}"
        )
        return " ".join(text.replace("│", " ").split())

    def scenario(self, *lines):
        self.write(
            "features/load.dsl",
            "Feature: Load\n\nScenario: Load\n"
            + "".join(f"  {line}\n" for line in lines),
        )

    def load(self, topic, arguments, **options):
        self.scenario(
            f"@source(type=kafka, connection=bus, topic={topic}, {arguments}) as rows",
            '@sink(type=delta, path="out/rows", mode=append)',
            '@sink(type=delta, path="out/bad", mode=append, on=invalid)',
        )
        return self.run("run", **options)

    def table(self, name, order):
        return sorted(
            DeltaTable(self.root / "out" / name).to_pyarrow_table().to_pylist(),
            key=lambda row: row[order],
        )

    def send(self, topic, *values, key=None):
        for value in values:
            self.producer.produce(topic, value, key, partition=1)
        assert self.producer.flush(60) == 0

    def register(self, topic, kind, text):
        """Returns the bytes with which the messages of this schema start."""
        return b"\0" + self.client.register_schema(
            f"{topic}-value", Schema(text, kind)
        ).to_bytes(4, "big")

    def receive(self, topic, count):
        consumer = Consumer(
            {
                "bootstrap.servers": self.brokers,
                "group.id": "tests",
                "log_level": 0,
                "fetch.wait.max.ms": 20,
            }
        )
        consumer.assign([TopicPartition(topic, partition, 0) for partition in range(4)])
        messages = consumer.consume(count, 60)
        consumer.close()
        return sorted(messages, key=lambda message: message.key())

    def compile(self, files):
        for name, text in files.items():
            (self.directory / name).parent.mkdir(exist_ok=True)
            (self.directory / name).write_text(text)
        built_in = Path(grpc_tools.__file__).parent / "_proto"
        assert (
            protoc.main(
                [
                    "",
                    f"-I{self.directory}",
                    f"-I{built_in}",
                    f"--python_out={self.directory}",
                    *files,
                ]
            )
            == 0
        )
        sys.path.append(str(self.directory))
        importlib.invalidate_caches()
        return importlib.import_module(list(files)[-1].replace(".proto", "_pb2"))


@pytest.fixture
def kafka(runi, tmp_path):
    kafka = KafkaHarness(runi, tmp_path)
    yield kafka
    kafka.producer.close()
    kafka.registry.shutdown()


def values_of(topic):
    return SerializationContext(topic, MessageField.VALUE)


@pytest.fixture
def avro_topic(kafka):
    """The topic `avro`, with five poison messages. Returns its two valid rows."""
    kafka.client.register_schema("place", Schema(json.dumps(PLACE), "AVRO"))

    def serializer(fields):
        schema = {
            "type": "record",
            "name": "Order",
            "namespace": "shop",
            "fields": fields,
        }
        return AvroSerializer(
            kafka.client,
            Schema(
                json.dumps(schema), "AVRO", [SchemaReference("geo.Place", "place", 1)]
            ),
            conf=BY_TOPIC,
        )

    row = {
        "id": -(2**63),
        "amount": Decimal("-0.128"),
        "at": AT,
        "day": dt.date(1900, 2, 28),
        "token": str(uuid.UUID(int=7)),
        "side": "sell",
    }
    row |= {
        "ratio": -math.inf,
        "raw": b"\0\xff",
        "tags": ["é", '"'],
        "counts": {"a": 1},
        "place": {"city": "Ulm", "zip": 89073},
    }
    newer = row | {"id": 2, "ratio": 1e-300, "tags": [], "place": None, "note": "new"}
    good = serializer(FIRST)(row, values_of("avro"))
    poison = [
        good[:-1],
        good + b"\0",
        b'{"id": 1}',
        b"\0\0\0\x7f\0" + good[5:],
        b"\0\xff\0\0\0",
    ]
    kafka.send(
        "avro", good, *poison, serializer([*FIRST, NOTE])(newer, values_of("avro"))
    )
    return row, newer


def test_reads_avro(kafka, avro_topic):
    kafka.workspace()
    kafka.run("contract", "gen", "--connection", "bus", "avro")
    kafka.load("avro", "format=avro, contract=Avro")
    assert kafka.table("rows", "id") == [
        {"note": None} | sent | {"counts": [("a", 1)]} for sent in avro_topic
    ]
    assert [
        (bad["file"].split("/", 3)[3], bad["row"]) for bad in kafka.table("bad", "row")
    ] == [("avro/1", at) for at in range(1, 6)]

    # A version with a field that the contract lacks is drift.
    contract = (kafka.root / "contracts/avro.contract").read_text()
    older = "".join(
        line for line in contract.splitlines(True) if not line.startswith("  note")
    )
    kafka.workspace()
    kafka.write(
        "contracts/avro.contract", older.replace("\n", "\n  @drift(extra=fail)\n", 1)
    )
    assert "`note` is not in the contract" in kafka.load(
        "avro", "format=avro, contract=Avro", code=1
    )

    kafka.workspace()
    kafka.write("contracts/avro.contract", contract)
    assert "E1904" in kafka.load(
        "avro", "format=avro, contract=Avro", code=4, password="another-password"
    )
    kafka.registry.is_down = True
    assert (
        "E1904" in kafka.run("run", code=4)
        and not (kafka.root / "out/bad/_delta_log").exists()
    )
    kafka.registry.is_down = False


def test_reads_keys_and_hostile_avro(kafka):
    key = {"type": "record", "name": "Key", "fields": [{"name": "id", "type": "long"}]}
    fields = [
        {"name": "next", "type": ["null", "Chain"]},
        {"name": "nothing", "type": {"type": "array", "items": "null"}},
    ]
    frame = kafka.register(
        "chain",
        "AVRO",
        json.dumps({"type": "record", "name": "Chain", "fields": fields}),
    )
    key = AvroSerializer(kafka.client, json.dumps(key), conf=BY_TOPIC)(
        {"id": 7}, SerializationContext("chain", MessageField.KEY)
    )

    kafka.send(
        "chain",
        None,
        frame + b"\2" * 200_000,
        frame + b"\0" + b"\xfe" * 8 + b"\1",
        frame + b"\0\xfe\xfe\x0f\0",
        key=key,
    )
    kafka.send("chain", None, key=b"a text")

    kafka.workspace()
    kafka.write(
        "contracts/chain.contract",
        "Contract: Chain\n  id int64 @required\n  _key struct<id: int64>\n  _deleted boolean\n",
    )
    kafka.load("chain", "format=avro, key=id, contract=Chain")
    assert kafka.table("rows", "id") == [{"id": 7, "_key": {"id": 7}, "_deleted": True}]
    assert [bad["row"] for bad in kafka.table("bad", "row")] == [1, 2, 3, 4]


@pytest.fixture
def protobuf_topic(kafka):
    """The topic `proto`, with three valid and two poison messages."""
    module = kafka.compile(PROTOS)
    full = module.Order(
        id=1,
        at=AT,
        side="BUY",
        tags=["a"],
        counts={"b": -2},
        place={"city": "Ulm", "zip": -5},
        note="",
        raw=b"\1",
    )
    full.ratio.value = 0.0
    messages = [full, module.Order(id=2), module.Outer.Inner(id=3, note="inner")]
    values = [
        ProtobufSerializer(type(message), kafka.client, BY_TOPIC)(
            message, values_of("proto")
        )
        for message in messages
    ]
    kafka.send("proto", *values, values[0][:-1], values[0][:5] + b"\2\x20")


def test_reads_protobuf(kafka, protobuf_topic):
    kafka.workspace()
    kafka.run("contract", "gen", "--connection", "bus", "proto")
    contract = kafka.root / "contracts/proto.contract"
    contract.write_text(contract.read_text().replace(", ns)", ")"))
    kafka.load("proto", "format=protobuf, contract=Proto")
    rows = kafka.table("rows", "id")
    first = {
        "id": 1,
        "at": AT,
        "side": "BUY",
        "tags": ["a"],
        "counts": [("b", -2)],
        "place": {"city": "Ulm", "zip": -5},
        "note": "",
        "ratio": 0.0,
    }
    assert rows[:2] == [
        first | {"raw": b"\1"},
        dict.fromkeys(first) | {"id": 2, "tags": [], "counts": [], "raw": b""},
    ]
    assert [(row["id"], row["note"]) for row in rows[2:]] == [(3, "inner")]
    assert [bad["row"] for bad in kafka.table("bad", "row")] == [3, 4]


def test_reads_all_versions_with_a_generated_contract(kafka):
    def avro(*fields):
        return kafka.register(
            "versions",
            "AVRO",
            json.dumps(
                {"type": "record", "name": "Row", "fields": [FIRST[0], *fields]}
            ),
        )

    # Registries accept a default that does not fit its type.
    old, new = (
        avro({"name": "text", "type": "string", "default": None}),
        avro({"name": "count", "type": "int", "default": 5}),
    )
    kafka.send("versions", old + b"\2\0", new + b"\4\2")
    kafka.workspace()
    kafka.run("contract", "gen", "--connection", "bus", "versions")
    kafka.load("versions", "format=avro, contract=Versions")
    assert kafka.table("rows", "id") == [
        {"id": 1, "count": None},
        {"id": 2, "count": 1},
    ]

    text = 'syntax = "proto3"; import "google/protobuf/any.proto"; message Row { int64 id = 1; %s }'
    old, new = (
        kafka.register("packed", "PROTOBUF", text % more)
        for more in ("", "int32 count = 2; google.protobuf.Any any = 3;")
    )
    # An `Any` stays packed, because it could hide any number of others.
    url = "a/google.protobuf.Any"
    kafka.send(
        "packed",
        old + b"\0\x08\1",
        new
        + bytes([0, 8, 2, 26, len(url) + 6, 10, len(url), *url.encode(), 18, 2, 10, 0]),
    )
    kafka.workspace()
    kafka.run("contract", "gen", "--connection", "bus", "packed")
    kafka.load("packed", "format=protobuf, contract=Packed")
    first, second = kafka.table("rows", "id")
    assert (first["count"], second["count"], json.loads(second["any"])) == (
        None,
        0,
        {"type_url": url, "value": "0a00"},
    )


def test_writes_all_formats(kafka):
    formats = ["json", "avro", "protobuf"]
    sinks = [
        f"@sink(type=kafka, connection=bus, topic=to_{name}, format={name}, key=id, contract=Every, name={name})"
        for name in formats
    ]
    for name in formats:
        kafka.producer.list_topics(f"to_{name}", timeout=60)
    kafka.workspace()
    kafka.write("contracts/every.contract", EVERY)
    kafka.write("rows.jsonl", "".join(json.dumps(row) + "\n" for row in ROWS))
    source = '@source(type=json, path="rows.jsonl", contract=Every) as rows'
    kafka.scenario(source, *sinks, '@sink(type=delta, path="out/rows", mode=append)')
    assert kafka.run("run", "-v").count("at least once") == 3
    stored, received = (
        kafka.table("rows", "id"),
        {name: kafka.receive(f"to_{name}", 2) for name in formats},
    )
    for messages in received.values():
        # The partitions are those that the clients for Java choose.
        assert [
            (message.key(), message.partition(), dict(message.headers())["runi-row"])
            for message in messages
        ] == [(b"1", 3, b"1"), (b"2", 0, b"2")]
    assert [json.loads(message.value())["place"] for message in received["json"]] == [
        ROWS[0]["place"],
        None,
    ]
    avro = [
        AvroDeserializer(kafka.client, conf=BY_TOPIC)(
            message.value(), values_of("to_avro")
        )
        for message in received["avro"]
    ]
    assert avro == [row | {"counts": dict(row["counts"])} for row in stored]
    value = received["protobuf"][0].value()
    row = kafka.compile(
        {
            "written.proto": kafka.registry.schemas[
                int.from_bytes(value[1:5], "big") - 1
            ]["schema"]
        }
    ).Row
    expected = ROWS[0] | {
        "raw": b"\0\xff",
        "utc": stored[0]["utc"],
        "place": {"city": "Ulm"},
    }
    assert (value[5], row.FromString(value[6:])) == (0, row(**expected))

    # A schema that readers would misread publishes nothing.
    kafka.write(
        "contracts/every.contract",
        EVERY.replace("  name    string\n", "") + "  name    string\n",
    )
    kafka.scenario(source, sinks[2])
    assert "add new columns at the end" in kafka.run("run", code=1)
    kafka.registry.is_strict = True
    kafka.scenario(source, *sinks[:2])
    assert "incompatible" in kafka.run("run", code=1)
    kafka.registry.is_strict = False

    for name in formats:
        kafka.workspace()
        kafka.write("contracts/every.contract", EVERY)
        kafka.load(f"to_{name}", f"format={name}, contract=Every")
        assert kafka.table("rows", "id") == stored


def test_init_from_topics(kafka, avro_topic, protobuf_topic):
    kafka.send("plain", *(json.dumps({"id": number}) for number in range(30)))
    recursive = {
        "type": "record",
        "name": "Chain",
        "fields": [{"name": "next", "type": ["null", "Chain"]}],
    }
    kafka.send("chain", kafka.register("chain", "AVRO", json.dumps(recursive)) + b"\0")
    packed = 'syntax = "proto3"; import "google/protobuf/any.proto"; message Row { google.protobuf.Any any = 1; }'
    kafka.send("packed", kafka.register("packed", "PROTOBUF", packed) + b"\0")

    kafka.registry.authorization, kafka.root = None, kafka.directory
    assert "5 topics" in kafka.run(
        "init", "new", "--from", f"kafka://{kafka.brokers}", f"http://{kafka.host}"
    )
    kafka.root = kafka.directory / "new"
    kafka.run("run", "load-proto", "load-avro", "load-plain")
    assert [len(kafka.table(name, "id")) for name in ("proto", "avro", "plain")] == [
        3,
        2,
        30,
    ]


def test_a_stream_follows_the_topic_of_its_environment(kafka):
    kafka.workspace()
    manifest = (kafka.root / "Runi.toml").read_text()
    settings = manifest[manifest.index("[env.dev") :].replace("env.dev", "env.prod")
    kafka.write("Runi.toml", f'{manifest}[env.prod]\noutputs = "out"\n{settings}')
    kafka.write("contracts/sale.contract", "Contract: Sale\n  id int64 @required\n")
    kafka.write(
        "features/sales.dsl",
        """Feature: Sales

Scenario: Publish
  @source(type=csv, path="sales.csv", contract=Sale) as sales
  @sink(type=kafka, connection=bus, topic=layered, contract=Sale)

Scenario: Follow
  @source(type=kafka, connection=bus, topic=layered, contract=Sale) as sales
  @sink(type=delta, path="rows", mode=append)
""",
    )
    kafka.send("layered", b'{"id": 1}')
    kafka.send("prod_layered", b'{"id": 2}')

    kafka.run("run", "follow", "--env", "prod")
    kafka.send("prod_layered", b'{"id": 3}')
    kafka.run("run", "follow", "--env", "prod")

    assert [row["id"] for row in kafka.table("rows", "id")] == [2, 3]


def test_sasl_login_and_read_committed(kafka):
    broker = start(Broker(f"\0bob\0{PASSWORD}".encode()))
    kafka.workspace(f"kafka://bob@127.0.0.1:{broker.server_address[1]}?tls=false")
    kafka.write("contracts/place.contract", "Contract: Place\n  _offset int64\n")
    assert "E1902" in kafka.load(
        "t", "contract=Place", code=4, password="another-password"
    )
    kafka.run("run")
    assert [row["_offset"] for row in kafka.table("rows", "_offset")] == [2, 4, 9]


@pytest.mark.parametrize(
    ("host", "is_trusted", "code"),
    [("localhost", True, 0), ("localhost", False, 4), ("example.com", True, 4)],
)
def test_tls(kafka, monkeypatch, tmp_path, host, is_trusted, code):
    authority, context = (
        trustme.CA(),
        ssl.create_default_context(ssl.Purpose.CLIENT_AUTH),
    )
    authority.issue_cert(host).configure_cert(context)
    (authority if is_trusted else trustme.CA()).cert_pem.write_to_path(
        tmp_path / "ca.pem"
    )
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))

    ports = {}
    for broker in kafka.brokers.split(","):
        start(TlsProxy(int(broker.split(":")[1]), context, ports))
    kafka.workspace()
    url = f"kafka://localhost:{min(ports.values())}?tls=true"
    kafka.write(
        "Runi.toml",
        f'[workspace]\nname = "shop"\n[env.dev.connections.bus]\nurl = "{url}"\n',
    )
    kafka.write("contracts/row.contract", "Contract: Row\n  id int64\n")
    topic = f"tls_{uuid.uuid4().hex}"
    kafka.send(topic, '{"id": 7}')

    output = kafka.load(topic, "contract=Row, stream=false", code=code)

    if code == 0:
        assert [row["id"] for row in kafka.table("rows", "id")] == [7]
    else:
        assert "certificate" in output, output


def test_streams_in_a_cluster(kafka):
    kafka.workspace()
    # The client starts with a name, and the brokers advertise addresses.
    brokers = kafka.brokers.split(",")
    first = brokers[0].replace("127.0.0.1", "localhost")
    login = start(Broker(f"\0bob\0{PASSWORD}".encode())).server_address[1]
    kafka.write(
        "Runi.toml",
        f'[workspace]\nname = "shop"\n[env.dev.connections.bus]\nurl = "kafka://{first}"\n[env.dev.connections.closed]\n'
        f'url = "kafka://bob@127.0.0.1:{login}?tls=false"\npassword = "secret://shop/password"\n'
        '[env.dev.secrets]\n"secret://shop/password" = { env = "PASSWORD" }\n',
    )
    kafka.write(
        "herds/shop.herd",
        f'name = "shop"\n[isolation]\nnetwork = {json.dumps([first, *brokers, f"127.0.0.1:{login}"])}\n',
    )
    kafka.write("contracts/place.contract", "Contract: Place\n  _offset int64\n")
    scenario = (
        "\n@herd(shop)\nScenario: {0}\n  @source(type=kafka, connection={0}, topic={1}, contract=Place) as rows\n"
        '  @resources(cpu=0.5, memory=500MiB)\n  @sink(type=delta, path="out/{0}", mode=append)\n'
    )
    copy = "  @sink(type=kafka, connection=bus, topic=copied, key=_offset, name=copy)\n"
    kafka.write(
        "features/load.dsl",
        "Feature: Load\n"
        + scenario.format("closed", "t")
        + scenario.format("bus", "followed")
        + copy,
    )
    kafka.send("followed", "{}", "{}")
    kafka.producer.list_topics("copied", timeout=60)
    variables = {
        **os.environ,
        "XDG_STATE_HOME": str(kafka.directory / "home"),
        "PASSWORD": PASSWORD,
    }

    def runi(*arguments, given=None):
        done = subprocess.run(
            [kafka.runi, *arguments],
            cwd=kafka.root,
            env=variables,
            input=given,
            capture_output=True,
            text=True,
            timeout=120,
        )
        assert done.returncode == 0, f"{arguments}: {done.stdout}{done.stderr}"

    def expect_rows(count):
        end = time.monotonic() + 120
        while (
            len(rows := kafka.table("bus", "_offset")) < count
            and time.monotonic() < end
        ):
            time.sleep(0.1)
        assert [row["_offset"] for row in rows] == list(range(count))

    with Workspace(kafka.runi, kafka.root, env=variables).cluster():
        runi("cluster", "secret", "set", "shop/password", given=PASSWORD)
        runi("apply", "--wait")
        assert [row["_offset"] for row in kafka.table("closed", "_offset")] == [2, 4, 9]
        kafka.send("followed", "{}")
        expect_rows(3)
        runi("runs", "trigger", "bus", "--wait")
        kafka.send("followed", "{}")
        expect_rows(4)
        assert len(kafka.receive("copied", 4)) == 4
