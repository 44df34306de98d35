"""Decide whether a part of a definition needs the frozen rules, or means the same under today's.

Every expression that an earlier release has stored uses the frozen rules (see ``kvql.language.dialects``). But most
are as simple as ``DEFAULT 0`` or ``CHECK (price > 0)``. Such a part is printed without ``PRAGMA rules = kvql_0_10``.
"""

from __future__ import annotations

from typing import Final

from kvql import ast
from kvql.language.dialects import FROZEN, KVQL, POSTGRES, Dialect, dialect_of
from kvql.values.sql_types import named
from kvql_server.catalog.records import Constraint, Field, Index, Namespace, formula_in
from kvql_server.sql.expressions import decoding, to_syntax_tree
from kvql_server.sql.expressions.library.environment import OWN, Rules
from kvql_server.sql.expressions.portable import has_one_meaning
from kvql_server.sql.expressions.scope import Scope

Part = Field | Constraint | Index
_INT4_MAX: Final = 2**31 - 1
_CONSTANTS: Final[dict[str, tuple[type, ...]]] = {
    "bool": (bool,),
    "int4": (int,),
    "int8": (int,),
    "numeric": (int,),
    "text": (str,),
    "varchar": (str,),
}
"""The constants that both sets of rules store alike in a column of each type."""


def needed_dialect(part: Part, record: Namespace) -> Dialect:
    """Return the dialect in which a script must declare a part."""
    dialect = dialect_of(part)
    return KVQL if dialect is FROZEN and _has_one_meaning(part, record) else dialect


def exported_dialect(part: Part, record: Namespace) -> Dialect:
    """Return the dialect for a part in an export. It is the frozen one if possible, which every release can read."""
    dialect = dialect_of(part)
    return FROZEN if dialect is not POSTGRES and _has_one_meaning(part, record) else dialect


def _has_one_meaning(part: Part, record: Namespace) -> bool:
    if isinstance(part, Field):
        return not part.generated and (not part.default or _is_plain_default(part))
    if isinstance(part, Index) and any(map(formula_in, part.paths)):
        return False
    condition = part.check if isinstance(part, Constraint) else part.condition
    if not condition:
        return True
    tree = decoding.tree_of(decoding.decoded(condition))
    scope = Scope("", record.fields, has_clocks=False)
    return bool(record.fields) and has_one_meaning(tree, scope, Rules(FROZEN), OWN)


def _is_plain_default(field: Field) -> bool:
    sql = named(field.type)
    match to_syntax_tree.tree_of(field.default):
        case ast.Literal(int(number)) if sql.name == "int4" and abs(number) > _INT4_MAX:
            return False
        case ast.Literal(value):
            return value is None or type(value) in _CONSTANTS.get(sql.name, ())
        case ast.Call("now", ()):
            return sql.name in ("timestamp", "timestamptz")
    return False
