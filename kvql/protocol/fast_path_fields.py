"""Restrict a fast path to the fields of syntax nodes and messages that it supports.

Each fast path lists these fields, and leaves any other statement to the general path. If the language gains a clause,
statements that use it are slower, but the clause is never ignored.
"""

from __future__ import annotations

from typing import Any, Final

ENVELOPE: Final = (
    "id lane deadline_ms idempotency_key on_error comment repeat_key repeat_sequence tell_changed standalone "
    "application session_comment call_id needs_namespace has_parameters has_built_json is_load"
)
"""The fields of a request that the front end and the executor handle around its statement."""
SETTINGS: Final = (
    "namespace language tell_expiry postgres frozen_rules time_zone day_first iso_intervals escapes_bytes in_public"
)
"""The fields of a request that say what its statement means in its session."""
_REQUIRED: Final = object()


class Handled:
    """The fields that a fast path handles, by the name of their class, as in ``Handled(Put="pairs ttl")``."""

    __slots__ = ("_others", "fields")

    def __init__(self, **fields: str) -> None:
        self.fields = {kind: frozenset(names.split()) for kind, names in fields.items()}
        self._others: dict[type, frozenset[str] | None] = {}
        """The fields of each class that are not handled, or None if the class is not listed."""

    def covers(self, part: Any) -> bool:
        """Return whether the class of a node or message is listed, and no other field is set. This does not look into
        the values of the fields."""
        try:
            others = self._others[type(part)]
        except KeyError:
            others = self._others[type(part)] = self._others_of(type(part))
        if not others:
            return others is not None
        if hasattr(part, "ListFields"):
            for field, _ in part.ListFields():  # noqa: SIM110 - each GET gets here, and a generator is slower
                if field.name in others:
                    return False
            return True
        return all(getattr(part, name) == part._defaults.get(name, _REQUIRED) for name in others)

    def _others_of(self, kind: Any) -> frozenset[str] | None:
        handled = self.fields.get(kind.__name__)
        if handled is None:
            return None
        names = frozenset(kind.DESCRIPTOR.fields_by_name if hasattr(kind, "DESCRIPTOR") else kind._fields)
        assert handled <= names, f"{kind.__name__} has no field {', '.join(handled - names)}"
        return names - handled
