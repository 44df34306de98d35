"""Who can set ``max_read_lag``, and which ways of copying or restoring a namespace leave it behind."""

from __future__ import annotations

import subprocess

import pytest

import kvql
from tests.servers import BIN

LAG = "max_read_lag"


def lag_of(connection, name):
    settings = {option: value for kind, option, value in connection.execute(f"DESCRIBE {name}") if kind == "setting"}
    return settings.get(LAG)


def refusal(connection, statement):
    with pytest.raises(kvql.Error) as raised:
        connection.execute(statement)
    return raised.value


@pytest.fixture
def con(tmp_path):
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as connection:
        connection.execute(f"CREATE TABLE pages (id int PRIMARY KEY) WITH ({LAG} = '1s')")
        connection.execute("INSERT INTO pages VALUES (1)")
        yield connection


def test_its_range(con):
    assert lag_of(con, "pages") == "1 second"
    con.execute(f"ALTER NAMESPACE pages SET ({LAG} = '1m')")
    for wrong in ("'61s'", "'60001ms'", "'1h'"):
        assert "must not exceed 1 minute" in refusal(con, f"ALTER NAMESPACE pages SET ({LAG} = {wrong})").message
    for wrong in ("INTERVAL '-1 second'", "1", "TRUE"):
        assert refusal(con, f"ALTER NAMESPACE pages SET ({LAG} = {wrong})").sqlstate == "22023"
    assert lag_of(con, "pages") == "1 minute"
    hint = refusal(con, f"ALTER NAMESPACE pages SET ({LAG} = 1)").hint
    con.execute(f"ALTER NAMESPACE pages SET ({hint.removeprefix('for example, ')})")
    con.execute(f"ALTER NAMESPACE pages SET ({LAG} = NULL)")
    assert lag_of(con, "pages") is None


@pytest.mark.parametrize("source", ["(LIKE pages INCLUDING ALL)", "AS SELECT * FROM pages"])
def test_a_new_table_does_not_inherit_it(con, source):
    con.execute(f"CREATE TABLE copied {source}")
    assert lag_of(con, "copied") is None


@pytest.mark.parametrize("restore", ["RESTORE NAMESPACE pages", "RESTORE REVISION {}"])
def test_a_dropped_namespace_comes_back_without_it(con, restore):
    revision = con.execute("DROP TABLE pages").revision
    [hint] = [notice.hint for notice in con.execute(restore.format(revision)).notices if LAG in notice.message]
    assert lag_of(con, "pages") is None
    con.execute(hint)
    assert lag_of(con, "pages") == "1 second"


def test_undo_does_not_bring_it_back(con):
    revision = con.execute(f"ALTER NAMESPACE pages SET ({LAG} = NULL, max_keys = 5)").revision
    con.execute(f"RESTORE REVISION {revision}")
    assert lag_of(con, "pages") is None


@pytest.mark.long
@pytest.mark.parametrize("suffix", ["jsonl", "kvql"])
def test_an_export_leaves_it_out(con, tmp_path, suffix):
    con.execute(f"EXPORT pages TO '{tmp_path}/pages.{suffix}'")
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as other:
        other.execute(f"IMPORT FROM '{tmp_path}/pages.{suffix}' INTO pages")
        assert lag_of(other, "pages") is None


@pytest.mark.long
def test_a_copy_leaves_it_out(tmp_path):
    with kvql.connect(tmp_path / "from", autocommit=True) as source:
        source.executescript(f"PUT a 1; ALTER NAMESPACE main SET ({LAG} = '1s', max_keys = 5)")
    command = [BIN / "kvql", "copy", tmp_path / "from", tmp_path / "to", "--create"]
    subprocess.run(command, check=True, capture_output=True)
    with kvql.connect(tmp_path / "to", autocommit=True) as target:
        assert lag_of(target, "main") is None


@pytest.mark.guarantee("stale-reads")
@pytest.mark.long
def test_only_administrators_set_it(server):
    with server.connect() as admin, server.connect(user="user") as owner:
        owner.execute("CREATE NAMESPACE mine")
        for statement in (
            f"ALTER NAMESPACE mine SET ({LAG} = '1s')",
            f"ALTER TABLE mine SET ({LAG} = '1s')",
            f"CREATE NAMESPACE new WITH ({LAG} = '1s')",
            f"CREATE TABLE new (id int) WITH ({LAG} = '1s')",
            f"CREATE TABLE new WITH ({LAG} = '1s') AS SELECT 1 AS id",
        ):
            assert refusal(owner, statement).sqlstate == "42501", statement
        admin.execute(f"ALTER NAMESPACE mine SET ({LAG} = '1s')")
        owner.execute("ALTER NAMESPACE mine SET (max_keys = 5)")
        assert lag_of(owner, "mine") == "1 second"
        owner.execute(f"ALTER NAMESPACE mine SET ({LAG} = NULL)")
        assert lag_of(owner, "mine") is None
