"""Write the pages of functions, types and errors. Descriptions come from the TOML files and the records of
functions, results from running the examples."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from typing import Any, Final

import kvql
from kvql import errors
from kvql.errors import Error
from kvql.values import Json, display, from_python, type_of
from tools.reference import examples
from tools.reference.functions import entries as of_subject
from tools.reference.pages import HEAD, anchor, paragraph, section
from tools.reference.statements import read_toml

_NOT_YET: Final = "not carried out yet"
ROWS: Final = "rows"
"""Stands for the source of an example if the example is itself a source."""


def _code(text: str) -> str:
    return f"`{text}`"


def _table(*rows: Iterable[str]) -> str:
    """Return a Markdown table. The first row contains the names of the columns."""
    head, *body = (list(row) for row in rows)
    return "".join(f"| {' | '.join(row)} |\n" for row in [head, ["---"] * len(head), *body])


def _result(connection: Any, select: str) -> str:
    """Run a query, and format its single column or its error."""
    try:
        values = [value for (value,) in connection.execute(select)]
    except Error as e:
        if e.sqlstate in (errors.NOT_SUPPORTED, errors.UNKNOWN_FUNCTION):
            return _NOT_YET
        return f"error [{e.sqlstate}](errors.md#{e.sqlstate.lower()})"
    if len(values) > 1:
        return ", ".join(_code(display(value)) for value in values)
    [value] = values
    if isinstance(value, dict | list):
        value = Json.dump(value)
    kind = "INTERVAL" if isinstance(value, timedelta) else type_of(value).name
    return _code(display(value)) + ("" if value is None else f" {kind}")


def _rows(connection: Any, call: str) -> str:
    rows = connection.execute(f"SELECT * FROM {call}").fetchall()
    return "; ".join(", ".join(_code(display(from_python(value))) for value in row) for row in rows)


def results(connection: Any, entries: list[str], source: str = "") -> list[str]:
    """Run the examples of a function. Return each with its result."""
    if source == ROWS:
        return [f"{_code(f'* FROM {e}')} → {_rows(connection, e)}" for e in entries]
    return [f"{_code(e)} → {_result(connection, f'SELECT {e} AS x{source}')}" for e in entries]


def _item(name: str, text: str, shown: Iterable[str]) -> str:
    """Return an item of a list, with each example on a line of its own."""
    return "<br>\n  ".join([f"- **{_code(name)}**: {text}", *shown]).replace("\\|", "|") + "\n"


# ── functions ─────────────────────────────────────────────────────────────────────────────────────────────────────


def functions() -> str:
    entries = read_toml("functions.toml")
    with examples.connect() as connection:
        operators = "".join(
            _item(o["signs"], o["text"], results(connection, o["examples"][:1])) for o in entries["operator"]
        )
        scalars = [
            f"### {subject[0].upper()}{subject[1:]}\n\n{paragraph(text)}\n"
            + _functions(connection, of_subject(subject))
            for subject, text in entries["subjects"].items()
        ]
        rows = _functions(connection, of_subject("rows"), ROWS)
        windows = _functions(connection, of_subject("windows"), f" FROM {entries['window_rows']}")
        connection.execute(f"USE {entries['namespace']}")
        connection.execute(f"PUT {entries['pairs']}")
        aggregates = _functions(connection, of_subject("aggregates"), f" FROM {entries['namespace']}")
    return (
        HEAD
        + "# Functions and operators\n\n"
        + paragraph(
            "Function names ignore case. Most functions return NULL if an argument is NULL. The examples show the "
            "result and its [type](types.md). Some results [differ "
            "on the PostgreSQL port](differences.md)."
        )
        + "\n"
        + section(
            "operators",
            "Operators",
            paragraph(
                "Operators are listed from lowest to highest precedence. The entries from LIKE to IN have equal "
                "precedence, and so do those from `||` to `>>`. To chain two entries from LIKE to IN, use parentheses."
            ),
            operators,
        )
        + "\n"
        + section("functions", "Functions", *scalars)
        + "\n"
        + section(
            "rows",
            "Functions that return rows",
            paragraph(
                "Use these functions in FROM: `FROM orders, unnest(items) AS item`. A function that returns one "
                "column also works in the SELECT list. A NULL argument usually gives no rows."
            ),
            rows,
        )
        + "\n"
        + section(
            "aggregates",
            "Aggregates",
            paragraph(
                "An aggregate computes one value from all rows, or from each group of `GROUP BY`. Most aggregates "
                "skip NULLs. "
                "`DISTINCT` before the argument takes each value once. `FILTER (WHERE e)` after the call takes "
                f"only rows for which e is true. The examples read a namespace made by `PUT {entries['pairs']}`."
            ),
            aggregates,
        )
        + "\n"
        + section(
            "windows",
            "Window functions",
            paragraph(
                "A window function computes a value for each row from the related rows that `OVER (…)` selects. "
                "Aggregates accept `OVER` too, unless sorted like `array_agg(n ORDER BY n)`. "
                "A *frame* narrows the rows of aggregates and `…_value` functions: `ROWS 2 "
                f"PRECEDING` means this row and the two before it. The examples read `{entries['window_rows']}`."
            ),
            windows,
        )
    )


def description(entry: dict[str, Any]) -> str:
    """Return the text of a function, with its other names."""
    *first, last = [*map(_code, entry.get("also", ()))] or [""]
    if first:
        return f"{entry['text']} The functions {', '.join(first)} and {last} do the same."
    if last:
        return f"{entry['text']} The function {last} does the same."
    return str(entry["text"])


def _functions(connection: Any, entries: list[dict[str, Any]], source: str = "") -> str:
    return "".join(
        _item(e["signature"], description(e), results(connection, e["examples"][:1], source)) for e in entries
    )


# ── types ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def types() -> str:
    entries = read_toml("types.toml")
    with examples.connect() as connection:
        sections = [_type(connection, entry) for entry in entries["type"]]
        words: dict[str, list[str]] = {}
        for word in entries["words"]:
            words.setdefault(_stored(connection, word), []).append(_code(word))
    return (
        HEAD
        + "# Types and columns\n\n"
        + paragraph(
            "A namespace may hold values of several types. Other names, such as `bool` for BOOLEAN, work "
            "in casts and column definitions. [On the PostgreSQL port](differences.md), some are separate types: "
            "`smallint` has only 16 bits."
        )
        + "\n"
        + "\n".join(sections)
        + "\n"
        + section(
            "words",
            "Types of unquoted values",
            paragraph(
                "In a short form such as PUT, `5` is a number, but `007` is a text. An unquoted value stays text "
                "if conversion would change its spelling, as from `007` to `7`."
            ),
            _table(["words", "type"], *([", ".join(found), kind] for kind, found in words.items())),
        )
        + "\n"
        + section(
            "columns",
            "Columns of a pair",
            paragraph(
                "`SELECT *` shows `key` and `value`, or the columns of a table. Metadata has names like `key.version`. "
                "In a JSON document, other names are fields: "
                "`city` means `value.city`, and `version` means `value.version`."
            ),
            _table(["column", "what it holds"], *([_code(c["name"]), c["text"]] for c in entries["column"])),
            paragraph("`FROM HISTORY OF ns` also has the column `key.event`, which is PUT, UPDATE, DELETE or EXPIRE."),
        )
    )


def _type_name(name: str) -> str:
    """Return the name as a statement must spell it: some names of several words need quotes."""
    try:
        kvql.parse(f"SELECT CAST(NULL AS {name})")
    except kvql.Error:
        return _code(f'"{name}"')
    return _code(name)


def _type(connection: Any, entry: dict[str, Any]) -> str:
    names = f"Other names: {', '.join(map(_type_name, entry['aliases']))}. " if entry["aliases"] else ""
    return section(
        anchor(entry["name"]),
        entry["name"],
        paragraph(f"{entry['range'][0].upper()}{entry['range'][1:]}. {entry['text']}"),
        *([paragraph(names)] if names else []),
        "<br>\n".join(results(connection, entry["examples"])) + "\n",
    )


def _stored(connection: Any, word: str) -> str:
    connection.execute(f"UPSERT k {word}")
    ((kind,),) = connection.execute("SELECT key.type FROM main WHERE key = 'k'").fetchall()
    return str(kind)


# ── errors ────────────────────────────────────────────────────────────────────────────────────────────────────────


def sqlstates() -> dict[str, str]:
    """Return the SQLSTATE of each constant in ``kvql.errors``."""
    return {n: v for n, v in vars(errors).items() if n.isupper() and not n.startswith("_") and isinstance(v, str)}


def error_codes() -> str:
    entries = read_toml("errors.toml")
    defined = sqlstates()
    if entries.keys() != defined.keys():
        raise SystemExit(
            f"docs/reference/errors.toml and kvql/errors.py differ: {sorted(entries.keys() ^ defined.keys())}"
        )
    rows = [
        # the search of the site finds a number only if it is a heading
        f"## {code}\n\n`{type(errors.error(code, '')).__name__}`: {entries[n]['means']} {entries[n]['remedy']}\n"
        for n, code in sorted(defined.items(), key=lambda item: item[1])
    ]
    return (
        HEAD
        + "# Errors\n\n"
        + paragraph(
            "An error has a five-character code (SQLSTATE) and a message. Many errors also have a position in the "
            "statement and a hint. Some codes differ on the PostgreSQL port. For codes that are not listed here, see "
            "PostgreSQL's manual. In Python, the classes "
            "below derive from `kvql.Error`, whose attribute `sqlstate` has the code. A failed statement changes no "
            "rows, unless it makes several commits, as `UPDATE … BATCHES` does. After error 40003, a write may "
            "have been committed."
        )
        + "\n"
        + "\n".join(rows)
    )
