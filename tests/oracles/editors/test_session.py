"""Replays a recorded session. Each line of `session.jsonl` has a message of the editor, and the answer or the diagnostics after it."""

import json
from pathlib import Path

import pytest

SESSION = Path(__file__).with_name("session.jsonl")
ROOT = "file:///workspace"


@pytest.mark.asyncio
async def test_the_recorded_session_gets_the_same_answers(editor, request):
    await editor.start(showsResults=True)
    root, lines = editor.root.as_uri(), []
    for line in SESSION.read_text().splitlines():
        step = json.loads(line.replace(ROOT, root))
        if "result" in step:
            found = {"result": await editor.request(step["method"], step["params"])}
        else:
            editor.notify(step["method"], step["params"])
            await editor.settle()
            found = {
                "diagnostics": {
                    uri: editor.diagnostics(uri)
                    for uri in sorted(editor.client.diagnostics)
                    if editor.diagnostics(uri)
                }
            }
        replayed = json.loads(json.dumps({**step, **found}))
        assert request.config.option.update or replayed == step
        lines.append(
            json.dumps(replayed, ensure_ascii=False).replace(root, ROOT) + "\n"
        )
    if request.config.option.update:
        SESSION.write_text("".join(lines))
