"""Keep the statements that a session has prepared, and turn each call back into the full request.

The executor sees the same request as if the client had sent it in full. So it checks privileges and definitions each
time, logs the same things, and recognises a retried write in either form.
"""

from __future__ import annotations

from typing import Any, Final

from kvql import errors
from kvql.errors import Error
from kvql.protocol import parameter_slots
from kvql.protocol.codec import JSON, decode_values
from kvql.protocol.fast_path_fields import Handled
from kvql.protocol.parameter_slots import PARAMETER_BYTES_MAX, PREPARED_BYTES_MAX, PREPARED_MAX
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.executor.prepared import fast_requests
from kvql_server.frontends.grpc.messages import Budget
from kvql_server.request.binding import Binding, StatementMemo

USER_BYTES_MAX: Final = 64 * 1024 * 1024
"""The estimated memory for the prepared statements of all sessions of one user."""
PARSED_FACTOR: Final = 65
"""A parsed message can take this many times its size."""
_OVERHEAD_BYTES: Final = 2048
_PER_CALL: Final[tuple[Any, ...]] = (
    "id", "lane", "deadline_ms", "on_error", "repeat_key", "repeat_sequence", "may_hand_over", "prepared", "parameters",
)  # fmt: skip
_CALL: Final = Handled(Request=" ".join(_PER_CALL))


class PreparedStatement:
    """One statement that a client has prepared."""

    def __init__(self, definition: pb.Request) -> None:
        self.memory = _OVERHEAD_BYTES + PARSED_FACTOR * definition.ByteSize()
        self._request = request = pb.Request()
        request.CopyFrom(definition)  # a reference would keep the whole message in memory
        for name in _PER_CALL:
            request.ClearField(name)
        request.ClearField("placeholders")
        self._binder = parameter_slots.Binder.by_names(request, definition.placeholders)
        # without a namespace, the fingerprint depends on the lane
        self._room = fast_requests.spare_bytes(request) if request.namespace else -1
        self.memo = StatementMemo(request_memory=PARSED_FACTOR * request.ByteSize())

    def bind(self, call: pb.Request) -> Binding:
        parameters = call.parameters
        size = parameters.ByteSize()
        types = parameters.types
        if size > PARAMETER_BYTES_MAX:
            message = f"parameters are too large ({size:,} bytes; the limit is {PARAMETER_BYTES_MAX:,})"
            raise errors.error(errors.TOO_COMPLEX, message, hint="send the full request instead")
        if len(types) != (expected := len(self._binder.names)):
            message = f"the prepared statement got the wrong number of parameters ({len(types)} instead of {expected})"
            raise errors.error(errors.INVALID, message)
        # JSON goes into the request unchanged, and is validated when it is read from there
        given = decode_values(parameters, intervals=True, trusted=True)
        call.prepared = 0
        call.ClearField("parameters")
        call.MergeFrom(self._request)
        try:
            self._binder.fill(call, given)
        except (TypeError, ValueError):
            raise errors.error(errors.INVALID, "a parameter is not valid for its placeholder") from None
        if size > self._room:
            return Binding(self.memo, types, None)
        if JSON in types:
            try:
                given = [Json.parse(value.text) if type(value) is Json else value for value in given]
            except Error:
                return Binding(self.memo, types, None)
        return Binding(self.memo, types, self._binder.all_values(given))


class SessionStatements:
    """The prepared statements of one session, by their numbers."""

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        self._statements: dict[int, PreparedStatement] = {}

    def prepare(self, definition: pb.Request) -> bool:
        """Keep a statement. Return False if it is invalid, or would exceed a limit."""
        number = definition.prepared
        if not number or number in self._statements:
            return False
        if len(self._statements) >= PREPARED_MAX or definition.ByteSize() > PREPARED_BYTES_MAX:
            return False
        try:
            statement = PreparedStatement(definition)
        except Error:
            return False
        if self._budget.prepared_bytes + statement.memory > USER_BYTES_MAX:
            return False
        self._budget.prepared_bytes += statement.memory
        self._statements[number] = statement
        return True

    def bind(self, call: pb.Request) -> Binding:
        """Turn ``call`` into the full request, in place. An invalid call raises error 22023."""
        statement = self._statements.get(call.prepared)
        if statement is None:
            raise errors.error(errors.INVALID, f"prepared statement {call.prepared} does not exist")
        if not _CALL.covers(call):
            raise errors.error(errors.INVALID, f"a call of a prepared statement can only set {', '.join(_PER_CALL)}")
        return statement.bind(call)

    def deallocate(self, number: int) -> None:
        if (statement := self._statements.pop(number, None)) is not None:
            self._budget.prepared_bytes -= statement.memory

    def close(self) -> None:
        for number in list(self._statements):
            self.deallocate(number)
