"""A script that is typed line by line runs the statements that the script reader finds in it."""

from __future__ import annotations

import random

import pytest
from kvql_shell.commands import input_splitting

from kvql.parser import read_statements
from tests.shell.scripts.test_overwriting import Prompt, prompt

__all__ = ["prompt"]  # a fixture

LINES = ["DELETE FROM t;", "one;", ";", "", "  two", "-- x;", "\\q", "exit", "a; GET b", 'say "x;', "it''s;", "/* y;"]
FORMS = [
    "/* «»\n*/",
    "/*\n«» */ GET a;",
    "GET a; /* «» */ GET b;",
    "SELECT 1 /* «» */ + 2;",
    "PUT a /* «» */ 1;",
    "DELETE FROM t /* «» */\nWHERE id = 1;",
    "PUT a '«»';",
    "PUT'«»' 1;",
    "INSERT INTO t\nVALUES ('«»',\n'«»')\n;",
    "SELECT $$«»$$;",
    "SELECT 1, $q$«»$$;\n$q$;",
    "SELECT E'\\';\n«»';",
    'SELECT 1 AS "a;\nb";',
    'PUT d {"a": "x;",\n "b": [1,\n2, "it\'s; /*"],\n"c":\n{}\n};',
    'PUT d [\n"--;",\ntrue\n];',
    "UPDATE t SET a = 1 -- it's; \"\nWHERE false;",
    "-- don't; /*",
    "PUT price $$;",
    "SELEC '«»';",
    "GET a b c /* «» */;",
]


def script(rng: random.Random) -> str:
    text = "\n".join(rng.choices(FORMS, k=4))
    while "«»" in text:
        text = text.replace("«»", "\n".join(rng.choices(LINES, k=rng.randint(1, 4))), 1)
    return text


def statements(text: str) -> list[object]:
    return [one.statement for one in read_statements((text,))]


@pytest.mark.parametrize("line_end", ["", "\n"], ids=["editor", "plain"])
def test_typed_scripts(prompt: Prompt, line_end: str) -> None:
    for seed in range(120):
        text = script(random.Random(seed))
        typed: list[object] = []
        lines: list[str] = []
        for line in text.split("\n"):
            lines.append(line)
            entry = "\n".join(lines) + line_end
            if prompt.shell.is_ready(entry):
                parts = list(input_splitting.parts(entry))
                assert not any(part.command for part in parts), text
                typed += [one for part in parts for one in statements(part.statements)]
                lines.clear()
        assert (typed, lines) == (statements(text), []), text


def test_an_update_of_a_table_waits_for_its_set(prompt: Prompt) -> None:
    prompt.run("CREATE TABLE invoices (id int)")
    waits = ["UPDATE invoices i", "update invoices AS"]
    runs = ["UPDATE invoices i;", "UPDATE invoices 5", "UPDATE invoices 'i'", "UPDATE colour red"]
    assert [text for text in waits + runs if not prompt.shell.is_ready(text)] == waits


def test_a_clause_alone_mentions_multiline(prompt: Prompt) -> None:
    assert "\\multiline" in prompt.run("WHERE id = 1;")
