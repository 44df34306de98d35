"""``kvql-server status`` shows the disk space of each namespace."""

import json

import pytest
from click.testing import CliRunner
from kvql_server.tools.commands import status

import kvql


def usage(folder):
    return json.loads(CliRunner().invoke(status, [str(folder), "--format", "json"]).output)["namespaces"]


@pytest.mark.long
def test_the_sizes_add_up_to_the_files_and_follow_the_catalog(tmp_path):
    with kvql.connect(tmp_path, autocommit=True) as con:
        con.execute("CREATE TABLE notes (id int PRIMARY KEY, body text)")
        con.execute("INSERT INTO notes SELECT n, repeat('x', 500) || n FROM generate_series(1, 200) AS g(n)")
        assert usage(tmp_path)["notes"]["data_bytes"] == pytest.approx(110_000, rel=0.2)  # still in the log
        con.execute("CREATE INDEX ON notes (body)")
        con.execute("UPDATE notes SET body = body || 'y'")
        con.execute("PUSH list 1")
        con.execute("VACUUM")
        con.execute("ALTER TABLE notes RENAME TO memos")
        found = usage(tmp_path)
        assert list(found) == ["memos", "main"]
        assert min(found["memos"].values()) > 50_000
        files = sum(path.stat().st_size for path in tmp_path.glob("*.kv[th]"))
        assert sum(found["memos"].values()) == pytest.approx(files, rel=0.1)
        con.execute("DROP TABLE memos")
    assert "namespace:  memos (dropped) " in CliRunner().invoke(status, [str(tmp_path)]).output
