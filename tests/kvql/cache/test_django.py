"""``kvql.django.Cache``."""

import asyncio
import os
import shutil
import subprocess
import sys
import time
from contextlib import suppress
from datetime import timedelta

import pytest
from django.core.exceptions import ImproperlyConfigured

import kvql.django
from tests.kvql.cache.damage import damaged_cache, files_of
from tests.servers import PASSWORD, WAIT_S, wait_until

SESSIONS = """
import django
from django.conf import settings
settings.configure(SECRET_KEY="k", CACHES={"default": {"BACKEND": "kvql.django.Cache", "LOCATION": "site"}})
django.setup()
from django.contrib.sessions.backends.cache import SessionStore
session = SessionStore()
session["cart"] = ("tea", 2)
session.save()
old = session.session_key
session.cycle_key()
print(SessionStore(session.session_key)["cart"], session.exists(old))
"""


@pytest.fixture
def backend(tmp_path, without_syncs):
    made = kvql.django.Cache(tmp_path / "site", {"TIMEOUT": 3600, "OPTIONS": {"max_bytes": "1MB"}})
    yield made
    kvql.django._close(made._settings)


def ttl(backend, key):
    return backend._run(lambda pairs: pairs.ttl(backend.make_key(key)))


def test_values_come_back_with_their_types(backend):
    values = {"none": None, "true": True, 1: 1, "large": 2**70, "pair": (1, {2}), "narrow\u202fspace": b"1"}
    assert backend.set_many(values) == []
    assert repr(asyncio.run(backend.aget_many([*values, "absent"]))) == repr(values)
    assert "none" in backend and backend.get("none", 5) is None and backend.get("none", 5, version=2) == 5
    assert [backend.delete(1), backend.delete(1), backend.add(1, 2), backend.add(1, 3)] == [True, False, True, False]
    backend.clear()
    assert not backend.get_many(values)


def test_taking_over_the_namespace_in_the_location_is_refused(tmp_path):
    url = f"kvql+file:{tmp_path}?ns=shop"
    backend = kvql.django.Cache(url, {})
    try:
        with pytest.raises(kvql.DataError, match=r"namespace shop .* could be evicted"):
            backend.set("a", 1)
    finally:
        kvql.django._close(backend._settings)
    with kvql.open(url) as store:
        assert not store


@pytest.mark.parametrize(("overridden", "called"), [("", ""), ("", "a"), ("a", "a")])
@pytest.mark.parametrize("name", ["set", "delete"])
def test_batches_call_the_single_key_methods_of_a_subclass(backend, name, overridden, called):
    seen = []

    def override(self, key, *arguments, **options):
        seen.append(key)
        return getattr(kvql.django.Cache, overridden + name)(self, key, *arguments, **options)

    backend.set_many({"a": 0, "b": 0})
    backend.__class__ = type("Logged", (kvql.django.Cache,), {overridden + name: override})
    result = getattr(backend, f"{called}{name}_many")({"a": 1, "b": 2})
    if called:
        asyncio.run(result)
    assert seen == ["a", "b"]
    assert backend.get_many("ab") == ({"a": 1, "b": 2} if name == "set" else {})


def test_timeouts(backend):
    backend.set_many({"a": 1, "b": 1})
    assert timedelta(minutes=30) < ttl(backend, "a") <= timedelta(hours=1)
    assert backend.touch("a", None) and ttl(backend, "a") is None
    backend.set("a", 2, timeout=-1)
    assert backend.touch("b", 0) and backend.add("c", 1, timeout=0)
    assert not backend.get_many("abc")


@pytest.mark.parametrize("number", [1, 0.5, 2**63 - 1])
def test_incr_keeps_the_timeout(backend, number):
    with pytest.raises(ValueError, match="not found"):
        backend.incr("n")
    backend.set("n", number, timeout=600)
    assert asyncio.run(backend.aincr("n")) == backend.get("n") == number + 1
    assert ttl(backend, "n") <= timedelta(minutes=10)


def test_a_deleted_folder_is_an_empty_cache(tmp_path, backend):
    backend.set("old", 1)
    shutil.rmtree(tmp_path / "site")
    wait_until(lambda: backend.set("new", 2) or backend.get_many(["old", "new"]) == {"new": 2})


@pytest.mark.guarantee("caches")
@pytest.mark.parametrize(
    ("value", "error"), [(bytes(2 << 20), kvql.Error), ((n for n in ()), TypeError)], ids=["large", "unpicklable"]
)
def test_a_failed_set_removes_the_old_value(backend, value, error):
    backend.set("page", "old")
    with pytest.raises(error):
        backend.set("page", value)
    assert backend.get("page") is None

    backend.set_many({"before": "old", "page": "old", "after": "old", "other": "old"})
    with pytest.raises(error):
        backend.set_many({"before": "new", "page": value, "after": "new"})
    assert backend.get_many(["before", "page", "after", "other"]) == {"before": "new", "other": "old"}


@pytest.mark.guarantee("caches")
@pytest.mark.long
def test_a_value_that_was_replaced_during_an_outage_does_not_return(server, monkeypatch):
    monkeypatch.setattr("kvql.transport.repeats.RETURN_S", 0.1)
    options = {"password": PASSWORD, "ca": str(server.ca), "timeout": 5}
    backend = kvql.django.Cache(server.url, {"OPTIONS": options})
    backend.set_many(dict.fromkeys("abcd", "old"))
    server.kill()
    for write in (lambda: backend.set("a", "new"), lambda: backend.set_many({"b": "new"}), lambda: backend.delete("c")):
        with pytest.raises(kvql.OperationalError):
            write()
    server.keeps_port = True
    server.start()
    found = {}

    def answers():
        with suppress(kvql.OperationalError):
            found.update(kvql.django.Cache(server.url, {"OPTIONS": options}).get_many("abcd"))
        return found

    wait_until(answers)
    kvql.django._close(backend._settings)
    assert found == {"d": "old"}


@pytest.mark.guarantee("caches")
@pytest.mark.parametrize("client_ahead_s", [-3600, 0, 3600])
def test_a_delayed_deletion_spares_newer_values(tmp_path, backend, monkeypatch, client_ahead_s):
    def lose_connection(*_):
        raise kvql.errors.error("08006", "the connection was lost")

    def fail_to_delete(*keys):
        time.sleep(0.05)  # a value from the last round trip before a failure may survive
        with monkeypatch.context() as patch, pytest.raises(kvql.OperationalError):
            patch.setattr("kvql.django._retry_after_loss", lose_connection)
            backend.delete_many(keys)

    monkeypatch.setattr(time, "time", lambda: time.time_ns() / 1e9 + client_ahead_s)
    other = kvql.django.Cache(tmp_path / "site", {})
    backend.set_many({"session": "old", "page": "old"})
    fail_to_delete("lock", "session", "page", "twice")
    assert other.add("lock", "theirs")
    other.set_many({"session": "new", "twice": "outdated by the second failure"})
    fail_to_delete("twice")
    kvql.django._close(other._settings)
    assert backend.get_many(["lock", "session", "page", "twice"]) == {"lock": "theirs", "session": "new"}


@pytest.mark.parametrize("is_async", [False, True])
def test_many_keys_take_one_commit(backend, is_async):
    def commits(name, *arguments):
        before = backend._run(lambda pairs: pairs.revision)
        if is_async:
            asyncio.run(getattr(backend, f"a{name}")(*arguments))
        else:
            getattr(backend, name)(*arguments)
        return backend._run(lambda pairs: pairs.revision) - before

    values = {f"key{number}": [number] for number in range(200)}
    assert commits("set_many", values, 600) == 1
    assert backend.get_many(values) == values
    assert timedelta(minutes=5) < ttl(backend, "key7") <= timedelta(minutes=10)
    assert commits("set_many", values, None) == 1 and ttl(backend, "key7") is None
    assert commits("delete_many", list(values)[1:]) == 1
    assert backend.get_many(values) == {"key0": [0]}
    assert commits("set_many", values, 0) == 1 and not backend.get_many(values)
    assert commits("set_many", {}) == commits("delete_many", []) == 0


@pytest.mark.long
def test_batches_have_no_limit_on_their_keys(backend):
    values = {f"key{number}": number for number in range(2500)} | {"long" * 50: -1, "ü\ud7ff": os.urandom(300_000)}
    backend.set_many(values, version=3)
    assert backend.get_many(values, version=3) == values
    assert ttl(backend, "key1") is None and not backend.get_many(values)
    backend.delete_many(iter(values), version=3)
    assert not backend.get_many(values, version=3)


@pytest.mark.guarantee("caches")
@pytest.mark.long
def test_a_damaged_cache_is_empty_and_stores_nothing(tmp_path, backend, monkeypatch):
    monkeypatch.setattr("kvql.cache.namespace.PAUSE_S", 0)
    folder = damaged_cache(tmp_path / "site", "MANIFEST")
    before = files_of(folder)
    with pytest.warns(kvql.CacheWarning, match="MANIFEST is missing") as caught:
        assert backend.get_or_set("a", lambda: 5) == 5
        backend.set("a", 1)
        assert backend.set_many({"a": 1, "b": 2}) == ["a", "b"]
        assert [backend.get("a", 7), backend.get_many("ab"), asyncio.run(backend.aget("a"))] == [7, {}, None]
        assert [backend.add("a", 1), backend.touch("a"), backend.delete("a"), "a" in backend] == [False] * 4
        backend.delete_many("ab")
        backend.clear()
        with pytest.raises(ValueError, match="not found"):
            backend.incr("a")
    assert len(caught) == 1 and files_of(folder) == before
    shutil.rmtree(folder)
    wait_until(lambda: backend.set("a", 2) or backend.get("a") == 2)


def test_a_location_is_needed():
    with pytest.raises(ImproperlyConfigured, match="LOCATION"):
        kvql.django.Cache("", {})


@pytest.mark.long
def test_sessions(tmp_path):
    command = [sys.executable, "-W", "error::ResourceWarning", "-c", SESSIONS]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert (done.stdout, done.stderr) == ("('tea', 2) False\n", "")
