"""Translate what ``pg_dump`` writes besides tables: settings, commands of psql, and the rows of COPY."""

from __future__ import annotations

import re
from typing import Any, Final

from kvql import ast, errors
from kvql.language import names
from kvql.language.full_names import parts_in
from kvql.language.tuning_settings import TUNING
from kvql.node import changed, maker, replaced
from kvql.parser.build.postgres import without_nested_comments
from kvql.parser.scripts import Parsed, Reading, parse_one
from kvql.span import Span
from kvql.values.copy_text import unescape

_literal: Final = maker(ast.Literal)
_NULL: Final = ast.Literal(None)
_CELL: Final = re.compile(r"((?:[^\\\t]|\\(?!\t\Z).)*\\?)\t", re.DOTALL)
"""Matches a cell of a COPY row with the tab after it. A tab after a backslash belongs to the cell."""

_HARMLESS: Final = {
    **dict.fromkeys(("statement_timeout", "lock_timeout", "transaction_timeout"), "0"),
    **dict.fromkeys((*TUNING, "application_name", "client_min_messages", "row_security"), ".*"),
    **dict.fromkeys(("default_tablespace", "default_table_access_method"), ".*"),
    "idle_in_transaction_session_timeout": "0",
    "client_encoding": "utf-?8|unicode|sql_ascii",
    "standard_conforming_strings": "on|true",
    "default_with_oids": "off|false",
    "search_path": r"|public|pg_catalog|\$user",
    "timezone": "utc|gmt|etc/utc",
    "datestyle": "iso|mdy|iso, ?mdy",
}
"""The settings that a script may set, each with the values that change no result."""
_of_database: Final = re.compile(
    r"(?:CREATE|DROP|ALTER|COMMENT\s+ON)\s+(?:DATABASE|SCHEMA\s+(?:IF\s+NOT\s+EXISTS\s+)?\"?public\b(?!\"?\s+CASCADE))",
    re.IGNORECASE,
).match
_of_rights: Final = re.compile(
    r"(?:GRANT\s.*?\sON\s+(?:TABLE|SEQUENCE|SCHEMA)|REVOKE\s.*?\sON\s+SCHEMA)\s", re.IGNORECASE
).match
_ONE_DATABASE: Final = "a store is a single database with a built-in public schema"


def translated(text: str, where: Span, reading: Reading) -> Parsed | None:
    """Parse a statement. Return None if it has no effect, or if it begins a COPY."""
    try:
        if text[0] == "\\":
            node = _command(text.rstrip(";").split(), reading)
            return None if node is None else Parsed(node, None, where, text)
        item = parse_one(without_nested_comments(text) if "/*" in text else text, where, postgres=True)
        match item.statement:
            case None | ast.CreateSchema() | ast.Drop() | ast.Alter() | ast.CommentOn() if _of_database(text):
                return Parsed(ast.Skipped(_ONE_DATABASE), None, where, text)
            case ast.AboutExtension():
                return Parsed(ast.Skipped("KVQL's extensions are built in"), None, where, text)
            case None if reason := _own_type(text, reading):
                return Parsed(ast.Skipped(reason), None, where, text)
            case None | ast.GrantSchema() if _of_rights(text):
                return Parsed(ast.Skipped("KVQL uses a different privilege model (see GRANT)"), None, where, text)
            case None if re.match(r"(?is)COPY\s.*\sFROM\s+STDIN\b", text):
                reading.copy = ast.CopyStream("")
            case ast.SetSetting(name, values):
                _check_setting(name, values)
                return None
            case ast.Select((ast.Item(ast.Call("set_config", (ast.Literal(name), ast.Literal(value), _))),)):
                _check_setting(str(name).lower(), (str(value),))
                return None
            case ast.CopyStream(is_from=True, options=() | (("format", "text"),), where=None) as copy:
                reading.copy = copy
                return None
            case ast.CopyStream(is_from=True):
                reading.copy = ast.CopyStream("")
                raise _refused("COPY with options", "to load a CSV file, use IMPORT")
            case ast.CreateNamespace() | ast.Alter() | ast.CreateView() | ast.CreateIndex() if reading.types:
                checked = _with_domain_checks(item.statement, reading)
                return item._replace(statement=_with_base_types(checked, reading.types))
            case ast.Analyze():
                return None
    except errors.Error as e:
        return Parsed(None, e.at(Span(0, len(text)), text), where, text)
    return item


_of_type: Final = re.compile(
    r'(?is)(CREATE|ALTER|COMMENT\s+ON)\s+DOMAIN\s+(?:"?public"?\.)?"?(\w+)"?\s+(?:AS\s+)?(.*)'
).match


def _own_type(text: str, reading: Reading) -> str:
    """Remember a domain, and return what becomes of it. Return an empty text for other statements."""
    if (found := _of_type(text)) is None:
        return ""
    verb, name, rest = *map(str.lower, found.group(1, 2)), found[3]
    if verb != "create":
        # Any other ALTER DOMAIN would change the rules for the domain's columns, so it remains an error.
        is_harmless = verb != "alter" or rest.upper().startswith("OWNER")
        return "the domain was replaced by its base type" if name in reading.types and is_harmless else ""
    table = parse_one(f"CREATE TABLE t (c {rest})", Span(0, 0), postgres=True).statement
    if not isinstance(table, ast.CreateNamespace):
        return ""
    own_checks = [one.check for one in table.constraints if one.check is not None]
    reading.checks[name] = (*_domain_checks(table.fields[0].type, reading), *own_checks)
    reading.types[name] = base = _with_base_types(table.fields[0], reading.types)
    return f"columns of this domain use the type {base.type.name}, and get the domain's constraints"


def _domain_checks(kind: ast.TypeName, reading: Reading) -> tuple[ast.Expression, ...]:
    """Return the CHECK conditions of a type, which has none unless it is a domain."""
    name = parts_in(kind.name.removesuffix("[]"))[-1].lower()
    checks = reading.checks.get(name, ())
    if checks and kind.name.endswith("[]"):
        raise _refused("an array of a domain with a CHECK", f"use an array of {reading.types[name].type.name}")
    return checks


def _column_checks(field: ast.FieldDef, reading: Reading) -> tuple[ast.Constraint, ...]:
    """Return the checks of a column's domain as constraints on that column."""

    def renamed(column: ast.Column) -> ast.Column:
        return ast.Column((names.part(field.name.text),)) if column.parts == (names.VALUE,) else column

    checks = _domain_checks(field.type, reading)
    return tuple([ast.Constraint("CHECK", check=replaced(check, ast.Column, renamed)) for check in checks])


def _with_domain_checks(statement: Any, reading: Reading) -> Any:
    """Add a CHECK constraint to a CREATE TABLE or ALTER TABLE for each check of a column's domain."""
    if isinstance(statement, ast.CreateNamespace):
        added = [check for field in statement.fields for check in _column_checks(field, reading)]
        return changed(statement, constraints=(*statement.constraints, *added))
    if not isinstance(statement, ast.Alter):
        return statement
    actions = []
    for action in statement.actions:
        actions.append(action)
        if action.field is not None and action.action in ("ADD_COLUMN", "SET_TYPE"):
            checks = _column_checks(action.field, reading)
            actions += [ast.Alteration("ADD_CONSTRAINT", constraints=(check,)) for check in checks]
    return changed(statement, actions=tuple(actions))


def _with_base_types(node: Any, types: dict[str, ast.FieldDef]) -> Any:
    def column(field: ast.FieldDef) -> Any:
        base = types.get(parts_in(field.type.name)[-1].lower(), field)
        return changed(field, not_null=field.not_null or base.not_null, default=field.default or base.default)

    def base_type(kind: ast.TypeName) -> ast.TypeName:
        name = kind.name.removesuffix("[]")
        base = types.get(parts_in(name)[-1].lower())
        return kind if base is None else ast.TypeName(base.type.name + kind.name[len(name) :], base.type.arguments)

    return replaced(replaced(node, ast.FieldDef, column), ast.TypeName, base_type)


def _refused(what: str, hint: str | None = None) -> errors.Error:
    return errors.error(errors.NOT_SUPPORTED, f"{names.short(what)} is not supported in a script", hint=hint)


def _command(words: list[str], reading: Reading) -> ast.Skipped | None:
    if words[0] in ("\\restrict", "\\unrestrict"):  # they forbid the other commands, which KVQL never runs
        return None
    if words[0] not in ("\\c", "\\connect"):
        raise _refused(f"the psql command {words[0]}")
    reading.database = reading.database or words[-1]
    if reading.database != words[-1]:
        raise _refused("a second database", "load each database into a separate store")
    return ast.Skipped(_ONE_DATABASE)


def _check_setting(name: str, values: tuple[str, ...]) -> None:
    if name not in _HARMLESS or not all(re.fullmatch(_HARMLESS[name], value.lower()) for value in values):
        raise _refused(f"SET {name} = {', '.join(values) or 'DEFAULT'}")


def insert_for(copy: ast.CopyStream) -> ast.Insert:
    columns = tuple([ast.Column((names.part(name),)) for name in copy.columns])
    return ast.Insert(ast.Name(copy.table), columns, (), overriding="SYSTEM")


def copied_row(line: str, columns: tuple[str, ...]) -> tuple[ast.Literal, ...]:
    cells = _CELL.findall(line + "\t") if "\\\t" in line else line.split("\t")
    if columns and len(cells) != len(columns):
        message = f"a COPY row has {names.counted(len(cells), 'value')} for {names.counted(len(columns), 'column')}"
        raise errors.error(errors.SYNTAX, message)
    return tuple(map(_cell if "\\" in line else _literal, cells))


def _cell(text: str) -> ast.Literal:
    return _NULL if text == "\\N" else _literal(unescape(text))
