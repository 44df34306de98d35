"""Prepare repeated statements on the server, so that a call needs only a number and parameters. This does no I/O.

The first repetition of a statement is sent in full, and the same message asks the server to prepare it. The number is
used only after the server has confirmed it, because the server limits how many it keeps.

In the client, a call is a copy of the statement's definition plus its parameters. It is shortened only when it is
sent. If the session no longer has the statement by then, ``expand`` turns the call into an ordinary request.
"""

from __future__ import annotations

import itertools
from collections import OrderedDict
from collections.abc import Hashable
from typing import TYPE_CHECKING, Any, Final

from kvql.protocol import parameter_slots
from kvql.protocol.codec import decode_values, encode_values
from kvql.protocol.parameter_slots import PARAMETER_BYTES_MAX, PREPARED_BYTES_MAX, PREPARED_MAX
from kvql.v1 import kvql_pb2 as pb

if TYPE_CHECKING:
    from kvql.compiler.templates import Template
    from kvql.result import ResultColumn

_numbers: Final = itertools.count(1)
"""Numbers are unique in the process, because a call may be retried on another connection."""
_READ_BY_CLIENT: Final = (".limit.0", ".job_wait_ms.0")
"""The placeholders whose values decide how the client sends a request."""
_SKIPS_AFTER_WASTE: Final = 32
"""How many statements are not offered after one was evicted unused. Otherwise, a program that cycles through too many
statements, namespaces or comments would prepare one with every request."""


class PreparedStatement:
    """A template, together with the namespace and the settings with which it runs."""

    def __init__(self, template: Template, request: pb.Request) -> None:
        self.number = next(_numbers)
        self.was_reused = False
        self.columns: tuple[ResultColumn, ...] | None = None
        """The columns that ``Response.same_header`` refers to."""
        self.definition = pb.Request(prepared=self.number, placeholders=template.binder.names)
        self.definition.MergeFrom(request)
        self._binder = template.binder
        self.writes = template.writes
        self.is_direct: bool | None = None
        """Whether the statement suits the fast path in ``direct_calls``, or None until its first call."""
        self.may_be_large = False
        """Whether its result may need a stream of its own. This is set together with ``is_direct``."""
        self.binds_early = any(name.endswith(_READ_BY_CLIENT) for name in template.binder.names)

    def call(self, values: list[Any]) -> pb.Request:
        """Return the request that executes the statement with a result of ``Template.values``."""
        request = pb.Request()
        request.CopyFrom(self.definition)
        if encode_values(values, request.parameters).ByteSize() > PARAMETER_BYTES_MAX:
            self._binder.fill(request, values)
            parameter_slots.clear_prepared(request)
        elif self.binds_early:
            self._binder.fill(request, values)
            request.ClearField("placeholders")
        return request


class PreparedStatements:
    """The statements of the current session. If there are too many, the least recently used one is deallocated."""

    def __init__(self) -> None:
        self.has_changes = False
        self._by_key: OrderedDict[Hashable, PreparedStatement] = OrderedDict()
        self._unsent: dict[int, PreparedStatement] = {}
        self._offered: dict[int, PreparedStatement] = {}
        self.confirmed: dict[int, PreparedStatement] = {}
        self._evicted: list[int] = []
        self._skips = 0

    def find(self, key: Hashable) -> PreparedStatement | None:
        statement = self._by_key.get(key)
        if statement is not None:
            self._by_key.move_to_end(key)
            statement.was_reused = True
        return statement

    def admit(self) -> bool:
        """Count a statement that ``find`` has missed, and return whether to offer it."""
        if self._skips:
            self._skips -= 1
            return False
        return True

    def offer(self, key: Hashable, template: Template, request: pb.Request) -> None:
        """Ask the server, with the next message, to prepare a statement."""
        if len(self._by_key) >= PREPARED_MAX:
            _, oldest = self._by_key.popitem(last=False)
            if not oldest.was_reused:
                self._skips = _SKIPS_AFTER_WASTE
            self._unsent.pop(oldest.number, None)
            self.confirmed.pop(oldest.number, None)
            if self._offered.pop(oldest.number, None) is not None:
                self._evicted.append(oldest.number)
        statement = self._by_key[key] = PreparedStatement(template, request)
        if statement.definition.ByteSize() <= PREPARED_BYTES_MAX:
            self._unsent[statement.number] = statement
        self.has_changes = True

    def send_changes(self, batch: pb.ClientBatch) -> None:
        batch.deallocate.extend(self._evicted)
        batch.prepare.extend([statement.definition for statement in self._unsent.values()])
        self._offered |= self._unsent
        self._unsent.clear()
        self._evicted.clear()
        self.has_changes = False

    def confirm(self, batch: pb.ServerBatch) -> None:
        for number in self._offered.keys() & batch.prepared:
            self.confirmed[number] = self._offered[number]

    def send_call(self, request: pb.Request, batch: pb.ClientBatch) -> PreparedStatement | None:
        """Add a call to ``batch``. Return its statement, or None if the call had to be sent in full."""
        number = request.prepared
        statement = self.confirmed.get(number)
        if statement is None:
            expand(request)
            batch.requests.append(request)
            return None
        call = batch.requests.add()
        call.id = request.id
        call.lane = request.lane
        call.prepared = number
        call.parameters.CopyFrom(request.parameters)
        if request.on_error:
            call.on_error = request.on_error
        if request.deadline_ms:
            call.deadline_ms = request.deadline_ms
        if request.repeat_key:
            call.repeat_key = request.repeat_key
            call.repeat_sequence = request.repeat_sequence
        if request.may_hand_over:
            call.may_hand_over = True
        return statement

    def clear(self) -> None:
        """Forget all statements, because their session has ended."""
        for collection in (self._by_key, self._unsent, self._offered, self.confirmed, self._evicted):
            collection.clear()


def expand(request: pb.Request) -> None:
    """Turn a call into the request that the server would have built from it. Other requests stay as they are."""
    if request.placeholders:
        values = decode_values(request.parameters, intervals=True, trusted=True)
        parameter_slots.Binder.by_names(request, request.placeholders).fill(request, values)
    parameter_slots.clear_prepared(request)
