"""Values go into shell scripts and come out of them unchanged."""

from __future__ import annotations

import io
import json
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from kvql_shell.main import main

from kvql import parser
from kvql.migrations.checksums import fingerprint

DOCUMENT = '{"t": "say \\"hi\\" \\\\ ö", "n": 1.50, "e": 1e3, "z": null}'
Run = Callable[..., bytes]


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsysbinary: pytest.CaptureFixture[bytes]) -> Run:
    """Return a function that runs ``kvql`` and returns its output, followed by its errors."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "config.toml").write_text('format = "raw"\nurl = ":memory:"')
    monkeypatch.setenv("KVQL_CONFIG", str(tmp_path / "config.toml"))
    monkeypatch.delenv("KVQL_URL", raising=False)

    def call(*words: str, given: bytes = b"", code: int = 0) -> bytes:
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(given)))
        assert main(words) == code
        out, err = capsysbinary.readouterr()
        return out + err

    return call


@pytest.mark.parametrize(
    ("text", "printed"),
    [(DOCUMENT, f"JSON\n{DOCUMENT}"), ('"5"', "TEXT\n5"), ("1.50", "DECIMAL\n1.50"), ("null", "NULL\n")],
)
def test_json(run: Run, text: str, printed: str) -> None:
    for source in (text, "@-"):
        out = run("--set-json", f"v={source}", "-c", "PUT k :v; SELECT key.type; GET k", given=text.encode())
        assert out.decode() == printed + "\n"


@pytest.mark.parametrize(("content", "end"), [(b"C:\\d\r\n\t\x1b\n", b"\n"), (b"", b"\n"), (b"\xff\0\n", b"")])
def test_files(run: Run, content: bytes, end: bytes) -> None:
    Path("f").write_bytes(content)
    assert run("--set-file", "v=f", "-c", "PUT k :v; SELECT 1; GET k") == b"1\n" + content + end


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--set-json v=1,2", b"more than one value"),
        ('--set-json v="a', b"unterminated string\n"),
        ("--set-json v=NaN", b"NaN is not JSON"),
        ("--set-json v=@- -c COUNT", b"invalid JSON at line 1"),
        ("--set-json v=1 --set v=2", b"more than once"),
        ("--set-file v=none", b"No such file"),
        ("--set-file v=-", b"only once"),
        ("--set-file v=- --set-file w=- -c COUNT", b"only once"),
    ],
)
def test_invalid_options(run: Run, words: str, message: bytes) -> None:
    assert message in run(*words.split(), code=1)


def test_json_in_another_encoding(run: Run) -> None:
    assert b"save the file as UTF-8" in run("--set-json", "v=@-", "-c", "COUNT", given='"é"'.encode("cp1252"), code=1)
    assert "é" in run("--set-json", "v=@-", "-c", "SELECT :v", given='"é"'.encode("utf-16")).decode()


def test_no_column_is_dropped(run: Run) -> None:
    out = run("--continue", "-c", "PUT k 7; SELECT 1, 2; DELETE FROM main RETURNING value, 1; GET k", code=3)
    assert out.startswith(b"7\n") and out.count(b"requires one column") == 2
    assert b"requires one column" in run("-c", "EXPORT (SELECT 1, 2) TO 'a.json' WITH (bare = TRUE)", code=3)


def test_bare_exports(run: Run) -> None:
    exports = ("TO 'a.jsonl'", "(SELECT n FROM main) TO 'n.json'", "WHERE false TO 'none.json'")
    run("-c", f"PUT a {DOCUMENT}, b x;" + "".join(f"EXPORT {one} WITH (bare = TRUE);" for one in exports))
    assert Path("a.jsonl").read_text(encoding="utf-8") == f'{DOCUMENT}\n"x"\n'
    assert Path("n.json").read_text() == "[\n  1.50,\n  null\n]\n"
    assert Path("none.json").read_text() == "[]\n"


def test_geojson(run: Run) -> None:
    places = {"type": "FeatureCollection", "features": [{"type": "Feature", "properties": {"a": 1}, "geometry": None}]}
    Path("a.geojson").write_text(json.dumps(places))
    copy = "IMPORT FROM 'a.geojson' INTO g; EXPORT g TO 'b.geojson'"
    assert b"is not GeoJSON" in run("-c", copy)
    run("-c", f"{copy} WITH (bare = TRUE)")
    assert b"not a GeoJSON Feature" in run("-c", "PUT a 1; EXPORT TO 'b.geojson' WITH (bare = TRUE)", code=3)
    assert json.loads(Path("b.geojson").read_text()) == places


def test_the_first_line_can_name_the_program(run: Run) -> None:
    line = "#!/usr/bin/env -S kvql --comment it's; -f"
    script = f"{line}\n-- five\nSELECT 5;\n"
    Path("s.kvql").write_text(script)
    assert run("-f", "s.kvql") == b"5\n"
    assert run("fmt", "s.kvql").decode() == script
    assert parser.tokens(script)[0] == ("comment", 0, len(line))
    assert tuple(one.statement for one in parser.read_statements(iter(script))) == parser.parse(script)
    assert b"stdin:4:" in run(given=f"{script}#!x".encode(), code=4)


def test_fmt_aligns_json_but_not_in_a_migration(run: Run) -> None:
    script = '    PUT a {\n      "t": [{\n"s": "[ \\""\n }]\n    }, -- one\n b 1;'
    aligned = b'PUT\n  a {\n    "t": [{\n      "s": "[ \\""\n    }]\n  },  -- one\n  b 1;\n'
    assert run("fmt", "-", given=script.encode()) == run("fmt", "-", given=aligned) == aligned
    Path("001_a.kvql").write_text(script)
    assert fingerprint(run("fmt", "001_a.kvql").decode()) == fingerprint(script)


@pytest.mark.long
@pytest.mark.parametrize("command", ["-f 1.kvql", "run 1.kvql", "migrate . :memory:"])
def test_a_misspelled_name_stops_the_script_before_it_runs(run: Run, command: str) -> None:
    Path("1.kvql").write_text("SELECT 'began'; SOURCE 'part.kvql'; PUT a ':laest'")
    Path("part.kvql").write_text("LET least DEFAULT 10")
    printed = run(*command.split(), "--set", "laest=5", "--set", "other=1", code=3)
    assert b"parameter laest is not used, and least would keep its default value" in printed
    assert b"began" not in printed


def test_a_misspelled_name_stops_a_piped_script_at_its_default(run: Run) -> None:
    printed = run("--set", "day=30", given=b"LET days DEFAULT 7; SELECT 'reached';", code=3)
    assert b"did you mean days?" in printed and b"reached" not in printed


@pytest.mark.parametrize("command", ["|-c|PUT a 1", "|-f|1.kvql", "run|1.kvql|"])
def test_an_empty_target_is_refused(run: Run, command: str) -> None:
    Path("1.kvql").write_text("PUT a 1")
    assert b"TARGET is empty" in run(*command.split("|"), code=1)


@pytest.mark.parametrize("use", ["PUT a :day2", 'PUT a {"n": :day2}', "LET day2 DEFAULT 1", "SOURCE 'use.kvql'"])
def test_a_similar_name_that_is_used_is_accepted(run: Run, use: str) -> None:
    Path("use.kvql").write_text("PUT a :day2")
    assert run("--set", "day2=5", "-c", "LET day1 DEFAULT 10; SELECT :day1", "-c", use) == b"10\n"


def test_an_unused_name_is_accepted_if_no_default_was_taken(run: Run) -> None:
    assert run("--set", "day1=4", "--set", "day2=5", "-c", "LET day1 DEFAULT 10; SELECT :day1") == b"4\n"


def test_fmt_keeps_the_json_of_a_formatted_statement(run: Run) -> None:
    script = b'PUT a {\n    "t": [\n\n\t1]\n};\n'
    assert run("fmt", "-", given=script * 2) == script * 2
    run("fmt", "--check", "-", given=script)
    moved = b'    PUT b {\n      "n": 1\n    };\n'
    assert run("fmt", "-", given=script + moved) == script + b'PUT b {\n  "n": 1\n};\n'


@pytest.mark.parametrize("statement", ["UPSERT :k 1", "PUT a 1; PUT :k 1; PUT b 1", "GET :k"])
def test_the_hint_for_a_number_as_a_key_names_the_option(run: Run, statement: str) -> None:
    out = run("--set", "k=42", "-c", statement, code=3).decode()
    assert """--set "k='42'" on the command line, or LET k = '42'""" in out
    assert run("--set", "k='42'", "-c", "UPSERT :k 1; GET 42") == b"1\n"
