"""Decrypts Runi's output using only the format description in `docs/guides/encryption.md`."""

import csv
import json
from base64 import urlsafe_b64decode
from hashlib import sha256

import pyarrow
import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCMSIV
from pyarrow import parquet
from pyarrow.parquet.encryption import (
    create_decryption_properties,
    create_encryption_properties,
)

DOMAIN = b"runi/mask/encrypt/v1\0"


def decrypt(secret: bytes, contract: str, field: str, value: str) -> str:
    version, key_id, sealed = value.split(".")
    assert version == "enc1", "another format"
    assert key_id == sha256(b"runi/mask/encrypt/id/v1\0" + secret).hexdigest()[:8], (
        "another key"
    )
    sealed = urlsafe_b64decode(sealed + "=" * (-len(sealed) % 4))
    field_data = DOMAIN + contract.encode() + b"\0" + field.encode()
    padded = AESGCMSIV(sha256(DOMAIN + secret).digest()).decrypt(
        sealed[:12], sealed[12:], field_data
    )
    return padded[: padded.rindex(b"\x80")].decode()


@pytest.fixture
def workspace(workspace):
    secret = '"secret://workspace/encryption-key" = { env = "SECRET" }'
    workspace.write(
        "Runi.toml", f'[workspace]\nname = "x"\n[env.dev.secrets]\n{secret}\n'
    )
    return workspace


def test_encrypted_values(workspace):
    texts = ["ada@example.com", "", "é☃" * 40, 'a,b"c', "x" * 79, "x" * 80]
    secret = "a secret of the tests"
    feature = """Feature: Notes

Scenario: Encrypt notes
  @source(type=json, path="notes.jsonl", contract=Raw) as notes
  @sink(type=csv, path="out/notes.csv", contract=Note)
"""
    workspace.write("features/notes.dsl", feature)
    workspace.write(
        "contracts/note.contract",
        "Contract: Raw\n  text  string\n\nContract: Note\n  text  string  @mask(encrypt)\n",
    )
    workspace.write(
        "notes.jsonl", "".join(json.dumps({"text": text}) + "\n" for text in texts)
    )

    workspace.run("run", SECRET=secret)

    rows = csv.DictReader(workspace.read("out/notes.csv").splitlines())
    assert [
        decrypt(secret.encode(), "Note", "text", row["text"]) for row in rows
    ] == texts


@pytest.mark.parametrize("key_bytes", [16, 32])
def test_encrypted_parquet_round_trip_with_arrow(workspace, key_bytes):
    key = bytes(range(key_bytes))
    given = pyarrow.table(
        {
            "id": range(200_000),
            "name": [f"name {n}" if n % 3 else None for n in range(200_000)],
        }
    )
    parquet.write_table(
        given,
        workspace.root / "in.parquet",
        encryption_properties=create_encryption_properties(footer_key=key),
    )
    encrypted = 'encryption_key="secret://workspace/encryption-key"'
    feature = f"""Feature: Rows

Scenario: Copy
  @source(type=parquet, path="in.parquet", contract=Row, {encrypted}) as rows
  @sink(type=parquet, path="out.parquet", contract=Row, {encrypted})
"""
    workspace.write("features/rows.dsl", feature)
    workspace.write(
        "contracts/row.contract", "Contract: Row\n  id  int64\n  name  string\n"
    )

    workspace.run("run", SECRET=key.hex())

    keys = create_decryption_properties(footer_key=key)
    copied = parquet.read_table(
        workspace.root / "out.parquet", decryption_properties=keys
    )
    assert copied.to_pylist() == given.to_pylist()
