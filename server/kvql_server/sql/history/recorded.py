"""Describe the statements of a commit, for undo and PURGE alike.

The facts of a row (``row_facts``) come first. This module answers what they cannot: whether a DELETE and an INSERT may
have moved a row, and questions about a statement as a whole. The facts of its line (``model.commit_statement_format``)
show it.

Only a line of an older release is judged by its text, which has no values and may be cut. Statements that write rows
are parsed as far as they go. For all others, such as definitions and Redis commands, the verb says enough.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from functools import lru_cache, partial
from typing import Final, NamedTuple, TypeAlias

from kvql import ast
from kvql.compiler import Parameters
from kvql.compiler.expressions import compile_expression
from kvql.errors import Error
from kvql.language.full_names import own_name
from kvql.language.names import exact
from kvql.node import Node as SyntaxNode
from kvql.parser import parse
from kvql.v1 import kvql_pb2 as pb
from kvql_server.model import commit_statement_format, write_metadata
from kvql_server.model.commit_statement_format import CUT
from kvql_server.model.write_metadata import Facts, Kind, Path
from kvql_server.sql.expressions.decoding import tree_of
from kvql_server.sql.expressions.trees import Node, walk
from kvql_server.sql.history import statement_text
from kvql_server.sql.history.effects import Effects, Write, lossy_casts
from kvql_server.sql.history.recorded_reads import paths_in

_Change: TypeAlias = ast.Assignment | ast.Removal
_SET: Final = write_metadata.parsed(write_metadata.SET)
_COMPUTED: Final = write_metadata.parsed(write_metadata.COMPUTED)
_ATTEMPTS: Final = 40
_TOKEN: Final = re.compile(r'\s*(?:"(?:[^"]|"")*"|\w+|::|\S)')
"""A token, with the spaces before it."""
_CLOSING: Final = {"(": ")", "[": "]", "{": "}", "CASE": " END"}


class Recorded(NamedTuple):
    """One write of a statement. The defaults stand for one that is not known."""

    names: Sequence[str] = ()
    """All namespaces that the statement names."""
    table: str = ""
    inserts: bool = True
    deletes: bool = True
    updates: bool = False
    """Whether it is an UPDATE, also as a clause of MERGE."""
    moves: bool = False
    """Whether it may change keys in another way than by the ``assigned`` columns."""
    sources: frozenset[str] = frozenset()
    """The tables from whose rows it may compute new ones."""
    restores: bool = False
    overwrites: bool = False
    """Whether it is an undo with DO UPDATE."""
    undone: range | None = None
    is_whole: bool = False
    """Whether it has no condition, apart from tests that a value exists."""
    is_cut: bool = False
    assigned: tuple[str, ...] = ()
    scaled: tuple[str, ...] = ()
    """The columns that it multiplies or divides."""
    pops: bool = False
    """Whether it is a command with which workers take or finish their jobs."""
    drains: bool = False
    """Whether it removes single members or fields, so that a key vanishes with the last one."""
    needs_value: bool = False
    """Whether it adds or appends in a way that leaves NULL as it is."""
    on_old: Facts | None = _SET
    """Its facts for a row that existed, or None if it changes no such row."""
    on_new: Facts | None = _SET
    """The same for a new row."""
    adds_to_field: bool = False
    """Whether it adds to a field that the history does not name."""
    casts: Collection[tuple[Path, str]] = ()
    """The lossy casts of old values that its text shows, each with the assigned path."""


_NO_ROWS: Final = Recorded(inserts=False, deletes=False, on_old=None, on_new=None)
_UNKNOWN: Final = Recorded(is_cut=True, drains=True, needs_value=True, on_old=_COMPUTED, on_new=_COMPUTED)
_REMOVING: Final = _NO_ROWS._replace(deletes=True)
_MOVING: Final = _NO_ROWS._replace(moves=True)
_ADDING_ROWS: Final = Recorded(deletes=False, on_old=None)
_STATEMENTS: Final = {
    "ALTER": _MOVING,
    "COMMENT": _NO_ROWS,
    "CREATE": _ADDING_ROWS,
    "CREATE INDEX": _NO_ROWS,
    "CREATE UNIQUE": _NO_ROWS,
    "DELETE": _REMOVING,
    "EXPIRE": _NO_ROWS,
    "INSERT INTO": _UNKNOWN._replace(deletes=False),
    "MERGE": _UNKNOWN,
    "PERSIST": _NO_ROWS,
    "PUT": _ADDING_ROWS,
    "RENAME": _MOVING,
    "RESTORE": Recorded(restores=True),
    "TRUNCATE": _REMOVING,
    "UPDATE": _NO_ROWS._replace(updates=True, is_cut=True, on_old=_COMPUTED),
    "UPDATE ?": _NO_ROWS._replace(on_old=_SET),
    "UPSERT": Recorded(deletes=False),
    "WITH": _UNKNOWN,
}
"""The possible effects of a statement without a tree, by its first two words or else by its first."""
_WITH_TREES: Final = ("INSERT", "UPDATE", "DELETE", "MERGE", "WITH", "RESTORE")


def _command(kind: Kind, *, adds_to_field: bool = False) -> Recorded:
    return Recorded(on_old=Facts({(): kind}), on_new=Facts({(): kind}), adds_to_field=adds_to_field)


_COMMANDS: Final = {
    CUT: _UNKNOWN._replace(moves=True, restores=True),
    **dict.fromkeys(("RENAME", "RENAMENX"), _MOVING),
    **dict.fromkeys(("INCR", "INCRBY", "INCRBYFLOAT", "DECR", "DECRBY"), _command(Kind.ADDED)),
    **dict.fromkeys(("APPEND", "SETRANGE"), _command(Kind.COMPUTED)),
    **dict.fromkeys(("HSET", "HMSET", "HSETNX", "HDEL"), _command(Kind.SET_IF_CHANGED)),
    **dict.fromkeys(("HINCRBY", "HINCRBYFLOAT"), _command(Kind.SET_IF_CHANGED, adds_to_field=True)),
    **dict.fromkeys(
        ("DEL", "UNLINK", "EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT", "PERSIST"), Recorded(on_old=None, on_new=None)
    ),
}
"""The same for Redis commands, which are recorded as one word."""


@lru_cache(maxsize=512)
def statements_of(lines: str) -> tuple[Recorded, ...]:
    """Return the writes among the statements of a commit. Those of WITH and the clauses of MERGE count singly."""
    entries = commit_statement_format.entries(lines)
    found = [(line, _of_facts(line) if line.facts else _of_text(line.text)) for line in entries]
    return tuple([write._replace(names=line.names) for line, writes in found for write in writes])


def _of_facts(line: commit_statement_format.Line) -> list[Recorded]:
    signs = line.facts.partition(" ")[0]
    if signs == commit_statement_format.NOTHING:
        return []
    if signs == commit_statement_format.UNKNOWN:
        return [_COMMANDS[CUT]]
    scaled = tuple(map("".join, paths_in(line.facts, commit_statement_format.SCALES)))
    assigned = tuple(map("".join, paths_in(line.facts, commit_statement_format.ASSIGNS)))
    undone = [range(int(first), int(last) + 1) for first, last in paths_in(line.facts, commit_statement_format.UNDOES)]
    write = Recorded(
        table=line.names[0] if len(line.names) == 1 and not undone else "",
        inserts=commit_statement_format.INSERTS in signs,
        deletes=commit_statement_format.DELETES in signs,
        updates=commit_statement_format.UPDATES in signs,
        moves=commit_statement_format.MOVES in signs,
        sources=frozenset(line.names if commit_statement_format.COPIES in signs else ()),
        restores=commit_statement_format.RESTORES in signs,
        overwrites=commit_statement_format.FORCES in signs,
        undone=next(iter(undone), None),
        is_whole=commit_statement_format.WHOLE in signs,
        assigned=assigned + scaled,
        scaled=scaled,
        pops=commit_statement_format.POPS in signs,
        drains=commit_statement_format.POPS in signs or commit_statement_format.DRAINS in signs,
        needs_value=commit_statement_format.NEEDS_VALUE in signs,
        # such a commit has facts for each row that it did not simply set
        on_old=_SET
        if commit_statement_format.UPDATES in signs or commit_statement_format.OVERWRITES in signs
        else None,
    )
    return [write]


def writes_to(lines: str, names: Collection[str]) -> list[Recorded]:
    """Return the writes of a commit that may have changed a table, which has had these names."""
    writes = statements_of(lines)
    own = [one for one in writes if any(name in names for name in ([one.table] if one.table else one.names))]
    # without a statement of its own, the table was reached by a foreign key or a view, or had a further name
    return own + [one for one in writes if not one.names] if own else list(writes)


def unchecked_casts(lines: str, names: Collection[str]) -> list[tuple[Path, str]]:
    """Return the casts in the writes to a table, if a release before 0.9 has left them out of the rows' facts."""
    entries = commit_statement_format.entries(lines)
    if any(commit_statement_format.CHECKS_CASTS in line.facts.partition(" ")[0] for line in entries):
        return []
    # parsing is slow, and few statements have a cast
    suspects = [line for line in entries if "::" in line.text or "CAST" in line.text]
    own = [line for line in suspects if any(name in names for name in line.names)]
    return [cast for line in own for write in _writes_in(line.text) for cast in write.casts]


# ── from the text to a tree ───────────────────────────────────────────────────────────────────────────────────────


def _of_text(text: str) -> list[Recorded]:
    signs = statement_text.FACTS.get(text, "")
    pops = commit_statement_format.POPS in signs
    drains = pops or commit_statement_format.DRAINS in signs
    return [one._replace(pops=pops, drains=drains or one.drains) for one in _writes_in(text)]


@lru_cache(maxsize=512)
def _writes_in(text: str) -> list[Recorded]:
    tokens = _TOKEN.findall(text)
    if len(tokens) < 2:
        return [_COMMANDS.get(text, Recorded())]
    by_verb = _STATEMENTS.get("".join(tokens[:2])) or _STATEMENTS.get(tokens[0], Recorded())
    if tokens[0] not in _WITH_TREES:
        return [by_verb]
    tree, is_complete = _parsed(_filled(tokens))
    found = [] if tree is None else [write for node in tree.walk() for write in _of_node(node)]
    if tree is None or not found:
        return [by_verb]
    if is_complete and len(text) < commit_statement_format.TEXT_MAX:
        return found
    # the rest may have further clauses, unless the cut lies in the last one
    is_known = isinstance(tree, ast.RestoreRevision) or getattr(tree, "where", None) is not None
    return [write._replace(is_whole=False) for write in found] + ([] if is_known else [by_verb])


def _filled(tokens: list[str]) -> list[str]:
    """Put constants and names where the history has left something out."""
    words = ["", *map(str.strip, tokens), ""]
    out: list[str] = []
    for before, word, after, token in zip(words, words[1:], words[2:], tokens, strict=False):
        if word == "?" and after == ":":
            token = '""'
        elif word == "?":
            token = " 1s" if before == "TTL" else token.replace("?", "1")
        elif word == CUT and before == "VALUES":
            token = " (1)"
        elif word == CUT and before == "," and after != "AS":
            out.pop()
            continue
        elif word == CUT:
            token = f' "{CUT}"'
        out.append(token)
    return out


def _parsed(tokens: list[str]) -> tuple[ast.Statement | None, bool]:
    """Return the tree of the longest beginning that is a statement, and whether that has all tokens."""
    for attempt in range(min(_ATTEMPTS, len(tokens))):
        try:
            return parse(_closed(tokens))[0], not attempt
        except Error as e:
            text = "".join(tokens[:-1])
            tokens = _TOKEN.findall(text if e.span is None else text[: e.span.start])
            if not tokens:
                break
    return None, False


def _closed(tokens: list[str]) -> str:
    awaited: list[str] = []
    for word in map(str.strip, tokens):
        if word in _CLOSING:
            awaited.append(_CLOSING[word])
        elif awaited and word == awaited[-1].strip():
            awaited.pop()
    return "".join([*tokens, *reversed(awaited)])


# ── from the tree to its writes ───────────────────────────────────────────────────────────────────────────────────


def _of_node(node: SyntaxNode) -> Iterator[Recorded]:
    match node:
        case ast.RestoreRevision():
            ends = [int(str(end.value)) for end in (node.first, node.last) if isinstance(end, ast.Literal)]
            undone = range(ends[0], ends[-1] + 1) if ends else None
            overwrites = node.on_conflict == "UPDATE"
            yield Recorded(restores=True, undone=undone, is_whole=node.where is None, overwrites=overwrites)
        case ast.Update():
            is_whole = node.source is None and _is_whole(node.where)
            yield _of_changes(node, node.assignments)._replace(updates=True, is_whole=is_whole)
        case ast.Delete():
            yield _REMOVING._replace(table=_table(node), is_whole=node.where is None, drains=node.members)
        case ast.Insert():
            yield _of_insert(node)
        case ast.Merge():
            for clause in node.clauses:
                if clause.action == "UPDATE":
                    yield _of_changes(node, clause.assignments)._replace(updates=True)
                elif clause.action == "INSERT":
                    yield _ADDING_ROWS._replace(table=_table(node), sources=_sources(node))
                elif clause.action == "DELETE":
                    yield _REMOVING._replace(table=_table(node))


def _table(write: ast.RowWrite) -> str:
    return "" if write.namespace is None else write.namespace.text


def _sources(write: ast.RowWrite) -> frozenset[str]:
    read = [one.namespace.text for one in write.find_all(ast.Source) if one.namespace is not None]
    return frozenset([*read, *map(_table, write.find_all(ast.Delete))])


def _of_insert(insert: ast.Insert) -> Recorded:
    found = Recorded() if insert.resolution == "REPLACE" else _ADDING_ROWS
    if insert.on_conflict is not None and insert.on_conflict.assignments:
        found = _of_changes(insert, insert.on_conflict.assignments)
        found = found._replace(inserts=True, on_new=found.on_old)
    return found._replace(table=_table(insert), sources=_sources(insert))


def _is_whole(condition: ast.Expression | None) -> bool:
    match condition:
        case ast.And(operands):
            return all(map(_is_whole, operands))
        case ast.IsTest(kind=ast.TestKind.NULL | ast.TestKind.MISSING, negated=True):
            return True
    return condition is None or condition.find(ast.Column) is None


def _of_changes(write: ast.RowWrite, changes: Sequence[_Change]) -> Recorded:
    """Describe a SET clause."""
    qualifier = own_name(_table(write)) if write.alias is None else write.alias.text
    path_of = partial(_path, qualifier)
    writes = [_write(change, qualifier) for change in changes]
    effects = Effects(writes, lambda node: path_of(node.parts))
    assigned = []
    scaled = []
    casts = []
    for change, (steps, value, *_) in zip(changes, writes, strict=True):
        path = tuple([step for step in steps if isinstance(step, str)])
        column = path[0] if path else "value"
        assigned.append(column)
        if value is None or isinstance(change, ast.Removal):
            continue
        if any(node.op in (pb.OP_MULTIPLY, pb.OP_DIVIDE) and effects.reads(node, path) for node in walk([value], bool)):
            scaled.append(column)
        for node, cast in lossy_casts([value], {}).items():
            if cast is not None and cast.target.category in "NS" and effects.reads(node, path):
                # the text hides the scale of a numeric, so only whole numbers are sure to be kept
                has_scale = cast.target.category == "N" and cast.target.arguments
                casts.append((path, "int8" if has_scale else cast.recorded_name))
    return _NO_ROWS._replace(
        table=_table(write),
        assigned=tuple(assigned),
        scaled=tuple(scaled),
        needs_value=True,
        on_old=effects.facts({}),
        casts=tuple(casts),
    )


def _path(qualifier: str, parts: Sequence[str]) -> Path | None:
    """Return the path of a name in the changed row. The name of another source gives a path that no row has."""
    names = tuple(map(exact, parts))
    if len(names) > 1 and names[0].lower() == qualifier.lower():
        names = names[1:]
    if names[0].lower() == "key" or (len(names) > 1 and names[0].lower() == "excluded"):
        return None
    return names[1:] if names[0].lower() in ("value", CUT) else names


def _write(change: _Change, qualifier: str) -> Write:
    target = change.target if change.loop is None else change.loop.array
    column = target.find(ast.Column)
    parts = (CUT,) if column is None else column.parts
    path = _path(qualifier, parts)
    if path is None:  # metadata, or a declared column with such a name
        path = (".".join(map(exact, parts)),)
    unknown = Write((*path, None), None)
    if target is not column or change.loop is not None:
        return unknown
    if isinstance(change, ast.Removal):
        return Write(path, None)
    try:
        return Write(path, _tree(change.value))
    except Error:
        return unknown


def _tree(value: ast.Expression) -> Node:
    def without_query(node: SyntaxNode) -> SyntaxNode:
        return ast.Literal(1) if isinstance(node, ast.Subquery) else node

    return tree_of(compile_expression(value.transform(without_query), Parameters()))
