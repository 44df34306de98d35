"""A folder that an older release has open gets no row that this release would misread."""

from __future__ import annotations

from pathlib import Path

import pytest
from kvql_server.engines.disk import manifest
from kvql_server.statements import format_compatibility

import kvql


@pytest.mark.parametrize(
    "change",
    [
        "INSERT INTO t (x) VALUES ('NaN')",
        "INSERT INTO t (day) SELECT 'infinity'::date FROM generate_series(1, 100)",
        "UPDATE t SET length = '36:00:00'",
        "UPDATE t SET days = '{-infinity}'",
        'PUT a {"x": "Infinity"}',
        "ALTER TABLE t ADD until date DEFAULT 'infinity'",
    ],
)
def test_a_new_kind_of_value_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: str) -> None:
    with kvql.connect(tmp_path, autocommit=True) as connection:
        connection.executescript("CREATE TABLE t (x float, day date, length interval, days date[], note text); USE t")
        with monkeypatch.context() as older:
            older.setattr(format_compatibility, "ROW_VALUES", manifest.FORMAT + 1)
            connection.execute("INSERT INTO t VALUES (1.5, '2026-01-02', '36 hours', '{2026-01-02}', 'infinity')")
            before = connection.execute("SELECT value FROM t").fetchall()
            with pytest.raises(kvql.Error, match="55006"):
                connection.execute(change)
        assert connection.execute("SELECT value FROM t").fetchall() == before
        connection.execute(change)
