"""Qualify the name of a table or type as far as the reader's search path requires."""

from __future__ import annotations

from typing import Final, NamedTuple

from kvql.language.full_names import PUBLIC, TEMPORARY, is_temporary, own_name, schema_of
from kvql.values.enum_types import enum_in
from kvql.values.sql_types import SqlType
from kvql_server.sql.functions.texts import quote_ident


class Spelling(NamedTuple):
    """``hidden`` has the full names for which an earlier schema of the path has an object with the same name."""

    path: tuple[str, ...] = (PUBLIC,)
    hidden: frozenset[str] = frozenset()
    keeps_types: bool = False
    """Whether types keep the names that their declarations used, such as ``int4``, so that a copy has them too."""

    def is_visible(self, name: str) -> bool:
        return schema_of(name) in self.path and name not in self.hidden

    def name(self, name: str) -> str:
        own = quote_ident(own_name(name))
        if self.is_visible(name):
            return own
        return f"{TEMPORARY if is_temporary(name) else quote_ident(schema_of(name))}.{own}"

    def type(self, sql: SqlType) -> str:
        """Return the name of a type with its arguments."""
        if not sql.has_labels:
            return sql.written
        return self.name(enum_in(sql.key).name) + ("[]" if sql.element_oid else "")


USUAL: Final = Spelling()
AS_DECLARED: Final = Spelling(keeps_types=True)
QUALIFIED: Final = Spelling(())
