"""A cache that several programs or the clients of a server use."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest
import redis

import kvql
from tests.golden.harness import KVQL
from tests.repetitions import enough
from tests.servers import ADMIN, PASSWORD, WAIT_S, Server, wait_until

pytestmark = pytest.mark.long

CHURN = """
import itertools, random, sys, kvql
cache, orders = kvql.Cache("store"), kvql.open("store", namespace="orders")
for number in itertools.count():
    for _ in range(10):
        key = f"{random.randrange(400):04}"
        value = cache.get(key)
        if value is None:
            cache[key] = key * 2000
        assert value in (None, key * 2000)
    orders[f"{sys.argv[1]}:{number}"] = number
    sys.stdout.write(f"{sys.argv[1]}:{number}\\n")
"""
DIES_BEFORE_EVICTION = """
import os, kvql
from kvql_server.engines.hashtable.wal import WriteAheadLog
WriteAheadLog.evict = lambda *_: os._exit(9)
kvql.Cache("store")["new"] = 1000 * "x"
"""
MEMOIZED = """
import datetime, sys, kvql, kvql.cache.claims
if sys.argv[1] == "hangs":
    kvql.cache.claims.LEASE, kvql.cache.claims.RENEW_S = datetime.timedelta(seconds=1), 0.1
cache = kvql.Cache("store")
@cache.memoize()
def size(names):
    print("computing")
    if sys.argv[1] == "hangs":
        sys.stdin.read()
    return len(names)
print("calling")
print(size({"a", "b", "c", "d"}))
"""
SITE = """
import sys, django
from django.conf import settings
backend = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": sys.argv[1]}
settings.configure(ALLOWED_HOSTS=["*"], CACHES={"default": backend})
django.setup()
from django.http import HttpResponse
from django.test import RequestFactory
from django.views.decorators.cache import cache_page
rendered = []
def content(path):
    return path.encode().ljust(1_200_000 if path == "/7" else 300_000)
@cache_page(600)
def page(request):
    rendered.append(request.path)
    return HttpResponse(content(request.path))
for number in range(100):
    for path in ("/", f"/{number}"):
        assert page(RequestFactory().get(path)).content == content(path)
print(rendered.count("/"))
"""


@pytest.fixture
def start(tmp_path):
    with ExitStack() as stack:

        def begin(program, argument):
            process = subprocess.Popen(
                [sys.executable, "-u", "-c", program, str(argument)],
                cwd=tmp_path,
                env=os.environ | {"PYTHONHASHSEED": "random"},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
            stack.enter_context(process)
            stack.callback(process.kill)
            return process

        yield begin


@pytest.fixture(scope="module")
def roomy(tmp_path_factory):
    """Start a server whose messages have 6 MiB."""
    folder = tmp_path_factory.mktemp("roomy")
    (folder / "roomy.toml").write_text(f"message_bytes_max = {6 << 20}")
    made = Server(folder, arguments=("--redis", "localhost:0", "--config", str(folder / "roomy.toml"))).start()
    yield made
    made.stop()


def cache_on(server, user=ADMIN, **options):
    return kvql.Cache(f"kvql://{user}@localhost:{server.port}", password=PASSWORD, ca=str(server.ca), **options)


@pytest.mark.guarantee("caches")
def test_four_programs_churn_a_cache_while_they_are_killed(tmp_path, start):
    confirmed = []
    with kvql.Cache(tmp_path / "store", max_bytes=50 * 8204) as cache:
        running = [start(CHURN, number) for number in range(4)]
        later = list(range(4, enough(5, soak=60)))
        while running:
            program = running.pop(0)
            for _ in range(5):
                confirmed.append(program.stdout.readline().strip())
                assert len(cache) <= 50
            assert program.poll() is None
            program.kill()
            confirmed += program.stdout.read().split()
            if later:
                running.append(start(CHURN, later.pop()))
        assert 45 <= len(cache) <= 50
        assert all(value == key * 2000 for key, value in cache.items())
    with kvql.open(tmp_path / "store", namespace="orders") as orders:
        assert set(confirmed) <= set(orders)


def test_a_write_does_not_reach_the_log_before_its_eviction(tmp_path, start):
    with kvql.Cache(tmp_path / "store", max_bytes=2000) as cache:
        cache["old"] = 1000 * "x"
        assert start(DIES_BEFORE_EVICTION, "").wait(WAIT_S) == 9
        assert list(cache) == ["old"]


@pytest.mark.guarantee("caches")
def test_one_program_takes_over_from_a_killed_one(start):
    first = start(MEMOIZED, "hangs")
    assert [first.stdout.readline() for _ in range(2)] == ["calling\n", "computing\n"]
    others = [start(MEMOIZED, "ends") for _ in range(2)]
    assert [one.stdout.readline() for one in others] == ["calling\n"] * 2
    first.kill()
    assert sorted(one.stdout.read() for one in others) == ["4\n", "computing\n4\n"]


def test_django_serves_ten_times_the_size_of_its_cache(roomy, start):
    url = f"rediss://{ADMIN}:{PASSWORD}@localhost:{roomy.redis_port}/1?ssl_ca_certs={roomy.ca}"
    with roomy.connect() as con, closing(redis.from_url(url)) as client:
        con.execute(
            "CREATE NAMESPACE db1 WITH (keys = 'text', max_bytes = 3000000, evict = TRUE, max_value_bytes = '2MB')"
        )
        hits_before = client.info()["keyspace_hits"]
        assert start(SITE, url).stdout.read() == "1\n"
        counts = {name: int(value) for kind, name, value in con.execute("DESCRIBE db1") if kind == "cache"}
        status = {name: value for name, *_, value in con.execute("SHOW STATUS")}
        assert counts["hits"] == client.info()["keyspace_hits"] - hits_before == 2 * 99
        assert client.info()["evicted_keys"] == status["cache_evictions_total"] >= counts["evictions"] > 90


def test_a_client_follows_the_size_of_the_servers_messages(roomy):
    largest = bytes((6 << 20) - (72 << 10))
    with cache_on(roomy, namespace="large", max_bytes=7 << 20) as cache:
        cache["page"] = largest
        for more in (1, 1 << 20):
            with pytest.raises(kvql.Error, match="message_bytes_max"):
                cache["page"] = largest + bytes(more)
        with kvql.open(roomy.url, namespace="large", password=PASSWORD, ca=str(roomy.ca), replica=True) as replica:
            assert replica["page"] == cache["page"] == largest
            cache["other"] = largest
            wait_until(lambda: list(replica) == ["other"])
        assert cache.pop("other") == largest


def test_a_user_needs_rights_only_on_the_cache(roomy):
    with cache_on(roomy) as own, roomy.connect() as con:
        con.execute(f"CREATE USER guest PASSWORD '{PASSWORD}'")
        assert own.memoize(name="one")(lambda: 1)() == 1
        con.execute("GRANT WRITE ON NAMESPACE cache TO guest")
        with cache_on(roomy, "guest") as other:
            assert other.memoize(name="two")(lambda: len(other))() == 1  # its claim is in the helper namespace
        con.execute("REVOKE READ ON NAMESPACE cache_claims FROM guest")
        con.execute("REVOKE WRITE ON NAMESPACE cache_claims FROM guest")
        with cache_on(roomy, "guest") as other:
            assert other.memoize(name="three")(lambda: len(other))() == 3  # its claim is in the cache itself
            assert [key.partition("/")[0] for key in other] == ["one()", "three()", "two()"]


def test_large_values_pass_through_history_exports_and_copies(tmp_path):
    values = {"bytes": bytes(range(256)) * 10_000, "text": "é'" * 500_000}
    with kvql.Cache(tmp_path / "store", files=tmp_path) as cache, cache.connection() as con:
        con.execute("ALTER NAMESPACE cache SET (history = '1h')")
        cache.update(values)
        cache.undo(con.execute("DELETE FROM cache").revision)
        con.execute("EXPORT TO 'dump.kvql'")
        con.execute("USE imported")
        con.execute("IMPORT FROM 'dump.kvql'")
    subprocess.run(
        [KVQL, "copy", "kvql+file:store?ns=imported", "kvql+file:copy?ns=imported"],
        cwd=tmp_path,
        check=True,
        timeout=WAIT_S,
    )
    with kvql.Cache(tmp_path / "copy", namespace="imported") as copy:
        assert dict(copy) == values


def test_each_read_on_the_redis_port_counts_once_and_keeps_its_pair(roomy):
    url = f"rediss://{ADMIN}:{PASSWORD}@localhost:{roomy.redis_port}/2?ssl_ca_certs={roomy.ca}"
    with cache_on(roomy, namespace="db2", max_bytes=10_000) as cache, closing(redis.from_url(url)) as client:
        cache.update(a=1, b=1, c=1, d=1, unread=1)
        cache.push("e", 1)
        for command in ("GETEX a", "GETRANGE b 0 1", "STRLEN c", "TOUCH d", "LRANGE e 0 1"):
            client.execute_command(*command.split())
        assert cache.stats()["hits"] == 5
        for number in range(30):
            cache[f"x{number}"] = bytes(500)
        assert [key for key in cache if key < "x"] == list("abcde")
