r"""The commands ``\d NAME`` and ``\di``, which describe a table and list the indexes."""

from __future__ import annotations

import textwrap
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from kvql import ast, parser
from kvql.language.dialects import BY_STORED_NAME
from kvql.language.full_names import own_name, schema_of
from kvql.language.names import counted
from kvql.values import quote
from kvql_shell.render import Row, Style, table
from kvql_shell.render.terminal_text import safe

_INDEXES: Final = """
    SELECT indexname AS "index", tablename AS "table", indexdef LIKE 'CREATE UNIQUE %' AS "unique",
        substr(indexdef, strpos(indexdef, ' USING btree ') + length(' USING btree ')) AS "columns"
    FROM pg_catalog.pg_indexes {where} ORDER BY tablename, indexname
"""
_HEADINGS: Final = ("column", "type", "nullable", "default", "comment")
_ALWAYS_SHOWN: Final = 2
_EXACT_KINDS: Final = tuple(BY_STORED_NAME)
"""The kinds of the rows that ``ast.Describe.as_declared`` adds."""


def name_in(argument: str) -> ast.Name | None:
    """Return the name of a table as the user has typed it, or None if ``argument`` is something else."""
    match [parsed.statement for parsed in parser.parse_script(f"DESCRIBE {argument}")]:
        case [ast.Describe(ast.Name() as name)]:
            return name
    return None


def indexes_query(name: ast.Name | None) -> str:
    """Return the query for all indexes, or for those of a table, or for the one with this name."""
    if name is None:
        return _INDEXES.format(where="")
    named = f"{quote(own_name(name.text))} IN (tablename, indexname)"
    return _INDEXES.format(where=f"WHERE schemaname = {quote(schema_of(name.text))} AND {named}")


class Description:
    """The rows of DESCRIBE."""

    def __init__(self, name: str, rows: Sequence[Row]) -> None:
        self._name = name
        self._rows = rows
        self._of: defaultdict[str, dict[str | None, str]] = defaultdict(dict)
        for kind, part, text in rows:
            self._of[kind][part] = text

    @property
    def has_columns(self) -> bool:
        return bool(self._of["field"])

    @property
    def plain_rows(self) -> list[Row]:
        return [row for row in self._rows if row[0] not in _EXACT_KINDS]

    def text(self, style: Style, width: int) -> str:
        """Return the title, a row for each column, and the other parts in lines of at most ``width`` characters."""
        lines = [safe(self._title()) + "\n"]
        columns = list(self._columns())
        used = [at for at in range(len(_HEADINGS)) if at < _ALWAYS_SHOWN or any(row[at] for row in columns)]
        rows = [tuple([row[at] for at in used]) for row in columns]
        table.write([_HEADINGS[at] for at in used], rows, lines.append, style)
        for heading, items in self._sections().items():
            lines += [f"{heading}:\n"] if items else []
            lines += [_indented(item, width) for item in items]
        return "".join(lines)

    def _title(self) -> str:
        kind = next((one for one in ("view", "materialized view") if self._of[one]), "table")
        title = f"{kind} {self._name}"
        if (pairs := self._of["pairs"].get(None, "")).isdecimal():
            title += f", {counted(int(pairs), 'row')}"
        comment = self._of["comment"].get(None)
        return f"{title}: {comment}" if comment else title

    def _columns(self) -> Iterator[Row]:
        for name, text in self._of["field"].items():
            kind = text.removesuffix(" NOT NULL")
            default = self._of["default"].get(name) or self._of["generated"].get(name, "")
            yield name, kind, "" if kind == text else "not null", default, self._of["comment"].get(name, "")

    def _sections(self) -> dict[str, list[str]]:
        of = self._of
        # the plain row of an index lacks DESC
        exact = {part: text for kind in _EXACT_KINDS for part, text in of[kind].items()}
        return {
            "query": [*of["view"].values(), *of["materialized view"].values()],
            "constraints": [f"{name} {text}" for name, text in of["constraint"].items()],
            "indexes": [f"{name} {exact.get(f'index {name}', text)}" for name, text in of["index"].items()],
            "referenced by": [f"{name} {text}" for kind, name, text in self._rows if kind == "referenced by"],
            "read by": [f"view {name}" for name in of["read by"]],
            # a primary key sets the option ``keys``
            "settings": [f"{name} = {text}" for name, text in of["setting"].items() if name != "keys" or not of["key"]],
        }


def _indented(text: str, width: int) -> str:
    lines = textwrap.wrap(
        safe(text), width, initial_indent="  ", subsequent_indent="    ", break_long_words=False, break_on_hyphens=False
    )
    return "\n".join(lines) + "\n"
