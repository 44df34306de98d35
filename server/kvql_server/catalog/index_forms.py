"""Identify the *form* of an index: a text that is equal only for indexes with the same terms, also in other releases.

Opening a store declares all its indexes. Compiling their terms imports the expression engine, which would make a
program that only reads one key a third slower. So an index on simple columns is compiled when it is first used.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from hashlib import blake2b
from typing import Any, Final

from kvql.language.dialects import FROZEN, dialect_of
from kvql.values.sql_types import named
from kvql_server.catalog.records import Field, Index, Namespace, formula_in
from kvql_server.engines.index_entries import Definition

VERSION: Final = 1
"""Increase this if a stored value gets another term. Programs then ignore the entries in their layers, and build the
indexes again."""
SIMPLE_TYPES: Final = frozenset(
    {"boolean", "smallint", "integer", "bigint", "numeric", "double precision", "text", "character varying", "uuid"}
    | {"date", "timestamp without time zone", "timestamp with time zone", "any"}
)
"""The types of columns that add nothing but their name to the form of an index."""
_HASH_BYTES: Final = 16


def digest(text: str) -> str:
    return blake2b(text.encode("utf-8", "surrogatepass"), digest_size=_HASH_BYTES).hexdigest()


def form_of(index: Index, columns: Sequence[Field], release: str = "", extras: Sequence[Any] = ()) -> str:
    """Return the form of an index that reads these columns. ``extras`` is whatever else its terms depend on.

    With a ``release``, other releases build the index again."""
    version = f"{VERSION} {release}" if release else VERSION
    dialect = dialect_of(index)
    rules = [] if dialect is FROZEN else [dialect.stored_name]
    rules += ["nulls not distinct"] if index.nulls_equal else []
    used = [(one.name, one.type) for one in columns]
    return digest(json.dumps([version, index.paths, index.condition, used, *rules, *extras]))


class DeferredDefinition:
    """Stands for a ``Definition``, and calls ``compile`` when the engine first needs one of its functions."""

    def __init__(self, index: Index, form: str, compile: Callable[[], Definition]) -> None:
        self._compile = compile
        self.name = index
        self.unique = index.unique
        self.title = index.name
        self.id = index.id
        self.form = form
        self.conversion = None
        self.has_several = False
        self.former = None

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):
            raise AttributeError(name)
        value = vars(self)[name] = getattr(self._compile(), name)
        return value


def simple_form(index: Index, record: Namespace) -> str | None:
    """Return the form of an index, or None if it can't be known without compiling the index."""
    if index.condition or index.method or record.conversion is not None or any(map(formula_in, index.paths)):
        return None
    columns = [one for one in record.fields if (one.name,) in index.paths]
    return form_of(index, columns) if all(named(one.type).key in SIMPLE_TYPES for one in columns) else None
