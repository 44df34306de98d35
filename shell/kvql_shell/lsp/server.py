"""Speak the Language Server Protocol on standard input and output."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, cast

from lsprotocol import types
from pygls.lsp.server import LanguageServer
from pygls.protocol import LanguageServerProtocol, lsp_method
from pygls.uris import to_fs_path

import kvql
from kvql.errors import Error
from kvql_shell.lsp import diagnostics, features
from kvql_shell.lsp.names import ScriptNames
from kvql_shell.lsp.text_positions import Document
from kvql_shell.prompt.names import ServerNames
from kvql_shell.script_check.dry_run import Descriptions
from kvql_shell.script_check.schema import Schema
from kvql_shell.session import Access
from kvql_shell.subcommands.check_fmt_schema_ping import schema_of

_PAUSE_S: Final = 0.15
"""A document is checked when it has not changed for so long."""


class _Protocol(LanguageServerProtocol):
    """Follows the lifecycle of the protocol (3.17, "Server lifecycle"), which pygls does only in part."""

    is_initialized = False
    has_exited = False

    def handle_message(self, message: Any) -> None:
        method = getattr(message, "method", None)
        self.has_exited |= method == types.EXIT
        refusal = None if method in (None, types.EXIT) else self._refusal(method)
        if refusal is None:
            super().handle_message(message)
        elif getattr(message, "id", None) is not None:  # a notification is dropped
            self._send_response(message.id, None, refusal)

    def _refusal(self, method: object) -> types.ResponseError | None:
        if self._shutdown:
            return types.ResponseError(types.ErrorCodes.InvalidRequest, "the server has been shut down")
        if method == types.INITIALIZE and self.is_initialized:
            return types.ResponseError(types.ErrorCodes.InvalidRequest, "the server is already initialized")
        if method != types.INITIALIZE and not self.is_initialized:
            return types.ResponseError(types.ErrorCodes.ServerNotInitialized, "the server has not been initialized")
        return None

    @property
    def exit_code(self) -> int:
        return 1 if self.has_exited and not self._shutdown else 0

    @lsp_method(types.INITIALIZE)  # type: ignore[untyped-decorator, unused-ignore]  # untyped in some releases
    def lsp_initialize(self, params: types.InitializeParams) -> Generator[Any, Any, types.InitializeResult]:
        """Count positions in UTF-16, which every client supports, even if it prefers another encoding."""
        if params.capabilities.general is not None:
            params.capabilities.general.position_encodings = None
        self.is_initialized = True
        return (yield from super().lsp_initialize(params))


class Server:
    """Serves one editor. With ``access``, names are also checked against that store, and completed from it."""

    def __init__(self, access: Access | None, records_table: str, *, alone: bool = False) -> None:
        self._access = access
        self._records_table = records_table
        self._alone = alone
        self._schema: Schema | None = None
        self._store: ServerNames | None = None
        if access is not None:
            self._schema = schema = schema_of(access, records_table)
            self._store = ServerNames(access.connect, lambda: schema.namespace)
        self._documents: dict[str, Document] = {}
        self._tables: dict[str, Descriptions] = {}
        self._worker = ThreadPoolExecutor(1, "kvql-check")
        self._lsp = LanguageServer("kvql", kvql.__version__, types.TextDocumentSyncKind.Full, protocol_cls=_Protocol)
        self._register()

    def serve(self) -> int:
        """Answer requests until the editor ends the session or closes standard input. Return the exit code."""
        try:
            with open(sys.stdout.fileno(), "wb", closefd=False) as output:  # pygls closes it
                self._lsp.start_io(stdout=output)
        finally:
            self._documents.clear()  # this stops a running check
            self._worker.shutdown(cancel_futures=True)
            if self._store is not None:
                self._store.close()
        return cast(_Protocol, self._lsp.protocol).exit_code

    def _register(self) -> None:
        feature = self._lsp.feature

        @feature(types.TEXT_DOCUMENT_DID_OPEN)
        async def opened(params: types.DidOpenTextDocumentParams) -> None:
            await self._check(params.text_document.uri)

        @feature(types.TEXT_DOCUMENT_DID_CHANGE)
        async def changed(params: types.DidChangeTextDocumentParams) -> None:
            await self._check(params.text_document.uri, _PAUSE_S)

        @feature(types.TEXT_DOCUMENT_DID_SAVE)
        async def saved(params: types.DidSaveTextDocumentParams) -> None:
            await self._read_store()
            for uri in list(self._documents):  # others may follow the saved file, or read it with SOURCE
                await self._check(uri)

        @feature(types.TEXT_DOCUMENT_DID_CLOSE)
        def closed(params: types.DidCloseTextDocumentParams) -> None:
            self._documents.pop(params.text_document.uri, None)
            self._tables.pop(params.text_document.uri, None)
            self._publish(params.text_document.uri, [])

        @feature(types.TEXT_DOCUMENT_COMPLETION, types.CompletionOptions(trigger_characters=["."]))
        def completion(params: types.CompletionParams) -> types.CompletionList:
            uri = params.text_document.uri
            return features.completions(self._document(uri), params.position, self._names(uri))

        @feature(types.TEXT_DOCUMENT_HOVER)
        def hover(params: types.HoverParams) -> types.Hover | None:
            uri = params.text_document.uri
            return features.hover(self._document(uri), params.position, self._names(uri))

        @feature(types.TEXT_DOCUMENT_SEMANTIC_TOKENS_FULL, types.SemanticTokensLegend(features.TOKEN_TYPES, []))
        def colours(params: types.SemanticTokensParams) -> types.SemanticTokens:
            return features.colours(self._document(params.text_document.uri))

        @feature(types.TEXT_DOCUMENT_FORMATTING)
        def formatting(params: types.DocumentFormattingParams) -> list[types.TextEdit]:
            return features.formatting(self._document(params.text_document.uri))

    def _document(self, uri: str) -> Document:
        """Return the newest text of a document. It is the same object as long as the text is the same."""
        text = self._lsp.workspace.get_text_document(uri).source
        known = self._documents.get(uri)
        if known is None or known.text != text:
            known = self._documents[uri] = Document(text, to_fs_path(uri))
        return known

    def _names(self, uri: str) -> ScriptNames:
        return ScriptNames(self._tables.get(uri, {}), self._store)

    async def _check(self, uri: str, pause_s: float = 0) -> None:
        """Publish the errors of a document, unless it changes meanwhile."""
        if all(one.uri != uri for one in self._lsp.workspace.text_documents.values()):  # it was closed
            return
        document = self._document(uri)

        def is_outdated() -> bool:
            return self._documents.get(uri) is not document

        await asyncio.sleep(pause_s)
        if is_outdated():
            return
        findings = await asyncio.wrap_future(
            self._worker.submit(diagnostics.check, document, self._schema, is_outdated, alone=self._alone)
        )
        if not is_outdated():
            self._tables[uri] = findings.tables
            self._publish(uri, findings.diagnostics)

    def _publish(self, uri: str, found: list[types.Diagnostic]) -> None:
        self._lsp.text_document_publish_diagnostics(types.PublishDiagnosticsParams(uri, found))

    async def _read_store(self) -> None:
        """Read the tables of the store again. If that fails, keep the old ones."""
        if self._access is None:
            return
        try:
            self._schema = await asyncio.wrap_future(self._worker.submit(schema_of, self._access, self._records_table))
        except Error as e:
            message = f"kvql cannot read the store: {e.message}"
            self._lsp.window_show_message(types.ShowMessageParams(types.MessageType.Warning, message))
