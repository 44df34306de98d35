"""Find the statement that undoes a change or a deletion of pairs."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from kvql import ast
from kvql.errors import Error
from kvql.names import KEY, quoted
from kvql.printer import unparse
from kvql.scripts.in_flight import is_client_side
from kvql_shell.scripts.questions import COUNT, change_of, names_keys, writes_in_with

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.result import Result

Tell = Callable[[str], None]
_SEE: Final = "see the changes: \\diff 1h"


class Undo(NamedTuple):
    """The statement that undoes the last change."""

    text: str = ""
    pairs: int = 0
    """The number of pairs that the change has written or deleted."""


def advise(
    client: Client, statement: ast.Statement, result: Result, since: int | None, last: Undo | None, tell: Tell
) -> Undo | None:
    """Say how to undo a change, or why nothing was changed. Return the statement that undoes it, or else ``last``."""
    left = 0
    if isinstance(statement, ast.Restore) and last is not None and f"{unparse(statement)};" == last.text:
        left = max(0, last.pairs - result.row_count)
    if left == 1:
        tell(f"1 pair was not restored: it has changed again, or is as it was before; {_SEE}")
    elif left:
        tell(f"{left:,} pairs were not restored: they have changed again, or are as they were before; {_SEE}")
    if undo := undoing(client, statement, result, since):
        tell(f"to undo it: {undo.text}")
    elif isinstance(statement, ast.Alter) and change_of(statement) and client.transaction_state == "none":
        tell(f"to see the old rows: SELECT * FROM {quoted(statement.name.text)} AS OF REVISION {result.revision - 1};")
    elif isinstance(statement, ast.DryRun) and not is_client_side(statement):
        tell("nothing was changed")
    elif isinstance(statement, ast.Restore) and not result.row_count and not left:
        pair = "pair" if statement.where is None else "pair that matches"
        tell(f"no {pair} has changed since then; go further back, or {_SEE}")
    return undo or last


def revision_before(client: Client, statement: ast.Statement | None) -> int | None:
    """Return the newest revision if the result of ``statement`` does not contain its commits, and None for others.

    Call this just before it runs.
    """
    is_hidden = isinstance(statement, ast.Import) or (isinstance(statement, ast.Explain) and statement.analyze)
    is_hidden = is_hidden or bool(writes_in_with(statement))
    if client.transaction_state != "none" or not (is_hidden or getattr(statement, "batch_size", None) is not None):
        return None
    return revision_now(client)


def revision_now(client: Client) -> int:
    return client.run(ast.Select((ast.Item(ast.Literal(1)),))).revision


def of_changes(client: Client, namespace: str, since: int, count: int, last: int | None = None) -> Undo | None:
    """Return the RESTORE that undoes the ``count`` changes of a namespace after the revision ``since``.

    Return None if they have only created pairs, if the history is too short, or if others have changed pairs, too.
    """
    if count <= 0 or client.foreign is not None:
        return None
    name, before = ast.Name(namespace), ast.AsOf(revision=ast.Literal(since))
    with suppress(Error):
        some = ast.Select((ast.Item(ast.Column((KEY,))),), source=ast.Source(name, before), limit=ast.Literal(1))
        if not list(client.run(some).rows):
            return None
        changed = _changed(since + 1, revision_now(client) if last is None else last)
        is_loss = ast.Compare("<>", ast.Column((KEY, "event")), ast.Literal("PUT"))
        if _count(client, name, ast.And((changed, is_loss))) and _count(client, name, changed) == count:
            text = _of_tables(client, [name.text], before, changed)
            return Undo(text or _restore(name, before, changed), count)
    return None


def undoing(client: Client, statement: ast.Statement | None, result: Result, since: int | None = None) -> Undo | None:
    """Return the RESTORE that undoes ``statement``, which has just run. It leaves out pairs that change later.

    ``since`` is the result of ``revision_before``. Return None if the statement has changed no pairs, or only created
    new ones, or if this needs no RESTORE because a transaction is open. Also return None if the namespace keeps too
    little history, or if others have changed it between the commits of a statement with BATCHES.
    """
    if statement is not None and (inner := writes_in_with(statement)):
        return None if since in (None, result.revision) else _of_several(client, [*inner, statement], result.revision)
    if isinstance(statement, ast.Merge):
        is_done = result.row_count > 0 and client.transaction_state == "none"
        return _of_several(client, [statement], result.revision) if is_done else None
    if isinstance(statement, ast.Import | ast.Insert | ast.Explain):
        return _of_mixed(client, statement, result, since)
    several = result.completed > 1  # this is so after a statement with BATCHES
    first = result.revision if since is None or not several else since + 1
    before = ast.AsOf(revision=ast.Literal(first - 1))
    created: ast.Expression | None = None
    """Selects the pairs that the statement has perhaps created. If there was none of them, there is nothing to undo."""
    where: ast.Expression | None = None
    keys: tuple[ast.Operand, ...] = ()
    namespace = ast.Name(client.namespace)
    others = [name.text for name in statement.others] if isinstance(statement, ast.Truncate) else []
    match statement:
        case ast.Delete(namespace, where) | ast.Update(namespace, _, where):
            if statement.source is not None:
                where = None  # its ``key`` can be that of another source
        case ast.Restore(_, _, ast.Name() as namespace, where):
            pass
        case ast.Truncate(namespace):
            pass
        case ast.DeleteKeys(keys) | ast.Restore(_, keys, None):
            pass
        case ast.UpdateKey(ast.Pair(key)) | ast.Expire(key) | ast.Persist(key):
            keys = (key,)
        case ast.RenameKey(key, new_key):
            keys = (key, new_key)
        case ast.Upsert(pairs):
            keys = tuple([pair.key for pair in pairs])
            created = ast.In(ast.Column((KEY,)), keys)
        case _:
            return None
    if result.row_count <= 0 or client.transaction_state != "none" or (several and since is None):
        return None
    with suppress(Error):
        if not several and (text := _of_tables(client, [namespace.text, *others], before, _changed(first, first))):
            return Undo(text, result.row_count)
        limit = ast.Literal(0 if created is None else 1)
        state = ast.Select((ast.Item(ast.Star()),), source=ast.Source(namespace, before), where=created, limit=limit)
        if [*client.run(state).rows] or created is None:
            # the condition on the keys only saves reading all pairs
            named = [ast.In(ast.Column((KEY,)), keys)] if len(keys) > 1 else [_is(keys[0])] if keys else _keys_of(where)
            changed = _changed(first, result.revision)
            # if no other commits lie between, there is no need to read the history, which takes as long as the change
            alone = result.revision - first + 1 == max(result.completed, 1)
            if not alone and _count(client, namespace, changed) != result.row_count:
                return None
            if several and (text := _of_tables(client, [namespace.text], before, changed)):
                return Undo(text, result.row_count)
            text = _restore(namespace, before, ast.And((*named, changed)) if named else changed)
            return Undo(text, len(keys) if isinstance(statement, ast.RenameKey) else result.row_count)
    return None


def _of_tables(client: Client, names: list[str], before: ast.AsOf, changed: ast.Expression) -> str:
    """Return the statements that undo a change of tables, and of all that its cascades have reached.

    Return an empty text for one plain namespace, whose statement tells its keys.
    """
    texts, given, star = [], len(names), (ast.Item(ast.Star()),)
    for at, name in enumerate(map(ast.Name, names if client.foreign is None else ())):  # the list grows
        if at >= given and not _count(client, name, changed):
            continue
        rows = [row[:2] for row in client.run(ast.Describe(name)).rows]
        names += sorted({child for kind, child in rows if kind == "referenced by"}.difference(names))
        has_key = any(kind == "key" or (kind == "field" and what.lower() == KEY) for kind, what in rows)
        if len(names) == 1 and not has_key:
            return ""
        # this fails if the history is too short
        list(client.run(ast.Select(star, source=ast.Source(name, before), limit=ast.Literal(0))).rows)
        texts.append(_restore(name, before, changed))
    return " ".join(["BEGIN;", *texts, "COMMIT;"] if len(texts) > 1 else texts)


def _of_several(client: Client, writes: list[ast.Statement], revision: int) -> Undo | None:
    """Return what undoes the writes of one commit, unless they can only have created pairs."""
    writes = [one.statement if isinstance(one, ast.Explain) else one for one in writes]
    targets = [one.namespace or ast.Name(client.namespace) for one in writes if isinstance(one, ast.RowWrite)]
    before, changed = ast.AsOf(revision=ast.Literal(revision - 1)), _changed(revision, revision)
    with suppress(Error):
        names = list(dict.fromkeys([name.text for name in targets if _count(client, name, changed)]))
        if names and any(map(change_of, writes)):
            return Undo(_of_tables(client, names, before, changed) or _restore(ast.Name(names[0]), before, changed))
    return None


def _of_mixed(client: Client, statement: ast.Statement, result: Result, since: int | None) -> Undo | None:
    """Return the RESTORE for a statement whose result does not show whether it has replaced pairs."""
    change = change_of(statement)
    if change is None or client.transaction_state != "none":
        return None
    name = change.namespace.text or client.namespace
    if isinstance(statement, ast.Insert):
        if any(one.deleted for one in result.changes):  # OR REPLACE has removed rows with other keys
            return _of_several(client, [statement], result.revision)
        return of_changes(client, name, result.revision - 1, result.row_count, result.revision)
    if since is None:
        return None
    if isinstance(statement, ast.Import):
        return of_changes(client, name, since, result.row_count)
    with suppress(Error):  # EXPLAIN ANALYZE returns no number of pairs; a single commit is its own
        if result.revision == since + 1:
            count = _count(client, ast.Name(name), _changed(result.revision, result.revision))
            return of_changes(client, name, since, count, result.revision)
    return None


def _changed(first: int, last: int) -> ast.Expression:
    revision = ast.Column((KEY, "revision"))
    if first == last:
        return ast.Compare("=", revision, ast.Literal(last))
    return ast.Between(revision, ast.Literal(first), ast.Literal(last))


def _count(client: Client, namespace: ast.Name, changed: ast.Expression) -> int:
    """Return the number of changes in the history of a namespace that satisfy a condition."""
    source = ast.Source(namespace, history=True)
    ((count,),) = client.run(ast.Select((COUNT,), source=source, where=changed)).rows
    return int(count)


def _restore(namespace: ast.Name, before: ast.AsOf, where: ast.Expression) -> str:
    return f"{unparse(ast.Restore(before, namespace=namespace, where=where))};"


def _is(key: ast.Operand) -> ast.Expression:
    return ast.Compare("=", ast.Column((KEY,)), key)


def _keys_of(where: ast.Expression | None) -> list[ast.Expression]:
    """Return the parts of a condition that name keys."""
    if isinstance(where, ast.And):
        return [part for term in where.terms for part in _keys_of(term)]
    return [where] if where is not None and names_keys(where) else []
