"""The last result and the pager. The output goes to a text in memory that has the size of a terminal."""

from __future__ import annotations

import fcntl
import io
import json
import os
import struct
import termios
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from kvql_shell.commands.dispatch import Shell
from kvql_shell.config import Target
from kvql_shell.display import results
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.session import Access, Session

from kvql import errors
from kvql.errors import Error
from tests.servers import PASSWORDS, Server

COLUMNS, LINES = 60, 20


class Screen(io.StringIO):
    """A text in memory that belongs to a terminal."""

    def __init__(self) -> None:
        super().__init__()
        self.ends = os.openpty()
        self.resize(LINES, COLUMNS)

    def resize(self, lines: int, columns: int) -> None:
        fcntl.ioctl(self.ends[1], termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))

    def fileno(self) -> int:
        return self.ends[1]

    def isatty(self) -> bool:
        return True

    def close(self) -> None:
        for end in self.ends:
            os.close(end)
        super().close()


class Typed:
    """A shell with 200 documents: ``typed("COUNT")`` returns what the entry prints."""

    def __init__(self) -> None:
        self.out = Screen()
        self.shell = Shell(Session(Access(Target(":memory:"))), Output(self.out, self.out, Format.TABLE, Style()))
        self.shell.session.client.run_rows("PUT ? ?", [(f"k{i:03}", {"n": i, "text": "x" * i}) for i in range(200)])

    def __call__(self, entry: str) -> str:
        self.out.seek(0)
        self.out.truncate()
        self.shell.run(entry)
        return self.out.getvalue()


@pytest.fixture
def typed(monkeypatch: pytest.MonkeyPatch) -> Iterator[Typed]:
    monkeypatch.setenv("TERM", "dumb")  # then there is no pager, unless a test sets one
    made = Typed()
    yield made
    made.shell.session.close()
    made.out.close()


def test_the_last_result_is_shown_without_running_the_statement_again(typed: Typed) -> None:
    assert typed("\\last") == "there is no result yet\n"
    assert typed("SHOW DATA").endswith("\n(15 of 200 rows)  \\last shows them all\n")
    typed("DELETE FROM main WHERE n >= 0; COMMIT")
    shown = typed("\\last")
    assert len(shown.splitlines()) == 200 + 3
    assert "x" * 199 in shown
    assert shown.endswith("\n(200 rows)\n")


def test_the_last_result_in_other_formats(typed: Typed, tmp_path: Path) -> None:
    typed("SELECT key, n WHERE n < 2")
    assert typed("\\last csv") == "key,n\r\nk000,0\r\nk001,1\r\n"
    assert typed("\\last vertical").startswith("-[ row 1 ]")
    assert typed("\\last tabel").startswith("unknown format tabel; did you mean table? the formats are table, ")
    path = tmp_path / "some rows.json"
    assert typed(f"\\last > {path}") == f"2 rows written to {path}\n"
    assert json.loads(path.read_text()) == [{"key": "k000", "n": 0}, {"key": "k001", "n": 1}]
    typed(f"\\last csv >{path}")
    assert path.read_bytes() == b"key,n\r\nk000,0\r\nk001,1\r\n"
    typed.shell.ask = lambda question: "replaces" not in question
    assert typed(f"\\last json > {path}") == "nothing was written\n" and path.read_bytes().startswith(b"key")
    assert "No such file" in typed(f"\\last > {tmp_path}/none/a.csv")
    assert "expected a file name" in typed("\\last csv >")


def test_a_plan_speaks_of_the_rows_of_a_table(typed: Typed) -> None:
    typed.out.resize(LINES, 120)
    typed.shell.ask = lambda question: True
    typed("CREATE TABLE t (id int PRIMARY KEY, name text);")
    shown = typed("EXPLAIN DELETE FROM t WHERE name = 'of namespace t';")
    assert "every row of table t" in shown and "from table t" in shown
    assert "name = 'of namespace t'" in shown
    assert "every pair of namespace main" in typed("EXPLAIN SELECT * FROM main;")
    typed("\\format csv")
    assert "every pair of namespace t" in typed("EXPLAIN SELECT * FROM t;")


def test_pairs_are_not_written_as_statements_without_their_time_of_expiry(typed: Typed) -> None:
    typed("PUT session 1 TTL 1h; SHOW DATA LIKE 'session'")
    assert "does not include expiry times" in typed("\\last kvql")
    typed("\\format kvql")
    typed("SHOW DATA LIKE 'session'")
    assert "key.expires_at" in typed("\\last kvql")


def test_a_result_that_is_too_large_to_keep(typed: Typed, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(results, "KEPT_BYTES", 12_000)
    shown = typed("SHOW KEYS")
    kept = len(typed.shell.output.results.recent.kept)  # type: ignore[union-attr]  # the shell has shown a result
    assert 40 < kept < 200
    assert shown.endswith(f"\n(15 of more than {kept} rows)  \\last shows the first {kept}\n")
    assert typed("\\last").endswith(f"\n({kept} of more than {kept} rows)\n")
    path = tmp_path / "keys.csv"
    assert "to write them all" in typed(f"\\last > {path}") and not path.exists()


def test_the_rest_of_a_long_query_is_cancelled_on_the_server(
    server_of: Callable[[str], Server], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(results, "KEPT_BYTES", 100_000)
    server = server_of("memory")
    server.drop_namespaces()
    access = Access(Target(f"{server.url}/shop"), password=PASSWORDS["admin"], ca=str(server.ca))
    out = Screen()
    shell = Shell(Session(access), Output(out, out, Format.TABLE, Style()))
    shell.session.client.run_rows("PUT ? ?", [(f"k{i:05}", "x" * 100) for i in range(50_000)])
    shell.run("SHOW DATA; COUNT; BEGIN; SHOW KEYS; COMMIT")
    shown = out.getvalue()
    assert "(15 of more than " in shown and "(15 of 50,000 rows)" in shown
    assert " 50,000\n(1 row)\n" in shown and shown.endswith("transaction committed\n")
    shell.session.close()
    out.close()


def test_the_first_rows_of_a_slow_result_are_shown_at_once(typed: Typed) -> None:
    seen: list[str] = []

    def rows() -> Iterator[tuple[int]]:
        for i in range(100):
            if i == 40:
                seen.append(typed.out.getvalue())
            yield (i,)

    output = typed.shell.output
    assert output.results is not None
    output.results.show(output, ["n"], rows(), "{rows}", may_stop=False)
    assert seen[0].endswith(" 14\n")
    assert typed.out.getvalue().endswith("(15 of 100 rows)  \\last shows them all\n")


def test_in_a_transaction_all_rows_are_read(typed: Typed, monkeypatch: pytest.MonkeyPatch) -> None:
    """To stop the query would make the transaction fail."""
    monkeypatch.setattr(results, "KEPT_BYTES", 12_000)
    typed("BEGIN")
    assert "(15 of 200 rows)" in typed("SHOW KEYS")
    assert typed("COMMIT") == "transaction committed\n"


def test_an_error_after_the_first_rows(typed: Typed) -> None:
    assert typed("SELECT key, 1 / (n - 7)").startswith("ERROR 22012")

    def rows() -> Iterator[tuple[int]]:
        for i in range(100):
            yield (i,)
        raise errors.cancelled()

    output = typed.shell.output
    assert output.results is not None
    with pytest.raises(Error):
        output.results.show(output, ["n"], rows(), "{rows}", may_stop=False)
    assert typed.out.getvalue().endswith(" 14\n")
    assert typed("\\last").endswith(" 99\n(100 of more than 100 rows)\n")


def test_the_terminal_can_be_resized(typed: Typed) -> None:
    assert "text" in typed("SHOW DATA LIMIT 20")
    typed.out.resize(LINES, 20)
    assert max(map(len, typed("SHOW DATA LIMIT 20").splitlines())) <= 20
    typed.out.resize(0, 0)  # a terminal that does not know its size
    assert max(map(len, typed("SELECT key, text WHERE n > 150").splitlines())) == 80


# ── pager ─────────────────────────────────────────────────────────────────────────────────────────────────────────────


def test_a_pager_opens_only_if_the_result_does_not_fit(typed: Typed, tmp_path: Path) -> None:
    paged = tmp_path / "paged"
    typed.shell.output.pager = f"sh -c 'cat > {paged}'"
    assert "(9 rows)" in typed("SHOW KEYS LIMIT 9")
    assert not paged.exists()
    assert typed("SHOW KEYS") == ""
    assert paged.read_text().endswith(" k199\n(200 rows)\n")
    paged.unlink()
    typed("SELECT text, text, text WHERE n IN (30, 31)")
    assert "x" * 31 in paged.read_text()


@pytest.mark.parametrize("entry", ["SHOW DATA", "BEGIN; SHOW DATA; COMMIT"])
def test_the_user_may_leave_the_pager_early(typed: Typed, entry: str) -> None:
    typed.shell.session.client.run_rows("PUT ? ?", [(f"more{i:05}", "x" * 100) for i in range(5_000)])
    typed.shell.output.pager = "true"
    assert "ERROR" not in typed(entry)
    assert "5200" in typed("COUNT")


def test_a_pager_that_does_not_exist(typed: Typed) -> None:
    typed.shell.output.pager = "no-such-program -R"
    shown = typed("SHOW KEYS")
    assert shown.startswith("cannot run the pager no-such-program: No such file or directory\n key\n")
    assert shown.endswith("(200 rows)\n")
