"""A gateway answers URLs from a copy: keys, types, headers, freshness and changes, without a network."""

from __future__ import annotations

import time
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any
from urllib.parse import quote

import pytest
from kvql_server.frontends.gateway.answers import Answer, Answers
from kvql_server.frontends.gateway.copies import PAIR_BYTES, Copy, Full, Memory, Public, ServerClock

from kvql.transport.replica_stream import PairEvent
from kvql.values import Json, from_micros

HOUR_US = 3_600_000_000
LIVE = PairEvent("LIVE", 1, None, None, 1, None)


def put(key: str, value: Any, revision: int = 7, expires_at: Any = None, event: str = "PUT") -> PairEvent:
    return PairEvent(event, revision, key, value, revision, expires_at)


class Served:
    """A gateway with the copy of one namespace."""

    def __init__(self, *events: PairEvent, types: str | None = None, max_age_ms: int | None = None) -> None:
        self.clock = ServerClock()
        self.answers = Answers(self.clock, stale_s=30)
        self.copy = Copy(Public("shop", "c0ffee", max_age_ms, types), Memory(10**6))
        self.answers.copies[b"shop"] = self.copy
        self.answers.listed_s = time.monotonic()
        self.copy.apply([*events, LIVE])
        self.hear(HOUR_US)

    def hear(self, time_us: int) -> None:
        """Receive the server's clock, with all changes up to now."""
        self.copy.time_us = time_us
        self.clock.report(time_us, time.monotonic())

    def get(self, path: str, method: str = "GET", query: bytes = b"", matches: bytes = b"") -> Answer:
        return self.answers.to(method, path.encode(), query, matches)


def headers(answer: Answer) -> dict[str, str]:
    return {name.decode(): value.decode() for name, value in answer.headers}


@pytest.mark.parametrize(
    ("value", "body", "content_type"),
    [
        ("café 世", "café 世".encode(), "text/plain; charset=utf-8"),
        (b"\x89PNG\0\xff", b"\x89PNG\0\xff", "application/octet-stream"),
        (Json.dump({"a": [1, 2]}), b'{"a": [1, 2]}', "application/json"),
        (5, b"5", "text/plain; charset=utf-8"),
        (Decimal("0.10"), b"0.10", "text/plain; charset=utf-8"),
        (2.5, b"2.5", "text/plain; charset=utf-8"),
        (datetime(2026, 1, 2, tzinfo=UTC), b"2026-01-02T00:00:00Z", "text/plain; charset=utf-8"),
        (True, b"true", "application/json"),
        (None, b"null", "application/json"),
        ("", b"", "text/plain; charset=utf-8"),
    ],
)
def test_the_type_of_the_value_decides(value: Any, body: bytes, content_type: str) -> None:
    answer = Served(put("a", value)).get("/shop/a")
    assert (answer.status, answer.body) == (200, body)
    found = headers(answer)
    assert found.pop("etag").startswith('"c0ffee-7-')
    assert found == {
        "content-type": content_type, "cache-control": "public, max-age=1", "x-content-type-options": "nosniff",
        "content-length": str(len(body)),
    }  # fmt: skip


@pytest.mark.parametrize(
    ("types", "key", "content_type"),
    [
        (None, "a.png", "text/plain; charset=utf-8"),
        ("name", "a.png", "image/png"),
        ("name", "a", "text/plain; charset=utf-8"),
        ("name", "png", "text/plain; charset=utf-8"),
        ("name", "a.CSS", "text/css; charset=utf-8"),
        ("name", "a.html", "text/plain; charset=utf-8"),
        ("name, html", ".html", "text/html; charset=utf-8"),
        ("name, html", "a.svg", "text/plain; charset=utf-8"),
        ("name, html, svg", "a.svg", "image/svg+xml; charset=utf-8"),
    ],
)
def test_the_ending_of_the_key_decides_if_the_option_allows_it(types: str | None, key: str, content_type: str) -> None:
    assert headers(Served(put(key, "x"), types=types).get(f"/shop/{key}"))["content-type"] == content_type


KEYS = ["a", "user:1", "a/b", "a//b", "/a", "a/", "../b", "x%20y", "q?x=1", "h#h", "café", "a+b", "a b", "%", "é" * 256]


@pytest.mark.parametrize("key", KEYS)
def test_every_key_has_its_url(key: str) -> None:
    served = Served(put(key, key), put("other", "x"))
    for safe in ("", "/:+'"):
        assert served.get("/shop/" + quote(key, safe=safe)).body == key.encode()


OTHER_URLS = [
    "/", "/shop", "/shop/", "//shop/a", "/SHOP/a", "/shop%2Fa", "/sh%6Fp/a", "/shop/%FF", "/shop/a%", "/shop/a%00",
    "/shop/../shop/a", "/other/a", "/shop/" + "a" * 100_000, "/" + "a" * 100_000, "", "*",
]  # fmt: skip


@pytest.mark.parametrize("path", OTHER_URLS)
def test_other_urls_give_nothing(path: str) -> None:
    answer = Served(put("a", "x")).get(path)
    assert (answer.status, headers(answer)["cache-control"]) == (404, "public, max-age=1")


def test_a_query_string_and_other_methods_are_refused() -> None:
    served = Served(put("a", "x"))
    assert served.get("/shop/a", query=b"x=1").status == 400
    assert [served.get("/shop/a", method).status for method in ("POST", "PUT", "DELETE", "OPTIONS")] == [405] * 4
    assert served.get("/shop/a", "HEAD").status == 200


def test_a_client_that_has_the_value_gets_304() -> None:
    served = Served(put("a", "x"))
    tag = headers(served.get("/shop/a"))["etag"].encode()
    for matches in (tag, b"W/" + tag, b'"1", ' + tag, b"*"):
        answer = served.get("/shop/a", matches=matches)
        assert (answer.status, answer.body) == (304, b"") and headers(answer)["etag"].encode() == tag
    served.copy.apply([put("a", "x", revision=8, event="UPDATE")])
    assert served.get("/shop/a", matches=tag).status == 200


def test_the_etag_changes_with_the_headers() -> None:
    """After a 304, nginx sends the headers that it has stored with the value."""
    served = Served(put("a.html", "x", expires_at=from_micros(HOUR_US + 90_000_000)), types="name, html")
    tags = [headers(served.get("/shop/a.html"))["etag"]]
    for types, max_age_ms in ((None, None), (None, 60_000)):
        served.copy.public = served.copy.public._replace(types=types, max_age_ms=max_age_ms)
        tags.append(headers(served.get("/shop/a.html"))["etag"])
    served.hear(HOUR_US + 80_000_000)
    tags.append(headers(served.get("/shop/a.html"))["etag"])  # it may be kept for 10 seconds now, not for a minute
    assert len(set(tags)) == 4


def test_caches_keep_a_pair_no_longer_than_it_lives() -> None:
    soon, later = from_micros(HOUR_US + 1_000_000_000), from_micros(3 * HOUR_US)
    served = Served(put("soon", 1, expires_at=soon), put("later", 1, expires_at=later), max_age_ms=3_600_000)
    age_s = headers(served.get("/shop/soon"))["cache-control"].removeprefix("public, max-age=")
    assert 900 < int(age_s) < 1000  # some time has passed since the copy was made
    assert headers(served.get("/shop/later"))["cache-control"] == "public, max-age=3600"
    served.hear(HOUR_US + 1_000_000_000)
    assert served.get("/shop/soon").status == 404


def test_old_values_are_served_for_a_stated_time() -> None:
    served = Served(put("a", "x"))
    served.copy.time_us -= 29_000_000
    assert served.get("/shop/a").status == 200
    served.copy.time_us -= 2_000_000
    assert (served.get("/shop/a").status, served.get("/shop/absent").status) == (503, 503)
    assert headers(served.get("/shop/a"))["cache-control"] == "no-store"
    served.answers.listed_s -= 31
    assert served.get("/other/a").status == 503  # nobody knows whether it is public now


def test_nothing_is_served_before_the_copy_is_complete() -> None:
    served = Served()
    copy = Copy(Public("new", "1", None, None), Memory(10**6))
    served.answers.copies[b"new"] = copy
    copy.apply([put("a", "x", event="INITIAL")])
    assert served.get("/new/a").status == 503


def test_a_copy_that_is_loaded_again_loses_what_was_deleted_meanwhile() -> None:
    served = Served(put("a", "old"), put("b", "old"))
    size = served.copy.size
    served.copy.load_again()
    assert not served.copy.apply([put("a", "new", event="INITIAL")])
    assert [served.get(f"/shop/{key}").body for key in "ab"] == [b"new", b"old"]
    assert served.copy.apply([LIVE])
    assert [served.get(f"/shop/{key}").status for key in "ab"] == [200, 404]
    assert served.copy.size * 2 == size


def test_memory_is_limited() -> None:
    memory = Memory(3 * PAIR_BYTES)
    copy = Copy(Public("shop", "1", None, None), memory)
    copy.apply([put("a", "x" * PAIR_BYTES)])
    copy.apply([put("a", "y" * PAIR_BYTES, event="UPDATE")])
    with pytest.raises(Full):
        copy.apply([put("b", "x" * PAIR_BYTES)])
    copy.clear()
    assert memory.used == 0


def test_the_clock_of_the_server_may_be_set_back() -> None:
    clock, now_s = ServerClock(), time.monotonic()
    clock.report(2 * HOUR_US, now_s)
    clock.report(HOUR_US, now_s + 1)  # this message was late
    assert clock.now() >= 2 * HOUR_US
    clock.report(HOUR_US, now_s + 100)
    assert clock.now() < 2 * HOUR_US
