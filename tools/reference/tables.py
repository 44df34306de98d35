"""Write the pages of functions, types and errors. Descriptions come from the TOML files and the records of
functions, results from running the examples."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import date, timedelta
from typing import Any, Final

import kvql
from kvql import errors
from kvql.errors import Error
from kvql.values import display, from_python, type_of
from tools.reference import examples
from tools.reference.functions import entries as of_subject
from tools.reference.pages import HEAD, anchor, paragraph, section
from tools.reference.statements import read_toml

_NOT_YET: Final = "not carried out yet"
_TITLES: Final = {"texts": "Strings", "similar texts": "String similarity", "times": "Dates and times"}
"""The headings of the sections whose subject is not their usual name."""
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
    values = list(map(from_python, values))  # the reference shows stored values, in which a date is its midnight
    if len(values) > 1:
        return ", ".join(_code(display(value)) for value in values)
    [value] = values
    if type(value) is date:
        return f"{_code(value.isoformat())} DATE"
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


def _catalog_names() -> str:
    """List the catalog functions by name only, because they are mostly called by tools."""
    names = sorted(f"`{name}`" for entry in of_subject("catalog") for name in (entry["name"], *entry["also"]))
    introduction = "To see a function's arguments and description, use the shell's help, as in `help format_type`."
    return paragraph(introduction) + "\n" + paragraph(", ".join(names))


def functions() -> str:
    entries = read_toml("functions.toml")
    with examples.connect() as connection:
        operators = "".join(
            _item(o["signs"], o["text"], results(connection, o["examples"][:1])) for o in entries["operator"]
        )
        scalars = [
            f"### {_TITLES.get(subject) or subject[0].upper() + subject[1:]}\n\n{paragraph(text)}\n"
            + (_catalog_names() if subject == "catalog" else _functions(connection, of_subject(subject)))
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
            "Function names are case-insensitive. Most functions return NULL if any argument is NULL. Each example "
            "shows the result and its [type](types.md). A few results [differ from "
            "PostgreSQL's](differences.md)."
        )
        + "\n"
        + section(
            "operators",
            "Operators",
            paragraph(
                "Operators are listed from lowest to highest precedence. The entries from LIKE to IN have equal "
                "precedence, and so do those from `||` to `>>`. You need parentheses to chain any two of the "
                "operators from LIKE to IN."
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
                "Use these functions in FROM, as in `FROM orders, unnest(items) AS item`. A function that returns a"
                " single column also works in the SELECT list. If an argument is NULL, the function usually returns"
                " no rows."
            ),
            rows,
        )
        + "\n"
        + section(
            "aggregates",
            "Aggregates",
            paragraph(
                "An aggregate computes one value from all the rows, or from each group if you use `GROUP BY`. Most "
                "aggregates ignore NULLs. Put `DISTINCT` before the argument to use each value only once, or add "
                "`FILTER (WHERE e)` after the call to use only the rows that match. The examples read a namespace "
                f"that was filled with `PUT {entries['pairs']}`."
            ),
            aggregates,
        )
        + "\n"
        + section(
            "windows",
            "Window functions",
            paragraph(
                "A window function computes a value for each row, using the related rows that `OVER (…)` selects. "
                "You can also use `OVER` with an aggregate, unless it has its own ORDER BY, as in `array_agg(n "
                "ORDER BY n)`. A *frame* limits which rows aggregates and the `…_value` functions read. For "
                "example, `ROWS 2 PRECEDING` means the current row and the two before it. The examples read from "
                f"`{entries['window_rows']}`."
            ),
            windows,
        )
    )


def aliases(entry: dict[str, Any]) -> list[str]:
    """Return the other names of a function.

    A name with a signature of its own, as in ``year(time), month(time)``, is a different function in the same entry.
    """
    with_signature = re.findall(r"(\w+)\(", entry.get("signature", ""))
    return [name for name in entry.get("also", ()) if name not in with_signature]


def description(entry: dict[str, Any]) -> str:
    """Return the text of a function, with its aliases."""
    *first, last = [*map(_code, aliases(entry))] or [""]
    if first:
        return f"{entry['text']} You can also call it as {', '.join(first)} or {last}."
    if last:
        return f"{entry['text']} You can also call it as {last}."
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
            "A namespace can hold values of different types. You can use a type's aliases, such as `bool` for "
            "BOOLEAN, in casts and column definitions. As in PostgreSQL, some aliases are narrower. For example, "
            "`smallint` has 16 bits, and `integer` has 32."
        )
        + "\n"
        + "\n".join(sections)
        + "\n"
        + section(
            "words",
            "Types of unquoted values",
            paragraph(
                "In a short form such as PUT, `5` is a number, but `007` is a string. An unquoted value remains a "
                "string if converting it would change how it is written, as it would from `007` to `7`."
            ),
            _table(["Unquoted value", "Type"], *([", ".join(found), kind] for kind, found in words.items())),
        )
        + "\n"
        + section(
            "columns",
            "Columns of a pair",
            paragraph(
                "`SELECT *` returns `key` and `value`, or the declared columns of a table. Each pair also has "
                "metadata columns, such as `key.version`. Any other name refers to a field of the JSON document, so"
                " `city` means `value.city`, and `version` means `value.version`."
            ),
            _table(["Column", "Description"], *([_code(c["name"]), c["text"]] for c in entries["column"])),
            paragraph("`FROM HISTORY OF ns` also has a `key.event` column, which is PUT, UPDATE, DELETE or EXPIRE."),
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
    names = f"Aliases: {', '.join(map(_type_name, entry['aliases']))}. " if entry["aliases"] else ""
    return section(
        anchor(entry["name"]),
        entry["name"],
        paragraph(f"{entry['range'][0].upper()}{entry['range'][1:]}. {entry['text']}"),
        *([paragraph(names)] if names else []),
        "<br>\n".join(results(connection, entry["examples"])) + "\n",
    )


def _stored(connection: Any, word: str) -> str:
    connection.execute("DELETE FROM main WHERE key = 'k'")
    connection.execute(f"PUT k {word}")  # UPSERT refuses words such as +5
    ((kind,),) = connection.execute("SELECT key.type FROM main WHERE key = 'k'").fetchall()
    return str(kind)


# ── errors ────────────────────────────────────────────────────────────────────────────────────────────────────────


def sqlstates() -> dict[str, str]:
    """Return the SQLSTATE of each constant in ``kvql.errors``."""
    return {n: v for n, v in vars(errors).items() if n.isupper() and not n.startswith("_") and isinstance(v, str)}


# These codes have no constant in ``kvql.errors``, so they have no entry in errors.toml.
_UNNAMED_CODES = {
    "08003": "`InterfaceError`: The connection, pool or store has been closed. Open a new one.",
    "24000": "`InterfaceError`: The cursor or watch has been closed, so you need to create a new one. You get a "
    "`ProgrammingError` with this code if you fetch rows without first executing a statement that returns them.",
}


def error_codes() -> str:
    entries = read_toml("errors.toml")
    defined = sqlstates()
    if entries.keys() != defined.keys():
        raise SystemExit(
            f"docs/reference/errors.toml and kvql/errors.py differ: {sorted(entries.keys() ^ defined.keys())}"
        )
    descriptions = {
        code: f"`{type(errors.error(code, '')).__name__}`: {entries[name]['means']} {entries[name]['remedy']}"
        for name, code in defined.items()
    }
    # the search of the site finds a number only if it is a heading
    rows = [f"## {code}\n\n{text}\n" for code, text in sorted((descriptions | _UNNAMED_CODES).items())]
    return (
        HEAD
        + "# Errors\n\n"
        + paragraph(
            "Every error has a five-character code (its SQLSTATE) and a message. Many errors also include a hint "
            "and a position in the statement. Some codes are different on the PostgreSQL port, so see PostgreSQL's "
            "manual for any code that isn't listed here. In Python, all the exception classes below inherit from "
            "`kvql.Error`, and the code is in the `sqlstate` attribute. A statement that fails changes no rows, "
            "unless it makes several commits, as `UPDATE … BATCHES` does. The other exception is error 40003, after"
            " which a write may or may not have been committed."
        )
        + "\n"
        + paragraph(
            "In your own code, match on the error code instead of the message, whose wording can change in any "
            "release. Some errors and notices also have a `reason`, which distinguishes cases that share a code. "
            "The [Python API](python.rst) lists the values under `kvql.errors.Reason`."
        )
        + "\n"
        + "\n".join(rows)
    )
