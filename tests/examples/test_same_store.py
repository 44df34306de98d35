"""Each example script leaves the same store, whether the shell runs it or a Python program."""

from __future__ import annotations

import re
from itertools import islice
from pathlib import Path
from typing import Any

import pytest

import kvql
from tests.examples.test_examples import EXAMPLES, example
from tests.golden.harness import in_process

REFERENCE = sorted((EXAMPLES.parent / "docs" / "reference" / "examples").glob("*.kvql"))
NEEDS_SERVER = re.compile(r"\b(?:WATCH|USERS?|ROLES?|GRANTS?|REVOKE|PASSWORD|SESSIONS?|ACCESS|OWNER)\b")
FILES = {
    "orders.csv": "id,total\n1,5\n2,7\n",
    "users.jsonl": '{"id": 1}\n',
    "shop.kvql": "PUT a 1;",
    "schema.kvql": "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1);",
}
BEFORE = {"let": "USE shop; PUT a 7;", "export": "USE shop; PUT a 7;", "copy": 'USE people; PUT a {"age": 40};'}
"""The statements that examples need, which the manual only parses."""
_VARYING = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z|datetime\([^)]*\)|\b[0-9A-Za-z-]{20,36}\b")


def stored(folder: Path) -> dict[str, Any]:
    """Return the definition and the pairs of each namespace, without times and generated keys."""
    with kvql.connect(folder / "store", autocommit=True) as con:
        names = [row[0] for row in con.execute("SHOW NAMESPACES")]
        queries = [f"{query} {name}" for name in names for query in ("DESCRIBE", "SELECT key, value FROM")]
        return {query: _VARYING.sub("…", repr(con.execute(query).fetchall())) for query in queries}


def compare(script: str, tmp_path: Path) -> dict[str, Any]:
    shell, python = tmp_path / "shell", tmp_path / "python"
    for folder in (shell, python):
        folder.mkdir()
        for name, text in (FILES | {"script.kvql": script}).items():
            (folder / name).write_text(text, encoding="utf-8")
    printed = in_process(["run", str(shell / "script.kvql"), str(shell / "store"), "--create"], "")
    failed = []
    with kvql.connect(python / "store", autocommit=True, files=python) as con:
        try:
            con.executescript(python / "script.kvql")
        except kvql.Error as e:  # some examples show an error
            failed = [(e.sqlstate, str(e.line))]
        con.rollback()
    assert re.findall(r"^ERROR (\w+) at .*?:(\d+):", printed, re.MULTILINE) == failed
    found = stored(python)
    assert found == stored(shell)
    return found


@pytest.mark.long
@pytest.mark.parametrize(
    "path", [one for one in REFERENCE if not NEEDS_SERVER.search(one.read_text("utf-8"))], ids=lambda path: path.stem
)
def test_an_example_of_the_manual(path: Path, tmp_path: Path) -> None:
    compare(BEFORE.get(path.stem, "") + path.read_text("utf-8"), tmp_path)


def test_the_names_of_characters(tmp_path: Path) -> None:
    script = "".join(islice(example("make_unicode").script("unicode"), 500))
    assert "LATIN CAPITAL LETTER A" in compare(script, tmp_path)["SELECT key, value FROM unicode"]


@pytest.mark.long
def test_the_manifest(tmp_path: Path) -> None:
    manifest = example("make_manifest")
    script = "".join(manifest.script(manifest.library_folder("pygments"), "manifest"))
    assert "lexer.py" in compare(script, tmp_path)["SELECT key, value FROM manifest"]
