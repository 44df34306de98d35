"""Read the parts of a request: its credentials, its body within limits of size and time, and its options."""

from __future__ import annotations

import asyncio
import base64
import io
import re
from collections.abc import AsyncIterator
from typing import Annotated, Any, Final, Literal, TypeVar
from urllib.parse import parse_qsl

import msgspec
from starlette.requests import Request

from kvql import errors
from kvql.errors import Error
from kvql.files import text as texts
from kvql.protocol.codec import encode_values
from kvql.protocol.origin import Claims
from kvql.v1 import kvql_pb2 as pb
from kvql.values.texts import shorten
from kvql_server.frontends.http import values
from kvql_server.frontends.http.store_access import Caller, Credentials
from kvql_server.system.settings import Settings

T = TypeVar("T", bound=msgspec.Struct)
_SLOWEST: Final = 16_384
"""The bytes a second with which a body must arrive, after the first ``handshake_timeout_s``."""
_LOOK_S: Final = 1.0
_START_BYTES: Final = 512
_ACCEPTED: Final = {"application/x-ndjson": "ndjson", "application/jsonl": "ndjson", "text/csv": "csv"}
_FORM: Final = re.compile(
    rb"--[^\r\n]{1,70}\r?\n(?:[\w-]+:[^\n]*\n){0,4}content-disposition: *form-data", re.IGNORECASE
)
"""The beginning of a form (RFC 7578). Some clients send one with the type of the file in it."""
_BEFORE_COMMENT: Final = re.compile(
    r"""(?: (?<!\w)[eE]'(?:[^'\\]++|\\.|(?!))*+'? | '[^']*+'? | "(?:[^"\\]++|\\.|(?!))*+"? | /\*.*?(?:\*/|\Z)
          | (?<!\w)(\$(?:[^\W\d]\w*+)?\$).*?(?:\1|\Z) | [^-'"/$eE]++ | -(?!-) | [/$eE] |(?!))*+""",
    re.VERBOSE | re.DOTALL,
)
"""Matches statements up to their first ``--`` comment."""


class Refused(Error):
    """An error with an HTTP status that does not follow from its SQLSTATE."""

    def __init__(self, status: int, sqlstate: str, message: str, hint: str | None = None) -> None:
        super().__init__(message, sqlstate=sqlstate, hint=hint)
        self.status = status


class Query(msgspec.Struct, forbid_unknown_fields=True):
    """The body of ``/v1/query``, or the options in its URL or in that of ``/v1/watch``."""

    query: str = ""
    params: list[msgspec.Raw] | dict[str, msgspec.Raw] | None = None
    namespace: str | None = None
    values: Literal["plain", "exact"] = "plain"
    format: Literal["json", "ndjson", "csv"] | None = None
    timeout_ms: Annotated[int, msgspec.Meta(ge=0, lt=2**32)] = 0
    changes: bool = False
    application_name: str = ""
    comment: str = ""

    def request(self) -> pb.Request:
        request = pb.Request(namespace=self.namespace or "", text=pb.TextCommand(text=self.query))
        Claims(self.application_name, self.comment).cut().put_into(request)
        given = self.params or []
        if isinstance(given, dict):
            request.text.parameter_names.extend(given)
            given = list(given.values())
        is_exact = self.values == "exact"
        encode_values([values.parameter(raw, is_exact=is_exact) for raw in given], request.text.parameters)
        return request


def credentials(request: Request) -> Credentials:
    """Return the content of the header ``Authorization``. Raises error 28000 if it is missing."""
    scheme, _, rest = request.headers.get("authorization", "").partition(" ")
    if scheme.lower() == "bearer":
        return Credentials(None, rest.strip())
    if scheme.lower() != "basic":
        hint = "send a Basic or Bearer Authorization header, for example with curl --user"
        raise errors.error(errors.TOKEN_INVALID, "the request has no credentials", hint=hint)
    try:
        user, _, password = base64.b64decode(rest.strip(), validate=True).decode().partition(":")
    except ValueError:
        raise errors.error(errors.LOGIN_FAILED, "the credentials are not valid Base64-encoded UTF-8") from None
    return Credentials(user, password)


def options(request: Request, kind: type[T]) -> T:
    """Return the options in the URL. Raises error 22023 for unknown names and invalid values."""
    given: dict[str, Any] = {}
    # Latin-1 keeps the bytes, whether they are escaped or not
    for pair in parse_qsl(request.scope["query_string"].decode("latin-1"), keep_blank_values=True, encoding="latin-1"):
        try:
            name, value = [one.encode("latin-1").decode() for one in pair]
        except UnicodeDecodeError:
            message = f"URL parameter {shorten(pair[0])} is not valid UTF-8"
            raise errors.error(
                errors.INVALID, message, hint="percent-encode it as UTF-8, such as %C3%BC for ü"
            ) from None
        given[name] = value
    params = given.pop("params", None) if issubclass(kind, Query) else None
    try:
        made = msgspec.convert(given, kind, strict=False)
    except msgspec.ValidationError as e:
        raise _invalid("the URL parameters", e) from None
    if params is not None and isinstance(made, Query):
        made.params = decoded(params.encode(), list[msgspec.Raw] | dict[str, msgspec.Raw], "params")
    return made


def decoded(text: bytes, kind: Any, what: str = "the request body") -> Any:
    try:
        return msgspec.json.decode(text, type=kind)
    except (msgspec.MsgspecError, ValueError, RecursionError) as e:
        raise _invalid(what, e) from None


def _invalid(what: str, error: Exception) -> Error:
    why = str(error).replace("`$.", "`").replace("`", '"')[:300]
    return errors.error(
        errors.INVALID, f"cannot read {what}: {why if why[:2].isupper() else why[:1].lower() + why[1:]}"
    )


def query(request: Request, body: bytes) -> Query:
    """Return what a request asks for. Its body is a JSON object, or the statements; those never begin with a brace."""
    asked = options(request, Query) if request.scope["query_string"] else Query()
    try:
        text = "".join(texts.decoded(io.BytesIO(body)))
    except Error as e:
        message = f"cannot read the request body: {e.message}"
        raise errors.error(errors.INVALID, message, hint="send it as UTF-8") from None
    if text.lstrip()[:1] in ("{", "["):
        own, defaults = decoded(text.encode(), Query), Query()
        for name in Query.__struct_fields__:
            if getattr(own, name) != getattr(defaults, name):
                setattr(asked, name, getattr(own, name))
    elif text:
        _check_line_breaks(request, text)
        asked.query = text
    if asked.format is None:
        accepted = [kind.partition(";")[0].strip().lower() for kind in request.headers.get("accept", "").split(",")]
        asked.format = _ACCEPTED.get(accepted[0], "json")  # type: ignore[assignment]  # one of the formats
    return asked


def _check_line_breaks(request: Request, text: str) -> None:
    """Refuse a script whose line breaks ``curl -d @FILE`` has removed, if a comment now hides the rest of it."""
    is_form = request.headers.get("content-type", "").lower().startswith("application/x-www-form-urlencoded")
    if not is_form or "--" not in text or "\n" in text:
        return
    code = _BEFORE_COMMENT.match(text)
    if code is not None and code.end() < len(text):
        raise errors.error(
            errors.INVALID,
            "the request has a -- comment but no line breaks, so the comment may hide part of a statement",
            hint="curl -d removes the line breaks from a file; use curl --data-binary @FILE, or remove the comment",
        )


async def pieces(request: Request, caller: Caller, settings: Settings, setting: str) -> AsyncIterator[bytes]:
    """Yield the body. Raises error 54001 if it is larger than the named setting, and 53400 if it arrives too slowly."""
    most, length = getattr(settings, setting), request.headers.get("content-length", "0")
    too_large = Refused(
        413,
        errors.TOO_COMPLEX,
        f"request body is too large (the limit is {most:,} bytes)",
        f"send less data, or increase {setting}",
    )
    if int(length) > most:
        raise too_large
    if request.headers.get("content-encoding", "identity") != "identity":
        raise Refused(
            415,
            errors.NOT_SUPPORTED,
            "the Content-Encoding header is not supported",
            "send the body without this header",
        )
    if request.headers.get("content-type", "").lower().startswith("multipart/"):
        raise _form()
    loop, size, start = asyncio.get_running_loop(), 0, b""
    ends_s = loop.time() + settings.handshake_timeout_s
    while True:
        if caller.work.cancelled:
            caller.work.check()
        if loop.time() > ends_s:
            raise Refused(408, errors.LIMIT, "timed out waiting for the request body")
        try:
            async with asyncio.timeout(_LOOK_S):
                message = await request.receive()
        except TimeoutError:
            continue
        if message["type"] == "http.disconnect":
            raise errors.cancelled()
        piece = message["body"]
        if size < _START_BYTES and _FORM.match(start := start + piece[:_START_BYTES]):
            raise _form()
        size += len(piece)
        if size > most:
            raise too_large
        ends_s = min(ends_s + len(piece) / _SLOWEST, loop.time() + settings.statement_timeout_s)
        yield piece
        if not message["more_body"]:
            return


def _form() -> Refused:
    hint = "send the raw content as the body, for example with curl --data-binary @FILE"
    return Refused(415, errors.NOT_SUPPORTED, "a multipart body, such as a form, is not supported", hint)


async def body(request: Request, caller: Caller, settings: Settings) -> bytes:
    """Return the body, which counts as memory of the user."""
    parts = []
    async for piece in pieces(request, caller, settings, "message_bytes_max"):
        caller.hold(len(piece))
        parts.append(piece)
    return b"".join(parts)
