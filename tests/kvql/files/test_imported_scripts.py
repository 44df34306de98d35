"""An imported script may be a stranger's, so its statements cannot read the store."""

from __future__ import annotations

from pathlib import Path

import kvql


def test_a_subquery_in_an_imported_script_is_rejected(tmp_path: Path) -> None:
    script = tmp_path / "pairs.kvql"
    script.write_text(
        "INSERT VALUES ('a', 1);\n"
        "INSERT VALUES ('b', (SELECT value FROM secrets));\n"
        "WITH s AS (SELECT value FROM secrets) INSERT VALUES ('c', (SELECT value FROM s));\n"
    )
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as connection:
        connection.execute("INSERT INTO secrets VALUES ('k', 'hidden')")
        connection.execute("IMPORT FROM 'pairs.kvql' INTO copy WITH (ignore_errors = true)")
        assert connection.execute("SELECT key FROM copy").fetchall() == [("a",)]
