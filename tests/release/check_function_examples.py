"""The examples in the function reference give the results that it shows.

``examples.py`` runs this module beside the last release's docs. Today's page is generated, so it needs no such test.
"""

import re

from tools.reference import examples, tables
from tools.reference.statements import FOLDER, read_toml

_EXAMPLE = re.compile(r"^  (`(.+?)` → .+?)(?:<br>)?$", re.MULTILINE)


def test_each_example_has_its_result():
    data = read_toml("functions.toml")
    page = (FOLDER / "functions.md").read_text("utf-8")
    scalars, rows, aggregates, windows = re.split(r"^## (?:Functions that|Aggregates|Window)", page, flags=re.MULTILINE)
    with examples.connect() as connection:
        compare(connection, scalars, "")
        compare(connection, rows, tables.ROWS)
        compare(connection, windows, f" FROM {data['window_rows']}")
        connection.execute(f"USE {data['namespace']}")
        connection.execute(f"PUT {data['pairs']}")
        compare(connection, aggregates, f" FROM {data['namespace']}")


def compare(connection, section, source):
    found = _EXAMPLE.findall(section)
    assert found
    for line, expression in found:
        [result] = tables.results(connection, [expression.removeprefix("* FROM ")], source)
        assert result == line
