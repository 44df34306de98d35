"""Statements, watches and uploads over HTTP, on a server and in ``kvql ui``."""

import gzip
import http.client
from decimal import Decimal

import pytest

import kvql
from tests.server.frontends.http.client import Refused

FAILS_LATE = "SELECT repeat('x', 100), 1 / (30000 - n) FROM generate_series(1, 40000) AS n"
ORDERS = "id;city;total\no1;Ulm;12,50\no2;Bonn;7\no1;Graz;1\n"


def test_parameters_keep_their_digits_and_stay_data(client):
    body = '{"query": "SELECT ?, ?, ?, ?", "params": [0.10, 9007199254740993, "\'; DROP", {"$decimal": 1.50}]}'
    reply = client.send("POST", "/v1/query", body)
    assert reply.rows == [[Decimal("0.10"), 9007199254740993, "'; DROP", {"$decimal": Decimal("1.50")}]]
    assert b"[0.10," in reply.body
    assert client.query("SELECT :a + :b", params={"a": 1, "b": 2}).rows == [[3]]


def test_the_body_can_be_the_text(client):
    assert client.send("POST", "/v1/query", "PUT a ?; GET a", namespace="shop", params="[5]").rows == [["a", 5]]


@pytest.mark.parametrize(
    ("body", "says"),
    [
        ('{"qeury": "SELECT 1"}', "qeury"),
        ('{"query": 5}', "query"),
        ('{"query": "SELECT 1"', "truncated"),
        ("{bad", "JSON is malformed"),
        ('{"query": "SELECT ?", "params": [{"a": 1}], "values": "exact"}', "$json"),
        ('{"query": "SELECT ?", "params": [{"$decimal": "x"}], "values": "exact"}', "invalid parameter"),
        ('{"query": "SELECT ?", "params": ["\\ud800"]}', "cannot read"),
        ('{"query": "SELECT ?", "params": [1e999999]}', "digits"),
        ('{"query": "SELECT ?", "params": [' + "[" * 5000 + "]" * 5000 + "]}", "e"),
        ('{"query": "SELECT 1", "format": "xml"}', "xml"),
        (b"SELECT '\xff'", "UTF-8"),
        ("", "no statement"),
    ],
    ids=lambda one: str(one)[:40],
)
def test_a_wrong_body_is_named(client, body, says):
    reply = client.send("POST", "/v1/query", body)
    assert reply.status == 400 and says in reply.body.decode(), reply.body


def test_no_state_lasts_between_requests(client):
    assert client.query("BEGIN; PUT a 1", namespace="shop").failure == (400, "0A000")
    assert client.query("USE shop").failure == (400, "0A000")
    assert client.query("USE shop; PUT a 1; BEGIN; PUT b 1; PUT a 1; COMMIT").json["error"]["completed"] == 2
    assert client.query("SHOW KEYS", namespace="shop").rows == [["a"]]
    assert client.query("GET a").status == 404


def test_the_status_follows_from_the_error(client):
    client.run("PUT a 1", namespace="shop")
    asked = ["GET b", "PUT a 2", "ASSERT false", "SELEKT", "WATCH"]
    assert [client.query(text, namespace="shop").status for text in asked] == [404, 409, 409, 400, 400]


@pytest.mark.guarantee("privileges")
@pytest.mark.parametrize(
    "text",
    [
        "IMPORT FROM 'a.csv'",
        "DRY RUN IMPORT FROM 'a'",
        "EXPORT TO 'a.csv'",
        "SOURCE 'a'",
        "FROM 'a.csv'",
        "COPY (SELECT 1) TO 'a.csv'",
        "SELECT (SELECT 1 FROM read_csv('*.csv'))",
    ],
)
def test_no_statement_names_a_file(client, text):
    reply = client.query(text, namespace="shop")
    assert reply.failure == (400, "0A000") and "FOLDER" not in reply.json["error"]["hint"]


def test_lines_and_csv(client):
    text = "PUT a '=1+1', b 'x,y'; SHOW DATA"
    lines = client.query(text, {"accept": "application/x-ndjson"}, namespace="shop").lines
    assert lines[0]["row_count"] == 2 and lines[2:4] == [["a", "=1+1"], ["b", "x,y"]] and lines[5] == {"complete": True}
    assert client.query("SHOW DATA", namespace="shop", format="csv").body == b'key,value\r\na,\'=1+1\r\nb,"x,y"\r\n'
    assert b"a,=1+1" in client.query("SHOW DATA", namespace="shop", format="csv", values="exact").body
    assert client.query("SELECT 1; GET c", namespace="shop", format="csv").failure == (404, "02000")


def test_a_long_answer_is_whole(client):
    rows = client.query("SELECT n, repeat('x', 100) FROM generate_series(1, 20000) AS n").rows
    assert [n for n, _ in rows] == list(range(1, 20001))


@pytest.mark.guarantee("http-responses")
@pytest.mark.long
def test_a_late_error_cannot_be_taken_for_success(client):
    reply = client.query(FAILS_LATE, format="ndjson")
    assert reply.status == 200 and reply.lines[-1]["error"]["sqlstate"] == "22012"
    for form in ("json", "csv"):
        with pytest.raises(http.client.IncompleteRead):
            client.query(FAILS_LATE, format=form)


def test_a_timeout(client):
    endless = "SELECT count(*) FROM generate_series(1, 1000000000) AS n WHERE n % 7 = 9"
    assert client.query(endless, timeout_ms=50).failure == (400, "57014")


@pytest.mark.guarantee("watches")
def test_a_watch_resumes_inside_a_commit(client):
    client.run("PUT a 1", namespace="shop")
    watch = client.watch(namespace="shop")
    client.run('PUT b {"n": 1.50}, c 3, d 4', namespace="shop")
    assert str(next(watch)["value"]["n"]) == "1.50"
    watch.close()
    again = client.watch({"last-event-id": watch.position}, namespace="shop")
    assert [next(again)["key"], next(again)["key"]] == ["c", "d"]
    client.run("DROP NAMESPACE shop PURGE")
    with pytest.raises(Refused, match="3F000"):
        while True:
            next(again)
    again.close()


@pytest.mark.parametrize("text", ["SELECT 1", "DELETE a", "WATCH; WATCH"])
def test_a_get_only_watches(client, text):
    with pytest.raises(Refused, match="0A000"):
        client.watch(query=text, namespace="shop")


def test_diff(client):
    values = [[{"$json": "[1, 3]"}, {"$json": "[1, 2.0, 3]"}], [None, None]]
    assert client.send("POST", "/v1/diff", {"values": values}).json["results"] == [
        {"rows": [["INSERT", "value[1]", None, {"$decimal": "2.0"}]], "row_count": 1},
        {"rows": [], "row_count": 0},
    ]
    for wrong in ([[1]], [[1, {"$json": "["}]]):
        assert client.send("POST", "/v1/diff", {"values": wrong}).status == 400


def test_assist(client):
    def ask(**fields):
        return client.send("POST", "/v1/assist", fields).json

    read = ask(text="GET select; DELETE FROM a; SELEKT 1; DROP NAMESPACE a; EXPLAIN ANALYZE DELETE a")
    assert read["tokens"][:2] == [["keyword", 0, 3], ["key", 4, 10]]
    effects = [(one.get("writes"), one.get("dry_run")) for one in read["statements"]]
    assert effects == [(False, False), (True, True), (None, None), (True, False), (True, False)]
    assert read["statements"][2]["error"]["span"] == [27, 33]
    assert "namespace" in ask(text="SELECT * FROM sh", cursor=16)["kinds"]
    assert len(ask(text="x y;" * 100)["statements"]) == 20


@pytest.mark.long
def test_a_first_try_gets_a_whole_statement(client):
    read = client.send("POST", "/v1/assist", {"text": "COUNT; HDEL k f", "namespace": "shop"}).json
    assert read["statements"][1]["error"]["hint"] == "write UPDATE shop REMOVE f WHERE key = 'k'"
    assert client.query("SELECT nvl(1, 2)").json["error"]["hint"] == "write SELECT coalesce(1, 2)"


def upload(client, body, **options):
    return client.send("POST", "/v1/import", body, **{"namespace": "orders", "name": "orders.csv", **options})


@pytest.mark.long
def test_an_upload_in_another_encoding_needs_the_option(client):
    body = "key,value\na,Rīga\n".encode("cp1257")
    assert "WITH (encoding = …)" in upload(client, body).json["error"]["hint"]
    assert upload(client, body, clauses="WITH (encoding = 'cp1257')").status == 200
    assert client.query("SELECT value FROM orders").rows == [["Rīga"]]


@pytest.mark.long
def test_an_upload_is_previewed_and_imported(client):
    assert ["column", "total", "decimal"] in upload(client, ORDERS, dry_run="true").rows
    assert client.query("SHOW NAMESPACES").rows == []
    failed = upload(client, ORDERS, clauses="KEY id")
    assert failed.failure == (409, "23505") and b"2 pairs written, up to line 3" in failed.body
    client.query("DELETE FROM orders WHERE TRUE")
    clauses = "KEY id WITH (ignore_errors = true)"
    reply = upload(client, gzip.compress(ORDERS.encode()), name="../../orders.csv.gz", clauses=clauses)
    report, rejected = reply.json["results"]
    assert report["row_count"] == 2 and rejected["rows"] == [[4, "23505 key already exists: o1", "o1;Graz;1"]]
    assert report["revision"] == client.query("SELECT max(key.revision) FROM orders").rows[0][0]
    assert b"rejected.jsonl" not in reply.body
    assert client.query("SELECT sum(total) FROM orders").rows == [[Decimal("19.50")]]


@pytest.mark.long
def test_an_upload_is_one_call(client):
    reply = upload(client, "id,n\n" + "".join(f"k{number},0\n" for number in range(7000)), clauses="KEY id")
    commits = client.query(f"SHOW HISTORY WHERE same_call({reply.json['results'][0]['revision']})").rows
    assert len(commits) > 1
    assert commits == client.query("SHOW HISTORY OF orders").rows


@pytest.mark.long
def test_a_strict_upload_writes_all_or_nothing(client):
    assert upload(client, ORDERS, clauses="KEY id WITH (strict = true)").failure == (409, "23505")
    assert client.query("SHOW NAMESPACES").rows == []
    assert upload(client, ORDERS, clauses="WITH (strict = true)").json["results"][0]["row_count"] == 3


@pytest.mark.guarantee("privileges")
@pytest.mark.long
def test_an_upload_is_only_data(admin):
    assert upload(admin, ORDERS, clauses="; IMPORT FROM 'users.json'").failure == (400, "42601")
    assert upload(admin, "a,b\n1,2\n", name="msgspec.py").json["results"][0]["row_count"] == 1
    reply = upload(admin, "PUT a 1;\nDROP NAMESPACE orders;\n", name="a.kvql")
    assert reply.failure[1] == "0A000"


@pytest.mark.long
def test_an_uploaded_export_defines_its_table(client, tmp_path):
    with kvql.connect(":memory:", files=tmp_path, autocommit=True) as con:
        con.executescript("CREATE TABLE t (id serial PRIMARY KEY); INSERT INTO t DEFAULT VALUES; EXPORT t TO 't.kvql'")
    upload(client, (tmp_path / "t.kvql").read_bytes(), name="t.kvql")
    assert client.query("INSERT INTO orders DEFAULT VALUES RETURNING id").rows == [[2]]


def test_a_comment_in_a_form_without_line_breaks_is_refused(client):
    def post(text):
        form = {"content-type": "application/x-www-form-urlencoded"}
        return client.send("POST", "/v1/query", text, form, namespace="shop")

    assert post("""PUT a '--', b {"c": "\\"--"}, d (1 - -1) /* -- */""").status == 200
    script = "DELETE FROM shop -- only one\n WHERE key = 'a'"
    assert post(script.replace("\n", "")).failure == (400, "22023")
    assert post(script).status == 200
    assert post("SELECT key FROM shop ORDER BY key").rows == [["b"], ["d"]]
