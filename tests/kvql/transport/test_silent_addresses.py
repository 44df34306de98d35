"""An address that neither answers nor refuses delays a process once. The tests count channels instead of seconds."""

import shutil
import socket
import subprocess
import threading
import time
from contextlib import ExitStack, closing
from types import SimpleNamespace

import pytest

import kvql
from kvql.hosts import process
from kvql.transport import channel, repeats, silence
from kvql.transport.target import parse_target
from tests.kvql.client.proxy import Proxy
from tests.servers import WAIT_S, wait_until

LOGIN = {"password": "secret", "insecure": True, "autocommit": True}


@pytest.fixture
def opened(monkeypatch):
    """The ports to which channels were opened."""
    ports = []
    new_channel = channel.Channel._new_channel

    def counted(self, place, roots):
        ports.append(place.port)
        return new_channel(self, place, roots)

    monkeypatch.setattr(channel.Channel, "_new_channel", counted)
    yield ports
    silence._silent.clear()


@pytest.fixture
def proxy(faulty):
    with closing(Proxy(faulty.port)) as made:
        yield made


def url_of(*ports):
    return "kvql://ann@" + ",".join(f"127.0.0.1:{port}" for port in ports) + "/main"


def test_a_silent_address_is_tried_last_until_it_is_back(faulty, proxy, opened, monkeypatch):
    url = url_of(proxy.port, faulty.port)
    proxy.answers.clear()
    kvql.connect(url, timeout=10**6, **LOGIN).close()
    assert opened == [proxy.port, faulty.port]
    monkeypatch.setattr(channel, "NEXT_ADDRESS_S", WAIT_S)
    kvql.connect(url, **LOGIN).close()
    assert opened[2:] == [faulty.port]
    proxy.answers.set()
    wait_until(lambda: not silence.is_silent(parse_target(url)))
    kvql.connect(url, **LOGIN).close()
    assert opened[3:] == [proxy.port]


def test_a_slow_start_of_grpc_does_not_hide_the_silence(faulty, proxy, opened, monkeypatch):
    new_channel = channel.Channel._new_channel

    def slow_at_first(*arguments):
        if not opened:
            time.sleep(channel.NEXT_ADDRESS_S)
        return new_channel(*arguments)

    monkeypatch.setattr(channel.Channel, "_new_channel", slow_at_first)
    proxy.answers.clear()
    kvql.connect(url_of(proxy.port, faulty.port), **LOGIN).close()
    assert silence.is_silent(parse_target(url_of(proxy.port)))


def test_the_error_names_each_address(proxy, opened):
    proxy.answers.clear()
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        port = refusing.getsockname()[1]
        with pytest.raises(kvql.OperationalError, match=f"{proxy.port}: .*{port}: connection refused"):
            kvql.connect(url_of(proxy.port, port), timeout=0.3, **LOGIN)


def give_up(connection, proxy, monkeypatch):
    proxy.cut()
    proxy.answers.clear()
    with monkeypatch.context() as short:
        short.setattr(repeats, "RETURN_S", 0.2)
        short.setattr(connection._client._transport._access, "timeout_s", 0.3)
        with pytest.raises(kvql.OperationalError, match="still not responding"):
            connection.get("a")


@pytest.mark.long
def test_later_calls_fail_at_once_until_the_server_is_back(proxy, opened, monkeypatch):
    monkeypatch.setattr(silence, "_probe", lambda *_: None)  # the call itself must notice the return
    with kvql.connect(url_of(proxy.port), **LOGIN) as connection:
        connection.execute("PUT a 1")
        give_up(connection, proxy, monkeypatch)
        opened.clear()
        for statement, sqlstate in ("GET a", "08006"), ("PUT b 1", "08006"), ("SELECT * FROM main", "08001"):
            with pytest.raises(kvql.OperationalError, match="still not responding") as caught:
                connection.execute(statement)
            assert caught.value.sqlstate == sqlstate
        assert opened == []
        record = silence._silent[f"127.0.0.1:{proxy.port}"]
        assert record.extra_s < silence.EXTRA_S
        record.extra_s = WAIT_S
        monkeypatch.setattr(silence, "EXTRA_S", WAIT_S)
        proxy.answers.set()
        assert connection.get("a") == 1


NGINX = """
daemon off; master_process off; pid nginx.pid; error_log nginx.log; events {{}}
http {{
    access_log off;
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    server {{ listen 127.0.0.1:{port} http2; location / {{ grpc_pass 127.0.0.1:{target}; }} }}
}}
"""


@pytest.fixture
def nginx(proxy, tmp_path):
    """The port of an nginx before ``proxy``."""
    if not shutil.which("nginx"):
        pytest.skip("needs nginx")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    (tmp_path / "nginx.conf").write_text(NGINX.format(port=port, target=proxy.port))
    with subprocess.Popen(["nginx", "-e", "nginx.log", "-p", tmp_path, "-c", "nginx.conf"]) as running:
        try:
            wait_until((tmp_path / "nginx.pid").exists)
            yield port
        finally:
            running.kill()


@pytest.mark.long
def test_a_living_proxy_does_not_hide_a_silent_server(nginx, proxy, opened, monkeypatch):
    with kvql.connect(url_of(nginx), **LOGIN) as connection:
        transport = connection._client._transport
        transport.refused()  # as after a broken session
        proxy.answers.clear()
        with monkeypatch.context() as short:
            short.setattr(repeats, "RETURN_S", 0.2)
            short.setattr(transport._access, "timeout_s", 1)
            with pytest.raises(kvql.OperationalError):
                connection.get("a")
        opened.clear()
        with pytest.raises(kvql.OperationalError, match="still not responding"):
            connection.get("a")
        assert opened == []
        proxy.answers.set()
        wait_until(lambda: not silence.is_silent(parse_target(url_of(nginx))))
        assert connection.execute("PUT a 1").rowcount == 1


@pytest.mark.long
def test_a_pool_gives_up_as_a_whole_but_other_connections_wait(proxy, opened, monkeypatch):
    url = url_of(proxy.port)
    with ExitStack() as stack:
        pool = stack.enter_context(kvql.ConnectionPool(url, min_size=2, timeout=10**6, **LOGIN))
        first, second = (stack.enter_context(pool.connection()) for _ in range(2))
        other = stack.enter_context(kvql.connect(url, **LOGIN))
        other.execute("PUT a 1")
        give_up(first, proxy, monkeypatch)
        opened.clear()
        with pytest.raises(kvql.OperationalError, match="still not responding"):
            second.get("a")
        with pytest.raises(kvql.OperationalError, match="still not responding"):
            stack.enter_context(pool.connection())
        assert opened == []
        threading.Thread(target=lambda: (wait_until(lambda: opened), proxy.answers.set())).start()
        assert other.get("a") == 1
        assert second.get("a") == 1


@pytest.mark.long
@pytest.mark.parametrize("loser", ["an old connection", "a new connection"])
def test_a_pool_gives_up_on_a_killed_server_until_it_is_back(loser, faulty, proxy, opened, monkeypatch):
    monkeypatch.setattr(silence, "note", lambda _: None)  # on a busy machine, even a refusal is slow
    with ExitStack() as stack:
        refusing = stack.enter_context(socket.socket())
        refusing.bind(("127.0.0.1", 0))
        pool = stack.enter_context(kvql.ConnectionPool(url_of(proxy.port), **LOGIN))
        first = stack.enter_context(pool.connection())

        def kill():
            proxy.target = refusing.getsockname()[1]
            proxy.cut()

        def restart():
            wait_until(lambda: len(opened) > 1)
            proxy.target = faulty.port

        kill()
        with monkeypatch.context() as short:
            short.setattr(repeats, "RETURN_S", 0.2)
            with pytest.raises(kvql.OperationalError):
                first.get("a") if loser == "an old connection" else stack.enter_context(pool.connection(1))
        opened.clear()
        with pytest.raises(kvql.OperationalError):
            stack.enter_context(pool.connection(3))
        assert opened == [proxy.port]
        proxy.target = faulty.port
        stack.enter_context(pool.connection()).execute("PUT a 1")

        kill()
        if loser == "an old connection":  # it has missed the return, and must not end the patience of the others
            with monkeypatch.context() as short:
                short.setattr(repeats, "RETURN_S", 0.2)
                with pytest.raises(kvql.OperationalError):
                    first.get("a")
        opened.clear()
        threading.Thread(target=restart).start()
        assert stack.enter_context(pool.connection()).get("a") == 1


def test_each_process_probes_for_itself(opened, monkeypatch):
    probes = []
    place = parse_target(url_of(1))
    monkeypatch.setattr(silence, "_probe", lambda _place, _silence, generation: probes.append(generation))
    for generation in (7, 7, 8):
        monkeypatch.setattr(silence, "process", SimpleNamespace(current=lambda now=generation: now))
        silence.note(place)
    wait_until(lambda: sorted(probes) == [7, 8])


def test_a_process_without_threads_remembers_nothing(faulty, proxy, opened, monkeypatch):
    monkeypatch.setattr(process, "may_have_threads", lambda: False)
    proxy.answers.clear()
    for _ in range(2):
        kvql.connect(url_of(proxy.port, faulty.port), **LOGIN).close()
    assert opened == [proxy.port, faulty.port] * 2
