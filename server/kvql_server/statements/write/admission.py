"""Check what a pair must satisfy before it is written, whatever statement writes it."""

from __future__ import annotations

from collections.abc import Container, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Any

from kvql import errors
from kvql.values.json_text import is_json_null
from kvql_server.catalog.records import Namespace
from kvql_server.engines.base import Engine
from kvql_server.model import rules
from kvql_server.model.key_ranges import denied
from kvql_server.request.context import Call, value_limit
from kvql_server.request.key_rule import rule_of, words_only
from kvql_server.transaction import Transaction

if TYPE_CHECKING:
    from kvql_server.statements.constraints.rules import Completer


def stored(value: Any) -> Any:
    """Return a value as that of a pair, which has NULL for JSON's null. Raise 22023 for an interval."""
    if isinstance(value, timedelta):
        raise errors.error(errors.INVALID, "an interval cannot be stored", hint="store a timestamp: now() + 5m")
    return None if is_json_null(value) else value


class Admission:
    """The rules of a namespace for keys and values, its declared fields, and the keys that the user may write. Unique
    indexes and quotas depend on other pairs, so the commit checks them."""

    complete: Completer | None = None
    """Adds the generated columns to a row, and applies the CHECKs of its table."""
    limit = rules.LARGEST_LIMIT

    def __init__(self, transaction: Transaction, call: Call, namespace: str, record: Namespace) -> None:
        self.namespace, self.fields = namespace, record.fields
        self.rule, self.words = rule_of(transaction, namespace, record), words_only(call, record)
        self.limit = value_limit(call, record)
        self.reach = transaction.reach(namespace)
        self._is_constrained = record.constrained
        self.has_collections = record.has_collections
        self._zone = ""
        if record.fields:  # the expressions take long to import, and plain pairs do not need them
            from kvql_server.sql.expressions.library.environment import rules_of

            self._zone = rules_of(call.statement).zone
        if record.constrained:
            from kvql_server.statements.constraints.rules import completer

            self.complete = completer(namespace, record, self._zone)
        if record.fields:
            self._guard_format(call.engine)

    def _guard_format(self, engine: Engine) -> None:
        from kvql_server.statements import formats

        if not formats.has(engine, formats.ROW_VALUES):
            complete = self.complete or (lambda row, kept=(), old=None: row)
            self.complete = lambda *given: formats.check_row(engine, self.fields, complete(*given))

    @classmethod
    def anywhere(cls) -> Admission:
        """Return the rules that all namespaces have."""
        made = cls.__new__(cls)
        made.namespace, made.fields, made.rule, made.words, made.reach = "", (), rules.KeyRule(text=True), False, None
        return made

    def key(self, key: str, item: int = 0, is_new: bool = True) -> None:
        """Raise 22023 for a key that is not allowed. ``item`` is its position in the statement."""
        self.rule.admit((key,), item, is_new)

    def value(
        self, value: Any, now: int, item: int = 0, *, is_built: bool = False, kept: Container[str] = (), old: Any = None
    ) -> Any:
        """Return the value to store, with the declared fields in their types and their defaults for the time ``now``.
        ``is_built`` says that its members are already converted. ``kept`` names the fields that come from a stored
        row, and ``old`` is the value that the pair has now."""
        if self.fields and not is_built:
            from kvql_server.statements.constraints import declared

            value = declared.conform(self.fields, value, now, self._zone, takes_scalars=self._is_constrained, kept=kept)
        if self.complete is not None:
            value = self.complete(value, kept, old)
        value = stored(value)
        error = rules.value_error(value, self.words, item, self.fields, self.limit)
        if error is not None:
            raise error
        return value

    def pair(
        self, key: str, value: Any, now: int, is_new: bool, item: int = 0, kept: Container[str] = (), old: Any = None
    ) -> Any:
        """Check a whole pair, and return the value to store."""
        if not self.rule.admits((key,), is_new):
            self.key(key, item, is_new)
        value = self.value(value, now, item, kept=kept, old=old)
        if self.reach is not None and not self.reach.may_write(key):
            raise denied(self.namespace, key, item)
        return value

    def takes_all(self, keys: Sequence[str], values: Sequence[Any], is_new: bool) -> bool:
        """Return whether many pairs can be stored as they are. This is fast, but finds no error."""
        is_free = not self.fields and self.reach is None
        return is_free and self.rule.admits(keys, is_new) and rules.values_are_valid(values, self.words, self.limit)
