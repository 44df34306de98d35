"""A small HTTP client for tests. It checks each answer against the OpenAPI description."""

from __future__ import annotations

import asyncio
import base64
import http.client
import json
from decimal import Decimal
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode

import kvql_server.frontends.http
from kvql_server.frontends.http.listener import HttpListener
from kvql_server.frontends.http.routes import Site
from kvql_server.frontends.shared.listener import listen
from kvql_server.system.settings import Settings

from tests.servers import ADMIN, PASSWORDS, WAIT_S

DESCRIPTION = json.loads((Path(kvql_server.frontends.http.__file__).parent / "openapi.json").read_text())
SCHEMAS = DESCRIPTION["components"]["schemas"]
TYPES = {"object": dict, "array": list, "string": str, "integer": int, "boolean": bool, "null": type(None)}
HTTP = ("--http", "127.0.0.1:0")


def fits(value: Any, schema: dict[str, Any]) -> bool:
    """Return whether a value fits the part of JSON Schema that the description uses."""
    if "$ref" in schema:
        return fits(value, SCHEMAS[schema["$ref"].rpartition("/")[2]])
    if "anyOf" in schema:
        return any(fits(value, one) for one in schema["anyOf"])
    kinds = schema.get("type", [*TYPES])
    if "type" in schema and type(value) not in [TYPES[kind] for kind in ([kinds] if type(kinds) is str else kinds)]:
        return False
    if "properties" in schema:
        known = schema["properties"]
        return {*schema["required"]} <= {*value} <= {*known} and all(fits(value[name], known[name]) for name in value)
    if "items" in schema:
        return all(fits(item, schema["items"]) for item in value)
    return value in schema.get("enum", [value])


def loads(text: str | bytes) -> Any:
    return json.loads(text, parse_float=Decimal)


def basic(user: str = ADMIN, password: str | None = None) -> str:
    return "Basic " + base64.b64encode(f"{user}:{password or PASSWORDS[user]}".encode()).decode()


class Reply(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def json(self) -> Any:
        return loads(self.body)

    @property
    def lines(self) -> list[Any]:
        return [loads(line) for line in self.body.splitlines()]

    @property
    def failure(self) -> tuple[int, str]:
        return self.status, self.json["error"]["sqlstate"]

    @property
    def rows(self) -> list[list[Any]]:
        assert self.status == 200, self.body
        return self.json["results"][-1]["rows"]


class Http:
    def __init__(self, port: int, authorization: str | None = None) -> None:
        self.port, self.authorization = port, authorization

    def open(self, method: str, path: str, body: Any = None, headers: Any = (), **options: Any) -> Any:
        """Send a request, and return the response before its body is read."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=WAIT_S)
        sent = {**({"authorization": self.authorization} if self.authorization else {}), **dict(headers)}
        body = json.dumps(body) if isinstance(body, dict) else body
        connection.request(method, f"{path}?{urlencode(options)}", body.encode() if type(body) is str else body, sent)
        response = connection.getresponse()
        connection.sock = None  # the response keeps it open
        return response

    def send(self, method: str, path: str, body: Any = None, headers: Any = (), **options: Any) -> Reply:
        with self.open(method, path, body, headers, **options) as response:
            reply = Reply(response.status, response.headers, response.read())
        responses = DESCRIPTION["paths"].get(path, {}).get(method.lower(), {}).get("responses")
        kind = reply.headers.get_content_type()
        if kind == "application/x-ndjson":
            assert all(fits(line, SCHEMAS["Line"]) for line in reply.lines[-100:])
        elif responses and (described := responses.get(str(reply.status), responses.get("default"))):
            schema = described["content"][kind]["schema"]
            assert fits(reply.json if kind == "application/json" else reply.body.decode(), schema), reply.body[:500]
        return reply

    def query(self, query: str, headers: Any = (), **fields: Any) -> Reply:
        return self.send("POST", "/v1/query", {"query": query, **fields}, headers)

    def run(self, query: str, **fields: Any) -> Any:
        reply = self.query(query, **fields)
        assert reply.status == 200, reply.body
        return reply.json["results"][-1]

    def watch(self, headers: Any = (), **options: Any) -> Watch:
        return Watch(self.open("GET", "/v1/watch", None, headers, **options))


class Refused(Exception):
    """Raised with the error that ends a watch."""


class Watch:
    """The events of ``/v1/watch``. ``position`` is the last id."""

    def __init__(self, response: Any) -> None:
        self._response, self.position = response, ""
        if response.status != 200:
            with response:
                raise Refused(loads(response.read())["error"])
        assert self._block().keys() == {"id"}

    def _block(self) -> dict[str, str]:
        fields = {}
        while (line := self._response.readline()) != b"\n":
            assert line, "the stream has ended without the event failed"
            name, _, text = line.decode().removesuffix("\n").partition(": ")
            fields[name] = text
        self.position = fields.get("id", self.position)
        return fields

    def __next__(self) -> Any:
        while "data" not in (fields := self._block()):
            pass
        data = loads(fields["data"])
        if fields.get("event") == "failed":
            assert fits(data, SCHEMAS["Error"])
            raise Refused(data)
        assert fits(data, SCHEMAS["Event"])
        return data

    def close(self) -> None:
        self._response.close()


async def ask_once(
    site: Site, settings: Settings, headers: dict[str, str], text: str, namespace: str
) -> tuple[str, str]:
    """Send a text to a site in this event loop. Return the SQLSTATE and the message of the error, or empty texts."""
    listener = HttpListener(site, settings, listen("127.0.0.1", 0), None, 10)

    def ask() -> Any:
        client = Http(listener.port, headers["authorization"])
        if not text.startswith("WATCH"):
            return client.query(text, namespace=namespace).json.get("error")
        try:
            return client.watch(query=text, namespace=namespace).close()
        except Refused as e:
            return e.args[0]

    try:
        error = await asyncio.to_thread(ask)
    finally:
        listener.close()
        await asyncio.sleep(0)
    return (error["sqlstate"], error["message"]) if error else ("", "")
