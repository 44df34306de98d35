"""When Enter runs an entry, and how one with statements and commands runs."""

from __future__ import annotations

from pathlib import Path

import pytest
from kvql_shell import config
from kvql_shell.commands.input_splitting import parts

from tests.shell.scripts.test_overwriting import Prompt, prompt

__all__ = ["prompt"]  # a fixture


@pytest.fixture
def unused(prompt: Prompt) -> Prompt:
    prompt.answer = True
    prompt.run("DELETE FROM main; CREATE TABLE orders (id int)")
    return prompt


def waiting(prompt: Prompt, texts: list[str]) -> list[str]:
    return [text for text in texts if not prompt.shell.is_ready(text)]


def test_a_query_without_from_waits_if_the_namespace_is_unused(unused: Prompt) -> None:
    waits = ["SELECT count(*)", "SELECT *\n", "WITH w AS (SELECT 1 AS n) SELECT n", "EXPLAIN SELECT id"]
    waits += ["SELECT id FROM orders UNION SELECT id", "\\x\nSELECT id -- all;"]
    runs = ["SELECT count(*);", "SELECT 1 + 2", "SELECT current_date", "SELECT id FROM orders", "COUNT", "SHOW KEYS"]
    runs += ["SELECT (SELECT count(*) FROM orders)", "PUT a 1; SELECT *", "SELECT :missing, id", "SELECT id \\gx"]
    assert waiting(unused, waits + runs) == waits
    assert unused.shell.endings.reason_to_wait("SELECT id") == "add FROM, or type ; to query the empty namespace main"


@pytest.mark.parametrize(("entry", "waits"), [("PUT a 1", False), ("USE orders", False), ("BEGIN", True)])
def test_a_namespace_is_used_after_a_write_or_use(unused: Prompt, entry: str, waits: bool) -> None:
    assert not unused.shell.is_ready("SELECT count(*)")
    unused.run(entry)
    assert unused.shell.is_ready("SELECT count(*)") is not waits


def test_multi_line_makes_all_sql_wait(prompt: Prompt) -> None:
    sql = ["SELECT 1", "SELECT * FROM main", "GET a; SELECT 1", "BEGIN", "EXPLAIN SELECT 1"]
    others = ["GET a", "PUT a 1", "COUNT", "USE shop", "SELECT 1;", "SELECT 1; -- c", "\\d", "SELECT 1 \\gx", ""]
    assert waiting(prompt, sql + others) == []
    assert "multi-line: on" in prompt.run("\\multiline")
    assert waiting(prompt, sql + others) == sql


def test_multi_line_in_the_configuration_file(tmp_path: Path) -> None:
    path = tmp_path / "config.toml"
    path.write_text("multi_line = true")
    assert config.load({"KVQL_CONFIG": str(path)}).multi_line
    path.write_text('multi_line = "no"')
    with pytest.raises(config.ConfigError, match="must be true or false"):
        config.load({"KVQL_CONFIG": str(path)})


@pytest.mark.parametrize(
    ("entry", "wanted"),
    [
        ("GET a;\n\\x\n\tGET b; \\x", [("GET a;", ""), ("", "\\x"), ("GET b;", ""), ("", "\\x")]),
        ("-- c\n\\x\n\\timing\nGET a", [("-- c", ""), ("", "\\x"), ("", "\\timing"), ("GET a", "")]),
        ("SELECT 1 \\gx\nSELECT 2;\n\\watch 1", [("SELECT 1", "\\gx"), ("SELECT 2;", "\\watch 1")]),
        ("COUNT \\| jq '.\n' |\n cat\nGET a", [("COUNT", "\\| jq '.\n' |\n cat"), ("GET a", "")]),
        ("PUT a 'x;\n\\q\n'; /*;\n\\q\n*/", [("PUT a 'x;\n\\q\n'; /*;\n\\q\n*/", "")]),
        ("GET a; \\| cat\nhelp", [("GET a;", "\\| cat"), ("", "help")]),
    ],
)
def test_the_parts_of_an_entry(entry: str, wanted: list[tuple[str, str]]) -> None:
    assert [(part.statements, part.command) for part in parts(entry)] == wanted


def test_commands_run_between_statements(prompt: Prompt) -> None:
    shown = prompt.run("SELECT 1 AS a;\n\\format csv\nSELECT 2 AS b;\n\\q\nPUT late 1;")
    assert shown.index("(1 row)") < shown.index("format: csv") < shown.index("b\r\n2\r\n")
    assert prompt.shell.left and len(prompt.pairs()) == 20
    assert waiting(prompt, ["\\x\nDELETE FROM main", "\\x\nPUT a", "GET a;\n\\x"]) == [
        "\\x\nDELETE FROM main",
        "\\x\nPUT a",
    ]


@pytest.mark.parametrize(
    "first",
    [
        "SELECT 1 / 0;\n\\x",
        "\\nonsense",
        "\\format nonsense",
        "\\d nothing",
        "\\i missing.kvql",
        "DELETE FROM main;\n\\x",
        "DELETE FROM main WHERE key = 'k1'\n\\x",
    ],
)
def test_the_first_failure_ends_an_entry(prompt: Prompt, first: str) -> None:
    assert prompt.run(f"{first}\nPUT late 1;").endswith("the rest of the input was not run\n")
    assert len(prompt.pairs()) == 20
    assert "1 pair put" in prompt.run("\\timing\nPUT late 1;")


def test_the_mistake_is_found_after_a_command(prompt: Prompt) -> None:
    prompt.run(entry := "\\x\n  SELECT key, value form main")
    assert prompt.shell.mistake_in(entry) == entry.index("form")
