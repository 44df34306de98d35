"""Define the routes of the HTTP interface. ``openapi.json`` describes them, and a test compares the two."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import aclosing, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final

from starlette.middleware.cors import CORSMiddleware
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route, Router
from starlette.types import ASGIApp, Receive, Scope, Send

from kvql import __version__, errors
from kvql.hints import improve
from kvql_server.frontends.http import assist, comparing, metrics, request_parts
from kvql_server.frontends.http.answers import FORMATS, EventStream, Results, notice_members, refusal, reply
from kvql_server.frontends.http.guard import Guard
from kvql_server.frontends.http.imports import Imports, Upload
from kvql_server.frontends.http.listener import Connection
from kvql_server.frontends.http.store_access import Caller, StoreAccess
from kvql_server.frontends.shared import text_statements
from kvql_server.frontends.shared.backend import public

Handler = Callable[[Request, Send], Awaitable[Response | None]]
"""Returns the answer, or sends it in pieces and returns None."""

_FOLDER: Final = Path(__file__).parent
_CONSOLE: Final = _FOLDER / "console"
_TYPES: Final = {".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml", ".txt": "text/plain"}
_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self' 'nonce-{}'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
)
"""The content security policy of the console. CodeMirror needs the nonce for its styles."""
_INSTEAD: Final = {
    "IMPORT": "upload the file: drop it on the console, or send it to POST /v1/import",
    "EXPORT": "run a SELECT and download the result from the console, or request it in csv or json format",
    "FROM": "import the file first with the console or POST /v1/import, or open it with kvql ui FILE",
    "SOURCE": "send the file's statements in the request instead",
}
"""The hints for the statements that name a file."""


class Site:
    """The ASGI application. ``store_access`` changes when a server takes over."""

    def __init__(self, store_access: StoreAccess, hosts: Callable[[], Iterable[str]] = tuple) -> None:
        self.store_access = store_access
        self._imports = Imports()
        self._files = {path.relative_to(_CONSOLE).as_posix(): path.read_bytes() for path in _CONSOLE.rglob("*.*")}
        self._description = (_FOLDER / "openapi.json").read_bytes()
        self.routes = [
            Route(path, _Endpoint(handler), methods=[method])
            for method, path, handler in (
                ("POST", "/v1/query", self._query),
                ("GET", "/v1/watch", self._watch),
                ("POST", "/v1/import", self._import),
                ("POST", "/v1/assist", self._assist),
                ("POST", "/v1/diff", self._diff),
                ("POST", "/v1/login", self._log_in),
                ("POST", "/v1/refresh", self._refresh),
                ("POST", "/v1/logout", self._log_out),
                ("GET", "/v1/me", self._me),
                ("GET", "/v1/openapi.json", self._openapi),
                ("GET", "/health", self._health),
                ("GET", "/metrics", self._metrics),
                ("GET", "/", self._page),
                ("GET", "/console/{name:path}", self._file),
            )
        ]
        origins = store_access.settings.http_origins.replace(",", " ").split()
        app: ASGIApp = Router(self.routes, default=_Endpoint(_not_found), redirect_slashes=False)
        if origins:
            headers = ["authorization", "idempotency-key", "last-event-id"]
            app = CORSMiddleware(
                app,
                allow_origins=origins,
                allow_methods=["GET", "POST"],
                allow_headers=headers,
                expose_headers=["retry-after"],
            )
        self._app = Guard(app, hosts, origins, has_passwords=store_access.has_passwords)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self._app(scope, receive, send)

    @asynccontextmanager
    async def _call(self, request: Request, *, may_lag: bool = False) -> AsyncIterator[Caller]:
        """Check the credentials, before the body is read. Cancel the request if the client disconnects.

        Pass ``may_lag`` if the request does nothing but ``Caller.run``, which then completes the check.
        """
        connection = Connection.of(request)
        async with self.store_access.call(request_parts.credentials(request), connection) as caller:

            def cancel(_: object) -> None:
                caller.end(errors.cancelled())

            if not may_lag:
                await caller.confirm_login()
            connection.know()
            connection.lost.add_done_callback(cancel)
            try:
                yield caller
            finally:
                connection.lost.remove_done_callback(cancel)

    # ── statements ────────────────────────────────────────────────────────────────────────────────────────────

    async def _query(self, request: Request, send: Send) -> None:
        async with self._call(request, may_lag=True) as caller:
            body = await request_parts.body(request, caller, self.store_access.settings)
            work = await caller.begin(len(body))
            read = partial(_read_query, request, body)
            asked, statements = read() if len(body) <= text_statements.INLINE_MAX else await work.aside(read)
            if asked.timeout_ms:
                work = await caller.begin(timeout_ms=asked.timeout_ms)
            answer = FORMATS[asked.format](
                send, caller, request, is_exact=asked.values == "exact", tells_changes=asked.changes
            )
            completed = 0
            try:
                each = text_statements.in_turns(statements, work, alone=True, cache=caller.text_cache)
                async with aclosing(each):
                    async for number, one, is_last in each:
                        if one.request.HasField("watch") and not one.request.mode:
                            raise one.refuse("WATCH is not supported on this endpoint", "use GET /v1/watch")
                        if one.request.HasField("use") and is_last and not number:
                            raise one.refuse(
                                "USE would have no effect on later requests", "set the namespace field in each request"
                            )
                        result = await caller.run(one)
                        if result.columns is None or work.is_done:
                            completed = completed if caller.in_transaction else number + 1
                        await answer.add(result)
                        completed = completed if caller.in_transaction else number + 1
            except Exception as e:  # noqa: BLE001 - the exception is logged, and the client gets the id of the log entry
                error = public(e, request.scope["path"])
                error.statement = completed
                error.hint = _INSTEAD.get(error.facts.get("script_only", ""), error.hint)
                if error.sqlstate in (errors.UNKNOWN_FUNCTION, errors.UNKNOWN_COLUMN):
                    await asyncio.to_thread(improve, error, statements.text.text, statements.namespace)
                await answer.fail(error)
            else:
                await answer.end()

    async def _watch(self, request: Request, send: Send) -> None:
        async with self._call(request) as caller:
            asked = request_parts.options(request, request_parts.Query)
            asked.query = asked.query or "WATCH"
            watch = asked.request()
            if position := request.headers.get("last-event-id"):
                watch.resume = position
            one = await text_statements.only(watch, await caller.begin(timeout_ms=asked.timeout_ms), ("watch",))
            if one is None or one.request.mode:
                raise errors.error(
                    errors.NOT_SUPPORTED, "/v1/watch requires a single WATCH statement", hint="use POST /v1/query"
                )
            stream = EventStream(send, caller, request, is_exact=asked.values == "exact")
            try:
                async with aclosing(caller.watch(one)) as events:
                    async for some in events:
                        await stream.add(some)
            except Exception as e:
                await caller.durable()
                if not stream.has_begun:
                    raise
                await stream.fail(public(e, request.scope["path"]))

    async def _import(self, request: Request, send: Send) -> None:
        async with self._call(request) as caller:
            upload = request_parts.options(request, Upload)
            if "idempotency-key" in request.headers and not upload.dry_run:
                hint = "remove the header; to make retries safe, use clauses such as KEY id ON CONFLICT DO NOTHING"
                raise errors.error(errors.NOT_SUPPORTED, "imports do not support the Idempotency-Key header", hint=hint)
            answer = Results(send, caller, request, is_exact=False)
            pieces = request_parts.pieces(request, caller, self.store_access.settings, "import_bytes_max")
            try:
                await self._imports.carry_out(upload, pieces, caller, answer, self.store_access.settings)
            except Exception as e:  # noqa: BLE001 - the exception is logged, and the client gets the id of the log entry
                await answer.fail(public(e, request.scope["path"]))
            else:
                await answer.end()

    async def _assist(self, request: Request, send: Send) -> Response:
        return await self._computed(request, assist.Text, assist.answer)

    async def _diff(self, request: Request, send: Send) -> Response:
        return await self._computed(request, comparing.Compared, comparing.answer)

    async def _computed(self, request: Request, kind: type[Any], compute: Callable[..., Response]) -> Response:
        """Answer from the body alone, in a thread."""
        async with self._call(request) as caller:
            body = await request_parts.body(request, caller, self.store_access.settings)
            work = await caller.begin(len(body))
            answer = partial(compute, request_parts.decoded(body, kind), work)
            return await (work.aside(answer) if work.yields else asyncio.to_thread(answer))

    # ── logins ────────────────────────────────────────────────────────────────────────────────────────────────

    async def _log_in(self, request: Request, send: Send) -> Response:
        return reply(await self.store_access.log_in(request_parts.credentials(request), Connection.of(request).peer))

    async def _refresh(self, request: Request, send: Send) -> Response:
        return reply(await self.store_access.refresh(request_parts.credentials(request), Connection.of(request).peer))

    async def _log_out(self, request: Request, send: Send) -> Response:
        await self.store_access.log_out(request_parts.credentials(request), Connection.of(request).peer)
        return reply({})

    async def _me(self, request: Request, send: Send) -> Response:
        async with self._call(request) as caller:
            store_access = self.store_access
            about = {
                "user": caller.user,
                "store": store_access.name,
                "namespace": store_access.namespace,
                "version": __version__,
                "notices": list(map(notice_members, store_access.notices)),
            }
            return reply(about | {"import_bytes_max": store_access.settings.import_bytes_max})

    # ── without a login ───────────────────────────────────────────────────────────────────────────────────────

    async def _openapi(self, request: Request, send: Send) -> Response:
        return Response(self._description, media_type="application/json")

    async def _health(self, request: Request, send: Send) -> Response:
        role = self.store_access.role
        return reply({"role": role, "passwords": self.store_access.has_passwords}, 200 if role == "leader" else 503)

    async def _metrics(self, request: Request, send: Send) -> Response:
        if not self.store_access.settings.metrics:
            hint = "start the server with --metrics, or run SHOW STATUS"
            return refusal(errors.error(errors.NO_SUCH_OBJECT, "metrics are disabled", hint=hint), 404)
        return Response(self.store_access.metrics().text(), media_type=metrics.MEDIA_TYPE)

    async def _page(self, request: Request, send: Send) -> Response:
        nonce = secrets.token_urlsafe(16)
        page = self._files["index.html"].replace(b"{nonce}", nonce.encode())
        return Response(page, headers={"content-security-policy": _POLICY.format(nonce)}, media_type="text/html")

    async def _file(self, request: Request, send: Send) -> Response:
        name = request.path_params["name"]
        if name not in self._files or Path(name).suffix not in _TYPES:
            return await _not_found(request, send)
        return Response(self._files[name], media_type=_TYPES[Path(name).suffix])


def _read_query(request: Request, body: bytes) -> tuple[request_parts.Query, Any]:
    asked = request_parts.query(request, body)
    statements = asked.request()
    statements.idempotency_key = request.headers.get("idempotency-key", "").encode("latin-1")
    return asked, statements


async def _not_found(request: Request, send: Send) -> Response:
    return refusal(
        errors.error(errors.NO_SUCH_OBJECT, "no such path", hint="see /v1/openapi.json for the available paths"), 404
    )


class _Endpoint:
    """The ASGI application of one route. It turns exceptions into answers."""

    def __init__(self, handler: Handler) -> None:
        self._handler = handler

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope, receive)
        try:
            response = await self._handler(request, send)
        except Exception as e:  # noqa: BLE001 - the exception is logged, and the client gets the id of the log entry
            response, connection = refusal(public(e, request.scope["path"])), Connection.of(request)
            if connection.cycle.response_started:
                connection.cut()
                return
        if response is not None:
            await response(scope, receive, send)
