"""How the rules see a Redis command, and when a session may reuse their verdict."""

from __future__ import annotations

import pytest
from kvql_server.frontends.redis import authorization

from kvql import errors
from kvql.v1 import kvql_pb2 as pb
from tests.server.executor.stages import ANN
from tests.server.executor.stages import stages as stages

NOW_S = 1_000_000


@pytest.fixture
def authorize(stages, monkeypatch):
    monkeypatch.setattr(type(stages.executor.clock), "statement_time", lambda _: NOW_S * 1_000_000)
    verdicts = authorization.Verdicts(stages.executor, stages.lane, ANN)

    def authorize(text, kind="write", namespace="db1"):
        name, *arguments = text.split()
        return verdicts.authorize(namespace, name, kind, [one.encode() for one in arguments])

    authorize.verdicts = verdicts
    return authorize


def upsert(*keys, ttl_ms=0):
    return {"write": {"mode": pb.WRITE_MODE_UPSERT, "keys": keys, "ttl_ms": ttl_ms}}


@pytest.mark.parametrize(
    ("text", "kind", "expected"),
    [
        ("GET a", "read", {"get": {"keys": ["a"]}}),
        ("HGET a f", "read", {"get": {"keys": ["a"]}}),
        ("MGET a b", "read", {"get": {"keys": ["a", "b"]}}),
        ("ZUNION 2 a b", "read", {"get": {"keys": ["a"]}}),
        ("XREAD STREAMS a 0", "read", {"get": {}}),
        ("EXISTS a b", "read", {"has": {"keys": ["a", "b"]}}),
        ("KEYS *", "read", {"list": {"namespace": "db1"}}),
        ("INFO", "read", {}),
        ("EVAL script 0", "write", {}),
        ("SET a 1", "write", upsert("a")),
        ("SET a EX NX", "write", upsert("a")),
        ("SET a 1 EX", "write", upsert("a")),
        ("SET a 1 ex 5", "write", upsert("a", ttl_ms=5000)),
        ("SET a 1 NX PX 5", "write", upsert("a", ttl_ms=5)),
        (f"SET a 1 EXAT {NOW_S + 5}", "write", upsert("a", ttl_ms=5000)),
        (f"SET a 1 PXAT {NOW_S * 1000 + 5}", "write", upsert("a", ttl_ms=5)),
        ("SET a 1 EXAT 5", "write", upsert("a", ttl_ms=1)),
        ("SET a 1 EX soon", "write", upsert("a", ttl_ms=1)),
        (f"SET a 1 EX {2**62}", "write", upsert("a", ttl_ms=2**63 - 1)),
        ("SETEX a 5 1", "write", upsert("a", ttl_ms=5000)),
        ("PSETEX a 5 1", "write", upsert("a", ttl_ms=5)),
        ("MSET a 1 b 2", "write", upsert("a", "b")),
        ("HSET a f EX 5 6", "write", upsert("a")),
        ("COPY a b REPLACE", "write", upsert("a", "b")),
        ("BZPOPMIN a b 0", "write", upsert("a", "b")),
        ("BZMPOP 0 1 a MIN", "write", upsert("a")),
        ("DEL a b", "write", {"delete": {"keys": ["a", "b"]}}),
        ("EXPIRE a 5", "write", {"expire": {"key": "a", "ttl_ms": 5000}}),
        ("PEXPIRE a 5", "write", {"expire": {"key": "a", "ttl_ms": 5}}),
        (f"EXPIREAT a {NOW_S + 5}", "write", {"expire": {"key": "a", "ttl_ms": 5000}}),
        (f"PEXPIREAT a {NOW_S * 1000 + 5}", "write", {"expire": {"key": "a", "ttl_ms": 5}}),
        ("GETEX a EX 5", "write", {"expire": {"key": "a", "ttl_ms": 5000}}),
        ("PERSIST a", "write", {"expire": {"key": "a"}}),
        ("LPUSH a 1", "write", {"push": {"key": "a"}}),
        ("LPOP a", "write", {"pop": {"key": "a"}}),
        ("RENAME a b", "write", {"rename": {"key": "a", "new_key": "b"}}),
        ("FLUSHDB", "write", {"truncate": {"namespace": "db1"}}),
    ],
)
def test_a_command_is_described_as_the_nearest_request(stages, authorize, text, kind, expected):
    stages.refuse(lambda statement: not statement.execution())
    assert not authorize(text, kind)
    statement = stages.submitted[-1]
    assert (statement.redis_command, statement.user) == (text.split()[0], "ann")
    assert statement.execution().request == pb.Request(namespace="db1", **expected)


def test_a_verdict_is_reused_only_for_the_same_form_of_a_command(stages, authorize):
    for value in range(3):
        assert authorize(f"SET k{value} {value}")
        assert authorize(f"SET k{value} {value}", namespace="db2")
        assert authorize(f"SETNX k{value} {value}")
        assert authorize(f"SETEX k{value} 5 {value}")
        assert authorize(f"DEL k{value}")
        assert authorize(f"DEL a b k{value}")
        # The number of words doesn't show whether SET has a TTL, so the caller must ask each time.
        assert not authorize(f"SET k{value} {value} NX GET")
        assert not authorize(f"SET k{value} {value} EX 5")
        assert not authorize(f"SET k{value} {value} NX")
    assert [one.request.write.ttl_ms for one in stages.submitted] == [0, 0, 0, 1, 0, 0, 0, 1, 0]


def test_a_verdict_ends_when_a_setting_that_it_relies_on_changes(stages, authorize):
    stages.refuse(lambda statement: statement.settings.savepoints_max == 7 and statement.targets == {"db1"})
    assert authorize("SET a 1")
    stages.configure(savepoints_max=7)
    for _ in range(2):
        with pytest.raises(errors.Error, match="refused"):
            authorize("SET a 1")
    assert authorize("GET a", "read")
    stages.configure(savepoints_max=8)
    assert authorize("SET a 1")


def test_a_session_keeps_a_limited_number_of_verdicts(authorize, monkeypatch):
    monkeypatch.setattr(authorization, "_VERDICTS_MAX", 3)
    sizes = []
    for count in range(1, 6):
        authorize("DEL" + " a" * count)
        sizes.append(len(authorize.verdicts._stamps))
    assert sizes == [1, 2, 3, 1, 2]


def test_a_key_that_is_not_utf_8_is_left_for_the_command_to_refuse(stages, authorize):
    stages.refuse(lambda statement: not statement.execution())
    authorize.verdicts.authorize("main", "GET", "read", [b"\xff"])
    assert stages.submitted[-1].execution().request.get.keys == ["\ufffd"]
