"""What a user does in an editor. The compiler and the commands judge the edits that the server proposes."""

from pathlib import Path
from urllib.parse import unquote, urlparse

import pytest
from pygls.exceptions import JsonRpcException

pytestmark = pytest.mark.asyncio

ORDERS, TOTALS, STEPS, CONTRACTS = (
    "features/orders.dsl",
    "features/totals.dsl",
    "features/steps.dsl",
    "contracts/orders.contract",
)


async def test_diagnostics_follow_buffers_and_the_disk(editor):
    before = sorted(editor.root.rglob("*"))
    await editor.start()
    editor.replace(CONTRACTS, "Contract: OrderRaw", "Contract: OrderRow")
    assert "E0101" in await editor.codes(TOTALS)
    editor.close(CONTRACTS)
    assert await editor.codes(TOTALS) == []

    editor.open(ORDERS, editor.text(ORDERS).replace("\n", "\r\n"))
    editor.replace(ORDERS, "when amount >= 100", "when '😀é' = '' or amout >= 100")
    assert await editor.codes(ORDERS) == ["E0102"]
    assert editor.covered(ORDERS, editor.diagnostics(ORDERS)[0]["range"]) == "amout"
    editor.close(ORDERS)

    # Only a whole check finds a missing file. Its place moves with the text until the next one.
    editor.replace(TOTALS, "data/orders", "data/none")
    assert await editor.codes(TOTALS) == ["E0608"]
    editor.replace(TOTALS, "Feature:", "# new\nFeature:")
    await editor.request("textDocument/codeLens", editor.document(TOTALS))
    assert (
        editor.covered(TOTALS, editor.diagnostics(TOTALS)[0]["range"])
        == '"data/none.csv"'
    )
    editor.close(TOTALS)

    editor.replace("Runi.toml", "[lints]", "[lints")
    assert await editor.codes("Runi.toml")
    editor.close("Runi.toml")
    assert await editor.codes("Runi.toml") == []
    editor.open("herds/new.herd", "[herd\n", "toml")
    assert await editor.codes("herds/new.herd")
    editor.close("herds/new.herd")
    assert await editor.codes("herds/new.herd") == []
    assert sorted(editor.root.rglob("*")) == before

    (editor.root / STEPS).unlink()
    editor.notify(
        "workspace/didChangeWatchedFiles",
        {"changes": [{"uri": editor.uri(STEPS), "type": 3}]},
    )
    assert await editor.codes(TOTALS)


async def test_a_file_without_a_workspace_has_its_syntax_checked(editor):
    await editor.start("neovim")
    for name in [(editor.root.parent / "alone.dsl").as_uri(), "untitled:Untitled-1"]:
        editor.open(
            name,
            'feature: Alone\nScenario: A\n  @source(type=csv, path="a.csv", contract=Unknown) as a\n',
        )
        assert await editor.codes(name) == ["E0029"]
        assert [
            item["name"]
            for item in await editor.request(
                "textDocument/documentSymbol", editor.document(name)
            )
        ] == ["A"]
        editor.close(name)
        assert await editor.codes(name) == []


async def test_completion_in_unfinished_text(editor):
    await editor.start()
    editor.open(TOTALS)
    head = editor.text(TOTALS).split("  @step(name=Daily)")[0]

    async def offered(typed, path=TOTALS, before=head):
        text = before + typed
        editor.edit(path, 0, len(editor.text(path)), text.replace("^", ""))
        items = await editor.request("textDocument/completion", editor.at(path, text))
        return {item["label"]: item.get("detail") for item in items}

    for typed, wanted, unwanted in [
        ("  @^", "@sink", "@required"),
        ("  @sink(^", "type=", "csv"),
        ("  @sink(type=^", "parquet", "type="),
        ("  @sink(type=csv, ^", "delimiter=", "type="),
        ("  @sink(type=csv, contract=Or^)", "OrderSize", "amount"),
        ("  @step(name=^", "Trim", "OrderRaw"),
        ("  @step(name=Trim, ^) as again", "column=", "amount"),
        ("  @step(name=Trim, column=^) as again", "email", "lower"),
        ("  @step(name=A, from=^", "order_raw", "A"),
        ("  @step(name=A)\n    @do x = coalesce(am^", "lower", "Trim"),
        ("  @step(name=A)\n    @do select * from ^", "Trim", "amount"),
        ("  @step(name=A)\n    @do select o.^ from order_raw o", "amount", "lower"),
        ("  Then it holds: `am^`", "amount", "@sink"),
    ]:
        found = await offered(typed)
        assert wanted in found and unwanted not in found, typed
    found = await offered("  @step(name=A)\n    @when ^\n")
    assert (found["amount"], found["email"]) == (
        "decimal(10, 2) (Trim)",
        "string, sensitive (Trim)",
    )
    assert all((await offered("  @^")).values())
    assert await offered("  # am^") == {}
    for typed, wanted in [
        ("  b ^", "int64"),
        ("  b string @^", "@pii"),
        ("  b string @mask(^", "hash"),
        ("  @key(^", "a"),
    ]:
        assert wanted in await offered(typed, CONTRACTS, "Contract: C\n  a int64\n"), (
            typed
        )


async def test_renames_keep_the_outputs_and_the_tests(editor):
    await editor.start()
    assert editor.runi("run").returncode == 0
    totals = sorted((editor.root / "out/totals.csv").read_text().splitlines())

    async def rename(path, marked, new):
        await editor.request("textDocument/prepareRename", editor.at(path, marked))
        editor.apply(
            (
                await editor.request(
                    "textDocument/rename", {**editor.at(path, marked), "newName": new}
                )
            )["changes"]
        )

    await rename(TOTALS, "name=Tr^im", "Strip")
    assert "from Strip t" in editor.text(TOTALS) and "Step: Strip(" in editor.text(
        STEPS
    )
    release = '  @step(name=Size)\n    @do size = length(email)\n    @release(OrderRaw.email, because="a length", by="@shop")\n'
    editor.replace(TOTALS, "  @step(name=Daily)", release + "  @step(name=Daily)")
    await rename(CONTRACTS, "Order^Raw", "Export")
    editor.replace(TOTALS, release.replace("OrderRaw", "Export"), "")
    assert "contract=Export) as order_raw" in editor.text(TOTALS)
    await rename(ORDERS, "contract=Or^der)", "Clean")
    assert "contract=Clean, name=order)" in editor.text(ORDERS)
    await rename(ORDERS, "as ord^ers", "raw")
    assert "valid(raw) + invalid(raw) = read(raw)" in editor.text(
        ORDERS
    ) and "Given orders from the shop" in editor.text(ORDERS)
    await rename(TOTALS, "from St^rip", "stripped")
    assert "column=customer) as stripped" in editor.text(TOTALS)
    editor.open(
        "contracts/new.contract",
        'Contract: New\n  id  int64\n  @key(id)\n  @rule "id": id > 0\n',
    )
    await editor.settle()
    await rename("contracts/new.contract", "  i^d", "number")
    assert (
        editor.text("contracts/new.contract")
        == 'Contract: New\n  number  int64\n  @key(number)\n  @rule "id": number > 0\n'
    )

    editor.replace(
        STEPS,
        "@module",
        "Step: Shout(column: column<string>)\n  @do $column = upper($column)\n\n@module",
    )
    editor.replace(TOTALS, "select t.", "with other as (select 1 as one) select t.")
    for path, marked, new, reason in [
        (STEPS, "Step: St^rip", "Shout", "another step"),
        (TOTALS, "from stri^pped", "other", "defines its own"),
        (CONTRACTS, "Exp^ort", "Clean", "would cause"),
        (CONTRACTS, "Exp^ort", "two words", "cannot be a name"),
        (CONTRACTS, "amo^unt", "total", "has the name `total` already"),
        (TOTALS, "as to^tal", "all_orders", "cannot be renamed"),
        (TOTALS, "Fea^ture", "x", "put the cursor"),
    ]:
        with pytest.raises(JsonRpcException, match=reason):
            await rename(path, marked, new)
    assert await editor.codes(ORDERS) == await editor.codes(TOTALS) == []
    (editor.root / "out/totals.csv").unlink()
    assert editor.runi("test").returncode == 0 and editor.runi("run").returncode == 0
    assert sorted((editor.root / "out/totals.csv").read_text().splitlines()) == totals


async def test_a_field_is_renamed_with_its_column(editor):
    await editor.start()
    assert editor.runi("fmt").returncode == 0 and editor.runi("run").returncode == 0
    totals = sorted((editor.root / "out/totals.csv").read_text().splitlines())

    async def rename(path, marked, new):
        editor.apply(
            (
                await editor.request(
                    "textDocument/rename", {**editor.at(path, marked), "newName": new}
                )
            )["changes"]
        )

    query = "with x(amount) as (select amount from Trim) select t.ordered_on"
    editor.replace(TOTALS, "select t.ordered_on", query)
    editor.replace(
        TOTALS,
        "from Trim t",
        "from Trim t where t.amount in (select x.amount from x) and 'amount' <> ''",
    )
    await rename(ORDERS, "when amo^unt", "price")
    assert editor.text(CONTRACTS).count("@renamed_from(amount, to=price)") == 2
    assert "`OrderRaw`" in editor.client.messages[-1].message
    assert editor.text(TOTALS).count(
        "amount"
    ) == 1 and "no amount is negative: `price >= 0`" in editor.text(ORDERS)
    assert editor.runi("test").returncode == 0 and editor.runi("run").returncode == 0
    assert sorted((editor.root / "out/totals.csv").read_text().splitlines()) == totals
    await rename(CONTRACTS, "  pri^ce", "amount")
    assert (
        editor.text(CONTRACTS).count("@renamed_from(price, to=amount)")
        == editor.text(CONTRACTS).count("@renamed_from")
        == 2
    )

    # The scenario computes this one, and two sinks write it.
    await rename(CONTRACTS, "  si^ze", "bucket")
    assert (
        "| order_id | bucket" in editor.text(ORDERS)
        and editor.text(CONTRACTS).count("to=bucket") == 2
    )
    release = '  @step(name=Size)\n    @do n = length(email)\n    @release(OrderRaw.email, because="email", by="@shop")\n'
    editor.replace(TOTALS, "  @step(name=Daily)", release + "  @step(name=Daily)")
    await rename(CONTRACTS, "  em^ail", "mail")
    assert '@release(OrderRaw.mail, because="email"' in editor.text(
        TOTALS
    ) and "@pii(email)" in editor.text(CONTRACTS)
    assert await editor.codes(ORDERS) == []

    editor.replace(
        TOTALS,
        "  @step(name=Trim",
        '  @source(type=csv, path="data/orders.csv", contract=Other) as other\n  @step(from=order_raw, name=Trim',
    )
    editor.replace(
        CONTRACTS,
        "Contract: OrderSize",
        "Contract: Other\n  amount  string\n\nContract: OrderSize",
    )
    with pytest.raises(
        JsonRpcException, match="`Other.amount`, which is a different field"
    ):
        await rename(CONTRACTS, "  amo^unt", "cost")
    editor.replace(TOTALS, "contract=OrderRaw)", 'path="x, contract=OrderRaw)')
    for marked in ["Order^Raw", "  order^_id"]:
        with pytest.raises(JsonRpcException, match="may hide a use"):
            await rename(CONTRACTS, marked, "Hidden")


async def test_fixes_and_formatting_give_the_text_of_the_commands(editor):
    await editor.start()
    assert editor.runi("fmt").returncode == 0
    good = editor.text(ORDERS).replace("\n", "\r\n")
    editor.open(
        ORDERS,
        good.replace("Feature:", "feature:")
        .replace("  @quality", "@qualty")
        .replace("@do   size", "@do size"),
    )
    top = {"line": 0, "character": 0}
    params = {
        **editor.document(ORDERS),
        "range": {"start": top, "end": top},
        "context": {"diagnostics": [], "only": ["source.fixAll"]},
    }
    [action] = await editor.request("textDocument/codeAction", params)
    editor.apply(action["edit"]["changes"])
    edits = await editor.request(
        "textDocument/formatting",
        {**editor.document(ORDERS), "options": {"tabSize": 2, "insertSpaces": True}},
    )
    editor.apply({editor.uri(ORDERS): edits})
    assert editor.text(ORDERS) == good


async def test_lenses_run_unsaved_text_and_hide_sensitive_values(editor):
    await editor.start("neovim")
    editor.replace(ORDERS, "'large' else", "'huge' else")

    async def run(path, line):
        lenses = await editor.request("textDocument/codeLens", editor.document(path))
        [command] = [
            lens["command"]
            for lens in lenses
            if line in editor.text(path).split("\n")[lens["range"]["start"]["line"]]
        ]
        return await editor.request(
            "workspace/executeCommand",
            {"command": command["command"], "arguments": command["arguments"]},
        )

    rows = await run(ORDERS, "name=AddSize")
    assert (
        rows["ok"]
        and "huge" in rows["text"]
        and "***" in rows["text"]
        and "@" not in rows["text"]
    )
    assert (
        rows["text"]
        in Path(
            unquote(urlparse(editor.client.shown_documents[-1].uri).path)
        ).read_text()
    )
    example = await run(ORDERS, "Examples: sizes")
    assert (
        not example["ok"]
        and "huge" in example["text"]
        and "golden" not in example["text"]
    )
    assert (await run(STEPS, "Examples: blanks"))["ok"]
    assert "blanks" in editor.client.messages[-1].message
    editor.replace(ORDERS, "amount >= 100", "amout >= 100")
    for line in ["name=AddSize", "@golden"]:
        broken = await run(ORDERS, line)
        assert (
            not broken["ok"]
            and "E0102" in broken["text"]
            and "\x1b" not in broken["text"]
        )
    assert not (editor.root / "out").exists()
