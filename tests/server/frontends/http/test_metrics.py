"""``/metrics``, ``/health``, SHOW STATUS and the log of slow statements."""

import logging
import re

import pytest
import redis
from kvql_server.executor.statement_metrics import Meter
from kvql_server.system.figures import DESCRIPTIONS, Figures, Timer
from prometheus_client.parser import text_string_to_metric_families

import kvql
from tests.checkout import ROOT
from tests.cluster.members import EtcdCluster
from tests.rights.examples import EXAMPLES
from tests.server.frontends.http.client import HTTP, Http, basic
from tests.servers import PASSWORD, Server, wait_until


def scraped(port):
    text = Http(port).send("GET", "/metrics").body.decode()
    samples = [sample for family in text_string_to_metric_families(text) for sample in family.samples]
    return {(one.name.removeprefix("kvql_"), *one.labels.values()): one.value for one in samples}


@pytest.mark.long
def test_statements_of_all_protocols_are_counted(admin, web):
    before = scraped(web.http_port)
    with web.connect("shop") as first, web.connect("shop") as second:
        first.executemany("PUT ? 1", [("a",), ("b",), ("c",)])
        first.execute("BEGIN")
        first.execute("UPDATE a (value + 1)")
        second.execute("UPDATE a 5")
        with pytest.raises(kvql.Error, match="40001"):
            first.execute("COMMIT")
        watch = admin.watch(namespace="shop")
        admin.query("GET nothing", namespace="shop")
        admin.query("SELECT 1 / (30000 - n) FROM generate_series(1, 40000) AS n", format="ndjson")
        after = scraped(web.http_port)
        watch.close()
    grown = {name: value - before.get(name, 0) for name, value in after.items()}
    assert grown["statements_total", "write", "ok"] == 5
    assert grown["statements_total", "get", "02000"] == grown["statements_total", "select", "22012"] == 1
    assert grown["statement_seconds_count", "select"] == 1 and grown["statement_seconds_sum", "select"] > 0
    assert grown["conflicts_total",] == 1 and grown["commits_total",] >= 4 and grown["sync_seconds_count",] >= 2
    assert (grown["pairs",], after["leader",]) == (3, 1) and after["watches",] >= 1 and after["sessions",] >= 3
    assert 30 < after["certificate_days",] < 4000


def test_redis_commands_are_counted(admin, web):
    before = scraped(web.http_port).get(("statements_total", "redis", "ok"), 0)
    with redis.Redis("127.0.0.1", web.redis_port, username="admin", password=PASSWORD) as client:
        assert (client.incr("n"), client.get("n")) == (1, b"1")
        assert client.pipeline(transaction=False).incr("n").incr("n").get("n").execute() == [2, 3, b"3"]
    assert scraped(web.http_port)["statements_total", "redis", "ok"] == before + 5


def test_show_status_has_the_same_figures(admin, web):
    admin.run("PUT a 1", namespace="shop")
    shown = {tuple(filter(None, names)): value for *names, value in admin.query("SHOW STATUS").rows}
    metrics = scraped(web.http_port)
    for name in [("pairs",), ("commits_total",), ("statements_total", "write", "ok"), ("sync_seconds_count",)]:
        assert shown[name] == metrics[name]
    for figures in (shown, metrics):
        names = {re.sub("_(bucket|count|sum|p50|p99)$", "", name) for name, *_ in figures}
        assert names == {name for name in DESCRIPTIONS if not name.startswith(("lag_", "backup_"))}
    assert Http(web.http_port, basic("user")).query("SHOW STATUS").failure == (403, "42501")


def test_the_manual_lists_every_figure():
    page = (ROOT / "docs/reference/metrics.md").read_text().partition("## Health endpoint")[0]
    assert dict(re.findall(r"^\| `(\w+)` \| (.*) \|$", page, re.MULTILINE)) == DESCRIPTIONS


def test_metrics_are_off_by_default(ui_client):
    assert ui_client.send("GET", "/metrics").failure == (404, "42704")
    assert ui_client.send("GET", "/health").json["role"] == "leader"
    assert "statements_total" in [row[0] for row in ui_client.query("SELECT 1; SHOW STATUS").rows]


def test_quantiles():
    timer = Timer()
    for seconds in [0.0009] * 98 + [0.2, 100]:
        timer.add(seconds)
    assert [timer.quantile(share) for share in (0.5, 0.99, 1)] == [0.001, 0.25, float("inf")]


def test_a_slow_statement_is_logged(admin, web):
    query = "SELECT count(*) FROM generate_series(1, {}) AS n WHERE n % 7 = 4711"
    admin.run(query.format(1))  # a new server parses slowly, which counts for the time limit, but not for the log
    admin.query(query.format(1_000_000_000), timeout_ms=1000)
    [line] = [line for line in web.logs[-1].read_text().splitlines() if "n % ? = ?" in line][-1:]
    assert 'kvql.slow slow statement actor="admin"' in line and "failed 57014" in line and "4711" not in line


@pytest.mark.guarantee("confidentiality")
def test_no_shape_contains_a_value(caplog):
    texts = [
        "PUT secret1 secret2 TTL 4711s COMMENT 'secret'", "GET secret1", "RENAME KEY secret1 TO secret3",
        "SELECT 'secret', a->>'secret' || 4711 WHERE key = 'secret' AND b IN (SELECT 'secret') LIMIT 4711",
        "UPDATE shop SET a = 'secret' WHERE key LIKE 'secret%'", "SHOW KEYS LIKE 'secret%'", "ASSERT true, 'secret'",
        "INSERT INTO shop VALUES ('secret4', {\"secret\": 4711})", "CREATE USER ann PASSWORD 'secret secret'",
        "SELECT * FROM shop AS OF REVISION 4711", "GRANT READ ON NAMESPACE shop WHERE key LIKE 'secret%' TO ann",
        "SELECT * FROM (VALUES ('secret')) AS v", *[text for text in EXAMPLES.values() if "WATCH" not in text],
    ]  # fmt: skip
    with kvql.connect(":memory:", namespace="shop", autocommit=True) as connection, caplog.at_level(logging.WARNING):
        connection.execute("SELECT 1")
        connection._client._transport._session._executor.pipeline.meter = Meter(Figures(), 1e-9)
        for text in texts:
            kvql.parse(text)
            try:
                list(connection.execute(text))
            except kvql.Error:
                continue
    shapes = [record.fields["shape"] for record in caplog.records]
    assert len(shapes) >= len(texts) - 5 and not [shape for shape in shapes if "secret" in shape or "4711" in shape]
    assert "where(key = ? AND b = ANY (subquery 1))" in shapes[3], shapes[3]


@pytest.mark.long
def test_a_server_that_stands_by_reports_its_lag_and_takes_over(tmp_path):
    etcd = EtcdCluster(tmp_path)
    arguments = ("--engine", etcd.url("store"), *HTTP, "--metrics")
    leader = Server(tmp_path, arguments=arguments).start()
    standby = Server(tmp_path, arguments=arguments, logs=[*leader.logs]).start()
    try:
        revision = Http(leader.http_port, basic()).run("PUT a 1", namespace="shop")["revision"]
        client = Http(standby.http_port, basic())
        assert client.send("GET", "/health").status == 503 and client.query("SELECT 1").failure == (503, "57P03")
        wait_until(lambda: scraped(client.port)["commits_total",] >= revision)
        assert scraped(client.port)["leader",] == 0 and scraped(client.port)["lag_seconds",] >= 0
        leader.stop()
        wait_until(lambda: client.send("GET", "/health").status == 200)
        assert client.query("GET a", namespace="shop").rows == [["a", 1]] and scraped(client.port)["leader",] == 1
    finally:
        for server in (standby, leader):
            server.stop()
        etcd.stop()
