"""Decrypts values with `@mask(encrypt)` as docs/encryption.md describes them, without any part of Runi.

    python encryption.py SECRET CONTRACT FIELD < values

With `--runi PATH`, it instead lets this binary encrypt values and a file, and compares what others decrypt with the original. It needs the
packages `cryptography` and `pyarrow`.
"""

import csv
import os
import pathlib
import subprocess
import sys
import tempfile
from base64 import urlsafe_b64decode
from hashlib import sha256

import pyarrow
from cryptography.hazmat.primitives.ciphers.aead import AESGCMSIV
from pyarrow import parquet
from pyarrow.parquet.encryption import create_decryption_properties, create_encryption_properties

DOMAIN = b"runi/mask/encrypt/v1\0"


def decrypt(secret: bytes, contract: str, field: str, value: str) -> str:
    version, key_id, sealed = value.split(".")
    assert version == "enc1", "another format"
    assert key_id == sha256(b"runi/mask/encrypt/id/v1\0" + secret).hexdigest()[:8], "another key"
    sealed = urlsafe_b64decode(sealed + "=" * (-len(sealed) % 4))
    field_data = DOMAIN + contract.encode() + b"\0" + field.encode()
    padded = AESGCMSIV(sha256(DOMAIN + secret).digest()).decrypt(sealed[:12], sealed[12:], field_data)
    return padded[: padded.rindex(b"\x80")].decode()


def run(runi: str, root: str, files: dict[str, str], secret: str) -> None:
    """Runs all scenarios of a workspace with these files."""
    manifest = '[workspace]\nname = "x"\n[env.dev.secrets]\n"secret://workspace/encryption-key" = { env = "SECRET" }\n'
    for name, text in {"Runi.toml": manifest, **files}.items():
        path = pathlib.Path(root, name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")
    subprocess.run([runi, "-C", root, "run"], check=True, capture_output=True, env={**os.environ, "SECRET": secret})


def check_values(runi: str) -> None:
    texts = ["ada@example.com", "", "é☃" * 40, "a,b\"c", "x" * 79, "x" * 80]
    secret = "a secret of the tests"
    with tempfile.TemporaryDirectory() as root:
        files = {
            "contracts/note.contract": "Contract: Raw\n  text  string\n\nContract: Note\n  text  string  @mask(encrypt)\n",
            "features/notes.dsl": 'Feature: Notes\n\nScenario: Encrypt notes\n  @source(type=json, path="data/notes.jsonl", contract=Raw) as notes\n'
            '  @sink(type=csv, path="out/notes.csv", contract=Note)\n',
            "data/notes.jsonl": "".join('{"text": "%s"}\n' % text.replace('"', '\\"') for text in texts),
        }
        run(runi, root, files, secret)
        with open(pathlib.Path(root, "out/notes.csv"), encoding="utf-8", newline="") as file:
            found = [decrypt(secret.encode(), "Note", "text", row["text"]) for row in csv.DictReader(file)]
    assert found == texts, found
    print(f"encryption: {len(texts)} values are the same in Python")


def check_files(runi: str) -> None:
    """Runi copies an encrypted file of Arrow, which reads the copy."""
    given = pyarrow.table({"id": range(200_000), "name": [f"name {n}" if n % 3 else None for n in range(200_000)]})
    for key in (bytes(range(32)), bytes(range(16))):
        with tempfile.TemporaryDirectory() as root:
            parquet.write_table(given, f"{root}/in.parquet", encryption_properties=create_encryption_properties(footer_key=key))
            encrypted = 'encryption_key="secret://workspace/encryption-key"'
            files = {
                "contracts/row.contract": "Contract: Row\n  id    int64\n  name  string\n",
                "features/rows.dsl": f'Feature: Rows\n\nScenario: Copy\n  @source(type=parquet, path="in.parquet", contract=Row, {encrypted}) as rows\n'
                f'  @sink(type=parquet, path="out.parquet", contract=Row, {encrypted})\n',
            }
            run(runi, root, files, key.hex())
            keys = create_decryption_properties(footer_key=key)
            assert parquet.read_table(f"{root}/out.parquet", decryption_properties=keys).to_pylist() == given.to_pylist()
    print(f"encryption: {given.num_rows} rows of an encrypted file are the same in Arrow")


if __name__ == "__main__":
    if sys.argv[1:2] == ["--runi"]:
        check_values(sys.argv[2])
        check_files(sys.argv[2])
    else:
        secret, contract, field = sys.argv[1:]
        for line in sys.stdin:
            print(decrypt(secret.encode(), contract, field, line.strip()))
