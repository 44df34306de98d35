"""Try the settings of docs/guides/troubleshooting.md as they are printed, while the leader's host falls silent."""

import psycopg
import redis

from tests.network import hosts
from tests.network.hosts import CLIENTS, ETCD, FIRST, NGINX, SECOND, aside, printed, wait_until
from tests.servers import ADMIN, PASSWORD

_NOTICED_S = 60
"""Without the settings, psycopg takes over two minutes to connect, and longer to notice the silence."""


def _postgres():
    return psycopg.connect(printed("text psycopg"), user=ADMIN, password=PASSWORD, autocommit=True)


def _send_megabytes_through_nginx(site):
    with hosts.connect(f"{hosts.name_of(FIRST)}:{NGINX}", ADMIN) as connection:
        connection.execute("BEGIN")
        connection.execute("PUT large ?, other ?", ["x" * 1_000_000] * 2)
        connection.commit()
    assert len(site.ask("GET large")[0]["value"]) == 1_000_000


def other_clients(site):
    site.start_cluster()
    site.start_nginx()
    site.observe(FIRST)
    _send_megabytes_through_nginx(site)

    holder = _postgres()
    holder.execute("SELECT pg_advisory_lock(7)")
    waiting = aside(_postgres().execute, "SELECT pg_advisory_lock(7)")
    wait_until(lambda: any(session["waits_for"] for session in site.sessions(ADMIN)))

    example = {"user": ADMIN, "password": PASSWORD}
    exec(printed("py redis"), example)  # noqa: S102 - an example of our own manual
    client = example["client"]
    before = hosts.client_ports()
    client.set("n", 0)
    site.lose_answers(hosts.client_ports() - before)
    counting = aside(client.incr, "n")
    wait_until(lambda: site.ask("GET n")[0]["value"])

    site.isolate(FIRST, [ETCD, SECOND, CLIENTS])
    sending = aside(holder.execute, "SELECT 1")
    assert isinstance(sending.exception(_NOTICED_S), psycopg.OperationalError)
    assert isinstance(waiting.exception(_NOTICED_S), psycopg.OperationalError)
    assert isinstance(counting.exception(_NOTICED_S), redis.TimeoutError)

    site.observe(SECOND)
    again = aside(_postgres).result(_NOTICED_S)
    assert again.execute("SELECT pg_try_advisory_lock(7)").fetchone() == (True,)
    assert aside(client.incr, "n").result(_NOTICED_S) == 2
    return "psycopg and redis-py have gone on"
