"""A small driver that follows ``docs/internals/protocol.md``. It uses only gRPC and the code that protoc generates from
``kvql.proto``.

It sends all statements as text, one after the other. The conformance cases run with it, so they also show that the page
contains all that a driver needs.
"""

from __future__ import annotations

import queue
import secrets
import time
import zlib
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any, Final

import grpc
from google.rpc import status_pb2

from kvql.v1 import kvql_pb2 as pb
from kvql.v1 import kvql_pb2_grpc

TIMEOUT_S: Final = 60.0
RETRY_S: Final = 120.0
"""For how long a request is sent again after the connection broke."""

OPTIONS: Final = [
    ("grpc.keepalive_time_ms", 15_000),
    ("grpc.keepalive_timeout_ms", 40_000),
    ("grpc.http2.ping_timeout_ms", 40_000),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.http2.bdp_probe", 0),
    ("grpc.http2.lookahead_bytes", 4_194_304),
    ("grpc.max_reconnect_backoff_ms", 2_000),
    ("grpc.enable_http_proxy", 0),
]

# ── values ────────────────────────────────────────────────────────────────────────────────────────────────────────────

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND: Final = timedelta(microseconds=1)
_CONSTANTS: Final = {None: pb.VALUE_TYPE_NULL, False: pb.VALUE_TYPE_FALSE, True: pb.VALUE_TYPE_TRUE}


class Json(str):
    """The text of a JSON object or array."""


def _micros(of: datetime | timedelta) -> int:
    return (of - _EPOCH if isinstance(of, datetime) else of) // _MICROSECOND


# the class of a value, its type, the list that contains it, and the functions that write and read it
_TYPES: Final[list[tuple[type, int, str, Any, Any]]] = [
    (int, pb.VALUE_TYPE_INTEGER, "integers", int, int),
    (Decimal, pb.VALUE_TYPE_DECIMAL, "texts", "{:f}".format, Decimal),
    (float, pb.VALUE_TYPE_FLOAT, "floats", float, float),
    (str, pb.VALUE_TYPE_TEXT, "texts", str, str),
    (bytes, pb.VALUE_TYPE_BYTES, "blobs", bytes, bytes),
    (datetime, pb.VALUE_TYPE_TIMESTAMP, "integers", _micros, lambda n: _EPOCH + n * _MICROSECOND),
    (Json, pb.VALUE_TYPE_JSON, "texts", str, Json),
    (timedelta, pb.VALUE_TYPE_INTERVAL, "integers", _micros, lambda n: n * _MICROSECOND),
]


def encode(values: Iterable[Any]) -> pb.Values:
    writers = {kind: (code, name, write) for kind, code, name, write, _ in _TYPES}
    out, types = pb.Values(), bytearray()
    for value in values:
        if value is None or type(value) is bool:
            types.append(_CONSTANTS[value])
        else:
            code, name, write = writers[type(value)]
            types.append(code)
            getattr(out, name).append(write(value))
    out.types = bytes(types)
    return out


def decode(values: pb.Values) -> list[Any]:
    constants = {code: value for value, code in _CONSTANTS.items()}
    readers = {code: (name, read) for _, code, name, _, read in _TYPES}
    left = {name: iter(getattr(values, name)) for name, _ in readers.values()}
    out = []
    for code in values.types:
        if code in constants:
            out.append(constants[code])
        elif code in readers:
            name, read = readers[code]
            out.append(read(next(left[name])))
        else:
            raise ValueError(f"value type {code} is newer than this driver")
    return out


# ── results and errors ────────────────────────────────────────────────────────────────────────────────────────────────


@dataclass
class Result:
    """The result of one statement."""

    columns: list[tuple[str, int]] = field(default_factory=list)
    rows: list[tuple[Any, ...]] = field(default_factory=list)
    done: pb.Done = field(default_factory=pb.Done)


class Failure(Exception):
    """An error. ``results`` are those of the statements before it in the same text, if the server has sent them."""

    def __init__(self, error: pb.Error, results: Sequence[Result] = ()) -> None:
        super().__init__(f"{error.sqlstate}: {error.message}")
        self.error = error
        self.results = results


_LOST: Final = ("08006", "28000", "57P01")
"""Errors after which a request can be sent again in a new session."""
_SQLSTATES: Final = {
    "UNAVAILABLE": "08006",
    "UNAUTHENTICATED": "28000",
    "RESOURCE_EXHAUSTED": "53400",
    "CANCELLED": "57014",
    "DEADLINE_EXCEEDED": "57014",
}


def failure_of(status: grpc.RpcError) -> Failure:
    """Return the error with which a call has ended."""
    for name, value in status.trailing_metadata() or ():
        if name == "grpc-status-details-bin":
            for detail in status_pb2.Status.FromString(value).details:
                error = pb.Error()
                if detail.Unpack(error):
                    return Failure(error)
    return Failure(pb.Error(sqlstate=_SQLSTATES.get(status.code().name, "XX000"), message=status.details()))


def collect(responses: Iterable[pb.Response]) -> list[Result]:
    """Read the responses of one request, and return the result of each statement."""
    results, result = [], Result()
    for response in responses:
        if response.HasField("rows_header"):
            result.columns = list(zip(response.rows_header.names, response.rows_header.types, strict=True))
        if response.HasField("rows"):
            result.rows += zip(*map(decode, response.rows.columns), strict=True)
        if response.HasField("error"):
            raise Failure(response.error, results)
        if response.HasField("done"):
            result.done = response.done
            results.append(result)
            result = Result()
        if response.last:
            return results
    raise Failure(pb.Error(sqlstate="08006", message="the answer is not complete"))


# ── connections ───────────────────────────────────────────────────────────────────────────────────────────────────────


class Connection:
    """A login and a session, for one thread."""

    def __init__(self, address: str, ca: bytes, user: str, password: str, namespace: str = "") -> None:
        self._channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(ca), OPTIONS)
        self._stub: Any = kvql_pb2_grpc.KvqlStub(self._channel)
        self._login = pb.LoginRequest(user=user, password=password)
        self._namespace = namespace
        self._ids = self._sequence = 0
        self._key = secrets.token_bytes(16)
        self._tokens = pb.Tokens()
        self._renew_at = 0.0
        self._session: Any = None

    def request(self, text: str, parameters: Sequence[Any] | Mapping[str, Any] = (), lane: int = 0) -> pb.Request:
        """Create the request for a text. Lanes other than 0 are for transactions."""
        named = parameters if isinstance(parameters, Mapping) else {}
        values = encode(named.values() if named else parameters)
        command = pb.TextCommand(text=text, parameters=values, parameter_names=list(named))
        return pb.Request(namespace=self._namespace, lane=lane, standalone=not lane, text=command)

    def repeatable(self, request: pb.Request) -> pb.Request:
        """Make it safe to send a request again after its answer was lost. It must contain a single statement."""
        self._sequence += 1
        request.repeat_key, request.repeat_sequence = self._key, self._sequence
        return request

    def run(self, request: pb.Request) -> list[Result]:
        """Run a request in the session. If the connection breaks, send a repeatable request again."""
        ends, pause_s = time.monotonic() + RETRY_S, 0.05
        while True:
            try:
                return self._run(request)
            except Failure as e:
                if e.error.sqlstate not in _LOST:
                    raise
                self.disconnect()
                if not request.repeat_key or time.monotonic() > ends:
                    # without its COMMIT, a transaction is rolled back; anything else may have been executed
                    e.error.sqlstate = "08006" if request.lane else "40003"
                    raise
            time.sleep(pause_s)
            pause_s = min(2 * pause_s, 2.0)

    def _run(self, request: pb.Request) -> list[Result]:
        self._ids += 1
        request.id = self._ids
        with self.errors():
            if self._session is None:
                self._batches: queue.SimpleQueue[pb.ClientBatch | None] = queue.SimpleQueue()
                self._session_token = self.access_token
                self._session = self._stub.Session(iter(self._batches.get, None), metadata=self._metadata())
            self._send_token()
            self._batches.put(pb.ClientBatch(requests=[request]))
            try:
                return collect(self._responses(request.id))
            except grpc.RpcError:
                self.disconnect()
                raise

    def _responses(self, identifier: int) -> Iterator[pb.Response]:
        for batch in self._session:
            if batch.renew_token:
                self._renew_at = 0.0
                self._send_token()
            yield from (response for response in batch.responses if response.id == identifier)

    def _send_token(self) -> None:
        """Send the access token in the session, if it is newer than the one that the session has."""
        token = self.access_token
        if token != self._session_token:
            self._session_token = token
            self._batches.put(pb.ClientBatch(access_token=token))

    def execute(self, request: pb.Request) -> list[Result]:
        """Run a request in a call of its own."""
        with self.errors():
            return collect(self._stub.Execute(request, metadata=self._metadata()).responses)

    def select(self, request: pb.Request) -> list[Result]:
        """Run a request that only reads in a call of its own."""
        with self.errors():
            return collect(self._stub.Select(request, metadata=self._metadata()))

    def watch(self, request: pb.Request) -> Any:
        """Begin a WATCH in a call of its own, and return the call."""
        return self._stub.Watch(request, metadata=self._metadata())

    @contextmanager
    def errors(self) -> Iterator[None]:
        """Raise the error of a failed call as a ``Failure``."""
        try:
            yield
        except grpc.RpcError as e:
            failure = failure_of(e)
            if failure.error.sqlstate == "28000":
                self._renew_at = 0.0
            raise failure from None

    # ── the login ─────────────────────────────────────────────────────────────────────────────────────────────────────

    def _metadata(self) -> list[tuple[str, str]]:
        return [("authorization", f"Bearer {self.access_token}")]

    @property
    def access_token(self) -> str:
        """The access token. It is renewed before it expires."""
        if time.monotonic() >= self._renew_at:
            self._tokens = self._new_tokens()
            self._renew_at = time.monotonic() + 0.8 * self._tokens.expires_in_s
        return self._tokens.access_token

    def _new_tokens(self) -> pb.Tokens:
        if self._tokens.refresh_token:
            refresh = pb.RefreshRequest(refresh_token=self._tokens.refresh_token)
            with suppress(grpc.RpcError):
                return self._stub.Refresh(refresh, timeout=TIMEOUT_S)
        return self._stub.Login(self._login, timeout=TIMEOUT_S)

    def disconnect(self) -> None:
        """End the session. The next request opens a new one."""
        if self._session is not None:
            self._session.cancel()
            self._batches.put(None)
            self._session = None

    def close(self) -> None:
        self.disconnect()
        with suppress(grpc.RpcError):  # the login may have ended already
            self._stub.Logout(pb.LogoutRequest(refresh_token=self._tokens.refresh_token), metadata=self._metadata())
        self._channel.close()


# ── watches ───────────────────────────────────────────────────────────────────────────────────────────────────────────


def position_after(position: str, event: Mapping[str, Any]) -> str:
    """Return the position after an event. ``position`` is the last one that the server has sent before it."""
    text = f"{event['revision']}.{(event['key'] or '').encode().hex()}.{position}"
    return f"{text}.{zlib.crc32(text.encode()):08x}"


class Watch:
    """The events of a WATCH. If the connection breaks, it continues after the last event."""

    def __init__(self, connection: Connection, request: pb.Request, position: str = "") -> None:
        self.position = position
        """The position after the last event that was read. Pass it to another watch to continue there."""
        self._connection = connection
        self._request = request
        self._call: Any = None
        self._names: Sequence[str] = ()
        self._sent = position
        """The newest position that the server has sent."""
        self._events: deque[tuple[dict[str, Any], str]] = deque()
        """Events that were not read yet, each with the position after it."""
        while not self._names:
            self._receive()

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> dict[str, Any]:
        while not self._events:
            self._receive()
        event, self.position = self._events.popleft()
        return event

    def _receive(self) -> None:
        """Wait for the next message of the server. If the connection is broken, begin a new call."""
        try:
            with self._connection.errors():
                if self._call is None:
                    if position := self._events[-1][1] if self._events else self.position:
                        self._request.resume = position
                    self._call = self._connection.watch(self._request)
                self._take(next(self._call))
        except Failure as e:
            if e.error.sqlstate not in _LOST:
                raise
            self._call = None
            time.sleep(0.5)

    def _take(self, response: pb.Response) -> None:
        if response.HasField("rows_header"):
            self._names = response.rows_header.names
        for row in zip(*map(decode, response.rows.columns), strict=True):
            event = dict(zip(self._names, row, strict=True))
            self._events.append((event, position_after(self._sent, event)))
        if response.HasField("progress"):
            self._sent = response.progress.position
            if self._events:
                self._events[-1] = self._events[-1][0], self._sent
            else:
                self.position = self._sent

    def close(self) -> None:
        if self._call is not None:
            self._call.cancel()
