"""A ``max_value_bytes`` above 1 MiB applies to documents and rows, and can be set for new tables."""

import asyncio

import pytest
from kvql_server.model import validation
from kvql_server.system import config

import kvql
import kvql.aio
from kvql.values import Json

LARGE = "x" * 1_200_000
TABLE = "CREATE TABLE t (id integer PRIMARY KEY, body text)"


def test_only_the_connection_with_the_option_records_it(tmp_path):
    with (
        kvql.connect(tmp_path, autocommit=True) as usual,
        kvql.connect(tmp_path, autocommit=True, max_value_bytes="2MB") as roomy,
    ):
        roomy.execute(TABLE)
        usual.execute("CREATE TABLE small (id integer PRIMARY KEY, body text)")
        assert usual.execute("INSERT INTO t VALUES (1, ?)", [LARGE]).rowcount == 1
        with pytest.raises(kvql.DataError, match="the limit is 1,048,576") as caught:
            roomy.execute("INSERT INTO small VALUES (1, ?)", [LARGE])
        assert "max_value_bytes" in caught.value.hint
        with pytest.raises(kvql.DataError, match="the limit is 2,097,152"):
            usual.execute("UPDATE t SET body = body || body")


def test_a_lower_limit_does_not_apply_to_documents():
    with kvql.open(":memory:", max_value_bytes=100) as store:
        store["document"] = {"a": "x" * 200}
        for value in ("x" * 200, {"a": LARGE}):
            with pytest.raises(kvql.DataError, match="too large"):
                store["other"] = value


def test_resetting_the_key_rule_keeps_the_limit():
    with kvql.connect(":memory:", autocommit=True, max_value_bytes=100) as con:
        con.execute("CREATE NAMESPACE n WITH (max_value_bytes = '2MB')")
        con.execute("ALTER NAMESPACE n SET (keys = NULL)")
        assert con.execute("INSERT INTO n VALUES ('a', ?)", [LARGE]).rowcount == 1


def test_a_dict_raises_the_limit_of_an_existing_namespace_once(tmp_path):
    kvql.open(tmp_path).close()
    with kvql.open(tmp_path, max_value_bytes="2MB") as store:
        store["a"] = {"body": LARGE}
        revision = store.history("a")[-1].revision
    with kvql.open(tmp_path, max_value_bytes="2MB") as store:
        store["a"] = 1
        assert store.history("a")[-1].revision == revision + 1


def test_asyncio_has_the_option():
    async def main():
        async with kvql.aio.open(":memory:", max_value_bytes="2MB") as store:
            await store.set("a", [LARGE])
            assert await store.get("a") == [LARGE]

    asyncio.run(main())


def test_a_foreign_key_cascades_to_a_large_row():
    with kvql.connect(":memory:", autocommit=True, max_value_bytes="2MB") as con:
        con.execute(TABLE)
        con.execute("CREATE TABLE child (id integer PRIMARY KEY, t integer REFERENCES t ON DELETE SET NULL, body text)")
        con.execute("INSERT INTO t VALUES (1, '')")
        con.execute("INSERT INTO child VALUES (1, 1, ?)", [LARGE])
        con.execute("DELETE FROM t")
        assert con.execute("SELECT t, length(body) FROM child").fetchall() == [(None, len(LARGE))]


@pytest.mark.parametrize("opened", [kvql.connect, kvql.open])
@pytest.mark.parametrize("size", ["17MB", "much", 0, True])
def test_an_invalid_limit_creates_nothing(tmp_path, opened, size):
    with pytest.raises(kvql.DataError, match="max_value_bytes"):
        opened(tmp_path / "store", max_value_bytes=size)
    assert not list(tmp_path.iterdir())


def test_the_setting_raises_the_default_message_limit():
    assert config.load({}, {"KVQL_SERVER_MAX_VALUE_BYTES": "16MB"}).message_bytes_max == 64 << 20
    assert config.load({"max_value_bytes": 100}, {}).message_bytes_max == 4 << 20
    assert config.load({"max_value_bytes": 8 << 20, "message_bytes_max": 9 << 20}, {}).message_bytes_max == 9 << 20
    with pytest.raises(config.SettingsError, match="must not exceed"):
        config.load({"max_value_bytes": 17 << 20}, {})


def test_an_engine_limit_counts_both_digits_of_a_byte():
    class Column:
        name = "body"
        type = "bytea"

    limit = validation.ValueLimit(2 << 20)
    row = Json.dump({"body": "ff" * len(LARGE)})
    validation.ValueRule(limit=limit, fields=[Column]).check([row])
    with pytest.raises(kvql.DataError, match="too large"):
        validation.ValueRule(limit=limit, fields=[Column], engine_limit=limit).check([row])


@pytest.mark.long
@pytest.mark.parametrize("name", ["t.kvql", "t.csv", "t.jsonl", "t.parquet"])
def test_large_rows_are_exported_and_imported(tmp_path, name):
    rows = [(1, "It's a long line of text.\n" * 200_000, None)]
    if name != "t.parquet":  # a bytea column of any size comes back from Parquet as its hexadecimal digits
        rows.append((2, "", b"\xff" * 5_000_000))
    with kvql.connect(":memory:", files=tmp_path, autocommit=True, max_value_bytes="6MB") as con:
        con.execute("CREATE TABLE t (id integer PRIMARY KEY, body text, data bytea)")
        con.executemany("INSERT INTO t VALUES (?, ?, ?)", rows)
        con.execute(f"EXPORT t TO '{name}'")
        con.execute("DROP TABLE t" if name == "t.kvql" else "DELETE FROM t")
        con.execute(f"IMPORT FROM '{name}' INTO t")
        is_equal = con.execute("SELECT id, body, data FROM t ORDER BY id").fetchall() == rows
        assert is_equal
