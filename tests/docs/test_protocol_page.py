"""Sends the messages of ``docs/internals/protocol.md`` to a server, in their order, and compares the answers.

``…`` stands for the rest of a text, the other fields of a message, or the rest of a list. A ``revision`` can be any
number.
"""

from __future__ import annotations

import json
import queue
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import grpc
import pytest
from google.protobuf.message import Message
from google.rpc import status_pb2

from kvql.v1 import kvql_pb2 as pb
from kvql.v1 import kvql_pb2_grpc
from tests import needs
from tests.servers import ADMIN, PASSWORD, WAIT_S, Server

PAGE: Final = Path(__file__).parents[2] / "docs/internals/protocol.md"
_BLOCK: Final = re.compile(r"^```exchange\n(.*?)^```", re.MULTILINE | re.DOTALL)
_STEP: Final = re.compile(r"^(\w*) ?([→←]) (.*?)(?=^\w* ?[→←]|\Z)", re.MULTILINE | re.DOTALL)
_REQUESTS: Final[dict[str, Any]] = {
    "Login": pb.LoginRequest,
    "Hello": pb.HelloRequest,
    "Refresh": pb.RefreshRequest,
    "Execute": pb.Request,
    "Select": pb.Request,
    "Watch": pb.Request,
    "Session": pb.ClientBatch,
}
_COPIED: Final = {"refresh_token": "refresh_token", "resume": "position"}
"""Fields of requests, and the fields of earlier answers that they are copied from."""


def as_json(message: Message) -> dict[str, Any]:
    """Return a message as the page shows it."""

    def shown(field: Any, value: Any) -> Any:
        if field.type == field.TYPE_MESSAGE:
            return as_json(value)
        if field.type == field.TYPE_ENUM:
            return field.enum_type.values_by_number[value].name
        return value

    return {
        f.name: [shown(f, v) for v in value] if f.is_repeated else shown(f, value) for f, value in message.ListFields()
    }


def with_bytes(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: bytes(value) if name in ("types", "repeat_key") else value for name, value in fields.items()}


def matches(written: Any, real: Any) -> bool:
    if isinstance(written, dict):
        names = written.keys() - {"…"}
        complete = names <= real.keys() if "…" in written else names == real.keys()
        return complete and all(name == "revision" or matches(written[name], real[name]) for name in names)
    if isinstance(written, list) and written != ["…"]:
        if written[-1:] == ["…"]:
            written, real = written[:-1], real[: len(written) - 1]
        return len(written) == len(real) and all(map(matches, written, real))
    if isinstance(written, str) and written.endswith("…"):
        return str(real).startswith(written[:-1])
    return written == ["…"] or bool(written == real)


class Client:
    """Sends messages as the page writes them."""

    def __init__(self, server: Server) -> None:
        credentials = grpc.ssl_channel_credentials(server.ca.read_bytes())
        self.channel = grpc.secure_channel(f"localhost:{server.port}", credentials)
        self._stub: Any = kvql_pb2_grpc.KvqlStub(self.channel)
        self._last = {"access_token": "", "refresh_token": "", "position": ""}
        self._answers: dict[str, Iterator[Any]] = {}
        self._batches: queue.SimpleQueue[pb.ClientBatch] = queue.SimpleQueue()
        self._unanswered = 0

    def send(self, method: str, written: dict[str, Any]) -> None:
        """Call a method, or send another message in the open session."""
        written |= {name: self._last[last] for name, last in _COPIED.items() if name in written}
        request = _REQUESTS[method](**written)
        if method != "Session":
            self._answers[method] = self._call(method, request)
            return
        self._batches.put(request)
        self._unanswered += len(request.requests)
        if method not in self._answers:
            self._answers[method] = self._call(method, iter(self._batches.get, None))

    def _call(self, method: str, request: Any) -> Iterator[Any]:
        token = [("authorization", f"Bearer {self._last['access_token']}")] if self._last["access_token"] else []
        answer = getattr(self._stub, method)(request, metadata=token, timeout=WAIT_S)
        yield from [answer] if isinstance(answer, Message) else answer

    def receive(self, method: str) -> dict[str, Any]:
        """Return the next message of a call. In a session, wait until all requests are answered."""
        try:
            message = next(self._answers[method])
            while method == "Session" and sum(r.last for r in message.responses) < self._unanswered:
                message.MergeFrom(next(self._answers[method]))
        except grpc.RpcError as e:
            return {"error": as_json(self._error(e))}
        self._unanswered = 0
        for part in (message, getattr(message, "progress", None)):
            self._last |= {name: getattr(part, name) for name in self._last if hasattr(part, name)}
        return as_json(message)

    @staticmethod
    def _error(status: Any) -> pb.Error:
        metadata = dict(status.trailing_metadata())
        details = status_pb2.Status.FromString(metadata["grpc-status-details-bin"]).details
        (error,) = [pb.Error.FromString(d.value) for d in details if d.type_url.endswith("/kvql.v1.Error")]
        assert metadata["kvql-sqlstate"] == error.sqlstate
        return error


def examples() -> Iterator[tuple[str, str, dict[str, Any]]]:
    """Yield the messages of the page: the method, the arrow, and the message."""
    method = ""
    for block in _BLOCK.findall(PAGE.read_text(encoding="utf-8")):
        for name, arrow, text in _STEP.findall(block):
            method = name or method
            text = text.replace("…}", '"…": 0}').replace("[…]", '["…"]')
            yield method, arrow, json.loads(text, object_hook=with_bytes)


def test_the_examples_are_true(server: Server) -> None:
    with server.connect() as admin:
        admin.execute("CREATE USER ann PASSWORD 'battery staple'")
        admin.execute("GRANT CREATE ON SCHEMA public TO ann")
    client = Client(server)
    for method, arrow, written in examples():
        if arrow == "→":
            client.send(method, written)
        else:
            real = client.receive(method)
            assert matches(written, real), json.dumps(real, default=list, ensure_ascii=False)
    client.channel.close()


@pytest.mark.long
def test_the_calls_with_grpcurl(server: Server) -> None:
    needs.program("grpcurl", "micromamba install -c conda-forge grpcurl")
    needs.program("jq", "apt-get install jq")
    (script,) = re.findall(r"^```sh\n(.*?)^```", PAGE.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
    places = {"7443": server.port, '"ann"': f'"{ADMIN}"', "battery staple": PASSWORD, "certs/ca.pem": server.ca}
    for written, real in places.items():
        assert written in script
        script = script.replace(written, str(real))
    output = subprocess.check_output(["bash", "-ec", script], cwd=PAGE.parents[2], text=True, timeout=WAIT_S)
    assert f"# {output.splitlines()[-1]}\n" in script
    with server.connect("demo") as con:
        assert con.execute("SELECT key, value, key.ttl BETWEEN 30m AND 1h").fetchall() == [("plums", 5, True)]
