"""A load to MinIO is overtaken by another node, or killed, before each of its writes in turn."""

import itertools
import urllib.parse

import pytest

from support.loads import LOADS, Loader
from support.proxies import Cut, Proxy, Request

CONFLICT = 5

pytestmark = pytest.mark.parametrize("kind", LOADS)


@pytest.fixture
def interruptions(runi, s3, tmp_path, kind):
    """Loads day 2 into a table with day 1, and calls `action` before one write.

    Repeats this for each write, and yields the interrupted node, its output and another node.
    """
    endpoint = urllib.parse.urlparse(s3.endpoint)
    proxy = Proxy(Request, (endpoint.hostname, endpoint.port))

    def interrupt(action):
        first = Loader(runi, s3, tmp_path / "first", kind)
        first.load(1)
        table = first.snapshot()

        for position in itertools.count():
            node = Loader(runi, s3, tmp_path / f"node-{position}", kind)
            node.env["AWS_ENDPOINT_URL"] = f"http://127.0.0.1:{proxy.port}"
            other = Loader(runi, s3, tmp_path / f"other-{position}", kind)
            node.restore(table)
            for key in s3.keys("in/")[1:]:
                s3.delete(key)
            node.deliver(2)

            writes = itertools.count()

            def rule(request):
                is_write = request.command not in ("GET", "HEAD")
                if is_write and next(writes) == position:
                    action(node, other)

            with proxy.following(rule):
                output = node.run(*node.command(2), exit=None)
            if next(writes) <= position:
                assert position > 1, output
                return
            print(f"interrupted before write {position}\n{output}")
            yield node, output, other

    return interrupt


def assert_complete(node, last_day, ids):
    """The table has these rows, and its state knows that."""
    assert node.ids() == ids

    before = node.snapshot()
    node.run(*node.command(1, last_day))
    assert node.snapshot() == before


@pytest.mark.parametrize("other_day", [2, 3], ids=["same_day", "next_day"])
def test_an_overtaken_load_loses_and_duplicates_nothing(interruptions, other_day):
    outputs = {}

    def overtake(_, other):
        if other_day != 2:
            other.deliver(other_day)
        outputs[other] = other.run(*other.command(other_day), exit=None)

    for node, output, other in interruptions(overtake):
        outputs[node] = output
        for loader, day in [(node, 2), (other, other_day)]:
            if loader.process.returncode != 0:
                assert loader.process.returncode == CONFLICT, outputs[loader]
                loader.run(*loader.command(day))

        assert_complete(node, other_day, list(range(1, other_day + 1)))


@pytest.mark.parametrize("resumed_by", ["same_node", "other_node"])
def test_a_killed_load_loses_and_duplicates_nothing(interruptions, resumed_by):
    def kill(node, _):
        node.process.kill()
        raise Cut

    for node, _, other in interruptions(kill):
        node.deliver(3)
        successor = node if resumed_by == "same_node" else other
        successor.run(*successor.command(2, 3))
        assert successor.ids() == [1, 2, 3]

        # The killed node may still have a commit to finish.
        node.run(*node.command(2, 3), exit=None)
        assert node.process.returncode in (0, CONFLICT)
        assert_complete(node, 3, [1, 2, 3])
