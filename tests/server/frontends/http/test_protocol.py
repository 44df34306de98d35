"""The port follows the rules of HTTP on which clients and proxies rely."""

import socket
import ssl
import urllib.request

import pytest

from tests.server.frontends.http.client import HTTP, Http, basic, loads
from tests.server.frontends.http.test_queries import FAILS_LATE
from tests.servers import ADMIN, PASSWORDS, WAIT_S, Server

OFFER = "Upgrade: h2c\r\nHTTP2-Settings: AAMAAABk\r\nConnection: Upgrade, HTTP2-Settings"
FORM = b'--x\r\nContent-Disposition: form-data; name="file"; filename="a.csv"\r\n\r\nid,n\r\no1,5\r\n--x--\r\n'


def connect(client, text):
    connection = socket.create_connection(("127.0.0.1", client.port), WAIT_S)
    connection.sendall(text.encode())
    return connection


def rest(connection):
    with connection:
        return b"".join(iter(lambda: connection.recv(1 << 16), b""))


def post(client, headers, body, target="/v1/query?namespace=shop", version="1.1"):
    known = f"Host: localhost\r\nAuthorization: {client.authorization}"
    return f"POST {target} HTTP/{version}\r\n{known}\r\n{headers}\r\n\r\n{body}"


@pytest.mark.long
def test_an_offer_of_another_protocol_is_ignored(client):
    first = post(client, f"{OFFER}\r\nContent-Length: 7", "PUT a 1")
    second = post(client, f"{OFFER}\r\nTransfer-Encoding: chunked", "3\r\nPUT\r\n4\r\n b 2\r\n0\r\n\r\n")
    last = post(client, "Upgrade: websocket\r\nConnection: upgrade, close\r\nContent-Length: 7", "PUT c 3")
    assert rest(connect(client, first + second + last)).count(b"HTTP/1.1 200") == 3
    waiting = connect(client, post(client, f"{OFFER}, close\r\nExpect: 100-continue\r\nContent-Length: 7", ""))
    assert waiting.recv(100) == b"HTTP/1.1 100 Continue\r\n\r\n"
    waiting.sendall(b"PUT d 4")
    assert rest(waiting).startswith(b"HTTP/1.1 200")
    assert client.query("SHOW DATA", namespace="shop").rows == [["a", 1], ["b", 2], ["c", 3], ["d", 4]]


@pytest.mark.parametrize("path", ["/v1/import", "/v1/query"])
@pytest.mark.parametrize("kind", ["Multipart/Form-Data; boundary=x", "text/csv"])
def test_a_form_is_refused(client, path, kind):
    reply = client.send("POST", path, iter([FORM[:9], FORM[9:]]), {"content-type": kind}, namespace="shop")
    assert reply.failure == (415, "0A000") and "--data-binary" in reply.json["error"]["hint"]
    assert client.query("SHOW NAMESPACES").rows == []


@pytest.mark.parametrize("body", ["SELECT 'é'", '{"query": "SELECT \'é\'"}'])
def test_the_body_may_have_a_byte_order_mark(client, body):
    for encoding in ("utf-8-sig", "utf-16"):
        assert client.send("POST", "/v1/query", body.encode(encoding)).rows == [["é"]]
    for encoding in ("cp1252", "utf-16-le", "utf-32"):
        assert client.send("POST", "/v1/query", body.encode(encoding)).failure == (400, "22023")


def test_the_url_must_be_utf8(client):
    def put(key):
        return client.send("POST", "/v1/query", "UPSERT ? 1", namespace="shop", params=b'["%s"]' % key)

    assert put("Müller".encode("latin-1")).failure == (400, "22023")
    assert client.send("POST", "/v1/import", "a\n1\n", namespace=b"\xfc").failure == (400, "22023")
    assert put("Mü+%41".encode()).status == 200
    assert client.query("SHOW KEYS", namespace="shop").rows == [["Mü+%41"]]


def test_an_import_refuses_an_idempotency_key(client):
    reply = client.send("POST", "/v1/import", "a\n1\n", {"idempotency-key": "once"}, namespace="shop")
    assert reply.failure == (400, "0A000") and client.query("SHOW NAMESPACES").rows == []


@pytest.mark.parametrize(
    ("head", "status"),
    [
        ("HTTP/1.0", 200),
        ("HTTP/1.0\r\nHost: evil.example", 421),
        ("HTTP/1.0\r\nOrigin: null", 403),
        ("HTTP/1.1", 400),
        ("HTTP/1.1\r\nHost: localhost\r\nHost: localhost", 400),
    ],
)
def test_only_http_1_0_needs_no_host(admin, head, status):
    assert int(rest(connect(admin, f"GET /health {head}\r\nConnection: close\r\n\r\n"))[9:12]) == status


@pytest.mark.parametrize(
    ("path", "headers", "message"),
    [
        ("/v1/query", {"host": "other.example"}, "'other.example' is not an allowed host name for this server"),
        ("/v1/query", {"origin": "null"}, "requests from origin 'null' are not allowed"),
        ("/v1/query?namespace=%FC", {}, "URL parameter 'namespace' is not valid UTF-8"),
    ],
)
def test_a_refusal_quotes_the_input_once(admin, path, headers, message):
    assert admin.send("POST", path, "SELECT 1", headers).json["error"]["message"] == message


def test_http_1_0_gets_no_chunks_and_still_sees_a_late_error(client):
    def ask(text, form):
        return rest(
            connect(client, post(client, f"Content-Length: {len(text)}", text, f"/v1/query?format={form}", "1.0"))
        )

    head, _, body = ask("SELECT n, repeat('x', 100) FROM generate_series(1, 20000) AS n", "json").partition(b"\r\n\r\n")
    assert b"transfer-encoding" not in head and len(loads(body)["results"][0]["rows"]) == 20000
    assert loads(ask(FAILS_LATE, "ndjson").splitlines()[-1])["error"]["sqlstate"] == "22012"
    with pytest.raises(ConnectionResetError):
        ask(FAILS_LATE, "csv")


def test_csv_over_tls_keeps_its_chunks_for_nginx(admin, web):
    plain = socket.create_connection(("127.0.0.1", admin.port), WAIT_S)
    connection = ssl.create_default_context(cafile=web.ca).wrap_socket(plain, server_hostname="localhost")
    request = post(admin, f"Content-Length: {len(FAILS_LATE)}", FAILS_LATE, "/v1/query?format=csv", "1.0")
    connection.sendall(request.encode())
    answer = rest(connection)
    assert b"transfer-encoding: chunked" in answer and not answer.endswith(b"\r\n0\r\n\r\n")


def test_programs_are_asked_for_a_password_and_browsers_are_not(admin, ui_client):
    url = f"http://127.0.0.1:{admin.port}/v1/query"
    handler = urllib.request.HTTPBasicAuthHandler()
    handler.add_password("kvql", url, ADMIN, PASSWORDS[ADMIN])
    with urllib.request.build_opener(urllib.request.ProxyHandler({}), handler).open(url, b"SELECT 42") as response:
        assert b"[[42]]" in response.read()
    for headers in ({"sec-fetch-mode": "navigate"}, {"user-agent": "Mozilla/5.0 (X11) Firefox/140.0"}):
        assert Http(admin.port).query("SELECT 1", headers).headers["www-authenticate"] == "Bearer"
    assert Http(ui_client.port).query("SELECT 1").headers["www-authenticate"] == "Bearer"


def test_a_lasting_limit_has_no_retry_after(client):
    reply = client.query("SELECT repeat('x', 5000000)")
    assert reply.failure == (429, "53400") and "retry-after" not in reply.headers


@pytest.mark.long
def test_a_passing_limit_has_retry_after_and_a_killed_server_resets(tmp_path, monkeypatch):
    monkeypatch.setenv("KVQL_SERVER_SESSIONS_PER_USER_MAX", "1")
    server = Server(tmp_path, "memory", HTTP).start()
    try:
        admin = Http(server.http_port, basic())
        admin.run("PUT a 1", namespace="shop")
        watch = connect(admin, f"GET /v1/watch?namespace=shop HTTP/1.0\r\nAuthorization: {basic()}\r\n\r\n")
        assert watch.recv(12) == b"HTTP/1.1 200"
        reply = admin.query("SELECT 1")
        assert reply.failure == (429, "53400") and reply.headers["retry-after"] == "1"
    finally:
        server.kill()
    with pytest.raises(ConnectionResetError):
        rest(watch)


def test_a_transaction_with_an_idempotency_key_gets_a_hint_that_needs_no_session(client):
    reply = client.send("POST", "/v1/query", "BEGIN; PUT a 1; COMMIT", {"idempotency-key": "once"}, namespace="shop")
    assert reply.failure == (400, "0A000")
    assert reply.json["error"]["hint"].startswith("omit the idempotency key; to make retries safe")
