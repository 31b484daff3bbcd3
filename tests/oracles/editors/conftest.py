"""An editor for the tests: the client of `pytest-lsp`, with a copy of the sample workspace."""

import asyncio
import shutil
import subprocess

import pytest
import pytest_lsp
from lsprotocol import converters, types

from support.workspace import REPOSITORY, runi_binary

RUNI = runi_binary()
TEMPLATE = REPOSITORY / "templates/default"
CONVERTER = converters.get_converter()

STEPS = """Feature: Shared steps

@module(domain=shop)
Step: Trim(column: column<string>)
  \"\"\"Removes blanks. ![x](https://example.com/x.png)\"\"\"
  @do   $column = trim($column)

  Examples: blanks with column=name
    | name  |
    | " a " |
    become
    | name |
    | a    |
"""

TOTALS = """Feature: Totals

@module(domain=shop)
Scenario: Totals by day
  @source(type=csv, path="data/orders.csv", contract=OrderRaw)
  @step(name=Trim, column=customer)
  @step(name=Daily)
    @do   select t.ordered_on, sum(t.amount) as total from Trim t group by t.ordered_on
  @sink(type=csv, path="out/totals.csv")
  @assert "all are read": read(order_raw) > 0
"""


def position(text, offset):
    lines = text[:offset].split("\n")
    return {
        "line": len(lines) - 1,
        "character": len(lines[-1].encode("utf-16-le")) // 2,
    }


def offset(text, at):
    lines = text.split("\n")
    before = (
        lines[at["line"]].encode("utf-16-le")[: 2 * at["character"]].decode("utf-16-le")
    )
    return sum(len(line) + 1 for line in lines[: at["line"]]) + len(before)


class Editor:
    def __init__(self, client, root):
        self.client, self.root, self.texts, self.version = client, root, {}, 0

    def uri(self, path):
        return path if ":" in path else (self.root / path).as_uri()

    def text(self, path):
        return (
            self.texts[path] if path in self.texts else (self.root / path).read_text()
        )

    async def start(self, name="visual-studio-code", **options):
        capabilities = pytest_lsp.client_capabilities(name)
        params = types.InitializeParams(
            capabilities=capabilities,
            root_uri=self.root.as_uri(),
            initialization_options=options,
        )
        return await self.client.initialize_session(params)

    def notify(self, method, params):
        self.client.protocol.notify(
            method, CONVERTER.structure(params, types.METHOD_TO_TYPES[method][2])
        )

    async def request(self, method, params):
        typed = CONVERTER.structure(params, types.METHOD_TO_TYPES[method][2])
        return CONVERTER.unstructure(
            await asyncio.wait_for(
                self.client.protocol.send_request_async(method, typed), 300
            )
        )

    async def settle(self):
        """Waits for the checks of whole workspaces."""
        while any(
            project["busy"]
            for project in await self.client.protocol.send_request_async(
                "runi/status", None
            )
        ):
            await asyncio.sleep(0.02)

    def diagnostics(self, path):
        return CONVERTER.unstructure(
            list(self.client.diagnostics.get(self.uri(path), []))
        )

    async def codes(self, path):
        await self.settle()
        return [found["code"] for found in self.diagnostics(path)]

    def open(self, path, text=None, language="runi-feature"):
        self.texts[path] = self.text(path) if text is None else text
        document = {
            "uri": self.uri(path),
            "languageId": language,
            "version": self.version,
            "text": self.texts[path],
        }
        self.notify("textDocument/didOpen", {"textDocument": document})

    def close(self, path):
        del self.texts[path]
        self.notify("textDocument/didClose", self.document(path))

    def document(self, path):
        return {"textDocument": {"uri": self.uri(path)}}

    def edit(self, path, start, end, new):
        if path not in self.texts:
            self.open(path)
        text = self.texts[path]
        change = {
            "range": {"start": position(text, start), "end": position(text, end)},
            "text": new,
        }
        self.texts[path], self.version = (
            text[:start] + new + text[end:],
            self.version + 1,
        )
        self.notify(
            "textDocument/didChange",
            {
                "textDocument": {"uri": self.uri(path), "version": self.version},
                "contentChanges": [change],
            },
        )

    def replace(self, path, old, new):
        start = self.text(path).index(old)
        self.edit(path, start, start + len(old), new)

    def at(self, path, marked):
        """The position of `^` in a part of the text."""
        text = self.text(path)
        return {
            **self.document(path),
            "position": position(
                text, text.index(marked.replace("^", "")) + marked.index("^")
            ),
        }

    def path(self, uri):
        return uri.removeprefix(self.root.as_uri() + "/")

    def covered(self, path, where):
        text = self.text(path)
        return text[offset(text, where["start"]) : offset(text, where["end"])]

    def apply(self, changes):
        for uri, edits in changes.items():
            path = self.path(uri)
            spans = [
                (
                    offset(self.text(path), e["range"]["start"]),
                    offset(self.text(path), e["range"]["end"]),
                    e["newText"],
                )
                for e in edits
            ]
            for start, end, new in sorted(spans, reverse=True):
                self.edit(path, start, end, new)

    def runi(self, *arguments):
        """Saves all files, and runs a command."""
        for path, text in self.texts.items():
            (self.root / path).write_text(text)
        return subprocess.run(
            [RUNI, *arguments], cwd=self.root, capture_output=True, text=True
        )


@pytest_lsp.fixture(
    config=pytest_lsp.ClientServerConfig(server_command=[RUNI, "lsp", "--stdio"])
)
async def client(lsp_client: pytest_lsp.LanguageClient):
    @lsp_client.feature(types.CLIENT_REGISTER_CAPABILITY)
    def register(_):
        return None

    yield
    await lsp_client.shutdown_session()


@pytest.fixture
def editor(client, tmp_path):
    root = tmp_path / "my shöp"
    shutil.copytree(TEMPLATE, root)
    (root / "features/steps.dsl").write_text(STEPS)
    (root / "features/totals.dsl").write_text(TOTALS)
    return Editor(client, root)
