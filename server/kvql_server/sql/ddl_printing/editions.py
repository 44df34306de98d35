"""Decide whether a part of a definition must be declared under ``PRAGMA rules = kvql_0_10``.

Every expression that an earlier release has stored uses the frozen rules. But most are as simple as ``DEFAULT 0`` or
``CHECK (price > 0)``, and mean the same under today's.
"""

from __future__ import annotations

from binascii import a2b_base64

from kvql.language.dialects import FROZEN, KVQL, Dialect, dialect_of
from kvql.protocol import frozen_rules
from kvql_server.catalog.records import Constraint, Field, Index, Namespace, View, formula_in
from kvql_server.catalog.view_names import request_of
from kvql_server.sql.expressions.partial_indexes import divides_fields

Part = Field | Constraint | Index


def needed_dialect(part: Part, record: Namespace) -> Dialect:
    """Return the dialect in which a script must declare a part."""
    dialect = dialect_of(part)
    return KVQL if dialect is FROZEN and _has_one_meaning(part, record) else dialect


def exported_dialect(part: Part, record: Namespace) -> Dialect:
    """Return the dialect for a part in an export. It is the frozen one if possible, which every release can read."""
    dialect = dialect_of(part)
    return FROZEN if dialect.has_editions and _has_one_meaning(part, record) else dialect


def exported_view_dialect(view: View) -> Dialect:
    """Do the same for the query of a view."""
    dialect = dialect_of(request_of(view))
    return FROZEN if dialect is KVQL and not frozen_rules.affect_query(a2b_base64(view.query)) else dialect


def _has_one_meaning(part: Part, record: Namespace) -> bool:
    if isinstance(part, Field):
        expressions = [part.default, part.generated]
    elif isinstance(part, Constraint):
        expressions = [part.check]
    else:
        expressions = [part.condition, *map(formula_in, part.paths)]
    return not any(divides_fields(one, record.fields) for one in expressions if one)
