"""Save the state of a tree of operators before it runs, and put it back afterwards.

This looks at the objects themselves, so an operator needs no code to begin again. It must hold its state in attributes,
in lists, sets and dictionaries, or in objects of the packages ``operators`` and ``scans``. Their
attributes are set again, so a record that never changes must be a named tuple, not a frozen dataclass.

A plan that holds an object of any other class is not kept, unless that class is listed here. Its state could survive
into the next run.
"""

from __future__ import annotations

import builtins
import gc
import re
from collections.abc import Hashable, Iterable, Mapping
from datetime import date, time, timedelta, tzinfo
from decimal import Decimal
from enum import Enum, auto
from functools import partial
from operator import attrgetter, itemgetter, methodcaller
from types import BuiltinFunctionType, FunctionType, MethodDescriptorType, MethodType, NoneType
from typing import Any, Final

from google.protobuf.message import Message

from kvql.language.dialects import Dialect
from kvql.values import Json
from kvql_server.engines.index_entries import Search
from kvql_server.request.memory import Memory
from kvql_server.request.running_request import Work
from kvql_server.request.session_state import Lane
from kvql_server.sql.expressions import Builder
from kvql_server.sql.expressions.access_path import Path
from kvql_server.sql.expressions.constants import Constants
from kvql_server.sql.expressions.fields import Decoder, FieldPath
from kvql_server.sql.expressions.index_predicates import Condition
from kvql_server.sql.expressions.library.date_string_comparisons import Dates
from kvql_server.sql.expressions.library.operators import Skipped
from kvql_server.sql.expressions.memory_metering import Meter
from kvql_server.sql.expressions.trees import SUBQUERY, Node, walk
from kvql_server.sql.history.as_of import History
from kvql_server.sql.operators.shared_catalog_rows import Listing
from kvql_server.sql.scans.index_choice import Lookup
from kvql_server.sql.scans.pushdown import Pushed
from kvql_server.statements.prepared.codegen import need
from kvql_server.system.user_limits import Held
from kvql_server.transaction import Transaction

_PACKAGES: Final = ("kvql_server.sql.operators.", "kvql_server.sql.scans.")
_WITH_STATE: Final = (Memory, Builder, Constants, Skipped, FieldPath, Decoder, Dates, Meter)
_OF_REQUEST: Final = (Work, Transaction, Held, Listing, Lane, History)
_OF_CONSTANTS: Final = (Lookup, Search, Path, Condition, Pushed)
_VALUES: Final = (
    NoneType, int, float, Decimal, str, bytes, date, time, timedelta, tzinfo, frozenset, range, Enum, type, Json,
    BuiltinFunctionType, MethodDescriptorType, attrgetter, itemgetter, methodcaller, re.Pattern, Message, Dialect,
)  # fmt: skip
_UNCHANGED: Final = frozenset({
    # only the planning changes these
    "itertools.count", "catalog.records.Field", "catalog.records.Index", "catalog.records.Namespace",
    "system.settings.Settings", "sql.type_inference.document_field_types.Members", "sql.planning.variants.Variants",
    "sql.expressions.fields._Missing", "sql.expressions.code_fragments.Item", "sql.expressions.scope.Scope",
    "sql.expressions.trees.Nodes", "sql.expressions.trees.Slot", "sql.expressions.library.functions.Function",
    "sql.expressions.library.operand_types.OperandType", "sql.expressions.library.type_mismatch_detection.Computed",
    "sql.expressions.typed_tree.TypedNode",
    "sql.expressions.untyped.Name", "system.policy._RecordedSettings",
    # these only remember results that are the same in each run
    "functools._lru_cache_wrapper", "sql.expressions.library.types.base.DataType", "sql.expressions.library.like.Like",
    "sql.expressions.library.match.Regex", "sql.expressions.library.type_mismatch_detection.Twins",
    "sql.expressions.library.type_mismatch_detection.TimeBounds",
    # ``CachedPlan`` sets these for each run
    "request.context.Call", "sql.expressions.constants.Known",
})  # fmt: skip
"""Further classes that need no saving, with their subclasses. They have names here because some are imported late."""


class _Kind(Enum):
    OBJECT = auto()
    CONTAINER = auto()
    TUPLE = auto()
    FUNCTION = auto()
    NODE = auto()
    OF_REQUEST = auto()
    OF_CONSTANTS = auto()
    UNKNOWN = auto()


class _Kinds(dict[type, _Kind | None]):
    """The kind of each class, or None if its objects never change."""

    def __missing__(self, own: type) -> _Kind | None:
        kinds: list[tuple[Any, _Kind]] = [
            (_OF_REQUEST, _Kind.OF_REQUEST),
            (_OF_CONSTANTS, _Kind.OF_CONSTANTS),
            ((list, dict, set, bytearray), _Kind.CONTAINER),
            (tuple, _Kind.TUPLE),
            ((partial, MethodType, FunctionType), _Kind.FUNCTION),
            (Node, _Kind.NODE),
            (_WITH_STATE, _Kind.OBJECT),
        ]
        self[own] = next((kind for classes, kind in kinds if issubclass(own, classes)), _other_kind(own))
        return self[own]


def _other_kind(own: type) -> _Kind | None:
    if own.__module__.startswith(_PACKAGES):
        return _Kind.OBJECT
    names = [f"{one.__module__}.{one.__name__}".removeprefix("kvql_server.") for one in own.__mro__]
    is_listed = own is object or issubclass(own, _VALUES) or not _UNCHANGED.isdisjoint(names)
    return None if is_listed else _Kind.UNKNOWN


_KINDS: Final = _Kinds()


class State:
    """The state of all objects that ``roots`` lead to. ``lent`` has the objects that belong to the request.

    Raises ``Unusual`` if the plan holds such an object in a place where it cannot be replaced, or an object of an
    unknown class."""

    def __init__(self, roots: Iterable[object], lent: Mapping[Hashable, object]) -> None:
        self.of_constants: list[tuple[object, str, Any]] = []
        """The searches, paths and conditions, each after the object and the attribute that lead to it."""
        self._lent_as = {id(one): name for name, one in lent.items()}
        self._borrowed: list[tuple[object, str, Hashable]] = []
        self._objects: list[tuple[object, dict[str, Any]]] = []
        self._slots: list[tuple[object, str, Any]] = []
        self._empty: list[Any] = []
        self._lists: list[tuple[Any, Any]] = []
        self._tables: list[tuple[Any, Any]] = []
        self._seen: set[tuple[int, bool]] = {(id(vars(builtins)), False)}  # the variables of generated code have them
        self._waiting: list[object] = []
        for root in roots:
            self._visit(root, None, "", is_own=True)
        while self._waiting:
            self._save(self._waiting.pop())
        self._seen.clear()

    def lend(self, lent: Mapping[Hashable, object]) -> None:
        """Give the plan the objects of another request."""
        for owner, attribute, name in self._borrowed:
            setattr(owner, attribute, lent[name])

    def restore(self) -> None:
        """Forget all that a run has changed, and the objects of its request."""
        for owner, attributes in self._objects:
            owner.__dict__ = attributes.copy()
        for owner, attribute, value in self._slots:
            setattr(owner, attribute, value)
        for container in filter(None, self._empty):
            container.clear()
        for container, items in self._lists:
            container[:] = items
        for container, items in self._tables:
            container.clear()
            container.update(items)

    def _save(self, owner: object) -> None:
        attributes = dict(getattr(owner, "__dict__", {}))
        slots = [name for own in type(owner).__mro__ for name in getattr(own, "__slots__", ())]
        attributes.update([(name, getattr(owner, name)) for name in slots])
        for name, value in attributes.items():
            kind = _KINDS[type(value)]
            if kind is _Kind.OF_REQUEST and id(value) in self._lent_as:
                self._borrowed.append((owner, name, self._lent_as[id(value)]))
                attributes[name] = None
            elif kind is not None:
                self._visit(value, owner, name, is_own=True)
        self._slots += [(owner, name, attributes.pop(name)) for name in slots]
        if hasattr(owner, "__dict__"):
            self._objects.append((owner, attributes))

    def _visit(self, value: Any, owner: object, name: str, *, is_own: bool) -> None:
        """Look at a value in an attribute. Without ``is_own``, its containers may be shared with other statements."""
        kind = _KINDS[type(value)]
        need(kind is not _Kind.OF_REQUEST and kind is not _Kind.UNKNOWN)
        if kind is _Kind.OF_CONSTANTS:
            self.of_constants.append((owner, name, value))
        if kind in (None, _Kind.OF_CONSTANTS) or (id(value), is_own) in self._seen:
            return
        self._seen.add((id(value), is_own))
        parts: Iterable[Any] = value
        if kind is _Kind.OBJECT:
            self._seen.add((id(value), not is_own))
            self._waiting.append(value)
            return
        if kind is _Kind.NODE:
            self._visit_subqueries(value)
            return
        if kind is _Kind.FUNCTION:
            parts, is_own = _held_by(value), False
        elif kind is _Kind.CONTAINER:
            if is_own:
                self._save_container(value)
            if isinstance(value, dict):
                parts = [*value, *value.values()]
            # the variables of generated code can be tables of the library
            is_own = is_own and name != "variables"
        for part in [part for part in parts if _KINDS[type(part)] is not None]:
            self._visit(part, owner, name, is_own=is_own)

    def _visit_subqueries(self, root: Node) -> None:
        for node in walk([root], _has_subquery) if _has_subquery(root) else ():
            if node.kind & SUBQUERY:
                self._visit(node.value, None, "", is_own=True)

    def _save_container(self, container: Any) -> None:
        if not container:
            self._empty.append(container)
        elif isinstance(container, list | bytearray):
            self._lists.append((container, container.copy()))
        else:
            self._tables.append((container, container.copy()))


def _has_subquery(node: Node) -> bool:
    return bool(node.contains & SUBQUERY)


def _held_by(function: Any) -> list[Any]:
    if isinstance(function, partial):
        return [function.func, *function.args, *function.keywords.values()]
    if isinstance(function, MethodType):
        return [function.__self__]
    return gc.get_referents(*function.__closure__ or ())
