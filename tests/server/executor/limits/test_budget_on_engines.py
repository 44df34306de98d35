"""A budget and NOLOGIN hold for concurrent sessions on every port, with every engine, and after a crash."""

import http.client
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count

import psycopg
import pytest
import redis

import kvql
from tests.cluster.members import EtcdCluster
from tests.server.executor.limits.accounts import PORTS, USER, Ports
from tests.server.frontends.http.client import Http, Refused
from tests.server.frontends.postgres.port import POSTGRES, connect
from tests.servers import Server, wait_until

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("budget on engines")]

BUDGET = 600
DISCONNECTED = (OSError, http.client.HTTPException, redis.RedisError, psycopg.Error, kvql.Error)


@pytest.fixture(params=["memory", "hashtable", "etcd", "mongodb"])
def servers(request, tmp_path):
    """The servers of one store, in which the user owns the namespace main. MongoDB gets two servers."""
    arguments = (*POSTGRES, *PORTS)
    with ExitStack() as stack:
        if request.param == "etcd":
            cluster = EtcdCluster(tmp_path, 1)
            stack.callback(cluster.stop)
            arguments += ("--engine", cluster.url("shop", lease=5))
        elif request.param == "mongodb":
            arguments += ("--engine", request.getfixturevalue("mongodb").url(tmp_path.name))
        engine = "memory" if request.param == "memory" else "hashtable"
        running = []
        for number in range(2 if request.param == "mongodb" else 1):
            server = Server(tmp_path / f"server{number}", engine, arguments, keeps_port=True)
            if running:  # servers can only share a sequencer if they trust each other's certificates
                shutil.copytree(running[0].ca.parent, server.ca.parent)
            running.append(server.start())
            stack.callback(server.stop)
        with running[0].connect() as admin:
            admin.executescript("CREATE NAMESPACE main; ALTER NAMESPACE main OWNER TO user")
        yield running


def crash(server):
    """Kill and restart a server, unless that would lose its store."""
    if server.engine != "memory":
        server.kill()
        server.stop()
        server.start()


def write_until_error(ports, port, prefix):
    """Insert two new keys in each commit. Return the number of acknowledged keys, and the error."""
    for number in count():
        first = f"{prefix}_{number}a"
        second = f"{prefix}_{number}b"
        try:
            if port == "redis":
                ports.redis.mset({first: 1, second: 1})
                continue
            text = f"PUT {first} 1, {second} 1" if number % 2 else f"BEGIN; PUT {first} 1; PUT {second} 1; COMMIT"
            error = ports.run(port, text)
        except DISCONNECTED as e:
            error = str(e)
        if error is not None:
            return 2 * number, error


def start_loops(servers, stack, prefix):
    sessions = [Ports(server, stack) for server in (servers[0], servers[-1])]
    pool = stack.enter_context(ThreadPoolExecutor(8))
    return [
        pool.submit(write_until_error, ports, port, f"{prefix}{number}{port}")
        for number, ports in enumerate(sessions)
        for port in Ports.NAMES
    ]


def key_count(admin):
    return admin.execute("SELECT count(*) FROM main").fetchone()[0]


@pytest.mark.guarantee("write-budgets")
def test_eight_sessions_share_one_budget(servers):
    with ExitStack() as stack:
        with servers[0].connect() as admin:
            admin.execute(f"ALTER USER user SET (max_unreviewed_rows = {BUDGET})")
            loops = start_loops(servers, stack, "early")
            wait_until(lambda: key_count(admin) >= BUDGET // 10)
        crash(servers[0])
    acknowledged = sum(loop.result()[0] for loop in loops)
    with servers[-1].connect() as admin:
        written = key_count(admin)
        assert acknowledged <= written <= BUDGET
        assert admin.execute("SELECT unreviewed_rows FROM pg_user_budgets").fetchone() == (written,)
        revisions = sorted(row[0] for row in admin.execute("SHOW HISTORY WHERE unreviewed()"))
        assert len(revisions) == written // 2

        admin.execute("ALTER USER user ACCEPT CHANGES UNTIL REVISION ?", [revisions[-2]])
        with ExitStack() as stack:
            loops = start_loops(servers, stack, "late")
        for loop in loops:
            assert "max_unreviewed_rows" in loop.result()[1]
        assert key_count(admin) == written - 2 + BUDGET
        admin.execute("RESTORE REVISION WHERE unreviewed()")
        assert key_count(admin) == written - 2


@pytest.mark.parametrize("servers", ["hashtable", "mongodb"], indirect=True)
def test_small_commits_do_not_starve_a_large_one(servers):
    with servers[0].connect() as admin, servers[0].connect("main", USER) as agent:
        admin.execute("ALTER USER user SET (max_unreviewed_rows = 15000)")
        with ExitStack() as stack:
            start_loops(servers, stack, "key")
            stack.callback(admin.execute, "ALTER USER user SET (max_unreviewed_rows = 0)")  # ends the loops
            agent.execute("INSERT INTO main SELECT 'large' || i, i FROM generate_series(1, 5000) i")
        assert admin.execute("SELECT unreviewed_rows FROM pg_user_budgets").fetchone() == (key_count(admin),)


def insert_until_error(server, prefix):
    insert = "INSERT INTO main SELECT ? || i, i FROM generate_series(1, 300) i"
    with server.connect("main", USER) as agent, pytest.raises(kvql.Error, match="max_unreviewed_rows"):
        for number in count():
            agent.execute(insert, [f"{prefix}_{number}_"])


@pytest.mark.parametrize("servers", ["hashtable"], indirect=True)
def test_large_commits_do_not_starve_a_larger_one(servers):
    [server] = servers
    with server.connect() as admin, server.connect("main", USER) as agent:
        admin.execute("ALTER USER user SET (max_unreviewed_rows = 200000)")
        agent.execute("BEGIN")
        agent.execute("INSERT INTO main SELECT 'large' || i, i FROM generate_series(1, 5000) i")
        with ThreadPoolExecutor(4) as pool, ExitStack() as stack:
            loops = [pool.submit(insert_until_error, server, f"key{number}") for number in range(4)]
            stack.callback(admin.execute, "ALTER USER user SET (max_unreviewed_rows = 0)")  # ends the loops
            wait_until(lambda: key_count(admin) > 0)
            agent.execute("COMMIT")
        for loop in loops:
            loop.result()
        assert admin.execute("SELECT unreviewed_rows FROM pg_user_budgets").fetchone() == (key_count(admin),)


@pytest.mark.guarantee("privileges")
def test_nologin_stops_every_session(servers):
    other = servers[-1]
    with ExitStack() as stack, servers[0].connect() as admin:
        idle = Ports(other, stack)
        tokens = idle.http.send("POST", "/v1/login").json
        watch = idle.http.watch(namespace="main")
        stack.callback(watch.close)
        idle.postgres.execute("SELECT pg_advisory_lock(7)")
        idle.grpc.executescript("BEGIN ISOLATION LEVEL READ COMMITTED; PUT pending 1")
        loops = start_loops(servers, stack, "key")
        wait_until(lambda: key_count(admin) >= 200)

        admin.execute("ALTER USER user NOLOGIN")
        written = key_count(admin)
        with pytest.raises(kvql.Error):
            idle.grpc.execute("COMMIT")
        assert sum(loop.result()[0] for loop in loops) <= written == key_count(admin)
        with pytest.raises(Refused, match="28000"):
            while True:
                next(watch)
        with connect(servers[0]) as waiter:
            wait_until(lambda: waiter.execute("SELECT pg_try_advisory_lock(7)").fetchone()[0])
        assert idle.http.query("SELECT 1").failure == (401, "28P01")
        with pytest.raises(redis.AuthenticationError):
            wait_until(lambda: not idle.redis.ping())

    crash(other)
    with pytest.raises(kvql.Error, match="not permitted to log in"):
        other.connect("main", USER)
    with pytest.raises(psycopg.Error, match="not permitted to log in"):
        connect(other, USER)
    with servers[0].connect() as admin:
        admin.execute("ALTER USER user LOGIN")
    with other.connect("main", USER) as agent:
        assert key_count(agent) == written
    assert Http(other.http_port, f"Bearer {tokens['access_token']}").query("SELECT 1").status == 401
    assert Http(other.http_port, f"Bearer {tokens['refresh_token']}").send("POST", "/v1/refresh").status == 401
