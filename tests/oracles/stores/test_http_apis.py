"""Sources that read paginated HTTP APIs."""

import json
import signal
import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, urlsplit

import pytest

from support.workspace import Workspace, delta

pytestmark = pytest.mark.fast

RECORDS = [{"id": id} for id in range(1, 8)]
PAGE_SIZE = 3
TOKEN = "hunter2"


class Api(ThreadingHTTPServer):
    """`respond(query)` returns a body, or a status, headers and a body."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/items"
        self.requests = []
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def do_GET(self):
        query = dict(parse_qsl(urlsplit(self.path).query))
        self.server.requests.append((query, self.headers))
        response = self.server.respond(query)
        status, headers, body = (
            response if isinstance(response, tuple) else (200, {}, response)
        )
        body = body.encode() if isinstance(body, str) else json.dumps(body).encode()

        self.send_response(status)
        for name, value in ({"Content-Length": len(body)} | headers).items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(body)

    do_HEAD = do_GET


class Client(Workspace):
    def define(self, url, arguments, type="json"):
        source = (
            f'@source(type={type}, path="{url}", contract=Item{arguments}) as items'
        )
        sink = '@sink(type=json, path="out.jsonl")'
        self.write(
            "features/f.dsl", f"Feature: F\n\nScenario: S\n  {source}\n  {sink}\n"
        )

    def records(self):
        self.run("run")
        return list(map(json.loads, self.read("out.jsonl").splitlines()))

    def fails(self, *parts):
        output = " ".join(self.run("run", exit=None).replace("│", " ").split())
        assert self.process.returncode in (1, 4), output
        assert all(part in output for part in parts) and TOKEN not in output, output
        assert not (self.root / "out.jsonl").exists()


@pytest.fixture
def api():
    with Api() as server:
        yield server
        server.shutdown()


@pytest.fixture
def client(runi, tmp_path):
    files = {
        "Runi.toml": '[workspace]\nname = "api"\n[env.dev.secrets]\n"secret://crm/token" = { env = "TOKEN" }\n',
        "contracts/item.contract": "Contract: Item\n  id  int64  @required\n",
    }
    return Client(runi, tmp_path, files, {"TOKEN": TOKEN})


def page(start):
    """The records from an offset, and the offset of the next page."""
    end = int(start) + PAGE_SIZE
    return RECORDS[int(start) : end], end if end < len(RECORDS) else None


def by_link(query):
    records, next = page(query.get("at", 0))
    links = f'</items?at=0>; rel="first", </items?at={next}>; rel="next"'
    return 200, {"Link": links} if next else {}, records


def by_url(query):
    records, next = page(query.get("at", 0))
    return {"data": records, "paging": {"next": next and f"/items?at={next}"}}


def by_cursor(query):
    records, next = page(query.get("after", "a+/=0")[4:])
    cursor = f"a+/={next or len(RECORDS)}"
    return {"data": records, "next_cursor": cursor, "has_more": bool(next)}


def by_number(query):
    records, _ = page(int(query.get("page", 0)) * PAGE_SIZE)
    return {"data": records, "total_pages": 3}


def by_offset(query):
    return {"data": page(query.get("skip", 0))[0], "total": len(RECORDS)}


def by_last_id(query):
    records, next = page(query.get("after", 0))
    return {"data": records, "has_more": bool(next)}


def by_odata_link(query):
    body = by_url(query)
    return {"data": body["data"], "@odata.nextLink": body["paging"]["next"]}


def by_number_until_404(query):
    body = by_number(query)
    return body if body["data"] else (404, {}, "")


PAGINATIONS = {
    by_last_id: ', root=data, next="data.-1.id", cursor=after',
    by_odata_link: ', root=data, next="@odata.nextLink"',
    by_number_until_404: ", root=data, page=page",
    by_link: "",
    by_url: ', root=data, next="paging.next"',
    by_cursor: ", root=data, next=next_cursor, cursor=after",
    by_number: ", root=data, page=page",
    by_offset: ", root=data, offset=skip",
}


@pytest.mark.parametrize("respond", PAGINATIONS)
def test_all_pages_are_read(api, client, respond):
    api.respond = respond
    client.define(f"{api.url}?page=0&skip=0", PAGINATIONS[respond])

    assert client.records() == RECORDS
    assert api.requests[0][0] == {"page": "0", "skip": "0"}


@pytest.mark.parametrize("respond", [by_url, by_cursor, by_number, by_offset])
def test_an_unread_page_fails_unless_it_is_unwanted(api, client, respond):
    api.respond = respond

    client.define(api.url, ", root=data")
    client.fails("E2106", "has another page")

    client.define(api.url, ", root=data, next=none")
    assert client.records() == RECORDS[:PAGE_SIZE]


def test_a_plain_file_with_a_next_link_fails(api, client):
    api.respond = by_link
    client.define(api.url, "")

    client.fails("next=link")


def test_csv_pages_each_have_a_header(api, client):
    def respond(query):
        status, headers, records = by_link(query)
        return status, headers, "id\n" + "\n".join(str(it["id"]) for it in records)

    api.respond = respond
    client.define(api.url, ", next=link", "csv")

    assert client.records() == RECORDS


@pytest.mark.parametrize("respond", PAGINATIONS)
def test_pages_that_loop_fail(api, client, respond):
    api.respond = lambda query: respond({})
    client.define(f"{api.url}?page=0&skip=0", PAGINATIONS[respond])

    client.fails("E2106", "does not end")


def test_secrets_are_sent_with_each_page_and_stored_nowhere(api, client):
    api.respond = by_link
    headers = ', headers="Accept: text/x | Authorization: Bearer secret://crm/token"'
    client.define(f"{api.url}?api_key=secret://crm/token", headers)

    assert client.records() == RECORDS
    assert [
        (query["api_key"], sent["Authorization"], sent["Accept"])
        for query, sent in api.requests
    ] == [(TOKEN, f"Bearer {TOKEN}", "text/x")] * 3
    files = [it for it in client.root.rglob("*") if it.is_file()]
    assert not [it for it in files if TOKEN.encode() in it.read_bytes()]


def test_another_server_gets_no_secret(api, client):
    client.define(
        f"{api.url}?key=secret://crm/token", ', headers="X-Api-Key: secret://crm/token"'
    )

    with Api() as other:
        other.respond = lambda query: RECORDS
        api.respond = lambda query: (200, {"Link": f'<{other.url}>; rel="next"'}, [])
        client.fails("E2106", "same server")
        assert not other.requests

        api.respond = lambda query: (302, {"Location": other.url}, "")
        assert client.records() == RECORDS
        assert TOKEN not in str([(query, dict(sent)) for query, sent in other.requests])
        other.shutdown()


@pytest.mark.parametrize(
    ("url", "arguments"),
    [
        ("https://example.com/items?api_key=abc", ""),
        ("https://example.com/items?refresh_token=abc", ""),
        ("https://example.com/items", ', headers="Authorization: Bearer abc"'),
        ("http://example.com/items", ', headers="Authorization: secret://crm/token"'),
    ],
)
def test_exposed_credentials_are_rejected(client, url, arguments):
    client.define(url, arguments)

    assert "secret" in client.run("check", exit=1)


@pytest.mark.parametrize(
    "failure",
    [
        (429, {"Retry-After": 1}, ""),
        (503, {}, ""),
        (200, {"Content-Length": 99}, '[{"id":4}'),
    ],
    ids=["throttled", "unavailable", "truncated"],
)
def test_a_page_is_retried(api, client, failure):
    times = []

    def respond(query):
        times.append(time.monotonic())
        return failure if len(times) == 2 else by_link(query)

    api.respond = respond
    client.define(api.url, ", next=link")

    assert client.records() == RECORDS
    assert times[2] - times[1] >= failure[1].get("Retry-After", 0)


@pytest.mark.parametrize(
    ("failure", "message"),
    [
        ((401, {}, f"{TOKEN} has expired"), "401"),
        ((429, {"Retry-After": 86400}, ""), "wait 86400 s"),
        ({"error": "quota"}, "reports an error"),
        ({"message": "slow down"}, "reports an error"),
        ("<html>", "no JSON document"),
    ],
)
def test_a_failure_of_a_later_page_writes_nothing(api, client, failure, message):
    api.respond = lambda query: failure if "at" in query else by_url(query)
    client.define(f"{api.url}?key=secret://crm/token", PAGINATIONS[by_url])

    client.fails(message)


def test_the_first_page_number_must_be_stated(client):
    client.define("https://example.com/items", ", page=page")

    assert "`page=0` or `page=1`" in client.run("check", exit=1)


def test_an_unrelated_flag_does_not_end_the_pages(api, client):
    api.respond = lambda query: by_url(query) | {"facets": {"more": False}}

    client.define(api.url, ", root=data")
    client.fails("paging.next")

    client.define(api.url, ", root=data, next=paging")
    client.fails("no string or 64-bit integer at `paging`")

    client.define(api.url, PAGINATIONS[by_url])
    assert client.records() == RECORDS


def test_an_envelope_that_is_read_as_one_record_is_checked(api, client):
    api.respond = lambda query: by_url(query) | {"id": 1}
    client.define(f"{api.url}?state=open", "")

    client.fails("has another page")


def test_each_interval_requests_its_own_records(api, client):
    api.respond = lambda query: [{"id": int(query["from"][-2:])}]
    source = f'@source(type=json, path="{api.url}?from=${{start}}&to=${{end}}", contract=Item)'
    sink = '@sink(type=delta, path="out", mode=append)'
    client.write(
        "features/f.dsl",
        f"Feature: F\n\nScenario: S\n  @interval(day)\n  {source}\n  {sink}\n",
    )

    for force in ([], ["--force"]):
        client.run("run", "s", "--start", "2026-01-05", "--end", "2026-01-06", *force)

    assert sorted(delta(client.root / "out")["id"].to_pylist()) == [5, 6]
    assert {"from": "2026-01-05", "to": "2026-01-06"} in [
        query for query, _ in api.requests
    ]


@pytest.mark.parametrize(
    ("headers", "body"),
    [
        ({}, {"offset": "itr1/rec2"}),
        ({}, {"link": [{"relation": "next", "url": "/items?at=3"}]}),
        ({}, {"truncated": True}),
        ({"Content-Range": "0-6/9"}, {}),
    ],
)
def test_other_signs_of_an_unread_page(api, client, headers, body):
    api.respond = lambda query: (200, headers, body | {"data": RECORDS})
    client.define(api.url, ", root=data")

    client.fails("has another page")


@pytest.mark.parametrize(
    ("headers", "sign"),
    [
        ({}, {"has_more": True}),
        ({}, {"total_pages": 3}),
        ({"Link": '</items?page=3>; rel="next"'}, {}),
    ],
)
def test_numbered_pages_continue_after_an_empty_page(api, client, headers, sign):
    pages = {
        "1": {"data": RECORDS[:1]},
        "2": (200, headers, sign | {"data": []}),
        "3": {"data": RECORDS[1:]},
    }
    api.respond = lambda query: pages.get(query["page"], {"data": []})
    client.define(f"{api.url}?page=1", ", root=data, page=page")

    assert client.records() == RECORDS


@pytest.mark.parametrize("arguments", ["offset=at", "next=next"])
def test_an_empty_page_that_announces_more_and_leads_nowhere_fails(
    api, client, arguments
):
    api.respond = lambda query: {
        "data": [] if query["at"] == "1" else RECORDS[:1],
        "next": "/items?at=1",
        "has_more": True,
    }
    client.define(f"{api.url}?at=0", f", root=data, {arguments}")

    client.fails("E2106")


def test_a_page_that_is_not_truncated_can_have_a_next_page(api, client):
    api.respond = lambda query: by_url(query) | {"truncated": False}

    client.define(api.url, ", root=data")
    client.fails("E2106", "has another page")

    client.define(api.url, PAGINATIONS[by_url])
    assert client.records() == RECORDS


@pytest.mark.parametrize(
    ("first", "second"),
    [(RECORDS, {"message": "busy"}), (RECORDS[0], {"error": "busy"})],
)
def test_an_error_message_is_not_a_record(api, client, first, second):
    link = {"Link": '</items?at=1>; rel="next"'}
    api.respond = lambda query: second if query else (200, link, first)
    client.define(api.url, ", next=link")

    client.fails("E2106", "reports an error")


NOT_FOUND = (404, {}, "")
NEXT_LINK = {"Link": '</items?page=2>; rel="next"'}


def serve(api, client, arguments, pages):
    """Serves `pages` as `?page=1` and so on, and 404 after them."""
    numbered = {str(number): it for number, it in enumerate(pages, 1)}
    api.respond = lambda query: numbered.get(query["page"], NOT_FOUND)
    client.define(f"{api.url}?page=1", f", root=data{arguments}")


@pytest.mark.parametrize("end", [NOT_FOUND, ""], ids=["404", "empty body"])
@pytest.mark.parametrize(
    ("arguments", "headers", "fields"),
    [
        ("", NEXT_LINK, {}),
        (", next=onward", {}, {"onward": "/items?page=2"}),
        (", next=onward, cursor=page", {}, {"onward": 2}),
        (", page=page", NEXT_LINK, {}),
        (", page=page", {}, {"has_more": True}),
    ],
)
def test_an_announced_page_must_arrive(api, client, arguments, headers, fields, end):
    serve(api, client, arguments, [(200, headers, fields | {"data": RECORDS}), end])

    client.fails("E2106", "announced")


@pytest.mark.parametrize("end", [NOT_FOUND, "", {"data": []}])
@pytest.mark.parametrize(
    ("headers", "fields"),
    [
        ({"X-Total-Count": 6}, {}),
        ({"X-Total-Pages": 3}, {}),
        ({}, {"total": 6, "count": 2}),
        ({}, {"meta": {"total_pages": 3}}),
    ],
)
def test_an_announced_total_must_be_reached(api, client, headers, fields, end):
    pages = [(200, headers, fields | {"data": RECORDS[at : at + 2]}) for at in (0, 2)]
    serve(api, client, ", page=page", [*pages, end])

    client.fails("E2106", "announced")


@pytest.mark.parametrize(
    ("first", "last"),
    [
        ({"total": 9}, {"total": 7}),
        ({"count": 3}, {"count": 4}),
        ({"total": 900, "total_count": 7}, {"total": 900, "total_count": 7}),
        ({"total": 7, "count": 100}, {"total": 7, "count": 100}),
        ({"summary": {"total": 900}}, {"summary": {"total": 900}}),
        ({"errors": []}, {"errors": None}),
    ],
    ids=["shrunk", "page count", "sum", "page size", "unrelated", "no errors"],
)
def test_a_complete_download_is_accepted(api, client, first, last):
    pages = [first | {"data": RECORDS[:3]}, last | {"data": RECORDS[3:]}]
    serve(api, client, ", page=page", pages)

    assert client.records() == RECORDS


@pytest.mark.parametrize(
    ("first", "last"),
    [
        ({"total": 900}, {"total": 900}),
        ({"total": 250}, {"total": 900}),
        ({"total": 900}, {"total": 900, "has_more": False}),
    ],
    ids=["sum", "page sum", "flag"],
)
@pytest.mark.parametrize("total", ["none", "hits"])
def test_a_doubtful_total_fails_until_it_is_corrected(api, client, first, last, total):
    pages = [first | {"data": RECORDS[:3], "hits": 7}, last | {"data": RECORDS[3:]}]

    serve(api, client, ", page=page", pages)
    client.fails("E2106", "`total=none`")

    serve(api, client, f", page=page, total={total}", pages)
    assert client.records() == RECORDS


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("total=hits", "`hits` announced"),
        ('total="X-Hits"', "`X-Hits` announced"),
        ("more=goes_on", "`goes_on` announced"),
        ("total=hist", "no integer at `hist`"),
        ("more=goes", "no boolean at `goes`"),
    ],
)
def test_a_named_field_is_checked(api, client, arguments, message):
    body = {"data": RECORDS, "hits": "8", "goes_on": True}
    serve(api, client, f", page=page, {arguments}", [(200, {"X-Hits": 8}, body)])

    client.fails("E2106", message)


@pytest.mark.parametrize(
    ("type", "body"),
    [
        ("csv", "id\n" + "".join(f"{it['id']}\n" for it in RECORDS)),
        ("json", "\n".join(map(json.dumps, RECORDS))),
    ],
    ids=["csv", "json lines"],
)
def test_a_total_in_a_header_is_checked_in_any_format(api, client, type, body):
    client.define(api.url, ", next=link", type)

    api.respond = lambda query: (200, {"X-Total-Count": 8}, body)
    client.fails("E2106", "X-Total-Count")

    api.respond = lambda query: (200, {"X-Total-Count": 7}, body)
    assert client.records() == RECORDS


def marked_last(records, next):
    return {"data": records, "next": next, "has_more": False}


CURSOR = ", next=next, cursor=page"


def test_a_detected_flag_skips_no_page(api, client):
    pages = [marked_last(RECORDS[:3], 2), marked_last([], 3)]

    serve(api, client, "", pages)
    client.fails("E2106", "has another page")

    serve(api, client, CURSOR, [*pages, marked_last(RECORDS[3:], 4)])
    client.fails("E2106", "announced")

    serve(api, client, CURSOR, [*pages, marked_last(RECORDS[3:], None)])
    assert client.records() == RECORDS


@pytest.mark.parametrize(
    "rest",
    [
        [NOT_FOUND],
        [(400, {}, "")],
        [""],
        [marked_last(RECORDS, 2)],
        [marked_last([], 2)],
        [marked_last([], next) for next in range(3, 13)] + [(401, {}, "")],
    ],
    ids=["404", "400", "empty body", "repeated", "same cursor", "new cursors"],
)
def test_a_cursor_on_the_last_page_may_lead_nowhere(api, client, rest):
    serve(api, client, CURSOR, [marked_last(RECORDS, 2), *rest])

    assert client.records() == RECORDS


@pytest.mark.parametrize("flag", ["has_more", '"not end_of_stream"'])
def test_only_a_named_flag_saves_the_next_request(api, client, flag):
    pages = [marked_last(RECORDS, 2) | {"end_of_stream": True}, (401, {}, "")]

    serve(api, client, CURSOR, pages)
    client.fails("401")

    serve(api, client, f"{CURSOR}, more={flag}", pages)
    assert client.records() == RECORDS


def test_a_link_that_never_ends_can_be_ignored(api, client):
    api.respond = lambda query: by_offset(query) | {"_links": {"next": "/items?skip=9"}}

    client.define(f"{api.url}?skip=0", PAGINATIONS[by_offset])
    client.fails("E2106", "`more=none`")

    client.define(f"{api.url}?skip=0", f"{PAGINATIONS[by_offset]}, more=none")
    assert client.records() == RECORDS


@pytest.mark.parametrize(
    ("respond", "query"), [(by_offset, "skip=6"), (by_number, "page=2")]
)
def test_a_download_can_start_at_a_later_page(api, client, respond, query):
    api.respond = respond
    client.define(f"{api.url}?{query}", PAGINATIONS[respond])

    assert client.records() == RECORDS[6:]


def test_errors_beside_the_records_fail(api, client):
    first = {"data": RECORDS[:3], "next": "/items?page=2"}
    partial = {"data": RECORDS[3:4], "errors": [{"message": "timeout"}]}
    serve(api, client, ", next=next", [first, partial])

    client.fails("E2106", "reports an error")


@pytest.mark.parametrize(
    "sent",
    [b"", b"HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n["],
    ids=["head", "body"],
)
def test_a_signal_stops_a_stalled_download(client, sent):
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(60)
        client.define(f"http://127.0.0.1:{server.getsockname()[1]}/items?all=1", "")
        process = client.start("run")

        with server.accept()[0] as connection:
            connection.recv(4096)
            connection.sendall(sent)
            time.sleep(0.5)
            process.send_signal(signal.SIGTERM)
            output = client.finish(process, exit=None)

    assert process.returncode != 0 and "did not stop in time" not in output, output
