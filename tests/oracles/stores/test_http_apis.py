"""Sources that read paginated HTTP APIs."""

import gzip
import json
import signal
import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlencode, urlsplit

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
        if not isinstance(body, bytes):
            body = (body if isinstance(body, str) else json.dumps(body)).encode()

        self.send_response(status)
        for name, value in ({"Content-Length": len(body)} | headers).items():
            if value is not None:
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


def by_header_cursor(query):
    records, next = page(query.get("at", 0))
    return 200, {"Resume": next or "null"}, records


def by_header_url(query):
    records, next = page(query.get("at", 0))
    return 200, {"X-Onward": f"/items?at={next}"} if next else {}, records


PAGINATIONS = {
    by_last_id: ', root=data, next="data.-1.id", cursor=after',
    by_odata_link: ', root=data, next="@odata.nextLink"',
    by_number_until_404: ", root=data, page=page",
    by_link: "",
    by_header_cursor: ", next=Resume, cursor=at",
    by_header_url: ', next="X-Onward"',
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


@pytest.mark.parametrize("type", ["json", "csv"])
@pytest.mark.parametrize("start", ["<html>", "\n<!DOCTYPE html>\n<html>"])
def test_an_html_page_is_not_read_as_records(api, client, type, start):
    body = f"{start}Cannot GET /items?api_key={TOKEN}</html>"
    api.respond = lambda query: (200, {"Content-Type": "text/html"}, body)
    client.define(f"{api.url}?api_key=secret://crm/token", "", type)

    client.fails("E2106", "HTML document")


def test_data_with_the_content_type_of_html_is_read(api, client):
    api.respond = lambda query: (200, {"Content-Type": "text/html"}, RECORDS)
    client.define(f"{api.url}?api_key=secret://crm/token", "")

    assert client.records() == RECORDS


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


SECRET_HEADER = ', headers="X-Api-Key: secret://crm/token"'


@pytest.mark.parametrize("is_link", [False, True], ids=["redirect", "link"])
def test_another_server_cannot_direct_the_secrets(api, client, is_link):
    client.define(f"{api.url}?key=secret://crm/token", SECRET_HEADER)
    admin = f"{api.url}?admin=1"
    link = (200, {"Link": f'<{admin}>; rel="next"'}, RECORDS)

    with Api() as other:
        other.respond = lambda query: (
            link if is_link else (302, {"Location": admin}, "")
        )
        away = (302, {"Location": other.url}, "")
        api.respond = lambda query: (401, {}, "") if "admin" in query else away
        client.fails("redirects to another server" if is_link else "401")
        other.shutdown()

    assert TOKEN not in str([(query, dict(sent)) for query, sent in api.requests[1:]])


@pytest.mark.parametrize("respond", [by_link, by_cursor, by_number, by_offset])
def test_pages_can_be_redirected_to_another_server(api, client, respond):
    client.define(f"{api.url}?page=0&skip=0", PAGINATIONS[respond] + SECRET_HEADER)

    with Api() as other:
        other.respond = respond
        api.respond = lambda it: (302, {"Location": f"{other.url}?{urlencode(it)}"}, "")
        assert client.records() == RECORDS
        other.shutdown()

    assert all(sent["X-Api-Key"] == TOKEN for _, sent in api.requests)
    assert not any(sent["X-Api-Key"] for _, sent in other.requests)


@pytest.mark.skipif(not Path("/proc/self/fd").exists(), reason="needs /proc")
def test_downloaded_pages_are_encrypted(api, client):
    records = [{"id": 123456789000 + it} for it in range(60_000)]
    is_stored, is_inspected = threading.Event(), threading.Event()

    def respond(query):
        if "page" not in query:
            return 200, NEXT_LINK, records
        is_stored.set()
        is_inspected.wait(60)
        return RECORDS

    api.respond = respond
    client.define(api.url, ", next=link")
    process = client.start("run")

    assert is_stored.wait(60)
    try:
        files = Path(f"/proc/{process.pid}/fd").iterdir()
        contents = [it.read_bytes() for it in files if it.is_file()]
    finally:
        is_inspected.set()
    client.finish(process)

    assert any(len(it) >= len(json.dumps(records)) for it in contents)
    assert not any(b"123456789000" in it for it in contents)
    lines = client.read("out.jsonl").splitlines()
    assert list(map(json.loads, lines)) == records + RECORDS


@pytest.mark.parametrize(
    ("url", "arguments"),
    [
        ("https://example.com/items?api_key=abc", ""),
        ("https://example.com/items?refresh_token=abc", ""),
        ("https://example.com/items", ', headers="Authorization: Bearer abc"'),
        ("https://example.com/items", ', headers="X-Auth: abc"'),
        ("https://example.com/items", ', headers="X-Auth-Key: abc"'),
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
        (403, {"X-RateLimit-Remaining": 0, "X-RateLimit-Reset": 1_700_000_000}, ""),
        (429, {"X-RateLimit-Remaining": 0, "X-RateLimit-Reset": 9 * 10**12}, ""),
        (503, {}, ""),
        (200, {"Content-Length": 99}, '[{"id":4}'),
    ],
    ids=["throttled", "quota", "reset in milliseconds", "unavailable", "truncated"],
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
        (
            (403, {"X-RateLimit-Remaining": 0, "X-RateLimit-Reset": 9 * 10**9}, ""),
            "asks to wait",
        ),
        (
            (403, {"X-RateLimit-Remaining": 1, "X-RateLimit-Reset": 9 * 10**9}, ""),
            "check the secret",
        ),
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
        ({"X-Next-Page": 2}, {}),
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


@pytest.mark.parametrize("arguments", [", next=link", ", next=none"])
@pytest.mark.parametrize("error", [{"error": TOKEN}, {"errors": [{"code": 1}]}])
def test_a_first_response_can_be_an_error_message(api, client, arguments, error):
    client.write("contracts/item.contract", "Contract: Item\n  id  int64\n")
    client.define(api.url, arguments)

    for body in (error, error | {"id": None}):
        api.respond = lambda query, body=body: body
        client.fails("E2106", "reports an error")

    api.respond = lambda query: error | {"id": 1}
    assert client.records() == [{"id": 1}]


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
        (", next=onward, cursor=page", {"Onward": 2}, {}),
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
        ({"total": 5}, {"total": 7}),
        ({"count": 3}, {"count": 4}),
        ({"total": 900, "total_count": 7}, {"total": 900, "total_count": 7}),
        ({"total": 7, "count": 100}, {"total": 7, "count": 100}),
        ({"summary": {"total": 900}}, {"summary": {"total": 900}}),
        ({"errors": []}, {"errors": None}),
    ],
    ids=["grown", "page count", "sum", "page size", "unrelated", "no errors"],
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


@pytest.mark.parametrize("pagination", ["", ", page=page", ", next=none"])
@pytest.mark.parametrize(
    ("outcome", "name"),
    [
        ({"status": TOKEN, "message": TOKEN}, "`status`"),
        ({"status": "ok", "errorCode": -200}, "`errorCode`"),
        ({"meta": {"code": 429}}, "`meta.code`"),
    ],
)
def test_an_unknown_outcome_is_no_empty_result(api, client, pagination, outcome, name):
    serve(api, client, pagination, [outcome | {"data": []}])

    client.fails("E2106", "may report an error", name, "`success=")


@pytest.mark.parametrize("data", [{"list": []}, {}, [], None])
def test_the_last_page_needs_the_outcome_of_the_others(api, client, data):
    first = {"code": 1000, "data": {"list": RECORDS}}
    last = {"code": 40100, "data": data}
    api.respond = lambda query: first if query["page"] == "1" else last
    client.define(f"{api.url}?page=1", ', root="data.list", page=page')
    client.fails("E2106", "may report an error in page 2")

    last = {"code": 1000, "data": {"list": []}}
    assert client.records() == RECORDS


@pytest.mark.parametrize("status", ["OK", "Success", "ZERO_RESULTS", 0, 200, None])
def test_an_empty_result_can_have_a_conventional_outcome(api, client, status):
    serve(api, client, "", [{"status": status, "query": {"code": "EUR"}, "data": []}])

    assert client.records() == []


def test_the_status_of_a_record_is_no_outcome(api, client):
    client.write("contracts/item.contract", "Contract: Item\n  id  int64\n")
    client.define(api.url, ", next=none")

    api.respond = lambda query: {"status": "failed"}
    client.fails("E2106", "may report an error")

    api.respond = lambda query: {"id": 1, "status": "failed"}
    assert client.records() == [{"id": 1}]


def test_declared_success_is_checked_on_every_page(api, client):
    arguments = ', page=page, success="head.state=1|EMPTY"'
    first = {"head": {"state": 1}, "code": "a", "data": RECORDS}
    last = {"head": {"state": "EMPTY"}, "code": "b", "data": []}

    for head in ({"state": 0}, {"state": TOKEN}, {}):
        for pages in ([first | {"head": head}, last], [first, last | {"head": head}]):
            serve(api, client, arguments, pages)
            client.fails("E2106", "does not report success", "`head.state`")

    for end in (last, (204, {}, "")):
        serve(api, client, arguments, [first, end])
        assert client.records() == RECORDS


def test_success_none_turns_the_detection_off(api, client):
    serve(api, client, ", success=none", [{"code": "EUR", "data": []}])

    assert client.records() == []


@pytest.mark.parametrize("value", ["status", "status=", "=OK", "status=OK|"])
def test_success_needs_a_field_and_its_values(api, client, value):
    client.define(api.url, f', success="{value}"')

    assert "not a valid value of `success=`" in client.run("check", exit=None)


def test_a_total_of_pages_can_be_singular(api, client):
    serve(api, client, ", page=page", [{"data": RECORDS, "total_page": 2}])

    client.fails("E2106", "`total_page` announced")


def test_a_misspelled_next_fails_or_warns(api, client):
    warning = "no field or header `onwrd`"
    arguments = ", next=onwrd, cursor=page"

    serve(api, client, arguments, [(200, {"NextPageToken": 2}, {"data": RECORDS})])
    client.fails("E2106", "has another page")

    serve(api, client, arguments, [{"data": RECORDS, "onward": 2}])
    assert warning in client.run("run")

    for end in ({"onwrd": None}, {"has_more": False}, {"total_count": 7}):
        serve(api, client, arguments, [end | {"data": RECORDS}])
        assert warning not in client.run("run")


@pytest.mark.parametrize("is_complete", [False, True])
def test_offsets_can_count_from_one(api, client, is_complete):
    def respond(query):
        start = int(query["start"]) - 1
        records = RECORDS[: 7 if is_complete else 6][start : start + PAGE_SIZE]
        is_rejected = is_complete and not records
        return (400, {}, "") if is_rejected else {"data": records, "hits": 7}

    api.respond = respond
    client.define(f"{api.url}?start=1", ", root=data, offset=start, total=hits")

    if is_complete:
        assert client.records() == RECORDS
    else:
        client.fails("`hits` announced")


@pytest.mark.parametrize("pagination", [CURSOR, ", page=page", ", next=none"])
@pytest.mark.parametrize(
    ("arguments", "response"),
    [(", total=hits", {"hits": 0}), ("", (204, {}, ""))],
    ids=["named total", "204"],
)
def test_an_empty_result_may_omit_its_records(
    api, client, pagination, arguments, response
):
    serve(api, client, pagination + arguments, [response])

    assert client.records() == []


@pytest.mark.parametrize("pagination", [CURSOR, ", page=page"])
@pytest.mark.parametrize(
    ("response", "message"),
    [
        ({"hits": 0}, "`total=`"),
        ({"total": 0, "message": "invalid token"}, "`total=`"),
        ({"total": 0, "status": "error", "message": "invalid token"}, "`status`"),
        ({"message": "busy"}, "`root=`"),
        ({"totalItems": 0, "error": "quota"}, "reports an error"),
        ({"totalItems": 0, "items": RECORDS}, "`root=`"),
    ],
)
def test_missing_records_are_no_empty_result(
    api, client, pagination, response, message
):
    serve(api, client, pagination, [response])

    client.fails(message)


@pytest.mark.parametrize("argument", ["total=hits", "more=goes_on"])
def test_a_named_field_tells_a_last_page_from_an_error(api, client, argument):
    first = {"data": RECORDS, "next": 2, "hits": 7, "goes_on": True}
    last = {"kind": "list", "goes_on": False}

    serve(api, client, f"{CURSOR}, more=none, total=none", [first, last])
    client.fails("probably reports an error", "`total=`", "`more=`")

    pages = [first | {"hits": 8}, {"message": "busy"}]
    serve(api, client, f"{CURSOR}, {argument}", pages)
    client.fails("probably reports an error")

    serve(api, client, f"{CURSOR}, {argument}", [first, last])
    assert client.records() == RECORDS


@pytest.mark.parametrize(
    "sign",
    [{"nextSyncToken": "a"}, {"next_page_url": "/items?page=3"}, {"has_more": True}],
)
def test_only_more_none_overrules_an_announcement(api, client, sign):
    first = {"data": RECORDS[:3], "next": 2}
    last = {"data": RECORDS[3:]} | sign

    serve(api, client, CURSOR, [last | {"next": None}])
    client.fails("E2106", "`more=none`")

    serve(api, client, CURSOR, [first, last])
    client.fails("announced", "`more=none`")

    serve(api, client, f"{CURSOR}, more=none", [first, last])
    assert client.records() == RECORDS


def test_a_named_flag_can_be_a_number(api, client):
    pages = [{"data": RECORDS[:3], "on": 1}, {"data": RECORDS[3:], "on": 0}]
    serve(api, client, ", page=page, more=on", [*pages, (401, {}, "")])

    assert client.records() == RECORDS


GZIP = {"Content-Encoding": "gzip"}


@pytest.mark.parametrize(
    ("headers", "encode"),
    [({}, lambda body: b"\xef\xbb\xbf" + body), (GZIP, gzip.compress)],
    ids=["byte order mark", "gzip"],
)
def test_each_page_is_decoded(api, client, headers, encode):
    bodies = [json.dumps({"data": it}).encode() for it in (RECORDS[:3], RECORDS[3:])]
    pages = [(200, headers, encode(it)) for it in bodies]
    serve(api, client, ", page=page", [*pages, (200, headers, "")])

    assert client.records() == RECORDS


def test_a_gzip_file_is_decompressed_once(api, client):
    api.respond = lambda query: (200, GZIP, gzip.compress(CSV.encode()))
    client.define(f"{api.url}.csv.gz", ", next=none", "csv")

    assert client.records() == RECORDS


SCROLL = ", root=data, next=scroll, cursor=scroll"
GATEWAY_TIMEOUT = (504, {}, "")
PROXY_TIMEOUT = (503, {"Retry-After": 0}, "")
THROTTLED = (429, {}, "")

# The cursor in a response, from the number of its page and whether that is the last one.
SCROLL_CURSORS = {
    "same": lambda number, is_last: "same",
    "ends": lambda number, is_last: None if is_last else "same",
    "rotates": lambda number, is_last: None if is_last else f"c{number}",
    "changes once": lambda number, is_last: "old" if number == 1 else "new",
}


def count_downloads(api):
    return [query for query, _ in api.requests].count({})


def scroll(api, failure, fails, size=PAGE_SIZE, cursor="same", past_end=None):
    """Each request advances the scroll, whatever its cursor is, unless it is refused.
    `fails` takes the number of a request and that of its page."""
    number = 1

    def respond(query):
        nonlocal number
        own = number + 1 if "scroll" in query else 1
        is_failure = fails(len(api.requests), own)
        if not (is_failure and failure == THROTTLED):
            number = own
        if is_failure:
            return failure

        records = RECORDS[(own - 1) * size : own * size]
        next = SCROLL_CURSORS[cursor](own, own * size >= len(RECORDS))
        body = {"data": records, "scroll": next}
        return body if records else past_end or body

    api.respond = respond


@pytest.mark.parametrize(
    "failure",
    [GATEWAY_TIMEOUT, (200, {"Content-Length": 99}, "{"), THROTTLED, PROXY_TIMEOUT],
    ids=["timeout", "truncated", "throttled", "unavailable"],
)
@pytest.mark.parametrize(("failing", "size"), [(2, 3), (3, 3), (2, 4)])
def test_a_retry_skips_no_page_of_a_scroll(api, client, failure, failing, size):
    scroll(api, failure, lambda request, _: request == failing, size)
    client.define(api.url, SCROLL)

    assert client.records() == RECORDS
    assert count_downloads(api) == (1 if failure == THROTTLED else 2)


@pytest.mark.parametrize("cursor", SCROLL_CURSORS)
@pytest.mark.parametrize(("failing", "size"), [(2, 3), (3, 3), (2, 1), (3, 1), (6, 1)])
def test_a_scroll_restarts_whatever_its_cursors_are(api, client, cursor, failing, size):
    scroll(api, GATEWAY_TIMEOUT, lambda request, _: request == failing, size, cursor)
    client.define(api.url, SCROLL)

    assert client.records() == RECORDS
    assert count_downloads(api) == 2


def test_a_scroll_restarts_if_the_retry_finds_it_closed(api, client):
    scroll(api, GATEWAY_TIMEOUT, lambda request, _: request == 3, 3, "ends", NOT_FOUND)
    client.define(api.url, SCROLL)

    assert client.records() == RECORDS


def test_a_refusal_after_a_redirect_skips_no_page_of_a_scroll(api, client):
    with Api() as other:
        other.respond = lambda query: THROTTLED
        redirect = (302, {"Location": other.url}, "")
        scroll(api, redirect, lambda request, _: request == 2)
        client.define(api.url, SCROLL)

        assert client.records() == RECORDS
        other.shutdown()


@pytest.mark.parametrize("query", ["", "?scroll=same"], ids=["new", "open"])
def test_a_scroll_that_cannot_be_read_again_fails(api, client, query):
    scroll(api, GATEWAY_TIMEOUT, lambda _, page: page == 2)
    client.define(api.url + query, SCROLL)

    client.fails("was lost", "@retry")
    assert client.process.returncode == 4
    assert count_downloads(api) == (0 if query else 3)


@pytest.mark.parametrize("past_end", [None, NOT_FOUND], ids=["empty", "404"])
def test_a_restart_that_finds_the_scroll_used_up_fails(api, client, past_end):
    scroll(api, GATEWAY_TIMEOUT, lambda _, page: page == 3, 1, "rotates", past_end)
    client.define(f"{api.url}?scroll=c1", SCROLL)

    client.fails("was lost", "@retry")


@pytest.mark.parametrize("past_end", [None, NOT_FOUND], ids=["empty", "404"])
@pytest.mark.parametrize(("cursor", "size"), [("rotates", 1), ("ends", 3)])
def test_the_first_page_of_an_open_scroll_is_not_skipped(
    api, client, cursor, size, past_end
):
    scroll(api, GATEWAY_TIMEOUT, lambda it, _: it == 1, size, cursor, past_end)
    client.define(f"{api.url}?scroll=same", SCROLL)

    client.fails("was lost")


def test_an_open_scroll_whose_only_page_is_lost_fails(api, client):
    scroll(api, GATEWAY_TIMEOUT, lambda request, _: request == 1, 4)
    client.define(f"{api.url}?scroll=same", SCROLL)

    client.fails("was lost")


@pytest.mark.parametrize("cursor", SCROLL_CURSORS)
def test_the_request_that_opens_a_scroll_can_be_retried(api, client, cursor):
    scroll(api, GATEWAY_TIMEOUT, lambda request, _: request == 1, cursor=cursor)
    client.define(api.url, SCROLL)

    assert client.records() == RECORDS


@pytest.mark.parametrize("volatile", [None, "records", "cursors"])
def test_a_long_download_from_a_flaky_server_does_not_restart(api, client, volatile):
    records = [{"id": id} for id in range(1, 101)]

    def respond(query):
        request = len(api.requests)
        if request % 20 == 2:
            return 502, {}, ""

        at = int(query.get("after", "0").split("-")[0])
        record = records[at] | {"served": request if volatile == "records" else 0}
        cursor = f"{at + 1}-{request if volatile == 'cursors' else 0}"
        return {"data": [record], "next": cursor if at + 1 < len(records) else None}

    api.respond = respond
    client.write(
        "contracts/item.contract", "Contract: Item\n  id  int64\n  served  int64\n"
    )
    client.define(api.url, ", root=data, next=next, cursor=after")

    assert [{"id": it["id"]} for it in client.records()] == records
    assert count_downloads(api) == 1


NO_LENGTH = {"Content-Length": None}
DEFECTS = {
    "empty object": {},
    "null records": {"data": None},
    "empty body": (200, NO_LENGTH, ""),
    "truncated": (200, NO_LENGTH, '{"data":[{"id":4},'),
}


@pytest.mark.parametrize("defect", DEFECTS)
@pytest.mark.parametrize("failing", [1, 2])
@pytest.mark.parametrize("respond", [by_link, by_cursor, by_number])
def test_a_defective_response_is_retried(api, client, respond, failing, defect):
    is_record = respond is by_link and defect == "null records"
    failure = "null" if is_record else DEFECTS[defect]
    api.respond = lambda it: failure if len(api.requests) == failing else respond(it)
    client.define(f"{api.url}?page=0", PAGINATIONS[respond])

    assert client.records() == RECORDS


def test_a_defect_is_not_confirmed_by_another(api, client):
    failures = dict(enumerate(DEFECTS.values(), 2))
    api.respond = lambda query: failures.get(len(api.requests), by_cursor(query))
    client.define(api.url, f"{PAGINATIONS[by_cursor]}, more=has_more")

    assert client.records() == RECORDS


@pytest.mark.parametrize("defect", DEFECTS)
def test_a_defective_response_skips_no_page_of_a_scroll(api, client, defect):
    scroll(api, DEFECTS[defect], lambda request, _: request == 2)
    client.define(api.url, SCROLL)

    assert client.records() == RECORDS
    assert count_downloads(api) == 2


@pytest.mark.parametrize(
    "ends",
    [
        [{}, {}],
        [{"data": None, "request": 1}, {"data": None, "request": 2}],
        [{}, NOT_FOUND],
        [{"data": []}],
    ],
    ids=["omitted", "null", "closed cursor", "empty array"],
)
def test_the_last_page_may_omit_its_records(api, client, ends):
    first = {"data": RECORDS, "next": 2, "has_more": True, "request": 0}
    responses = [first, {"next": 3}, *ends]
    api.respond = lambda query: responses[len(api.requests) - 1]
    client.define(api.url, f", root=data{CURSOR}, more=has_more")

    assert client.records() == RECORDS
    assert len(api.requests) == len(responses)


def test_a_page_that_stays_truncated_fails(api, client):
    serve(api, client, CURSOR, [{"data": RECORDS, "next": 2}, DEFECTS["truncated"]])

    client.fails("E2106", "no JSON document", "run again")


CSV = "id\n" + "".join(f"{it['id']}\n" for it in RECORDS)
JSON_LINES = "".join(f"{json.dumps(it)}\n" for it in RECORDS)


@pytest.mark.parametrize("cut", [[], [1], [2], [2, 3]], ids=str)
@pytest.mark.parametrize(
    ("type", "body", "length"),
    [("csv", CSV, 7), ("json", JSON_LINES, 10), ("json", JSON_LINES, 20)],
    ids=["csv", "one json line", "two json lines"],
)
def test_a_body_without_a_length_is_confirmed(api, client, type, body, length, cut):
    def respond(query):
        return 200, NO_LENGTH, body[:length] if len(api.requests) in cut else body

    api.respond = respond
    client.define(api.url, ", next=none", type)

    assert client.records() == RECORDS
    assert len(api.requests) == max(cut, default=0) + 2


@pytest.mark.parametrize(
    ("type", "arguments", "headers", "body"),
    [
        ("csv", "", {}, CSV),
        (
            "csv",
            "",
            NO_LENGTH | {"Transfer-Encoding": "chunked"},
            f"{len(CSV):x}\r\n{CSV}\r\n0\r\n\r\n",
        ),
        ("json", "", NO_LENGTH, RECORDS),
        ("csv", ", recheck=false", NO_LENGTH, CSV),
    ],
    ids=["length", "chunked", "array", "turned off"],
)
def test_other_bodies_are_requested_once(
    api, client, monkeypatch, type, arguments, headers, body
):
    monkeypatch.setattr(Handler, "protocol_version", "HTTP/1.1")
    api.respond = lambda query: (200, headers | {"Connection": "close"}, body)
    client.define(api.url, f", next=link{arguments}", type)

    assert client.records() == RECORDS
    assert len(api.requests) == 1


def test_confirming_a_body_does_not_silently_use_up_a_scroll(api, client):
    bodies = iter(["id\n1\n2\n", "id\n3\n"])

    def respond(query):
        body = next(bodies, None)
        return (200, NO_LENGTH, body) if body else NOT_FOUND

    api.respond = respond
    client.define(f"{api.url}?scroll=open", "", "csv")

    client.fails("may be cut off", "`recheck=false`")


def test_a_one_time_download_without_a_length_names_recheck(api, client):
    responses = iter([(200, NO_LENGTH, CSV)])
    api.respond = lambda query: next(responses, (403, {}, ""))
    client.define(api.url, ", next=none", "csv")

    client.fails("403", "`recheck=false`")


def test_a_refused_connection_leaves_the_target_unchanged(api, client):
    api.respond = by_link
    client.define(api.url, ", next=link")
    assert client.records() == RECORDS
    before = client.read("out.jsonl")

    api.shutdown()
    api.server_close()
    output = " ".join(client.run("run", exit=4).replace("│", " ").split())

    assert "E0801" in output and "refused" in output, output
    assert client.read("out.jsonl") == before


POSITIONS = ["offset=skip", "page=page"]


def changing(api, client, arguments, records_at, past_end=None):
    """`records_at` takes the number of a request, and returns all records at that time."""

    def respond(query):
        request = len(api.requests)
        start = int(query["skip"]) + (int(query["page"]) - 1) * PAGE_SIZE
        records = records_at(request)[start : start + PAGE_SIZE]
        body = {"data": records, "request": request}
        return body if records else past_end or body

    api.requests.clear()
    api.respond = respond
    client.define(f"{api.url}?skip=0&page=1", f", root=data, {arguments}")


CHANGES = {
    "deleted": RECORDS[1:],
    "inserted": [{"id": 0}, *RECORDS],
    "page inserted": [{"id": -2}, {"id": -1}, {"id": 0}, *RECORDS],
    "same total": [*RECORDS[1:], {"id": 8}],
    "moved to the end": [*RECORDS[1:], RECORDS[0]],
}


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize(
    ("arguments", "past_end"),
    [("offset=skip", None), ("page=page", None), ("page=page", NOT_FOUND)],
    ids=["offset", "page", "page until 404"],
)
def test_shifted_records_restart_the_download(api, client, arguments, past_end, change):
    # An undisturbed download makes seven requests.
    for after in range(1, 7):

        def records_at(request, after=after):
            return CHANGES[change] if request > after else RECORDS

        changing(api, client, arguments, records_at, past_end)
        assert client.records() in (RECORDS, CHANGES[change]), after


@pytest.mark.parametrize("arguments", POSITIONS)
def test_a_shift_that_is_undone_restarts_the_download(api, client, arguments):
    changing(api, client, arguments, lambda it: RECORDS[1:] if it == 2 else RECORDS)

    assert client.records() == RECORDS


@pytest.mark.parametrize("arguments", POSITIONS)
@pytest.mark.parametrize(("after", "count"), [(1, 8), (6, 7)])
def test_appended_records_cause_no_restart(api, client, arguments, after, count):
    grown = [*RECORDS, {"id": 8}]
    changing(api, client, arguments, lambda it: grown if it > after else RECORDS)

    assert client.records() == grown[:count]
    assert len(api.requests) == 7


@pytest.mark.parametrize("arguments", POSITIONS)
def test_appended_records_leave_no_gap(api, client, arguments):
    grown = [{"id": id} for id in range(1, 11)]
    changing(api, client, arguments, lambda it: grown if it > 4 else RECORDS)

    assert client.records() == grown


@pytest.mark.parametrize("arguments", POSITIONS)
def test_volatile_records_are_compared_by_their_key(api, client, arguments):
    def records_at(request):
        records = RECORDS if request == 1 else RECORDS[1:]
        return [it | {"served": request} for it in records]

    contract = "Contract: Item\n  id  int64\n  served  int64\n"
    client.write("contracts/item.contract", contract)
    changing(api, client, arguments, records_at)
    client.fails("page 1 changed", "`@key`")

    client.write("contracts/item.contract", f"{contract}  @key(id)\n")
    changing(api, client, arguments, records_at)
    assert [{"id": it["id"]} for it in client.records()] == RECORDS[1:]


@pytest.mark.parametrize("arguments", POSITIONS)
def test_records_that_keep_shifting_fail_unless_that_is_accepted(
    api, client, arguments
):
    def records_at(request):
        """Each download of three requests sees one deletion."""
        return RECORDS[(request + 1) // 3 :]

    changing(api, client, arguments, records_at)
    client.fails("page 1 changed", "`recheck=false`")
    assert client.process.returncode == 4
    assert len(api.requests) == 9

    changing(api, client, f"{arguments}, recheck=false", records_at)
    assert client.records() == RECORDS[:3] + RECORDS[4:]
    assert len(api.requests) == 3


def test_the_latest_total_counts_for_a_cursor(api, client):
    first = {"data": RECORDS[:3], "total": 9, "next": 2}
    serve(api, client, CURSOR, [first, {"data": RECORDS[3:], "total": 7}])

    assert client.records() == RECORDS


@pytest.mark.parametrize("is_repeated", [False, True], ids=["400", "repeated"])
@pytest.mark.parametrize(
    ("arguments", "fields", "sizes", "is_complete"),
    [
        (", total=total", {"total": 7}, [7], True),
        (", total=total", {"total": 7}, [4, 3], True),
        ("", {"total": 7}, [4, 3], False),
        ("", {"total_count": 6}, [3, 3], False),
        ("", {"total_count": 7}, [7], False),
        (', total="hits.value"', {"hits": {"value": 7, "relation": "gte"}}, [7], False),
        ("", {"total": 7, "total_pages": 1}, [7], True),
        ("", {"total": 8, "total_pages": 1}, [7], False),
        ("", {"total_count": 7, "has_more": True}, [7], False),
        ("", {"count": 3}, [3], False),
        ("", {"count": 3}, [3, 3], False),
    ],
)
def test_a_fulfilled_total_marks_the_last_page(
    api, client, arguments, fields, sizes, is_complete, is_repeated
):
    records = iter(RECORDS)
    pages = [fields | {"data": [next(records) for _ in range(it)]} for it in sizes]
    end = pages[-1] if is_repeated else (400, {}, "")
    serve(api, client, f", page=page{arguments}", [*pages, end])

    if is_complete:
        assert client.records() == RECORDS
    else:
        client.fails("does not end" if is_repeated else "400")


@pytest.mark.parametrize("is_repeated", [False, True], ids=["400", "repeated"])
@pytest.mark.parametrize(
    ("arguments", "announce"),
    [
        (", page=page", lambda next: {"X-Next-Page": next}),
        (", next=link", lambda next: {"Link": f'<?page={next}>; rel="next"'}),
        (", more=none", lambda next: {"Link": f'<?page={next}>; rel="next"'}),
        (", next=Resume, cursor=page, total=total", lambda next: {"Resume": next}),
    ],
    ids=["header", "link", "link without detection", "named total"],
)
def test_a_capped_total_does_not_end_announced_pages(
    api, client, arguments, announce, is_repeated
):
    pages = [
        (200, announce(2), {"total": 5, "data": RECORDS[:3]}),
        (200, announce(3), {"total": 5, "data": RECORDS[3:5]}),
    ]

    serve(api, client, arguments, [*pages, pages[1] if is_repeated else (400, {}, "")])
    client.fails("does not end" if is_repeated else "400")

    serve(api, client, arguments, [*pages, {"total": 5, "data": RECORDS[5:]}])
    assert client.records() == RECORDS


def test_a_capped_total_does_not_end_the_cursor_of_a_whole_document(api, client):
    pages = {
        "1": {"id": 1, "items": RECORDS[:3], "total": 5, "onward": 2},
        "2": {"id": 2, "items": RECORDS[3:5], "total": 5, "onward": 3},
    }
    api.respond = lambda query: pages.get(query["page"], (400, {}, ""))
    client.define(f"{api.url}?page=1", ", next=onward, cursor=page")

    client.fails("400")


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
