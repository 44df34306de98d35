"""``kvql lsp`` serves a real client over standard input and output."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from kvql_shell.lsp import features
from kvql_shell.lsp.text_positions import Document
from lsprotocol import types
from pygls.lsp.client import LanguageClient

from tests.shell.conftest import Kvql, environment

WAIT_S = 60
SCRIPT = """\
create table parcel (id int primary key, weight numeric);
select '😀\u2028', wieght from parcel;\r
SELECT upper('a'), p.weight FROM parcel p;
"""


def test_positions_count_utf_16() -> None:
    document = Document("a😀b\r\n\u2028c\rd")
    positions = [(0, 0), (0, 1), (0, 3), (0, 4), (1, 0), (1, 1), (1, 2), (2, 0), (2, 1)]
    for offset, position in zip([0, 1, 2, 3, 5, 6, 7, 8, 9], positions, strict=True):
        assert document.position(offset) == types.Position(*position)
        assert document.offset(types.Position(*position)) == offset
    assert [document.offset(types.Position(line, 99)) for line in (0, 7)] == [3, 9]


def test_a_token_of_several_lines_is_split() -> None:
    data = features.colours(Document("/* 😀\n\nb */ GET a")).data
    found = [(*data[at : at + 3], features.TOKEN_TYPES[data[at + 3]]) for at in range(0, len(data), 5)]
    assert found == [(0, 0, 5, "comment"), (2, 0, 4, "comment"), (0, 5, 3, "keyword"), (0, 4, 1, "property")]


class Editor:
    """A client with one open document."""

    def __init__(self, folder: Path) -> None:
        self.client = LanguageClient("test", "1")
        self.id = types.TextDocumentIdentifier((folder / "a b.kvql").as_uri())
        self._published: asyncio.Queue[list[types.Diagnostic]] = asyncio.Queue()

        @self.client.feature(types.TEXT_DOCUMENT_PUBLISH_DIAGNOSTICS)
        def published(params: types.PublishDiagnosticsParams) -> None:
            self._published.put_nowait(list(params.diagnostics))

    async def diagnostics(self) -> list[tuple[object, ...]]:
        found = await self._published.get()
        return [(one.code, one.range.start.line, one.range.start.character, one.range.end.character) for one in found]

    def open(self, text: str) -> None:
        item = types.TextDocumentItem(self.id.uri, "kvql", 1, text)
        self.client.text_document_did_open(types.DidOpenTextDocumentParams(item))

    def change(self, text: str) -> None:
        document = types.VersionedTextDocumentIdentifier(version=2, uri=self.id.uri)
        changes = [types.TextDocumentContentChangeWholeDocument(text)]
        self.client.text_document_did_change(types.DidChangeTextDocumentParams(document, changes))

    async def hover(self, line: int, column: int) -> str:
        found = await self.client.text_document_hover_async(types.HoverParams(self.id, types.Position(line, column)))
        return found.contents.value if found else ""

    async def completions(self, line: int, column: int) -> list[types.CompletionItem]:
        params = types.CompletionParams(self.id, types.Position(line, column))
        return list((await self.client.text_document_completion_async(params)).items)


def _session(folder: Path, work: Callable[[Editor], Awaitable[None]], *options: str) -> None:
    async def run() -> None:
        editor = Editor(folder)
        client = editor.client
        await client.start_io(
            sys.executable, "-m", "kvql_shell.main", "lsp", *options, cwd=folder, env=environment(folder)
        )
        try:
            general = types.GeneralClientCapabilities(position_encodings=["utf-8", "utf-16"])
            answer = await client.initialize_async(types.InitializeParams(types.ClientCapabilities(general=general)))
            assert answer.capabilities.position_encoding == "utf-16"
            client.initialized(types.InitializedParams())
            await work(editor)
        finally:
            await client.shutdown_async(None)
            client.exit(None)
            await client.stop()
        assert client._server.returncode == 0

    asyncio.run(asyncio.wait_for(run(), WAIT_S))


@pytest.mark.long
def test_a_session(tmp_path: Path) -> None:
    async def work(editor: Editor) -> None:
        client = editor.client
        editor.open(SCRIPT)
        assert await editor.diagnostics() == [("42703", 1, 14, 20)]
        first, *_ = await editor.completions(1, 15)
        assert (first.text_edit.new_text, first.text_edit.range.start.character) == ("weight", 14)
        assert "upper(" in await editor.hover(2, 8)
        assert (await editor.hover(2, 22)).startswith("parcel.weight: numeric")
        assert "  id: int" in await editor.hover(2, 35)
        assert "CREATE TABLE" in await editor.hover(0, 0)
        assert await editor.hover(2, 14) == ""
        colours = await client.text_document_semantic_tokens_full_async(types.SemanticTokensParams(editor.id))
        assert list(colours.data[:10]) == [0, 0, 6, 0, 0, 0, 7, 5, 0, 0]
        formatting = types.DocumentFormattingParams(editor.id, types.FormattingOptions(2, True))
        (edit,) = await client.text_document_formatting_async(formatting)
        assert edit.new_text.startswith("CREATE TABLE parcel (id int PRIMARY KEY, weight numeric);\nSELECT '😀")
        assert edit.range.end == types.Position(3, 0)

        editor.change("SELECT '😀' FORM t;\nSOURCE 'other.kvql'")
        assert [one[:2] for one in await editor.diagnostics()] == [("42601", 0), ("58P01", 1)]
        assert not await client.text_document_formatting_async(formatting)
        (tmp_path / "other.kvql").write_text("GET a")
        client.text_document_did_save(types.DidSaveTextDocumentParams(editor.id))
        assert [one[:2] for one in await editor.diagnostics()] == [("42601", 0)]
        client.text_document_did_close(types.DidCloseTextDocumentParams(editor.id))
        assert await editor.diagnostics() == []

    _session(tmp_path, work)


@pytest.mark.long
def test_a_store_called_lsp(kvql: Kvql, tmp_path: Path) -> None:
    assert kvql("./lsp", "--create", "-c", "CREATE TABLE t (amount int); INSERT INTO t VALUES (4711)").returncode == 0
    assert kvql("./lsp", input="SELECT amount FROM t").stdout == "amount\n4711\n"

    async def work(editor: Editor) -> None:
        editor.open("SELECT am FROM t")
        assert await editor.diagnostics() == [("42703", 0, 7, 9)]
        assert (await editor.completions(0, 9))[0].label == "amount"

    _session(tmp_path, work, "--store", "lsp")


@pytest.mark.long
def test_without_the_extra(tmp_path: Path) -> None:
    program = "import sys; sys.modules['pygls'] = None; from kvql_shell.main import main; sys.exit(main(['lsp']))"
    done = subprocess.run(
        [sys.executable, "-c", program], cwd=tmp_path, env=environment(tmp_path), capture_output=True, text=True
    )
    assert (done.returncode, done.stderr) == (1, "kvql: the language server requires pygls; run: pip install pygls\n")


@pytest.mark.long
@pytest.mark.parametrize("is_applied", [False, True])
def test_a_migration_knows_the_earlier_ones(kvql: Kvql, tmp_path: Path, is_applied: bool) -> None:
    (tmp_path / "1.kvql").write_text("CREATE TABLE pay (id int);")
    (tmp_path / "2.kvql").write_text(second := "ALTER TABLE pay ADD amount int;")
    if is_applied:
        assert kvql("migrate", ".", "./data/store").returncode == 0

    async def work(editor: Editor) -> None:
        editor.id = types.TextDocumentIdentifier((tmp_path / "2.kvql").as_uri())
        editor.open(second)
        assert await editor.diagnostics() == []
        editor.id = types.TextDocumentIdentifier((tmp_path / "3.kvql").as_uri())
        editor.open("SELECT am FROM pay;\n-- migrate:down\nGET a")
        assert await editor.diagnostics() == [("42703", 0, 7, 9), ("0A000", 1, 0, 15)]
        assert (await editor.completions(0, 9))[0].label == "amount"

    _session(tmp_path, work, *(["--store", "./data/store"] if is_applied else []))


@pytest.mark.long
@pytest.mark.parametrize(
    ("methods", "errors", "code"),
    [("hover initialize shutdown hover exit", [-32002, None, None, -32600], 0), ("initialize exit", [None], 1)],
)
def test_the_lifecycle(kvql: Kvql, methods: str, errors: list[int | None], code: int) -> None:
    place = {"textDocument": {"uri": "file:///a.kvql"}, "position": {"line": 0, "character": 0}}
    messages = {
        "hover": {"method": "textDocument/hover", "params": place},
        "initialize": {"method": "initialize", "params": {"capabilities": {}}},
        "shutdown": {"method": "shutdown"},
    }
    bodies = [{"id": at, **messages[one]} for at, one in enumerate(methods.split()[:-1])] + [{"method": "exit"}]
    texts = [json.dumps({"jsonrpc": "2.0", **body}) for body in bodies]
    done = kvql("lsp", input="".join(f"Content-Length: {len(text)}\r\n\r\n{text}" for text in texts))
    answers = [json.loads(one[one.index("{") :]) for one in done.stdout.split("Content-Length")[1:]]
    assert ([one.get("error", {}).get("code") for one in answers], done.returncode) == (errors, code)
