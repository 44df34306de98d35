"""After a later write with a cast, an undo gives the right value or says that it may be wrong."""

from contextlib import closing
from decimal import Decimal
from types import SimpleNamespace

import pytest
from kvql_server.sql.history import effects, recorded
from kvql_server.sql.planning import write_column_usage

import kvql
from tests.server.statements.undoing.twins import Store

TABLE = "CREATE TABLE t (id int PRIMARY KEY, n numeric); INSERT INTO t VALUES (1, #)"
DOCUMENT = """INSERT INTO t VALUES ('a', {"n": #})"""
UPSERT = "INSERT INTO t VALUES (1, {}) ON CONFLICT (id) DO UPDATE SET n = {}"


def merged(setup, mistake, later):
    """Return the value after the undo, or None if the undo has doubts."""
    with closing(Store()) as store:
        store(f"{setup}; {mistake}")
        revision = store("SHOW HISTORY")[0][0]
        store(later)
        notices = store.first.result(f"RESTORE REVISION {revision} ON CONFLICT MERGE").notices
        return None if any(one.sqlstate != "00000" for one in notices) else str(store("SELECT n FROM t")[0][0])


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize("setup", [TABLE, DOCUMENT], ids=["table", "document"])
@pytest.mark.parametrize(
    ("right", "wrong", "later", "expected"),
    [
        ("10", "17", "n::int + 1", "11"),
        ("10", "17", "(n + 1)::int", "11"),
        ("5000000000", "17", "n::bigint + 1", "5000000001"),
        ("10", "17", "CASE WHEN true THEN n::int + 1 END", "11"),
        ("10.25", "17.44", "(n + 1)::numeric(10, 2)", "11.25"),
        ("10.25", "17.44", "n::text::numeric + 1.6::int", "12.25"),
        ("10", "17", "TRY_CAST(n AS int) + 1", "11"),
        # the cast has changed the wrong value
        ("10", "17.44", "(n + 1)::int", None),
        ("-10", "17", "(n + 0.5)::int", None),
        ("10", "17.44", "CASE WHEN true THEN n::int + 1 END", None),
        # it would have changed the right one
        ("10.44", "17", "n::int + 1", None),
        ("10.44", "17", "n::int + 0", None),
        ("10.44", "17.5", "(n + 1)::numeric(10, 1)", None),
        ("1000", "17", "TRY_CAST(n + 1 AS numeric(2))", None),
        ("1000", "17", "n::varchar(2)::int + 1", None),
    ],
)
def test_an_addition_is_repeated_only_if_its_cast_has_no_effect(setup, right, wrong, later, expected):
    assert merged(setup.replace("#", right), f"UPDATE t SET n = {wrong}", f"UPDATE t SET n = {later}") == expected


@pytest.mark.parametrize(
    "later",
    [
        "BEGIN; UPDATE t SET n = n::int + 1; UPDATE t SET n = n + 1; COMMIT",
        "ALTER TABLE t RENAME n TO m; UPDATE t SET m = m::int + 2; ALTER TABLE t RENAME m TO n",
        "MERGE INTO t USING (VALUES (1)) AS s (id) ON t.id = s.id WHEN MATCHED THEN UPDATE SET n = n::int + 2",
        UPSERT.format(2, "t.n::int + 2"),
    ],
)
@pytest.mark.parametrize(("right", "expected"), [("10", "12"), ("10.44", None)])
def test_every_kind_of_write_records_its_cast(later, right, expected):
    assert merged(TABLE.replace("#", right), "UPDATE t SET n = 17", later) == expected


@pytest.mark.parametrize(("amount", "expected"), [("2", "12"), ("1.6", None)])
def test_an_upsert_that_inserts_is_an_addition_only_if_the_amount_is_not_rounded(amount, expected):
    later = UPSERT.format(amount, "t.n + excluded.n::int")
    assert merged(TABLE.replace("#", "10"), "DELETE FROM t", later) == expected


@pytest.mark.guarantee("undo")
@pytest.mark.parametrize(
    ("column", "later", "expected"),
    [
        ("int", "n + 0.5", None),
        ("int", "n + 0.5::float8", None),
        ("int", "greatest(n + 0.5, -99)", None),
        ("numeric(10, 1)", "n + 0.05", None),
        ("numeric(10, 1)", "n + 0.5::numeric(2, 1) * 0.1::numeric(2, 1)", None),
        ("numeric(10)", "n - id / 2.0", None),
        # without a tie, the column rounds the right sum just as it has rounded the wrong one
        ("int", "n + 0.6", "-9"),
        ("numeric(10, 1)", "n + 0.5", "-9.5"),
        ("numeric(10, 1)", "n + 0.26", "-9.7"),
    ],
)
def test_an_addition_is_reported_if_its_column_has_rounded_a_tie(column, later, expected):
    setup = TABLE.replace("numeric", column).replace("#", "-10")
    assert merged(setup, "UPDATE t SET n = 17", f"UPDATE t SET n = {later}") == expected


def test_a_prepared_statement_notices_a_tie(tmp_path):
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.executescript(TABLE.replace("numeric", "int").replace("#", "-100") + "; UPDATE t SET n = 17")
        revision = con.execute("SHOW HISTORY").fetchall()[0][0]
        for amount in [*["1.0"] * 10, "0.5"]:
            con.execute("UPDATE t SET n = n + ? WHERE id = 1", [Decimal(amount)])
        with pytest.warns(kvql.ResultWarning):
            con.execute(f"RESTORE REVISION {revision} ON CONFLICT MERGE")
        assert con.execute("SELECT n FROM t").fetchall() == [(-89,)]


@pytest.mark.parametrize(
    ("right", "wrong", "later", "expected"),
    [
        ("10", "17", "n = (n + 1)::int", "11"),
        ("10", "17", "n = (n + 1)::numeric(10, 2)", "11.00"),
        ("10", "17.44", "n = (n + 1)::numeric(10, 1)", None),
        ("10.25", "17.44", "n = n + 1::int", "11.25"),
        ("10", "17.44", "n = (n + 1)::int", None),
        ("10.44", "17", "n = CAST(n AS int) + 1", None),
        ("10.44", "17", "value = jsonb_set(value, '{n}', to_jsonb((value ->> 'n')::int + 1))", None),
    ],
)
def test_casts_that_an_older_release_ignored_are_found(monkeypatch, right, wrong, later, expected):
    monkeypatch.setattr(recorded, "_writes_in", recorded._writes_in.__wrapped__)  # keep the cache clean
    # write the facts as 0.8.0 did
    monkeypatch.setattr(effects, "lossy_casts", lambda roots, bindings: {})
    monkeypatch.setattr(
        write_column_usage,
        "commit_statement_format",
        SimpleNamespace(**vars(write_column_usage.commit_statement_format) | {"CHECKS_CASTS": ""}),
    )
    assert merged(DOCUMENT.replace("#", right), f"UPDATE t SET n = {wrong}", f"UPDATE t SET {later}") == expected


@pytest.mark.parametrize("later", ["n + 0.125", "(n + 0.126)::numeric(10, 2)"])
def test_a_rounded_sum_is_merged_with_a_doubt(later):
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript(TABLE.replace("numeric", "numeric(10, 2)").replace("#", "10.55") + "; UPDATE t SET n = 100")
        revision = con.execute("SHOW HISTORY").fetchall()[0][0]
        con.execute(f"UPDATE t SET n = {later}")
        with pytest.warns(kvql.ResultWarning, match="rounded differently"):
            con.execute(f"RESTORE REVISION {revision} ON CONFLICT MERGE")
        assert con.execute("SELECT n FROM t").fetchall() == [(Decimal("10.68"),)]
