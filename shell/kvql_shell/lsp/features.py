"""Answer the requests of an editor about one document: colours, completion, hover and formatting."""

from __future__ import annotations

from typing import Final

from lsprotocol import types

from kvql import parser
from kvql.errors import Error
from kvql.language import manual
from kvql.parser.scripts import extent
from kvql_shell.lsp.text_positions import Document
from kvql_shell.prompt import completion
from kvql_shell.prompt.completion import Names
from kvql_shell.prompt.fields import outer_fields
from kvql_shell.prompt.scope import scope_at
from kvql_shell.script_format.script import reformat

_COLOURS: Final = {
    "keyword": "keyword",
    "constant": "keyword",
    "function": "function",
    "type": "type",
    "name": "variable",
    "key": "property",
    "text": "string",
    "number": "number",
    "parameter": "parameter",
    "operator": "operator",
    "comment": "comment",
}
"""The protocol's type for each kind of the parser's tokens that has a colour."""
TOKEN_TYPES: Final = list(dict.fromkeys(_COLOURS.values()))
_ITEMS: Final = {
    "keyword": types.CompletionItemKind.Keyword,
    "namespace": types.CompletionItemKind.Class,
    "table": types.CompletionItemKind.Class,
    "view": types.CompletionItemKind.Class,
    "file": types.CompletionItemKind.File,
    "folder": types.CompletionItemKind.Folder,
    "key": types.CompletionItemKind.Value,
    "user": types.CompletionItemKind.Value,
}
_HELP_COLUMNS: Final = 80


def colours(document: Document) -> types.SemanticTokens:
    data: list[int] = []
    last_line = last_column = 0
    for kind, start, end in parser.tokens(document.text):
        if kind not in _COLOURS:
            continue
        for line, column, length in document.pieces(start, end):
            step = column - last_column if line == last_line else column
            data += (line - last_line, step, length, TOKEN_TYPES.index(_COLOURS[kind]), 0)
            last_line, last_column = line, column
    return types.SemanticTokens(data)


def formatting(document: Document) -> list[types.TextEdit]:
    """Return the change to the standard format. A document with a syntax error stays as it is."""
    try:
        text, formatted = reformat(iter([document.text]), document.path or "")
    except Error:
        return []
    return [] if formatted == text else [types.TextEdit(document.range(0, len(text)), formatted)]


def completions(document: Document, position: types.Position, names: Names) -> types.CompletionList:
    cursor = document.offset(position)
    start, statement = _statement_at(document.text, cursor)
    items = []
    for rank, one in enumerate(completion.at(statement, cursor - start, names)):
        is_function = one.text.endswith("(")
        kind = _ITEMS.get(one.display_meta_text, types.CompletionItemKind.Field)
        item = types.CompletionItem(
            one.display_text,
            kind=types.CompletionItemKind.Function if is_function else kind,
            detail=one.display_meta_text,
            sort_text=f"{rank:05}",
            text_edit=types.TextEdit(document.range(cursor + one.start_position, cursor), one.text),
        )
        items.append(item)
    return types.CompletionList(is_incomplete=True, items=items)  # some are offered only after their first letter


def hover(document: Document, position: types.Position, names: Names) -> types.Hover | None:
    cursor = document.offset(position)
    start, statement = _statement_at(document.text, cursor)
    tokens = [token for token in parser.tokens(statement) if token.kind != "comment"]
    token = next((one for one in tokens if one.start <= cursor - start < one.end), None)
    if token is None:
        return None
    if token.kind == "name":
        text = _about_name(statement, token, names)
    else:
        text = _help(statement, tokens[tokens.index(token) :])
    if not text:
        return None
    content = types.MarkupContent(types.MarkupKind.PlainText, text)
    return types.Hover(content, document.range(start + token.start, start + token.end))


def _help(statement: str, tokens: list[parser.Token]) -> str | None:
    """Return what ``help`` prints for the first token, or for two keywords such as CREATE TABLE."""
    if tokens[0].kind not in ("keyword", "function", "type", "operator"):
        return None
    words = [statement[one.start : one.end] for one in tokens[:2]]
    are_keywords = [one.kind for one in tokens[:2]] == ["keyword", "keyword"]
    both = manual.topic(" ".join(words), _HELP_COLUMNS) if are_keywords else None
    return both or manual.topic(words[0], _HELP_COLUMNS)


def _about_name(statement: str, token: parser.Token, names: Names) -> str | None:
    """Return the type of a column, or the columns of a table."""
    name = statement[token.start : token.end].strip('"')
    scope = scope_at(statement, token.start)
    outer = outer_fields(statement[: token.start])
    qualifier = scope.named(outer[0]) if outer else None
    for source in [qualifier] if qualifier else scope.sources:
        for field in names.fields(source.namespace) if source.namespace else ():
            if field.name.lower() == name.lower():
                return f"{source.namespace}.{field.name}: {field.text}"
    named = scope.named(name)
    table = named.namespace if named and named.namespace else name
    if table not in names.namespaces():
        return None
    return "\n".join([table, *[f"  {field.name}: {field.text}" for field in names.fields(table)]])


def _statement_at(text: str, cursor: int) -> tuple[int, str]:
    """Return the offset and the text of the statement around the cursor, which begins after the previous ``;``."""
    start = 0
    while (end := extent(text, start).end) < cursor:
        start = end + 1
    return start, text[start:end]
