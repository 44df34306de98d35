"""The preview of a write that changes only when pairs expire."""

from __future__ import annotations

import io
from contextlib import closing

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session

from tests.shell.commands.test_diff import typed


@pytest.mark.long
def test_dry_run_shows_the_new_expiry() -> None:
    out = io.StringIO()
    with closing(Session(Access(Target(":memory:")))) as session:
        shell = Shell(session, Output(out, out, Format.TABLE, Style()))
        typed(shell, 'PUT k {"a": 1} TTL 1h')
        assert "expires in 5m" in typed(shell, "DRY RUN EXPIRE k 5m")
        assert "no expiry" in typed(shell, "DRY RUN PERSIST k")
        typed(shell, "CREATE NAMESPACE t (n int); INSERT INTO t (key, n) VALUES ('a', 1);")
        assert "| key.ttl = 2h" in typed(shell, "DRY RUN UPDATE t SET key.ttl = 2h;")
