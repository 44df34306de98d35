"""The limits on the size of a result apply to generated rows, and are set by the server alone."""

from __future__ import annotations

from pathlib import Path

import pytest

import kvql
from tests.servers import Server


def test_a_join_of_two_series_obeys_the_limit_on_combinations() -> None:
    join = "FROM generate_series(1, 100000) a, generate_series(1, 100000) b"
    with kvql.connect(":memory:", autocommit=True) as con:
        assert len(con.execute(f"SELECT a, b {join} LIMIT 3").fetchall()) == 3
        with pytest.raises(kvql.Error, match="join is too large"):
            con.execute(f"SELECT count(*) {join}").fetchall()


@pytest.mark.long
def test_the_client_accepts_any_message_that_its_server_may_send(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KVQL_SERVER_MESSAGE_BYTES_MAX", "128MB")
    monkeypatch.setenv("KVQL_SERVER_USER_BYTES_MAX", "1GB")
    server = Server(tmp_path).start()
    try:
        with server.connect("main") as con:
            con.execute("PUT a ?", ["é" * 500_000])
            [row] = con.execute(f"SELECT {', '.join(['value'] * 70)} FROM main").fetchall()
        assert sum(len(value.encode()) for value in row) == 70_000_000
    finally:
        server.stop()
