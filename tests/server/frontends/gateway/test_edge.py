"""Readers of nginx see the right values when they change, and when parts fail. All programs are real."""

from __future__ import annotations

import signal
import socket
import subprocess
from collections.abc import Iterator
from urllib.parse import quote

import pytest

from tests import preloaded
from tests.server.frontends.gateway import parts
from tests.server.frontends.gateway.parts import Edge, get
from tests.server.frontends.gateway.test_answers import KEYS
from tests.servers import ADMIN, BIN, PASSWORD, WAIT_S, wait_until

pytestmark = pytest.mark.xdist_group("edge")  # all tests share the processes

VALUES: list[tuple[object, bytes]] = [
    ("é\r\nEND\r\n", "é\r\nEND\r\n".encode()),
    ("", b""),
    ("x" * 900_000, b"x" * 900_000),
    ("x" * 1_048_576, b"x" * 1_048_576),
    (b"\0\xff", b"\0\xff"),
    (5, b"5"),
    (True, b"true"),
    (None, b"null"),
    ({"a": [1]}, b'{"a": [1]}'),
]
"""Values, each with the body of its answer. memcached refuses the largest one."""


@pytest.fixture(scope="module")
def edge(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Edge]:
    """The values in memcached expire only after an hour, so no test can pass because of that."""
    made = Edge(tmp_path_factory.mktemp("edge"), "--memcached-expiry", "3600", "--stale", "15")
    try:
        yield made.start()
    finally:
        made.stop()


@pytest.fixture(autouse=True)
def _clean(edge: Edge) -> None:
    with edge.server.connect("shop") as admin:
        admin.execute("TRUNCATE NAMESPACE shop")


def write(edge: Edge, key: str, value: object) -> None:
    with edge.server.connect("shop") as admin:
        admin.execute("UPSERT ? ?", [key, value])


def wait_for(port: int, path: str, body: bytes | None) -> None:
    """Wait until a reader gets this body, or 404 for None."""

    def arrived() -> bool:
        answer = get(port, path)
        return answer.status == 404 if body is None else (answer.status, answer.body) == (200, body)

    wait_until(arrived)


@pytest.mark.long
def test_every_value_is_served_byte_for_byte(edge: Edge) -> None:
    pairs = {key: (key, key.encode()) for key in KEYS} | {f"v{number}": pair for number, pair in enumerate(VALUES)}
    with edge.server.connect("shop") as admin:
        admin.executemany("UPSERT ? ?", [(key, value) for key, (value, _) in pairs.items()])
    for key, (_, body) in pairs.items():
        path = "/shop/" + quote(key, safe="/:+'")
        wait_for(edge.gateway, path, body)
        wanted = get(edge.gateway, path)
        for port in (edge.cache, edge.memcached):
            for _ in range(2):  # the second answer comes from the cache
                got = get(port, path)
                assert (got.status, got.body) == (200, body), (key, got.headers)
                assert got.headers["content-type"] == wanted.headers["content-type"]
                assert got.headers["x-content-type-options"] == "nosniff"
    for key in ("a//b", f"v{len(VALUES) - 1}"):
        wait_until(lambda key=key: get(edge.memcached, f"/shop/{key}").headers["x-cache"] == "HIT")
        assert get(edge.memcached, f"/shop/{key}").body == pairs[key][1]
    assert get(edge.cache, "/shop/a//b").headers["x-cache"] in ("HIT", "REVALIDATED")


@pytest.mark.long
def test_head_and_etag(edge: Edge) -> None:
    write(edge, "a", "value")
    for port in (edge.gateway, edge.cache, edge.memcached):
        wait_for(port, "/shop/a", b"value")
        head = get(port, "/shop/a", "HEAD")
        assert (head.status, head.body, head.headers["content-length"]) == (200, b"", "5")
    for port in (edge.gateway, edge.cache):
        tag = get(port, "/shop/a").headers["etag"]
        assert get(port, "/shop/a", headers={"If-None-Match": tag}).status == 304
        assert get(port, "/shop/a", headers={"If-None-Match": '"other"'}).status == 200


@pytest.mark.long
def test_readers_see_changed_settings(edge: Edge) -> None:
    """Also those of nginx, which has kept the value with its old headers."""
    write(edge, "a.html", "<script>")
    with edge.server.connect("shop") as admin:
        for types, wanted in (("name", "text/plain"), ("name, html", "text/html"), ("name", "text/plain")):
            admin.execute(f"ALTER NAMESPACE shop SET (types = '{types}')")
            for port in (edge.gateway, edge.cache, edge.memcached):
                wait_until(lambda port=port, wanted=wanted: _type(port, "/shop/a.html") == wanted)


def _type(port: int, path: str) -> str:
    return get(port, path).headers["content-type"].partition(";")[0]


@pytest.mark.long
def test_all_nodes_are_used_and_corrected(edge: Edge) -> None:
    """nginx and the gateway must agree about the node of each key."""
    keys = [f"k{number}" for number in range(60)]
    with edge.server.connect("shop") as admin:
        for value in ("one", "two"):
            admin.executemany("UPSERT ? ?", [(key, value) for key in keys])
            for key in keys:
                wait_for(edge.memcached, f"/shop/{key}", value.encode())
                wait_until(lambda key=key: get(edge.memcached, f"/shop/{key}").headers["x-cache"] == "HIT")
        admin.execute("DELETE FROM shop")
    for key in keys:
        wait_for(edge.memcached, f"/shop/{key}", None)


@pytest.mark.guarantee("gateways")
@pytest.mark.long
@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGSTOP])
def test_a_node_fails_and_returns(edge: Edge, how: int) -> None:
    keys = [f"k{number}" for number in range(20)]
    with edge.server.connect("shop") as admin:
        admin.executemany("UPSERT ? 'old'", [(key,) for key in keys])
        for key in keys:
            wait_for(edge.memcached, f"/shop/{key}", b"old")
        if how == signal.SIGKILL:
            edge.end("node-1", how)
        else:
            edge.processes["node-1"].send_signal(how)
        for key in keys:
            assert get(edge.memcached, f"/shop/{key}").body == b"old"
        admin.executemany("UPSERT ? 'new'", [(key,) for key in keys])
        wait_for(edge.gateway, "/shop/k19", b"new")
        if how == signal.SIGKILL:
            edge.start_node(1)
        else:
            edge.processes["node-1"].send_signal(signal.SIGCONT)
        for key in keys:
            wait_for(edge.memcached, f"/shop/{key}", b"new")


@pytest.mark.long
def test_a_gateway_that_starts_again_removes_old_values(edge: Edge) -> None:
    write(edge, "a", "old")
    wait_for(edge.memcached, "/shop/a", b"old")
    wait_until(lambda: get(edge.memcached, "/shop/a").headers["x-cache"] == "HIT")
    wait_for(edge.cache, "/shop/a", b"old")
    assert edge.end("gateway") == 0
    write(edge, "a", "new")
    assert get(edge.memcached, "/shop/a").body == b"old"
    assert get(edge.cache, "/shop/a").body == b"old"
    edge.start_gateway()
    for port in (edge.memcached, edge.cache):
        wait_for(port, "/shop/a", b"new")


@pytest.mark.long
def test_a_gateway_that_hangs(edge: Edge) -> None:
    write(edge, "a", "old")
    for port in (edge.memcached, edge.cache):
        wait_for(port, "/shop/a", b"old")
    wait_until(lambda: get(edge.memcached, "/shop/a").headers["x-cache"] == "HIT")
    edge.processes["gateway"].send_signal(signal.SIGSTOP)
    write(edge, "a", "new")
    assert get(edge.memcached, "/shop/a").body == b"old"
    assert get(edge.cache, "/shop/a").body == b"old"
    edge.processes["gateway"].send_signal(signal.SIGCONT)
    for port in (edge.memcached, edge.cache):
        wait_for(port, "/shop/a", b"new")


@pytest.mark.long
def test_the_server_is_away(edge: Edge) -> None:
    write(edge, "a", "old")
    wait_for(edge.gateway, "/shop/a", b"old")
    wait_for(edge.cache, "/shop/a", b"old")
    edge.server.kill()
    assert get(edge.gateway, "/shop/a").body == b"old"
    wait_until(lambda: get(edge.gateway, "/shop/a").status == 503)  # after --stale
    assert get(edge.gateway, "/shop/absent").status == 503
    assert get(edge.cache, "/shop/a").body == b"old"
    edge.server.start()
    write(edge, "a", "new")
    for port in (edge.gateway, edge.memcached, edge.cache):
        wait_for(port, "/shop/a", b"new")
    wait_for(edge.gateway, "/absent/a", None)  # 503 until the gateway has listed the namespaces again


@pytest.mark.long
def test_only_public_namespaces_are_served(edge: Edge) -> None:
    """Also if the name belongs to another namespace later."""
    places = (edge.gateway, edge.memcached, edge.cache)
    with edge.server.connect() as admin, edge.server.connect(user="user") as user:
        user.execute("CREATE NAMESPACE other")
        user.execute("INSERT INTO other VALUES ('a', 'secret')")
        assert [get(port, "/other/a").status for port in places] == [404] * 3
        for end in ("ALTER NAMESPACE other SET (public = FALSE)", "DROP NAMESPACE other"):
            admin.execute("ALTER NAMESPACE other SET (public = TRUE)")
            for port in places:
                wait_for(port, "/other/a", b"secret")
            user.execute(end)
            for port in places:
                wait_for(port, "/other/a", None)
        with edge.server.connect(user="other") as other:
            other.execute("CREATE NAMESPACE other")
            other.execute("INSERT INTO other VALUES ('a', 'of another user')")
        write(edge, "b", "after it")
        wait_for(edge.gateway, "/shop/b", b"after it")
        assert [get(port, "/other/a").status for port in places] == [404] * 3
        admin.execute("ALTER NAMESPACE other SET (public = TRUE)")
        for port in places:
            wait_for(port, "/other/a", b"of another user")
        admin.execute("REVOKE gateway FROM edge")
        wait_for(edge.gateway, "/other/a", None)
        admin.execute("GRANT gateway TO edge")
        wait_for(edge.gateway, "/other/a", b"of another user")


@pytest.mark.long
def test_status_shows_the_gateway(edge: Edge) -> None:
    def lines() -> list[str]:
        done = preloaded.run(
            [BIN / "kvql-server", "status", edge.server.data], capture_output=True, text=True, check=True
        )
        return done.stdout.splitlines()

    wanted = f"gateway:    127.0.0.1:{edge.gateway}, "
    wait_until(lambda: any(line.startswith(wanted) and line.endswith(" s behind") for line in lines()))


@pytest.mark.long
def test_a_new_password_ends_the_gateway(edge: Edge) -> None:
    with edge.server.connect() as admin:
        admin.execute("ALTER USER edge PASSWORD 'another one, and no name'")
        assert edge.processes.pop("gateway").wait(WAIT_S) == 1
        assert "wrong user or password" in (edge.folder / "gateway.log").read_text()
        admin.execute("ALTER USER edge PASSWORD ?", [parts.PASSWORD])
    edge.start_gateway()


@pytest.mark.long
def test_hostile_requests(edge: Edge) -> None:
    write(edge, "a", "x")
    places = (edge.gateway, edge.memcached, edge.cache)
    for port in places:
        wait_for(port, "/shop/a", b"x")
        assert get(port, "/shop/a?x=1").status == 400
        assert get(port, "/shop/a", "POST").status in (403, 405)
        for path in ("/shop/" + "a" * 300, "/shop/a%0d%0aX:%20y", "/" + "%2e%2e/" * 20, "/shop/%00"):
            assert get(port, path).status in (400, 404)
        large = {"X-Large": "x" * 8_000}
        assert get(port, "/shop/a", headers=large).body == b"x"
        assert get(port, "/shop/a").body == b"x"
    with socket.create_connection(("127.0.0.1", edge.gateway)) as endless:
        endless.sendall(b"GET /shop/a HTTP/1.1\r\n")
        with pytest.raises(OSError):
            while True:
                endless.sendall(b"X: " + b"y" * 4_096 + b"\r\n")
    assert get(edge.gateway, "/shop/a").body == b"x"


@pytest.mark.long
@pytest.mark.parametrize(
    ("user", "password", "message"),
    [(ADMIN, PASSWORD, "is an administrator"), ("edge", "wrong", "wrong user or password")],
)
def test_a_login_that_the_gateway_refuses(edge: Edge, user: str, password: str, message: str) -> None:
    command = edge.gateway_command(user)
    command[command.index("--listen") + 1] = "127.0.0.1:0"
    done = subprocess.run(command, env={"KVQL_PASSWORD": password}, capture_output=True, text=True, check=False)
    assert done.returncode == 1 and message in done.stderr


@pytest.mark.long
def test_columns_change_before_and_after_a_table_becomes_public(edge: Edge) -> None:
    with edge.server.connect("shop") as admin:
        admin.execute("CREATE TABLE posts (id text PRIMARY KEY, secret text)")
        admin.execute("INSERT INTO posts VALUES ('a', 'x')")
        admin.execute("ALTER TABLE posts DROP secret, ADD n int DEFAULT 7")
        admin.execute("ALTER NAMESPACE posts SET (public = TRUE)")
        wait_for(edge.gateway, "/posts/a", b'{"id": "a", "n": 7}')
        admin.execute("ALTER TABLE posts RENAME n TO likes")
        wait_for(edge.gateway, "/posts/a", b'{"id": "a", "likes": 7}')
        admin.execute("DROP TABLE posts")
