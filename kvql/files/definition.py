"""Carry the options and the declared fields of a namespace in the first line of a ``.kvql`` export.

The line is a comment, so the export runs as a script in any namespace. Its content is JSON, so no name can end the
comment or become a statement.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field
from typing import Final

from kvql import ast, errors
from kvql.files.host import Session
from kvql.parser import parse

_START: Final = "-- kvql namespace: "
_CARRIED: Final = ("values", "keys", "default_ttl", "history", "history_bytes", "max_keys", "max_bytes", "max_age")
"""The options that a file may set. ``public`` and ``types`` would let a stranger's file publish the namespace."""
_TYPE: Final = re.compile(
    r"([a-z][a-z0-9 ]*?)(?:\(([0-9]{1,9}(?:, [0-9]{1,9})?)\))?( NOT NULL)?(?: DEFAULT (.+))?", re.DOTALL
)


@dataclass(frozen=True, slots=True)
class Definition:
    """The options and the declared fields by name, as DESCRIBE shows them. A field's default follows its type."""

    options: dict[str, str] = field(default_factory=dict)
    fields: dict[str, str] = field(default_factory=dict)

    @classmethod
    def of_namespace(cls, session: Session, name: ast.Name, source: str | None) -> Definition:
        rows = list(session.run(ast.Describe(name), source=source).rows)
        options = {option: value for kind, option, value in rows if kind == "setting" and option in _CARRIED}
        defaults = {column: f" DEFAULT {value}" for kind, column, value in rows if kind == "default"}
        fields = {column: value + defaults.get(column, "") for kind, column, value in rows if kind == "field"}
        return cls(options, fields)

    @classmethod
    def of_script(cls, start: str) -> Definition:
        """Read the definition at the start of a script. Without one, it is empty. Raise 22023 if it is damaged."""
        if not start.startswith(_START):
            return cls()
        try:
            found = json.loads(start.partition("\n")[0].removeprefix(_START))
            options, fields = found.get("options", {}), found.get("fields", {})
            if all(type(value) in (str, int, bool) for value in options.values()):
                # this fails for half a surrogate pair
                "".join([*fields, *fields.values(), *map(str, options.values())]).encode()
                for name, kind in fields.items():
                    _field(name, kind)
                return cls({name: str(value) for name, value in options.items() if name in _CARRIED}, fields)
        except (ValueError, TypeError, AttributeError, RecursionError, errors.Error):
            pass
        hint = "to import only the pairs, delete this line"
        raise errors.error(errors.INVALID, "line 1: invalid options or fields of the namespace", hint=hint)

    def comment(self) -> str:
        """Return the first line of an export, or an empty text if the namespace needs none."""
        parts = {name: part for name, part in (("options", self.options), ("fields", self.fields)) if part}
        return f"{_START}{json.dumps(parts)}\n" if parts else ""

    def nodes(self) -> tuple[tuple[ast.Option, ...], tuple[ast.FieldDef, ...]]:
        """Return the options and the fields for CREATE NAMESPACE."""
        options = [
            ast.Option(ast.Name(name), ast.Literal(int(value) if re.fullmatch("[0-9]{1,18}", value) else value))
            for name, value in self.options.items()
        ]
        return tuple(options), tuple([_field(name, kind) for name, kind in self.fields.items()])


def _field(name: str, kind: str) -> ast.FieldDef:
    found = _TYPE.fullmatch(kind)
    if found is None:
        raise ValueError(kind)
    arguments = tuple(map(int, found[2].split(","))) if found[2] else ()
    return ast.FieldDef(ast.Name(name), ast.TypeName(found[1], arguments), bool(found[3]), _default(found[4]))


def _default(text: str | None) -> ast.Expression | None:
    if text is None:
        return None
    match parse(f"SELECT {text}"):
        case [ast.Select([ast.Item(expression)]) as select] if select == ast.Select((ast.Item(expression),)):
            return expression
    raise ValueError(text)
