"""Carry the options, declared fields and indexes of a namespace to a copy, or in the first line of a ``.kvql`` export.

The line is a comment, so the export runs as a script in any namespace. Its content is JSON, so no name can end the
comment or become a statement.
"""

from __future__ import annotations

import json
import re
from dataclasses import dataclass, field
from typing import Final

from kvql import ast, errors
from kvql.files.constraints import Constraints, only
from kvql.files.host import Session
from kvql.names import KEY, RESERVED, VALUE, exact, part
from kvql.node import changed, replaced
from kvql.parser import parse

_START: Final = "-- kvql namespace: "
_CARRIED: Final = ("values", "keys", "default_ttl", "history", "history_bytes", "max_keys", "max_bytes", "max_age")
"""The options that a file may set. ``public`` and ``types`` would let a stranger's file publish the namespace."""
_TYPE: Final = re.compile(
    r'([a-z_"][a-z0-9_" ]*?)(?:\(([0-9]{1,9}(?:, [0-9]{1,9})?)\))?(\[]|)( NOT NULL)?(?: DEFAULT (.+))?', re.DOTALL
)
_PART: Final = r'"(?:[^"]|"")*"|[^.,()"]+'
_PATH: Final = rf"(?:{_PART})(?:\.(?:{_PART}))*"
_INDEX: Final = re.compile(rf"(UNIQUE )?\(({_PATH}(?:, {_PATH})*)\)(?: WHERE (.+))?", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Definition:
    """The options, declared fields and indexes by name, as DESCRIBE shows them. A field's default follows its type."""

    options: dict[str, str] = field(default_factory=dict)
    fields: dict[str, str] = field(default_factory=dict)
    indexes: dict[str, str] = field(default_factory=dict)
    left_out: tuple[str, ...] = ()
    """The parts that the namespace has, and that are not carried, such as ``option public``."""
    table: Constraints = field(default_factory=Constraints)
    view: str = ""
    """The query, if this is a view."""

    @property
    def hides_pair(self) -> bool:
        """Whether the table has a column called ``key`` or ``value``."""
        return not RESERVED.isdisjoint(map(str.lower, self.fields))

    @property
    def nullable(self) -> frozenset[str]:
        """The columns that are not NOT NULL."""
        return frozenset(
            name for name, kind in self.fields.items() if " NOT NULL" not in kind.partition(" DEFAULT ")[0]
        )

    @property
    def defaulted(self) -> frozenset[str]:
        """The columns that have a default, also from a sequence."""
        return frozenset(name for name, kind in self.fields.items() if " DEFAULT " in kind).union(self.table.sequences)

    @property
    def pair(self) -> tuple[ast.Column, ast.Column]:
        """The key and the value of a pair. Older servers do not know ``key.key`` and ``key.value``."""
        before = (KEY,) * self.hides_pair
        return ast.Column((*before, KEY)), ast.Column((*before, VALUE))

    @classmethod
    def of_namespace(cls, session: Session, name: ast.Name, source: str | None) -> Definition:
        rows = list(session.run(ast.Describe(name), source=source).rows)
        options = {option: value for kind, option, value in rows if kind == "setting" and option in _CARRIED}
        defaults = {column: f" DEFAULT {value}" for kind, column, value in rows if kind == "default"}
        fields = {column: value + defaults.get(column, "") for kind, column, value in rows if kind == "field"}
        left_out = [f"option {option}" for kind, option, _ in rows if kind == "setting" and option not in _CARRIED]
        indexes = {}
        for index, value in [row[1:] for row in rows if row[0] == "index"]:
            try:
                indexes[index] = _without_qualifier(value, name.text)
            except (ValueError, errors.Error):  # DESCRIBE cuts a very long condition
                left_out.append(f"index {index}")
        table, view = Constraints.of_rows(name.text, rows), "".join([row[2] for row in rows if row[0] == "view"])
        return cls(options, fields, indexes, (*left_out, *table.remove_unreadable()), table, view)

    @classmethod
    def of_script(cls, start: str) -> Definition:
        """Read the definition at the start of a script. Without one, it is empty. Raise 22023 if it is damaged."""
        if not start.startswith(_START):
            return cls()
        try:
            found = json.loads(start.partition("\n")[0].removeprefix(_START))
            options, fields, indexes = (found.get(one, {}) for one in ("options", "fields", "indexes"))
            if all(type(value) in (str, int, bool) for value in options.values()):
                # this fails for half a surrogate pair
                "".join([*fields, *fields.values(), *indexes, *indexes.values(), *map(str, options.values())]).encode()
                table = Constraints.of_json(found.get("table", {}))
                for name, kind in fields.items():
                    table.column(_field(name, kind))
                for name, text in indexes.items():
                    _index(name, text, ast.Name(""))
                options = {name: str(value) for name, value in options.items() if name in _CARRIED}
                return cls(options, fields, indexes, table=table)
        except (ValueError, TypeError, AttributeError, RecursionError, errors.Error):
            pass
        hint = "to import only the pairs, delete this line"
        raise errors.error(errors.INVALID, "line 1: invalid options or fields of the namespace", hint=hint)

    def comment(self) -> str:
        """Return the first line of an export, or an empty text if the namespace needs none."""
        every = {"options": self.options, "fields": self.fields, "indexes": self.indexes, "table": self.table.as_json()}
        parts = {name: one for name, one in every.items() if one}
        return f"{_START}{json.dumps(parts)}\n" if parts else ""

    def nodes(self) -> tuple[tuple[ast.Option, ...], tuple[ast.FieldDef, ...]]:
        """Return the options and the fields for CREATE NAMESPACE."""
        options = [
            ast.Option(ast.Name(name), ast.Literal(int(value) if re.fullmatch("[0-9]{1,18}", value) else value))
            for name, value in self.options.items()
        ]
        return tuple(options), tuple([self.table.column(_field(name, kind)) for name, kind in self.fields.items()])

    def create(self, session: Session, name: ast.Name, options: tuple[ast.Option, ...], *, checks: bool) -> bool:
        """Create the namespace with its columns, and return False if it exists. ``checks`` adds CHECK and UNIQUE."""
        for statement in self.table.before_table():
            session.run(statement)
        create = ast.CreateNamespace(name, self.nodes()[1], options, True)
        if session.run(changed(create, table=bool(self.fields))).notices:
            return False
        for statement in self.table.before_rows(name.text, checks=checks):
            session.run(statement)
        return True

    def index_statements(self, namespace: ast.Name) -> dict[str, ast.CreateIndex]:
        made = {name: _index(name, text, namespace) for name, text in self.indexes.items()}
        if VALUE not in map(str.lower, self.fields):
            return made
        return {name: changed(index, columns=tuple(map(_of_pair, index.columns))) for name, index in made.items()}


def _of_pair(column: ast.Expression) -> ast.Expression:
    return ast.Column((KEY, *column.parts)) if isinstance(column, ast.Column) and column.parts[0] == VALUE else column


def _index(name: str, text: str, namespace: ast.Name) -> ast.CreateIndex:
    found = _INDEX.fullmatch(text)
    if found is None:  # it has an expression
        is_unique = text.startswith("UNIQUE ")
        made = only(f"CREATE INDEX ON t {text.removeprefix('UNIQUE ')}")
        return ast.CreateIndex(namespace, made.columns, ast.Name(name), is_unique, where=made.where)
    columns = []
    for path in re.findall(rf"(?:^|, )({_PATH})", found[2]):
        parts = [part(exact(one)) for one in re.findall(_PART, path)]
        # without value., the first part could be read as the name of the namespace
        is_plain = parts[0] == VALUE or (len(parts) == 1 and parts[0].lower() not in (KEY, VALUE))
        columns.append(ast.Column(tuple(parts if is_plain else [VALUE, *parts])))
    return ast.CreateIndex(namespace, tuple(columns), ast.Name(name), bool(found[1]), where=_expression(found[3]))


def _without_qualifier(text: str, namespace: str) -> str:
    """Return the description of an index with ``value.total`` for ``orders.total``: the copy may have another name."""
    from kvql.printer import unparse

    def own(column: ast.Column) -> ast.Column:
        first, *rest = column.parts
        if first != namespace or not rest or first.lower() in (KEY, VALUE):
            return column
        return ast.Column(tuple(rest if rest[0].lower() in (KEY, VALUE) else [VALUE, *rest]))

    where = _index("", text, ast.Name(namespace)).where
    found = _INDEX.fullmatch(text)
    if where is None or found is None or (plain := replaced(where, ast.Column, own)) == where:
        return text
    return text[: found.start(3)] + unparse(plain)


def _field(name: str, kind: str) -> ast.FieldDef:
    found = _TYPE.fullmatch(kind)
    if found is None:
        raise ValueError(kind)
    arguments = tuple(map(int, found[2].split(","))) if found[2] else ()
    return ast.FieldDef(
        ast.Name(name), ast.TypeName(found[1] + found[3], arguments), bool(found[4]), _expression(found[5])
    )


def _expression(text: str | None) -> ast.Expression | None:
    if text is None:
        return None
    match parse(f"SELECT {text}"):
        case [ast.Select([ast.Item(expression)]) as select] if select == ast.Select((ast.Item(expression),)):
            return expression
    raise ValueError(text)
