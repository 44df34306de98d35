"""Functions that make the syntax tree nodes of PostgreSQL's session statements, most of them from a list of words."""

from __future__ import annotations

import re
from functools import partial
from typing import Any, Final, cast

from kvql import ast, errors
from kvql.ast import Name
from kvql.language.extensions import BUILT_IN, EXTENSIONS, LANGUAGE
from kvql.language.names import cut_name
from kvql.parser.build.statements import begin
from kvql.span import Span

_Atom = ast.Column | Name | ast.Literal
"""A word, number or sign without quotes, a name in double quotes, or a text."""
_Atoms = tuple[_Atom, ...]
_Option = tuple[str, str | tuple[str, ...]]
_Stream = tuple[bool, tuple[_Option, ...], ast.Expression | None]
_SETTINGS: Final = {
    "time zone": "timezone", "names": "client_encoding", "schema": "search_path", "role": "role",
    "transaction isolation level": "transaction_isolation", "session authorization": "session_authorization",
    "authorization": "session_authorization",
}  # fmt: skip


class _Words:
    """Reads the words of a statement from left to right."""

    def __init__(self, atoms: _Atoms, span: Span) -> None:
        self.rest, self._span = list(reversed(atoms)), span

    def take(self, *phrases: str) -> str:
        """Skip and return the one of ``phrases`` that comes next without quotes, if any."""
        for phrase in phrases:
            words = [ast.Column((word,)) for word in reversed(phrase.split())]
            if self.rest[-len(words) :] == words:
                del self.rest[-len(words) :]
                return phrase
        return ""

    def value(self) -> str:
        if not self.rest or (isinstance(self.rest[-1], ast.Column) and _text(self.rest[-1]) in "=,.()"):
            raise self.mistake()
        return _text(self.rest.pop())

    def values(self, between: str = ",") -> tuple[str, ...]:
        out = [self.value()]
        while self.take(between):
            out.append(self.value())
        return tuple(out)

    def need(self, *phrases: str) -> str:
        if not (found := self.take(*phrases)):
            raise self.mistake()
        return found

    def end(self) -> None:
        if self.rest:
            raise self.mistake()

    def mistake(self) -> errors.Error:
        where = f'or near "{_text(self.rest[-1])[:40]}"' if self.rest else "end of input"
        span = self.rest[-1].span if self.rest else Span(self._span.end, self._span.end + 1)
        return errors.error(errors.SYNTAX, f"syntax error at {where}", span=span)


def _text(atom: _Atom) -> str:
    return atom.parts[0] if isinstance(atom, ast.Column) else atom.text if isinstance(atom, Name) else str(atom.value)


def bare_atom(word: str, *, span: Span) -> ast.Column:
    return ast.Column((word.lower(),), span=span)


def set_setting(atoms: _Atoms, *, span: Span) -> ast.SetSetting:
    words = _Words(atoms, span)
    local = bool(words.take("local"))
    if name := _SETTINGS.get(words.take(*_SETTINGS)):
        words.take("=", "to")
    else:
        name = ".".join(words.values(".")).lower()
        words.need("=", "to")
    if name == "timezone" and words.take("interval"):
        offset = words.value()
        words.take("hour to minute")
        words.end()
        # POSIX counts to the west
        zone = f"<{offset}>{'+' if offset[:1] == '-' else '-'}{offset.lstrip('+-')}"
        return ast.SetSetting(name, (zone,), local, span=span)
    values = () if words.take("default") or (name == "timezone" and words.take("local")) else words.values()
    words.end()
    return ast.SetSetting(name, values, local, span=span)


def set_user_limit(user: Name, name: Name, atoms: _Atoms, *, span: Span) -> ast.AlterUser:
    """Read ``ALTER ROLE u SET name TO value`` as ``ALTER USER u SET (name = value)``."""
    if name.text.lower() == "search_path":
        message, hint = "ALTER ROLE … SET search_path is not supported", "connect with options=-csearch_path=…"
        raise errors.error(errors.NOT_SUPPORTED, message, hint=hint, span=name.span)
    words = _Words(atoms, span)
    words.need("=", "to")
    text = None if words.take("default") else words.value()
    words.end()
    value = int(text) if text is not None and re.fullmatch("[+-]?[0-9]{1,18}", text) else text
    return _with_limit(user, name, ast.Literal(value, span=atoms[-1].span), span)


def reset_user_limit(user: Name, name: Name, *, span: Span) -> ast.AlterUser:
    return _with_limit(user, name, ast.Literal(None, span=name.span), span)


def _with_limit(user: Name, name: Name, value: ast.Literal, span: Span) -> ast.AlterUser:
    return ast.AlterUser(user, None, (ast.Option(name, value, span=name.span),), span=span)


def _of_setting(kind: Any, atoms: _Atoms, *, span: Span) -> Any:
    words = _Words(atoms, span)
    name = _SETTINGS.get(words.take(*_SETTINGS)) or ".".join(words.values(".")).lower()
    words.end()
    return kind(name, span=span)


def set_transaction(modes: tuple[str, ...], *, session: bool = False, span: Span) -> ast.SetTransaction:
    asked = begin(modes, span=span)
    return ast.SetTransaction(
        asked.read_only or (False if asked.read_write else None), asked.isolation, session, span=span
    )


def discard(atoms: _Atoms, *, span: Span) -> ast.Discard:
    words = _Words(atoms, span)
    what = words.need("all", "plans", "sequences", "temp", "temporary")
    words.end()
    return ast.Discard(what.upper(), span=span)


def prepare(name: Name, types: tuple[ast.TypeName, ...], statement: ast.Data, *, span: Span) -> ast.Prepare:
    return ast.Prepare(name.text, types, statement, span=span)


def execute(name: Name, arguments: tuple[ast.Expression, ...] = (), *, span: Span) -> ast.Execute:
    return ast.Execute(name.text, arguments, span=span)


def _one_or_all(kind: Any, every: str, atom: _Atom, *, span: Span) -> Any:
    words = _Words((atom,), span)
    return kind(None if words.take(every) else words.value(), span=span)


def declare(name: Name, words: tuple[str, ...], statement: ast.Query | ast.Watch, *, span: Span) -> ast.Declare:
    rest = _Words(tuple([bare_atom(word, span=span) for word in words]), span)
    options = set(iter(partial(rest.take, "binary", "insensitive", "asensitive", "scroll", "no scroll"), ""))
    hold = rest.need("cursor with hold", "cursor without hold", "cursor") == "cursor with hold"
    rest.end()
    return ast.Declare(name.text, statement, hold, "scroll" in options, "binary" in options, span=span)


_MOVES: Final = {"next": ("forward", 1), "prior": ("backward", 1), "first": ("absolute", 1), "last": ("absolute", -1)}


def fetch(word: str, atoms: _Atoms, *, span: Span) -> ast.Fetch:
    words = _Words(atoms[:-1], span)
    count: int | None = 1
    if move := words.take(*_MOVES):
        direction, count = _MOVES[move]
    else:
        direction = words.take("forward", "backward", "absolute", "relative") or "forward"
        if words.rest and re.fullmatch(r"[+-]?[0-9]{1,19}", _text(words.rest[-1])):
            count = int(words.value())
        elif direction in ("absolute", "relative"):
            raise words.mistake()
        elif words.take("all"):
            count = None
    words.take("from", "in")
    words.end()
    return ast.Fetch(_text(atoms[-1]), direction.upper(), count, word.upper() == "MOVE", span=span)


def stream(word: str, atoms: _Atoms | None, where: ast.Expression | None = None, *, span: Span) -> _Stream:
    """Read the options of COPY: a list in brackets, or the older form without them."""
    words, options = _Words(atoms or (), span), list[_Option]()
    words.take("with")
    if sign := words.take("("):
        while sign != ")":
            name = words.value()
            if sign := words.take(",", ")"):
                options.append((name, "true"))
            elif words.take("("):
                options.append((name, words.values()))
                sign = words.need(") ,", ") )")[-1]
            else:
                options.append((name, words.value()))
                sign = words.need(",", ")")
        words.end()
    while words.rest:
        if name := words.take("binary", "csv"):
            options.append(("format", name))
        elif name := words.take("header", "freeze"):
            options.append((name, "true"))
        elif name := words.take("force quote", "force not null", "force null"):
            options.append((name.replace(" ", "_"), words.take("*") or words.values()))
        else:
            name = words.need("delimiter", "null", "quote", "escape", "encoding")
            words.take("as")
            options.append((name, words.value()))
    is_from = word.upper() == "STDIN"
    if where is not None and not is_from:
        raise errors.error(errors.SYNTAX, "WHERE clause not allowed with COPY TO", span=where.span)
    return is_from, tuple(options), where


def copy_columns(source: Name, columns: tuple[Name, ...], stream: _Stream, *, span: Span) -> ast.CopyStream:
    return ast.CopyStream(source.text, tuple(map(_text, columns)), None, *stream, span=span)


def copy_stream(source: Name | ast.Select, stream: _Stream, *, span: Span) -> ast.CopyStream:
    if isinstance(source, Name):
        return copy_columns(source, (), stream, span=span)
    if stream[0]:
        raise errors.error(errors.SYNTAX, "COPY FROM requires a table", span=source.span)
    return ast.CopyStream("", (), source, *stream, span=span)


def end_and_chain(word: str, atoms: _Atoms, *, span: Span) -> ast.EndAndChain | ast.Commit | ast.Rollback:
    words = _Words(atoms, span)
    chains = words.need("chain", "no chain") == "chain"
    words.end()
    commits = word.upper() in ("COMMIT", "END")
    if chains:
        return ast.EndAndChain(commits, span=span)
    return ast.Commit(span=span) if commits else ast.Rollback(span=span)


def about_extension(word: str, atoms: _Atoms, *, span: Span) -> ast.AboutExtension:
    words = _Words(atoms, span)
    verb = word.upper()
    may_be_missing = False
    if verb == "DROP":
        may_be_missing = bool(words.take("if exists"))
        names = words.values()
        words.take("cascade", "restrict")
    elif verb == "CREATE":
        words.take("if not exists")
        names = (words.value(),)
        words.take("with")
        while option := words.take("schema", "version", "cascade"):
            if option != "cascade":
                words.value()
    else:
        names = (words.value(),)
        words.need("is")
        words.value()
    words.end()
    for name in names:
        if name not in (*BUILT_IN, LANGUAGE) and not may_be_missing:
            hint = f"the supported extensions are {', '.join(EXTENSIONS)}"
            raise errors.error(errors.NOT_SUPPORTED, f'extension "{name[:64]}" is not supported', hint=hint, span=span)
    return ast.AboutExtension(verb, names, span=span)


def listen(channel: Name, *, span: Span) -> ast.Listen:
    return ast.Listen(cut_name(channel.text), span=span)


def unlisten(atom: _Atom, *, span: Span) -> ast.Unlisten:
    words = _Words((atom,), span)
    return ast.Unlisten(None if words.take("*") else cut_name(words.value()), span=span)


def notify(channel: Name, payload: ast.Operand | None = None, *, span: Span) -> ast.Notify:
    if isinstance(payload, ast.Param):
        raise errors.error(errors.SYNTAX, "the payload of NOTIFY cannot be a parameter", span=payload.span)
    return ast.Notify(cut_name(channel.text), "" if payload is None else _text(payload), span=span)


def analyze(names: tuple[Name, ...] = (), *, span: Span) -> ast.Analyze:
    return ast.Analyze(tuple(map(_text, names)), span=span)


_EXPLAIN_FLAGS: Final = ("analyze", "analyse", "verbose", "costs", "settings", "buffers", "wal", "timing", "summary")


def explain_with(options: tuple[ast.Option, ...], statement: ast.Data, *, span: Span) -> ast.Explain | ast.ExplainAs:
    """Read ``EXPLAIN (ANALYZE, COSTS off)``. In the format ``text``, only ANALYZE changes the result."""
    given = {
        one.name.text: "?" if isinstance(one.value, ast.Param) else _text(cast(_Atom, one.value)).lower()
        for one in options
    }
    form = given.pop("format", "text")
    if form not in ("text", "json", "xml", "yaml"):
        raise errors.error(errors.INVALID, f'unrecognized value for EXPLAIN option "format": "{form[:40]}"', span=span)
    for name, value in given.items():
        if name not in _EXPLAIN_FLAGS:
            raise errors.error(errors.SYNTAX, f'unrecognized EXPLAIN option "{name[:40]}"', span=span)
        if value not in ("true", "on", "1", "false", "off", "0"):
            raise errors.error(errors.SYNTAX, f"{name} requires a Boolean value", span=span)
    flags = {name.replace("analyse", "analyze"): value in ("true", "on", "1") for name, value in given.items()}
    analyze = flags.get("analyze", False)
    if form == "text":
        return ast.Explain(statement, analyze, span=span)
    defaults = {"verbose": False, "costs": True, "timing": True, "summary": analyze}
    details = {name: flags.get(name, default) for name, default in defaults.items()}
    return ast.ExplainAs(statement, form, analyze, **details, span=span)


def vacuum_tables(atoms: _Atoms, *, span: Span) -> ast.Vacuum:
    """Read VACUUM with options or tables. It always rewrites the whole store."""
    return ast.Vacuum(span=span)


BUILDERS: Final[dict[str, Any]] = {
    "explain_verbose": ast.Explain,
    "explain_analyze_verbose": partial(ast.Explain, analyze=True),
    "show_setting": partial(_of_setting, ast.ShowSetting),
    "reset_setting": partial(_of_setting, ast.ResetSetting),
    "set_characteristics": partial(set_transaction, session=True),
    "deallocate": partial(_one_or_all, ast.Deallocate, "all"),
    "close": partial(_one_or_all, ast.Close, "all"),
}
