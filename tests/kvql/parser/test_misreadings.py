"""Text that would be misread is refused on every path through the parser, and the hint's spellings run."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from kvql_server.frontends.shared import text_statements
from kvql_shell.main import main

import kvql
from kvql import ast
from kvql.parser import Parsed, parse_script, read_columns
from kvql.v1 import kvql_pb2 as pb

# the statement, a part of its error, and the statement that the hint suggests
REFUSED = [
    ("DELETE FROM main --dry-run", "--dry-run would", "DRY RUN DELETE FROM main"),
    ("DELETE FROM main; --dry-run", "--dry-run would", "DRY RUN DELETE FROM main"),
    ("DELETE FROM main --dry-run\nWHERE key = 'n'", "--dry-run would", None),
    ("UPDATE main SET value = 2 --dryrun first", "--dryrun would", "DRY RUN UPDATE main SET value = 2"),
    ("DROP NAMESPACE main --dry-run", "--dry-run would", None),
    ("PUT k v --ttl=60", "--ttl would", "PUT k v TTL 60s"),
    ("UPSERT k v; --ttl 5m", "--ttl would", "UPSERT k v TTL 5m"),
    ("INSERT VALUES ('k', 1) --ttl=60", "--ttl would", "INSERT VALUES ('k', 1) TTL 60s"),
    ("UPDATE n 2 --ttl=60", "--ttl would", None),
    ("DELETE n --prefix", "--prefix would", None),
    ("UPDATE n value+1", "not calculated", "UPDATE n (value + 1)"),
    ("UPDATE n +=2", "not calculated", "UPDATE n (value + 2)"),
    ("UPSERT n +1", "not calculated", "UPSERT n (coalesce(value, 0) + 1)"),
    ("DRY RUN UPSERT a 1, n VALUE*2", "not calculated", "DRY RUN UPSERT a 1, n (coalesce(value, 0) * 2)"),
    ("PUT cert @cert.pem", "does not read a file", None),
    ("UPSERT cert @./cert", "does not read a file", None),
    ("SHOW KEYS LIKE n*", "not a wildcard", "SHOW KEYS LIKE n%"),
    ("COUNT LIKE *", "not a wildcard", "COUNT LIKE %"),
    ("SELECT 1 FROM main ANTI JOIN t ON true", "ANTI JOIN is not supported", None),
    ("DELETE FROM main WHERE EXISTS (SELECT 1 FROM t semi join t b ON true)", "SEMI JOIN is not supported", None),
    ("DELETE FROM main USING t BATCHES", "BATCHES is not supported", None),
    ("UPDATE main SET value = 2 FROM t BATCHES", "BATCHES is not supported", None),
    ("DELETE FROM main USING t, (SELECT 1) BATCHES", "BATCHES is not supported", None),
    ("SELECT VALUE x FROM main", "only be its alias", "SELECT x FROM main"),
]
ACCEPTED = [
    "DELETE n --remove the old pair",
    "DELETE n --recursive cleanup of old pairs",
    "DELETE FROM main -- dry-run",
    "--dry-run\nDELETE FROM main",
    "DELETE FROM main /* --dry-run */",
    "DRY RUN DELETE FROM main --dry-run",
    "SELECT * FROM main --limit 10",
    "SELECT * FROM main --order by key",
    "PUT k ' --ttl=60'",
    'PUT k {"a": " --dry-run", "b": [" --ttl=60"]}',
    "UPSERT n 'value+1', a '+1', b +4930123456, c -1, d /2, e +01",
    "UPDATE n ('value+1'::text)",
    "PUT code +49, a @ann, b @types/node, c '@cert.pem', d ann@example.txt",
    "SHOW KEYS LIKE 'n\\*'",
    "SHOW KEYS LIKE n*%",
    "SELECT 1 FROM main AS anti JOIN t ON true",
    "SELECT anti.key FROM main anti JOIN t ON true",
    "DELETE FROM main USING t AS batches",
    "DELETE FROM main USING t batches WHERE id = 0",
    "DELETE FROM main BATCHES",
    "SELECT VALUE AS name FROM main",
    "SELECT value name FROM main",
    "SELECT VALUE v FROM main",
]


@pytest.fixture
def con() -> Iterator[kvql.Connection]:
    with kvql.connect(":memory:", autocommit=True) as made:
        made.executescript("PUT n 1; CREATE TABLE t AS SELECT 1 AS id")
        yield made


@pytest.mark.parametrize(("text", "message", "meant"), REFUSED)
def test_misread_text_is_refused(con: kvql.Connection, text: str, message: str, meant: str | None) -> None:
    for run in (con.execute, con.executescript):
        with pytest.raises(kvql.ProgrammingError, match=message) as caught:
            run(text)
    with pytest.raises(kvql.ProgrammingError, match=message):
        text_statements.requests(pb.Request(text={"text": text}))
    assert con.execute("SELECT * FROM main").fetchall() == [("n", 1)]
    if meant is not None:
        assert (caught.value.hint or "").endswith(f"write {meant}")
        con.execute(meant)


@pytest.mark.parametrize(("text", "message"), [one[:2] for one in REFUSED])
@pytest.mark.parametrize("verb", ["PUT", "UPSERT"])
def test_misread_text_is_refused_in_a_long_script(verb: str, text: str, message: str) -> None:
    script = f"{verb} a 1;\n" * 3 + f"{text}\n;\n" + f"{verb} b 1;\n" * 3
    for items in (parse_script(script), read_columns([script]), read_columns(script.splitlines(keepends=True))):
        [error] = [item.error for item in items if isinstance(item, Parsed) and item.error]
        assert message in error.message


@pytest.mark.parametrize("text", ACCEPTED)
def test_explicit_spellings_and_ordinary_comments_run(con: kvql.Connection, text: str) -> None:
    con.execute(text)
    assert [item.error for item in parse_script(f"{text}\n;")] == [None]


def test_the_command_line_changes_nothing(capsys: pytest.CaptureFixture[str]) -> None:
    assert main([":memory:", "-c", "PUT a 1; DELETE FROM main --dry-run"]) != 0
    assert "DRY RUN DELETE FROM main" in capsys.readouterr().err


@pytest.mark.parametrize("word", ["+1", "value+1", "@cert.pem", "a*"])
def test_the_printer_quotes_ambiguous_words(word: str) -> None:
    pair = ast.Pair(ast.Literal(word), ast.Literal(word))
    for statement in (ast.Upsert((pair,)), ast.ShowKeys(pattern=ast.Literal(word))):
        assert kvql.parse(kvql.unparse(statement)) == (statement,)


def test_an_earlier_export_with_unquoted_values_still_imports(tmp_path: Path) -> None:
    (tmp_path / "old.kvql").write_text("UPSERT a +49;\nUPSERT b @a.txt;\n")
    with kvql.connect(":memory:", autocommit=True, files=tmp_path) as con:
        con.execute("IMPORT FROM 'old.kvql'")
        assert con.execute("SELECT * FROM main").fetchall() == [("a", "+49"), ("b", "@a.txt")]


def test_a_parameter_inside_a_word_is_refused(con: kvql.Connection) -> None:
    for _ in range(4):
        con.execute("UPSERT user::id :n", {"n": 1})
    given = {"id": "7", "n": 2}
    with pytest.raises(kvql.ProgrammingError, match="parameter :id is not substituted"):
        con.execute("UPSERT user::id :n", given)
    with pytest.raises(kvql.ProgrammingError, match="parameter :id is not substituted"):
        con.executemany("UPSERT user::id :n", [given, given])
    con.execute("UPSERT ('user:' || :id) :n", given)
    assert (con.get("user::id"), con.get("user:7")) == (1, 2)
