"""Let several dicts use one connection and its transaction, each with its own current namespace.

Each request names its namespace, which the client takes from its ``Lane``. An *alias* is a second object for the same
connection. It shares every attribute with the original, except for that namespace and the settings that a
script, IMPORT or EXPORT changes temporarily::

    alias ──> client alias ──> lane alias (namespace "stock")
      ║            ║               │ everything else
    connection ──> client ───────> lane (namespace "orders")        ║ = the same __dict__

Switching the namespace around each statement would be simpler, but asyncio tasks would see each other's switches, and
so would code that holds the connections of two dicts at once.
"""

from __future__ import annotations

from functools import cache
from operator import attrgetter
from typing import Any, TypeVar

from kvql.client.lane import Lane

C = TypeVar("C")


def alias_of(connection: C, namespace: str) -> C:
    """Return an alias of a blocking or asyncio connection. It doesn't keep the original object alive."""
    alias: C = _twin(connection, "_client", client_alias(vars(connection)["_client"], namespace))
    return alias


def client_alias(client: Any, namespace: str) -> Any:
    """Return an alias of a client, which may itself be an alias."""
    return _twin(client, "_lane", _LaneAlias(client._lane, namespace))


def _twin(original: Any, name: str, value: object) -> Any:
    """Return an object that shares all attributes with ``original``, except for ``name``."""
    twin: Any = object.__new__(_with_slot(original.__class__, name))
    twin.__dict__ = vars(original)
    setattr(twin, name, value)
    return twin


@cache
def _with_slot(kind: type, name: str) -> type:
    # a slot takes precedence over __dict__, and only the original may close the connection when it is freed
    members = {"__slots__": (name,), "__del__": lambda _: None, "__module__": kind.__module__}
    return type(kind.__name__, (kind,), members)


class _LaneAlias(Lane):
    __slots__ = ("original",)

    def __init__(self, original: Lane, namespace: str) -> None:
        self.original = original
        self.namespace = namespace
        self.dialect = original.dialect
        self.exports = original.exports
        self.tells_expiry = original.tells_expiry


def _forwarded(name: str) -> property:
    return property(attrgetter(f"original.{name}"), lambda alias, value: setattr(alias.original, name, value))


for _name in Lane.__slots__:
    if _name not in ("namespace", "dialect", "exports", "tells_expiry"):
        setattr(_LaneAlias, _name, _forwarded(_name))
