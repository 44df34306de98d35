"""``public.t.id`` never means the column of another source that is called ``t``."""

from __future__ import annotations

from contextlib import closing

import pytest

import kvql
from tests.server.sql.planning.test_answers import on_store
from tests.server.timed import TimedStore


@pytest.fixture
def store(tmp_path):
    with closing(TimedStore("memory", tmp_path)) as made:
        on_store(made, "CREATE TABLE t (id int); INSERT INTO t VALUES (1), (2); CREATE VIEW v AS SELECT 1 AS id")
        on_store(made, "CREATE SCHEMA s; CREATE TABLE s.t (id int); INSERT INTO s.t VALUES (1)")
        yield made


@pytest.mark.parametrize("inner", ["s.t", "s.t AS t", "v AS t", "(SELECT 1 AS id) AS t"])
def test_a_hidden_table_is_refused(store, inner):
    with pytest.raises(kvql.Error) as raised:
        on_store(store, f"DELETE FROM public.t WHERE EXISTS (SELECT 1 FROM {inner} WHERE id = public.t.id)")
    assert raised.value.sqlstate == "0A000"
    assert len(on_store(store, "SELECT * FROM t")) == 2


@pytest.mark.parametrize(
    ("text", "count"),
    [
        ("SELECT 1 FROM t WHERE EXISTS (SELECT 1 FROM s.t AS other WHERE id = public.t.id)", 1),
        ("SELECT 1 FROM s.t WHERE EXISTS (SELECT 1 FROM public.t WHERE s.t.id < public.t.id)", 1),
        ("SELECT 1 FROM t WHERE EXISTS (SELECT 1 FROM s.t, t WHERE s.t.id = public.t.id)", 2),
        ("SELECT 1 FROM v WHERE EXISTS (SELECT 1 FROM v WHERE public.v.id = 1)", 1),
        ("SELECT (SELECT public.v.id FROM public.v) FROM t AS v", 2),
        ("CREATE VIEW w AS SELECT (SELECT max(public.t.id) FROM t) FROM t; ALTER TABLE t RENAME TO u; TABLE w", 2),
    ],
)
def test_a_visible_table_is_read(store, text, count):
    assert len(on_store(store, text)) == count


@pytest.mark.parametrize(
    ("text", "sqlstate"),
    [
        ("DELETE FROM t WHERE value.gone IS NULL", "42703"),
        ("UPDATE t SET id = value.gone", "42703"),
        ("UPDATE w SET id = 1 RETURNING to_jsonb(w)", "0A000"),
        ("INSERT INTO w VALUES (1) RETURNING to_jsonb(new.*)", "0A000"),
    ],
)
def test_a_name_never_reaches_past_the_columns(store, text, sqlstate):
    on_store(store, "CREATE VIEW w AS SELECT id FROM t")
    with pytest.raises(kvql.Error) as raised:
        on_store(store, text)
    assert raised.value.sqlstate == sqlstate
