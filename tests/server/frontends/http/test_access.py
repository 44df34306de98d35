"""Logins, rights, foreign pages, and clients that send or read badly."""

import gzip
import http.client
import socket
import ssl

import pytest
from kvql_server.frontends.http.routes import Site
from kvql_server.frontends.http.served import StandingBy
from kvql_server.system.settings import Settings

from tests.server.frontends.http.client import DESCRIPTION, HTTP, SCHEMAS, Http, Refused, basic
from tests.servers import WAIT_S, Server, wait_until

OPERATIONS = [
    (method.upper(), path, one) for path, ways in DESCRIPTION["paths"].items() for method, one in ways.items()
]
LARGE = "SELECT repeat('x', 1000) FROM generate_series(1, 10000000)"
ENDLESS = "SELECT count(*) FROM generate_series(1, 10000000000) AS n WHERE n % 7 = 9"


def raw(port, head, body=b""):
    connection = socket.create_connection(("127.0.0.1", port), WAIT_S)
    connection.sendall(f"POST /v1/query HTTP/1.1\r\nHost: localhost\r\n{head}\r\n\r\n".encode() + body)
    return connection


def sent(port, text):
    return raw(port, f"Authorization: {basic()}\r\nContent-Length: {len(text)}", text.encode())


def sessions(client):
    return len(client.query("SHOW SESSIONS").rows) - 1


def test_the_description_has_all_routes_and_options():
    from kvql_server.frontends.http import assist, imports, request_parts

    routes = {(min(route.methods), route.path) for route in Site(StandingBy(Settings())).routes}
    assert routes - {("GET", "/"), ("GET", "/console/{name:path}")} == {
        (method, path) for method, path, _ in OPERATIONS
    }
    assert (*SCHEMAS["Query"]["properties"],) == request_parts.Query.__struct_fields__
    assert (*SCHEMAS["Text"]["properties"],) == assist.Text.__struct_fields__
    named = [one["name"] for one in DESCRIPTION["paths"]["/v1/import"]["post"]["parameters"]]
    assert (*named,) == imports.Upload.__struct_fields__


def test_only_the_described_routes_work_without_a_login(client):
    for authorization in (None, "Bearer wrong", "Bearer", "Basic ???"):
        for method, path, operation in OPERATIONS:
            headers = {"cookie": client.authorization, "sec-fetch-mode": "cors"}
            reply = Http(client.port, authorization).send(method, path, headers=headers)
            assert (reply.status == 401) == (operation.get("security") != []), path
            assert "set-cookie" not in reply.headers and "Basic" not in reply.headers.get("www-authenticate", "")
    assert client.send("GET", "/v1/me").json["user"]


def test_tokens_are_refreshed_and_end_with_their_watches(admin):
    admin.run("PUT a 1", namespace="shop")
    first = admin.send("POST", "/v1/login").json
    second = Http(admin.port, f"Bearer {first['refresh_token']}").send("POST", "/v1/refresh").json
    user = Http(admin.port, f"Bearer {second['access_token']}")
    watch = user.watch(namespace="shop")
    assert user.send("POST", "/v1/logout").status == 200
    assert user.query("SELECT 1").failure == (401, "28000")
    with pytest.raises(Refused, match="28000"):
        next(watch)
    watch.close()


def test_a_remembered_password_passes_neither_a_change_nor_the_throttle(admin, web):
    admin.run("CREATE USER ann PASSWORD 'first: pässword'")
    ann = Http(admin.port, basic("ann", "first: pässword"))
    assert ann.query("SELECT 1").rows == [[1]]
    admin.run("ALTER USER ann PASSWORD 'second password'")
    assert ann.query("SELECT 1").failure == (401, "28P01")
    right = Http(admin.port, basic("ann", "second password"))
    assert right.query("SELECT 1").rows == [[1]]
    assert [ann.query("SELECT 1").status for _ in range(9)] == [401] * 9  # one stale password counts once
    admin.run("ALTER USER ann PASSWORD 'third password' RETAIN CURRENT PASSWORD")
    assert [right.query("SELECT 1").status for _ in range(2)] == [200, 200]
    admin.run("ALTER USER ann DISCARD OLD PASSWORD")
    assert right.query("SELECT 1").failure == (401, "28P01")
    right = Http(admin.port, basic("ann", "third password"))
    guessers = [Http(admin.port, basic("ann", f"guess {number}")) for number in range(4)]
    assert [one.query("SELECT 1").status for one in guessers] == [401] * 3 + [429]
    reply = right.query("SELECT 1")
    assert reply.failure == (429, "53400")
    assert reply.json["error"]["hint"] == f"try again in {reply.headers['retry-after']} s"
    assert 'create_user actor="admin" peer="ipv4:127.0.0.1:' in web.logs[-1].read_text()


@pytest.mark.guarantee("privileges")
@pytest.mark.long
def test_an_upload_has_the_rights_of_its_user(admin):
    admin.run("PUT a 1; GRANT READ ON NAMESPACE shop TO user", namespace="shop")
    reply = Http(admin.port, basic("user")).send("POST", "/v1/import", "a,b\n1,2\n", namespace="shop")
    assert reply.failure == (403, "42501") and admin.query("COUNT", namespace="shop").rows == [[1]]


@pytest.mark.long
def test_an_upload_that_unpacks_to_much_is_refused(admin):
    packed = gzip.compress(b"PK\x03\x04" + bytes(60_000_000), 1)
    reply = admin.send("POST", "/v1/import", packed, namespace="shop", name="a.xlsx.gz")
    assert reply.status == 400 and b"too large" in reply.body, reply.body


def test_the_host_is_checked(admin):
    hosts = [
        "localhost:1",
        "[::1]:1",
        "10.0.0.1",
        "DB.example.com",
        "a.inner.example",
        "evil.example",
        "localhost.evil",
    ]
    assert [admin.query("SELECT 1", {"host": host}).status for host in hosts] == [200] * 5 + [421] * 2


def test_only_named_origins_are_served(admin):
    own, named = f"http://127.0.0.1:{admin.port}", "https://app.example.com"
    for origin in ("https://evil.example", "null", "http://127.0.0.1:1"):
        assert admin.query("PUT a 1", {"origin": origin}, namespace="shop").failure == (403, "42501")
    assert admin.query("SHOW NAMESPACES", {"origin": own}).rows == []
    assert admin.query("SELECT 1", {"origin": named}).headers["access-control-allow-origin"] == named
    asked = {
        "origin": named,
        "access-control-request-method": "POST",
        "access-control-request-headers": "authorization",
    }
    assert Http(admin.port).send("OPTIONS", "/v1/query", headers=asked).status == 200


def test_tls(web):
    context = ssl.create_default_context(cafile=web.ca)
    connection = http.client.HTTPSConnection("localhost", web.http_port, context=context)
    connection.request("POST", "/v1/query", "SELECT 41 + 1", {"authorization": basic()})
    assert b"[[42]]" in connection.getresponse().read()
    connection.close()


def test_the_token_is_checked_before_the_body_is_read(web):
    with raw(
        web.http_port, "Authorization: Bearer wrong\r\nContent-Length: 1000\r\nExpect: 100-continue"
    ) as connection:
        assert connection.recv(12) == b"HTTP/1.1 401"


def test_a_large_body_is_refused(admin):
    assert admin.query("SELECT ?", params=["x" * 5_000_000]).failure == (413, "54001")
    pieces = (b"a,b\n" * 25_000 for _ in range(60))
    assert admin.send("POST", "/v1/import", pieces, namespace="shop").failure == (413, "54001")
    assert admin.query("SHOW NAMESPACES").rows == []


def test_a_statement_ends_with_its_connection_or_by_cancel(admin):
    with sent(admin.port, ENDLESS):
        wait_until(lambda: sessions(admin) == 1)
    wait_until(lambda: sessions(admin) == 0)
    with sent(admin.port, ENDLESS) as connection:
        wait_until(lambda: any(row[4] == "select" for row in admin.query("SHOW SESSIONS").rows))
        admin.run(f"CANCEL {admin.query('SHOW SESSIONS').rows[0][0]}")
        assert connection.recv(12) == b"HTTP/1.1 400"


@pytest.mark.guarantee("progress")
@pytest.mark.long
def test_slow_clients_are_ended(tmp_path, monkeypatch):
    monkeypatch.setenv("KVQL_SERVER_HANDSHAKE_TIMEOUT_S", "2")
    monkeypatch.setenv("KVQL_SERVER_STATEMENT_TIMEOUT_S", "3")
    server = Server(tmp_path, "memory", HTTP).start()
    admin = Http(server.http_port, basic())
    admin.run("SELECT 1")
    with (
        raw(admin.port, f"Authorization: {basic()}\r\nContent-Length: 100", b"SELECT") as sender,
        sent(admin.port, LARGE) as reader,
        socket.create_connection(("127.0.0.1", admin.port), WAIT_S) as silent,
    ):
        assert reader.recv(12) == b"HTTP/1.1 200"
        assert admin.query("SELECT 1").rows == [[1]]
        assert sender.recv(12) == b"HTTP/1.1 408"
        assert silent.recv(1) == b""
        wait_until(lambda: sessions(admin) == 0)
    assert admin.query("SHOW SESSIONS").rows[0][9] < 1000  # the memory of the user is free again
    admin.run("PUT a 1", namespace="shop")
    watch = admin.watch(namespace="shop")
    assert server.stop() == 0
    with pytest.raises(Refused, match="57P01"):
        next(watch)
    watch.close()
    assert " ERROR " not in server.logs[-1].read_text()
