"""Exchanges messages with Confluent's client for Python and its serializers. Called by `.ci/kafka`.

The brokers are the mock of librdkafka, which runs inside of the producer.
"""

import argparse
import datetime as dt
import importlib
import json
import math
import os
import subprocess
import sys
import tempfile
import time
import uuid
import warnings
from decimal import Decimal
from pathlib import Path

import grpc_tools
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from deltalake import DeltaTable
from grpc_tools import protoc

from kafka_servers import Broker, Registry, start

AT = dt.datetime(2026, 1, 2, 3, 4, 5, 678000, dt.timezone.utc)
PASSWORD = "hunter2-of-the-tests"
BY_TOPIC = {"subject.name.strategy.type": "TOPIC"}

PLACE = {"type": "record", "name": "Place", "namespace": "geo", "fields": [{"name": "city", "type": "string"}, {"name": "zip", "type": "int"}]}
FIRST = [
    {"name": "id", "type": "long"},
    {"name": "amount", "type": {"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": 3}},
    {"name": "at", "type": {"type": "long", "logicalType": "timestamp-millis"}},
    {"name": "day", "type": {"type": "int", "logicalType": "date"}},
    {"name": "token", "type": {"type": "string", "logicalType": "uuid"}},
    {"name": "side", "type": {"type": "enum", "name": "Side", "symbols": ["buy", "sell"]}},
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
        "id": 1, "flag": True, "small": -3, "huge": 2**64 - 1, "ratio": 0.1, "amount": "-0.0128", "name": 'é"\n', "raw": "00ff", "day": "1969-12-31",
        "utc": "1969-12-31T23:59:59.25Z", "tags": ["a", ""], "counts": {"x": -1}, "place": {"city": "Ulm", "zip": None},
    },
    {"id": 2, "amount": "0.0128", "tags": [], "counts": {}},
]  # fmt: skip


def expect(actual, expected):
    assert actual == expected, f"\n  actual: {actual}\nexpected: {expected}"


class World:
    def __init__(self, runi, directory):
        self.runi, self.directory, self.spaces = runi, Path(directory), 0
        self.producer = Producer({"test.mock.num.brokers": 3, "log_level": 0})
        self.brokers = ",".join(f"{broker.host}:{broker.port}" for broker in self.producer.list_topics(timeout=60).brokers.values())
        self.registry = start(Registry(PROTOS, f"ann@shop:{PASSWORD}"))
        self.host = f"127.0.0.1:{self.registry.server_port}"
        self.client = SchemaRegistryClient({"url": f"http://{self.host}", "basic.auth.user.info": f"ann@shop:{PASSWORD}"})

    def workspace(self, url=None):
        self.spaces += 1
        self.root = self.directory / f"space{self.spaces}"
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
        done = subprocess.run([self.runi, *arguments], cwd=self.root, capture_output=True, text=True, env={**os.environ, "PASSWORD": password})
        text = done.stdout + done.stderr
        assert done.returncode == code and password not in text, f"{arguments}: {done.returncode}\n{text}"
        return " ".join(text.replace("│", " ").split())

    def scenario(self, *lines):
        self.write("features/load.dsl", "Feature: Load\n\nScenario: Load\n" + "".join(f"  {line}\n" for line in lines))

    def load(self, topic, arguments, **options):
        self.scenario(
            f"@source(type=kafka, connection=bus, topic={topic}, {arguments}) as rows",
            '@sink(type=delta, path="out/rows", mode=append)',
            '@sink(type=delta, path="out/bad", mode=append, on=invalid)',
        )
        return self.run("run", **options)

    def table(self, name, order):
        return sorted(DeltaTable(self.root / "out" / name).to_pyarrow_table().to_pylist(), key=lambda row: row[order])

    def send(self, topic, *values, key=None):
        for value in values:
            self.producer.produce(topic, value, key, partition=1)
        assert self.producer.flush(60) == 0

    def register(self, topic, kind, text):
        """Returns the bytes with which the messages of this schema start."""
        return b"\0" + self.client.register_schema(f"{topic}-value", Schema(text, kind)).to_bytes(4, "big")

    def receive(self, topic, count):
        consumer = Consumer({"bootstrap.servers": self.brokers, "group.id": "tests", "log_level": 0, "fetch.wait.max.ms": 20})
        consumer.assign([TopicPartition(topic, partition, 0) for partition in range(4)])
        messages = consumer.consume(count, 60)
        consumer.close()
        return sorted(messages, key=lambda message: message.key())

    def compile(self, files):
        for name, text in files.items():
            (self.directory / name).parent.mkdir(exist_ok=True)
            (self.directory / name).write_text(text)
        built_in = Path(grpc_tools.__file__).parent / "_proto"
        assert protoc.main(["", f"-I{self.directory}", f"-I{built_in}", f"--python_out={self.directory}", *files]) == 0
        sys.path.append(str(self.directory))
        importlib.invalidate_caches()
        return importlib.import_module(list(files)[-1].replace(".proto", "_pb2"))


def values_of(topic):
    return SerializationContext(topic, MessageField.VALUE)


def reads_avro(world):
    world.client.register_schema("place", Schema(json.dumps(PLACE), "AVRO"))

    def serializer(fields):
        schema = {"type": "record", "name": "Order", "namespace": "shop", "fields": fields}
        return AvroSerializer(world.client, Schema(json.dumps(schema), "AVRO", [SchemaReference("geo.Place", "place", 1)]), conf=BY_TOPIC)

    row = {"id": -(2**63), "amount": Decimal("-0.128"), "at": AT, "day": dt.date(1900, 2, 28), "token": str(uuid.UUID(int=7)), "side": "sell"}
    row |= {"ratio": -math.inf, "raw": b"\0\xff", "tags": ["é", '"'], "counts": {"a": 1}, "place": {"city": "Ulm", "zip": 89073}}
    newer = row | {"id": 2, "ratio": 1e-300, "tags": [], "place": None, "note": "new"}
    good = serializer(FIRST)(row, values_of("avro"))
    poison = [good[:-1], good + b"\0", b'{"id": 1}', b"\0\0\0\x7f\0" + good[5:], b"\0\xff\0\0\0"]
    world.send("avro", good, *poison, serializer([*FIRST, NOTE])(newer, values_of("avro")))
    world.workspace()
    world.run("contract", "gen", "--connection", "bus", "avro")
    world.load("avro", "format=avro, contract=Avro")
    expect(world.table("rows", "id"), [{"note": None} | sent | {"counts": [("a", 1)]} for sent in (row, newer)])
    expect([(bad["file"].split("/", 3)[3], bad["row"]) for bad in world.table("bad", "row")], [("avro/1", at) for at in range(1, 6)])

    # A version with a field that the contract lacks is drift.
    contract = (world.root / "contracts/avro.contract").read_text()
    older = "".join(line for line in contract.splitlines(True) if not line.startswith("  note"))
    world.workspace()
    world.write("contracts/avro.contract", older.replace("\n", "\n  @drift(extra=fail)\n", 1))
    assert "`note` is not in the contract" in world.load("avro", "format=avro, contract=Avro", code=1)

    world.workspace()
    world.write("contracts/avro.contract", contract)
    assert "E1904" in world.load("avro", "format=avro, contract=Avro", code=4, password="another-password")
    world.registry.is_down = True
    assert "E1904" in world.run("run", code=4) and not (world.root / "out/bad/_delta_log").exists()
    world.registry.is_down = False


def reads_keys_and_hostile_avro(world):
    key = {"type": "record", "name": "Key", "fields": [{"name": "id", "type": "long"}]}
    fields = [{"name": "next", "type": ["null", "Chain"]}, {"name": "nothing", "type": {"type": "array", "items": "null"}}]
    frame = world.register("chain", "AVRO", json.dumps({"type": "record", "name": "Chain", "fields": fields}))
    key = AvroSerializer(world.client, json.dumps(key), conf=BY_TOPIC)({"id": 7}, SerializationContext("chain", MessageField.KEY))
    world.send("chain", None, frame + b"\2" * 200_000, frame + b"\0" + b"\xfe" * 8 + b"\1", frame + b"\0\xfe\xfe\x0f\0", key=key)
    world.send("chain", None, key=b"a text")
    world.workspace()
    world.write("contracts/chain.contract", "Contract: Chain\n  id int64 @required\n  _key struct<id: int64>\n  _deleted boolean\n")
    world.load("chain", "format=avro, key=id, contract=Chain")
    expect(world.table("rows", "id"), [{"id": 7, "_key": {"id": 7}, "_deleted": True}])
    expect([bad["row"] for bad in world.table("bad", "row")], [1, 2, 3, 4])


def reads_protobuf(world):
    module = world.compile(PROTOS)
    full = module.Order(id=1, at=AT, side="BUY", tags=["a"], counts={"b": -2}, place={"city": "Ulm", "zip": -5}, note="", raw=b"\1")
    full.ratio.value = 0.0
    messages = [full, module.Order(id=2), module.Outer.Inner(id=3, note="inner")]
    values = [ProtobufSerializer(type(message), world.client, BY_TOPIC)(message, values_of("proto")) for message in messages]
    world.send("proto", *values, values[0][:-1], values[0][:5] + b"\2\x20")
    world.workspace()
    world.run("contract", "gen", "--connection", "bus", "proto")
    contract = world.root / "contracts/proto.contract"
    contract.write_text(contract.read_text().replace(", ns)", ")"))
    world.load("proto", "format=protobuf, contract=Proto")
    rows = world.table("rows", "id")
    first = {"id": 1, "at": AT, "side": "BUY", "tags": ["a"], "counts": [("b", -2)], "place": {"city": "Ulm", "zip": -5}, "note": "", "ratio": 0.0}
    expect(rows[:2], [first | {"raw": b"\1"}, dict.fromkeys(first) | {"id": 2, "tags": [], "counts": [], "raw": b""}])
    expect([(row["id"], row["note"]) for row in rows[2:]], [(3, "inner")])
    expect([bad["row"] for bad in world.table("bad", "row")], [3, 4])


def reads_all_versions_with_a_generated_contract(world):
    def avro(*fields):
        return world.register("versions", "AVRO", json.dumps({"type": "record", "name": "Row", "fields": [FIRST[0], *fields]}))

    # Registries accept a default that does not fit its type.
    old, new = avro({"name": "text", "type": "string", "default": None}), avro({"name": "count", "type": "int", "default": 5})
    world.send("versions", old + b"\2\0", new + b"\4\2")
    world.workspace()
    world.run("contract", "gen", "--connection", "bus", "versions")
    world.load("versions", "format=avro, contract=Versions")
    expect(world.table("rows", "id"), [{"id": 1, "count": None}, {"id": 2, "count": 1}])

    text = 'syntax = "proto3"; import "google/protobuf/any.proto"; message Row { int64 id = 1; %s }'
    old, new = (world.register("packed", "PROTOBUF", text % more) for more in ("", "int32 count = 2; google.protobuf.Any any = 3;"))
    # An `Any` stays packed, because it could hide any number of others.
    url = "a/google.protobuf.Any"
    world.send("packed", old + b"\0\x08\1", new + bytes([0, 8, 2, 26, len(url) + 6, 10, len(url), *url.encode(), 18, 2, 10, 0]))
    world.workspace()
    world.run("contract", "gen", "--connection", "bus", "packed")
    world.load("packed", "format=protobuf, contract=Packed")
    first, second = world.table("rows", "id")
    expect((first["count"], second["count"], json.loads(second["any"])), (None, 0, {"type_url": url, "value": "0a00"}))


def writes_all_formats(world):
    formats = ["json", "avro", "protobuf"]
    sinks = [f"@sink(type=kafka, connection=bus, topic=to_{name}, format={name}, key=id, contract=Every, name={name})" for name in formats]
    for name in formats:
        world.producer.list_topics(f"to_{name}", timeout=60)
    world.workspace()
    world.write("contracts/every.contract", EVERY)
    world.write("rows.jsonl", "".join(json.dumps(row) + "\n" for row in ROWS))
    source = '@source(type=json, path="rows.jsonl", contract=Every) as rows'
    world.scenario(source, *sinks, '@sink(type=delta, path="out/rows", mode=append)')
    expect(world.run("run").count("at least once"), 3)
    stored, received = world.table("rows", "id"), {name: world.receive(f"to_{name}", 2) for name in formats}
    for messages in received.values():
        # The partitions are those that the clients for Java choose.
        expect([(message.key(), message.partition(), dict(message.headers())["runi-row"]) for message in messages], [(b"1", 3, b"1"), (b"2", 0, b"2")])
    expect([json.loads(message.value())["place"] for message in received["json"]], [ROWS[0]["place"], None])
    avro = [AvroDeserializer(world.client, conf=BY_TOPIC)(message.value(), values_of("to_avro")) for message in received["avro"]]
    expect(avro, [row | {"counts": dict(row["counts"])} for row in stored])
    value = received["protobuf"][0].value()
    row = world.compile({"written.proto": world.registry.schemas[int.from_bytes(value[1:5], "big") - 1]["schema"]}).Row
    expected = ROWS[0] | {"raw": b"\0\xff", "utc": stored[0]["utc"], "place": {"city": "Ulm"}}
    expect((value[5], row.FromString(value[6:])), (0, row(**expected)))

    # A schema that readers would misread publishes nothing.
    world.write("contracts/every.contract", EVERY.replace("  name    string\n", "") + "  name    string\n")
    world.scenario(source, sinks[2])
    assert "add new columns at the end" in world.run("run", code=1)
    world.registry.is_strict = True
    world.scenario(source, *sinks[:2])
    assert "incompatible" in world.run("run", code=1)
    world.registry.is_strict = False

    for name in formats:
        world.workspace()
        world.write("contracts/every.contract", EVERY)
        world.load(f"to_{name}", f"format={name}, contract=Every")
        expect(world.table("rows", "id"), stored)


def starts_a_workspace(world):
    world.registry.authorization, world.root = None, world.directory
    world.send("plain", *(json.dumps({"id": number}) for number in range(30)))
    assert "9 topics" in world.run("init", "new", "--from", f"kafka://{world.brokers}", f"http://{world.host}")
    world.root = world.directory / "new"
    world.run("run", "load-proto", "load-avro", "load-plain")
    expect([len(world.table(name, "id")) for name in ("proto", "avro", "plain")], [3, 2, 30])


def logs_in_and_reads_only_what_is_committed(world):
    broker = start(Broker(f"\0bob\0{PASSWORD}".encode()))
    world.workspace(f"kafka://bob@127.0.0.1:{broker.server_address[1]}?tls=false")
    world.write("contracts/place.contract", "Contract: Place\n  _offset int64\n")
    assert "E1902" in world.load("t", "contract=Place", code=4, password="another-password")
    world.run("run")
    expect([row["_offset"] for row in world.table("rows", "_offset")], [2, 4, 9])


def is_followed_by_a_cluster(world):
    world.workspace()
    # The client starts with a name, and the brokers advertise addresses.
    brokers = world.brokers.split(",")
    first = brokers[0].replace("127.0.0.1", "localhost")
    login = start(Broker(f"\0bob\0{PASSWORD}".encode())).server_address[1]
    world.write(
        "Runi.toml",
        f'[workspace]\nname = "shop"\n[env.dev.connections.bus]\nurl = "kafka://{first}"\n[env.dev.connections.closed]\n'
        f'url = "kafka://bob@127.0.0.1:{login}?tls=false"\npassword = "secret://shop/password"\n'
        '[env.dev.secrets]\n"secret://shop/password" = { env = "PASSWORD" }\n',
    )
    world.write("herds/shop.herd", f'name = "shop"\n[isolation]\nnetwork = {json.dumps([first, *brokers, f"127.0.0.1:{login}"])}\n')
    world.write("contracts/place.contract", "Contract: Place\n  _offset int64\n")
    scenario = (
        "\n@herd(shop)\nScenario: {0}\n  @source(type=kafka, connection={0}, topic={1}, contract=Place) as rows\n"
        '  @resources(cpu=0.5, memory=500MiB)\n  @sink(type=delta, path="out/{0}", mode=append)\n'
    )
    copy = '  @sink(type=kafka, connection=bus, topic=copied, key=_offset, name=copy)\n'
    world.write("features/load.dsl", "Feature: Load\n" + scenario.format("closed", "t") + scenario.format("bus", "followed") + copy)
    world.send("followed", "{}", "{}")
    world.producer.list_topics("copied", timeout=60)
    variables = {**os.environ, "XDG_STATE_HOME": str(world.directory / "home"), "PASSWORD": PASSWORD}

    def runi(*arguments, given=None):
        done = subprocess.run([world.runi, *arguments], cwd=world.root, env=variables, input=given, capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, f"{arguments}: {done.stdout}{done.stderr}"

    def expect_rows(count):
        end = time.monotonic() + 120
        while len(rows := world.table("bus", "_offset")) < count and time.monotonic() < end:
            time.sleep(0.1)
        expect([row["_offset"] for row in rows], list(range(count)))

    with subprocess.Popen([world.runi, "up", "--listen", "127.0.0.1:0"], cwd=world.root, env=variables, stderr=subprocess.PIPE, text=True) as cluster:
        try:
            assert any("Ready" in line for line in cluster.stderr)
            runi("secret", "set", "shop/password", given=PASSWORD)
            runi("apply", "--wait")
            expect([row["_offset"] for row in world.table("closed", "_offset")], [2, 4, 9])
            world.send("followed", "{}")
            expect_rows(3)
            runi("trigger", "bus", "--wait")
            world.send("followed", "{}")
            expect_rows(4)
            expect(len(world.receive("copied", 4)), 4)
        finally:
            cluster.terminate()


def main():
    warnings.simplefilter("ignore", DeprecationWarning)
    parser = argparse.ArgumentParser()
    parser.add_argument("--runi", required=True)
    with tempfile.TemporaryDirectory() as directory:
        world = World(parser.parse_args().runi, directory)
        tests = [reads_avro, reads_keys_and_hostile_avro, reads_protobuf, reads_all_versions_with_a_generated_contract]
        for test in [*tests, writes_all_formats, starts_a_workspace, logs_in_and_reads_only_what_is_committed, is_followed_by_a_cluster]:
            test(world)
            print(f"ok: {test.__name__.replace('_', ' ')}", flush=True)
        world.producer.close()


if __name__ == "__main__":
    main()
