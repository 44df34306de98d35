"""The columns of the table.

A failure is a generator with three steps: it starts the servers, begins to fail, and waits until a server works again.
It last yields the host of that server. A disturbance has the same steps, but nobody dies, so no connection may end.
"""

import time

from tests.network.hosts import CLIENTS, ETCD, FIRST, NGINX, SECOND, client_ports, far_name_of, name_of
from tests.servers import WAIT_S

_BEYOND_PATIENCE_S = 34
_OUTAGE_S = 16
_SLOW_S = 30
"""Long enough to transfer 3 MB at 1 Mbit/s."""
_IN_FLIGHT_BYTES = 128 * 1024
"""One second of the slow link. Without this limit, TCP sometimes queues more than five seconds of data on the link, and
a client with several addresses is meant to give up after such a delay."""


def kill(site):
    site.start()
    successor = site.load()
    yield
    site.kill()
    yield
    site.start(loaded=successor)
    yield FIRST


def two_restarts(site):
    site.start()
    second = site.load()
    third = site.load()
    yield
    site.kill()
    yield
    site.start(loaded=second)
    time.sleep(_BEYOND_PATIENCE_S)
    site.servers[FIRST].terminate()
    site.servers[FIRST].wait(WAIT_S)
    site.start(loaded=third)
    yield FIRST


def dropped_packets(site):
    site.start_cluster()
    yield
    site.isolate(FIRST, [ETCD, SECOND, CLIENTS])
    yield
    site.servers[FIRST].wait(WAIT_S)
    yield SECOND


def forgotten_connection(site):
    site.start()
    # With two addresses, a client notices the silence before the server does. With one, it does so afterwards.
    if site.is_short:
        site.places += f",{far_name_of(FIRST)}"
    yield
    site.forget(client_ports())
    yield
    yield FIRST


def lost_etcd(site):
    site.start_cluster()
    yield
    site.isolate(FIRST, [ETCD])
    yield
    site.servers[FIRST].wait(WAIT_S)
    yield SECOND


def kill_behind_nginx(site):
    site.start_nginx()
    site.places = f"{name_of(FIRST)}:{NGINX}"
    yield from kill(site)


def _start_for_disturbance(site):
    site.keeps_connections = True
    # the default client_timeout_s applies, and no other limit may end a wait
    site.settings = {"statement_timeout_s": 600}
    site.start()


def _lasting_ports(site):
    time.sleep(1)  # gRPC closes the observer's connection in the background
    return client_ports() - site.ports_of_replicas


def _check_still_open(site, ports):
    closed = {port: site.port_owners.get(port, "not opened by a row") for port in ports - client_ports()}
    assert not closed, f"these connections were closed: {closed}"


def slow_link(site):
    site.limit_tcp_windows(_IN_FLIGHT_BYTES)
    _start_for_disturbance(site)
    site.places += f",{far_name_of(FIRST)}"  # with two addresses, a client has its shortest time limits
    yield
    site.stop_dropping()
    ports = _lasting_ports(site)
    with site.slow_link("1mbit"):
        yield
        time.sleep(_SLOW_S)
    _check_still_open(site, ports)
    yield FIRST


def short_outage(site):
    _start_for_disturbance(site)
    yield
    ports = _lasting_ports(site)
    site.isolate(FIRST, [CLIENTS])
    yield
    time.sleep(_OUTAGE_S)
    site.stop_dropping()
    _check_still_open(site, ports)
    yield FIRST


FAILURES = {
    "kill": kill,
    "two restarts": two_restarts,
    "dropped packets": dropped_packets,
    "forgotten connection": forgotten_connection,
    "lost etcd": lost_etcd,
    "kill behind nginx": kill_behind_nginx,
}
DISTURBANCES = {"slow link": slow_link, "short outage": short_outage}
