"""A COPY in a script is atomic if it fits into a transaction. Otherwise its error says how many rows stayed."""

from __future__ import annotations

import io
import signal
from collections.abc import Iterable, Iterator
from contextlib import closing

import pytest
from kvql_shell.display.output import Output
from kvql_shell.render import Format, Style
from kvql_shell.scripts.script import Outcome, Runner, Text

from kvql import ast, errors
from kvql.client import Client, connect
from kvql.parser.dumps import reader
from kvql.span import Position

FITS, TOO_MANY = 30, 100


@pytest.fixture
def client(monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    monkeypatch.setattr(reader, "ROWS_MAX", 10)
    with closing(connect(":memory:", limits={"transaction_writes_max": 45})) as made:
        made.run(made.read("CREATE TABLE t (id integer PRIMARY KEY, note text)")[0])
        yield made


def script(count: int, bad: str = "", before: str = "", after: str = "") -> list[str]:
    """Return lines in which row n stands in line n + 1. ``bad`` replaces the fifth row from the end."""
    rows = [f"{n}\ta\\tb\r\n" for n in range(1, count + 1)]
    if bad:
        rows[-5] = f"{bad}\n"
    return [f"PRAGMA rules = postgres; {before} COPY t (id, note) FROM stdin;\n", *rows, "\\.\n", after]


def run(
    client: Client,
    lines: Iterable[str],
    *,
    pipelined: bool = True,
    carry_on: bool = False,
    start: Position | None = None,
) -> tuple[Outcome, str]:
    out = io.StringIO()
    runner = Runner(client, Output(out, out, Format.TABLE, Style()), carry_on=carry_on)
    outcome = runner.run(Text(iter(lines), "dump.sql", pipelined, lambda: 0), start)
    assert client.transaction_state == "none"
    return outcome, out.getvalue()


def notes(client: Client) -> list[str]:
    return [note for (note,) in client.run(client.read("SELECT note FROM t")[0]).rows]


@pytest.mark.parametrize("pipelined", [True, False])
@pytest.mark.parametrize("count", [0, 1, 10, FITS, TOO_MANY])
def test_all_rows_arrive(client: Client, count: int, pipelined: bool) -> None:
    outcome, _ = run(client, script(count, after="COPY t FROM stdin;\n999\tlast\n\\.\n"), pipelined=pipelined)
    assert outcome.failed == 0
    assert sorted(notes(client)) == ["a\tb"] * count + ["last"]


@pytest.mark.guarantee("atomicity")
@pytest.mark.parametrize("pipelined", [True, False])
@pytest.mark.parametrize("bad", ["x\ta", "1\ttwice", "too few"])
@pytest.mark.parametrize("count", [8, FITS])
def test_a_bad_row_leaves_nothing(client: Client, count: int, bad: str, pipelined: bool) -> None:
    lines = script(count, bad, after="INSERT INTO t VALUES (999, 'later');")
    _, printed = run(client, lines, pipelined=pipelined)
    place = f"to {count + 1}" if "twice" in bad else f"dump.sql:{count - 3}:1"
    assert place in printed and "this COPY loaded 0 rows" in printed
    assert notes(client) == []
    outcome, _ = run(client, lines, pipelined=pipelined, carry_on=True)
    assert outcome.failed == 1 and notes(client) == ["later"]


def test_a_file_that_is_cut_off(client: Client) -> None:
    assert "the file may be truncated" in run(client, script(FITS)[:-2])[1]
    assert notes(client) == []


def test_a_quota_does_not_split_a_copy(client: Client) -> None:
    assert "53400" in run(client, script(FITS, before="ALTER NAMESPACE t SET (max_keys = 25);"))[1]
    assert notes(client) == []


@pytest.mark.guarantee("atomicity")
@pytest.mark.parametrize(("bad", "stayed"), [("x\ta", 90), ("too few", 95)])
def test_a_larger_copy_says_what_stayed(client: Client, bad: str, stayed: int) -> None:
    _, printed = run(client, script(TOO_MANY, bad))
    assert "dump.sql:97:1" in printed and f"this COPY loaded {stayed} rows" in printed
    assert f"the remaining rows start on line {stayed + 2}" in printed and len(notes(client)) == stayed
    run(client, script(TOO_MANY), start=Position(stayed + 2, 1))
    assert len(notes(client)) == TOO_MANY


def test_a_larger_copy_can_carry_on(client: Client) -> None:
    lines = script(TOO_MANY, "too few")
    lines[65] = "x\ta\n"
    outcome, printed = run(client, lines, carry_on=True)
    assert outcome.failed == 2 and "in total, this COPY loaded 89 rows" in printed and len(notes(client)) == 89


@pytest.mark.parametrize(("count", "bad", "end", "stayed"), [
    (FITS, "", "COMMIT", FITS), (FITS, "", "ROLLBACK", 0), (FITS, "too few", "COMMIT", 0),
    (FITS, "x\ta", "COMMIT; ROLLBACK", 0), (TOO_MANY, "", "COMMIT; ROLLBACK", 0),
])  # fmt: skip
def test_in_a_transaction_of_the_script(client: Client, count: int, bad: str, end: str, stayed: int) -> None:
    run(client, script(count, bad, "BEGIN;", end), carry_on=True)
    assert len(notes(client)) == stayed


def test_ctrl_c_names_the_first_row(client: Client) -> None:
    def lines() -> Iterator[str]:
        yield from script(FITS)[:28]
        signal.raise_signal(signal.SIGINT)
        yield from script(FITS)[28:]

    assert run(client, lines())[0].rest == Position(2, 1)
    assert notes(client) == []


@pytest.mark.parametrize("conflicts", [1, 3])
def test_conflicts(client: Client, monkeypatch: pytest.MonkeyPatch, conflicts: int) -> None:
    real = Client.run
    planted = [errors.error(errors.CONFLICT, "planted")] * conflicts

    def conflicting(self: Client, statement: ast.Statement) -> object:
        if planted and isinstance(statement, ast.Commit):
            raise planted.pop()
        return real(self, statement)

    monkeypatch.setattr(Client, "run", conflicting)
    outcome, printed = run(client, script(FITS))
    assert outcome.failed == 0 and len(notes(client)) == FITS
    assert ("loaded in several commits" in printed) == (conflicts == 3)
