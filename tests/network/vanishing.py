"""Clients of every port vanish, at the leader and at a standby. Each has a living twin, which must stay.

A kind of client is a generator with three steps: before the cut, right after it, and a check of the living twin.
"""

import base64
import http.client
import select
import ssl
import time
from contextlib import suppress

import psycopg
import redis

from tests.network import hosts
from tests.network.hosts import CA, FIRST, HTTP, NGINX, SECOND, aside, connect, wait_until
from tests.servers import ADMIN, PASSWORD


def _postgres(place, user):
    return psycopg.connect(host=place, user=user, password=PASSWORD, dbname="kvql", sslmode="require", autocommit=True)


def _postgres_with_lock(place, user):
    connection = _postgres(place, user)
    connection.execute(f"SELECT pg_advisory_lock({user.removeprefix('user')})")
    return connection


def _redis(place, user):
    connection = redis.SSLConnection(host=place, username=user, password=PASSWORD, ssl_ca_certs=CA, socket_timeout=None)
    connection.connect()
    return connection


def postgres_idle(site, place, user):
    connection = _postgres_with_lock(place, user)
    yield
    yield
    assert connection.execute("SELECT 1").fetchone() == (1,)


def postgres_with_unacknowledged_data(site, place, user):
    connection = _postgres_with_lock(place, user)
    connection.execute(f"LISTEN {user}")
    yield
    with _postgres(hosts.name_of(FIRST), ADMIN) as sender:
        sender.execute(f"NOTIFY {user}")
    yield
    assert next(connection.notifies()).channel == user


def postgres_with_a_full_buffer(site, place, user):
    connection = _postgres_with_lock(place, user)
    connection.pgconn.send_query(b"SELECT repeat('x', 10000) FROM generate_series(1, 1000)")
    select.select([connection], [], [])
    yield
    yield
    assert connection.pgconn.get_result().ntuples == 1000


def redis_waiting(site, place, user, further_requests=0):
    connection = _redis(place, user)
    connection.send_command("BLPOP", user, 0)
    requests = connection.pack_commands([("SET", "filler", "x" * 100_000)] * further_requests)
    sending = aside(connection.send_packed_command, requests)
    yield
    yield
    sending.result()
    assert connection.read_response() == [user.encode(), b"job"]


def redis_whose_requests_are_not_read(site, place, user):
    return redis_waiting(site, place, user, further_requests=25)


def grpc_with_lock(site, place, user):
    site.ask(f"PUT {user}_lock 0")
    connection = connect(place, user)
    for _ in range(5):  # so that the last write takes the fast path
        connection.execute("UPDATE ? ?", [f"{user}_lock", 0])
    connection.execute("BEGIN")
    connection.execute(f"SELECT value WHERE key = '{user}_lock' FOR UPDATE").fetchall()
    yield
    yield
    connection.execute("SELECT 1")  # after an explicit lock, the next statement takes the general path
    connection.execute("UPDATE ? ?", [f"{user}_lock", 1])
    connection.commit()


def grpc_waiting(site, place, user):
    call = aside(connect(place, user).execute, f"POP {user} WAIT 1h")
    yield
    yield
    assert call.result().fetchall() == [(user, "job")]


def grpc_with_unacknowledged_data(site, place, user):
    connection = connect(place, user)
    events = connection.watch(f"WATCH WHERE key = '{user}_large'")
    yield
    site.ask(f"PUT {user}_large ?", "x" * 500_000)
    yield
    assert len(next(events).value) == 500_000


def grpc_behind_nginx(site, place, user):
    return grpc_with_lock(site, f"{place}:{NGINX}", user)


def http_watching(site, place, user):
    site.ask(f"CREATE NAMESPACE {user}")
    connection = http.client.HTTPSConnection(place, HTTP, context=ssl.create_default_context(cafile=CA))
    login = base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
    connection.request("GET", f"/v1/watch?namespace={user}", headers={"Authorization": f"Basic {login}"})
    events = connection.getresponse()
    yield
    yield
    site.ask("PUT apples 1", namespace=user)
    assert any(b"apples" in line for line in events)


_ONLY_AT_THE_LEADER = [grpc_behind_nginx, http_watching]
_AT_BOTH = [
    postgres_idle,
    postgres_with_unacknowledged_data,
    redis_waiting,
    redis_whose_requests_are_not_read,
    grpc_with_lock,
    grpc_waiting,
    grpc_with_unacknowledged_data,
    postgres_with_a_full_buffer,  # the last one, because TCP probes it ever more rarely
]


def _begin(site, name_of):
    """Connect a client of each kind. Return their descriptions and remaining steps, by user."""
    kinds = [(kind, FIRST) for kind in _ONLY_AT_THE_LEADER]
    kinds += [(kind, host) for kind in _AT_BOTH for host in (FIRST, SECOND)]
    clients = {}
    for kind, host in kinds:
        user = next(site.users)
        steps = kind(site, name_of(host), user)
        next(steps)
        clients[user] = f"{kind.__name__} at {name_of(host)}", steps
    return clients


def vanished_clients(site):
    # no other limit may end a session
    site.settings |= {"http": f"0.0.0.0:{HTTP}", "statement_timeout_s": 600}
    site.start_cluster()
    site.start_nginx()
    site.observe(FIRST)
    site.ask("PUSH first 1")  # a namespace's first list changes its definition, and would wait for the locks
    living = _begin(site, hosts.name_of)
    vanishing = _begin(site, hosts.far_name_of)
    everybody = living | vanishing

    def present(clients):
        users = {session["user"] for session in site.ask("SHOW SESSIONS")}
        return [description for user, (description, _) in clients.items() if user in users]

    def advisory_locks():
        return len(site.ask("SELECT * FROM pg_locks WHERE locktype = 'advisory'"))

    wait_until(lambda: len(present(everybody)) == len(everybody))
    assert advisory_locks() == 12
    time.sleep(1)  # let the clients acknowledge what they have got, so that the idle ones are idle for TCP, too
    site.cut_off_far_clients()
    for _, steps in everybody.values():
        next(steps)
    with suppress(AssertionError):
        wait_until(lambda: not present(vanishing), site.client_timeout_s + 30)
    assert not present(vanishing), f"these still have a session: {present(vanishing)}"
    if not site.is_short:
        time.sleep(2 * site.client_timeout_s)  # beyond nginx's default limits, and the pause between TCP's probes
    assert advisory_locks() == 6

    for user in everybody:
        site.ask(f"PUSH {user} 'job'")
    for _, steps in living.values():
        next(steps, None)
    for user, (description, _) in vanishing.items():
        assert site.ask(f"POP {user}"), f"{description} has taken an item"
    site.ask("BEGIN")
    site.ask("LOCK TABLE main NOWAIT")
    return f"{len(vanishing)} clients have vanished, and {len(living)} have stayed"
