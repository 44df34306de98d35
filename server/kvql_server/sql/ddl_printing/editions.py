"""Decide whether a part of a definition must be declared under ``PRAGMA rules = kvql_0_10``.

Every expression that an earlier release has stored uses the frozen rules. But most are as simple as ``DEFAULT 0`` or
``CHECK (price > 0)``, and mean the same under today's.
"""

from __future__ import annotations

from kvql.language.dialects import FROZEN, KVQL, Dialect, dialect_of, evaluation_dialect
from kvql_server.catalog.records import Constraint, Field, Index, Namespace, View, formula_in
from kvql_server.catalog.view_names import request_of
from kvql_server.sql.expressions.frozen_meaning import is_neutral

Part = Field | Constraint | Index


def needed_dialect(part: Part, record: Namespace) -> Dialect:
    """Return the dialect in which a script must declare a part."""
    dialect = dialect_of(part)
    return KVQL if dialect is FROZEN and _has_one_meaning(part, record) else dialect


def needed_dialect_of_view(view: View) -> Dialect:
    """Return the dialect in which a script must declare a view. PostgreSQL's rules have only changed for documents."""
    request = request_of(view)
    return dialect_of(request) if all(view.widths) else evaluation_dialect(request)


def exported_dialect(part: Part, record: Namespace) -> Dialect:
    """Return the dialect for a part in an export. It is the frozen one if possible, which every release can read."""
    dialect = dialect_of(part)
    return FROZEN if dialect.has_editions and _has_one_meaning(part, record) else dialect


def _has_one_meaning(part: Part, record: Namespace) -> bool:
    if isinstance(part, Field):
        return all(is_neutral(one, record.fields, part) for one in (part.default, part.generated) if one)
    expressions = [part.check] if isinstance(part, Constraint) else [part.condition, *map(formula_in, part.paths)]
    return all(is_neutral(one, record.fields) for one in expressions if one)
