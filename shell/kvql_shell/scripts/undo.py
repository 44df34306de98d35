"""Say which commits a change has made, and how to undo them."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from kvql import ast
from kvql.errors import Error
from kvql.language.names import in_quotes
from kvql.scripts.in_flight import is_client_side
from kvql_shell.render.messages import noun

if TYPE_CHECKING:
    from kvql.client import Client
    from kvql.result import Result

_COMMITS_MAX: Final = 20_000
"""The number of commits that are read to see whether others have written between those of one change."""
_LISTED: Final = f"SHOW HISTORY WHERE revision BETWEEN ? AND ? AND expired = 0 LIMIT {_COMMITS_MAX}"
_CREATING: Final = (ast.Put, ast.Push, ast.CreateNamespace, ast.CreateIndex, ast.CreateSequence)
_Commits = dict[int, dict[str, dict[str, Any]]]
"""The column ``changes`` of SHOW HISTORY for each revision."""


def revision_now(client: Client) -> int:
    return client.run(ast.Select((ast.Item(ast.Literal(1)),))).revision


def revision_before(client: Client, statement: ast.Statement) -> int | None:
    """Return the newest revision if the statement may make several commits. Call this just before it runs."""
    has_several = isinstance(statement, ast.Import) or getattr(statement, "batch_size", None) is not None
    return revision_now(client) if has_several and client.transaction_state == "none" else None


def advise(
    client: Client, statement: ast.Statement, result: Result, since: int | None, tell: Callable[[str], None]
) -> str | None:
    """Say how to undo a change, or why nothing was changed. Return the statement that undoes it."""
    if undo := undoing(client, statement, result, since):
        tell(f"to undo it: {undo}")
    elif isinstance(statement, ast.DryRun) and not is_client_side(statement):
        tell("nothing was changed")
    elif isinstance(statement, ast.Restore) and not result.row_count:
        pair = noun(statement, result) + ("" if statement.where is None else " that matches")
        tell(f"no {pair} has changed since then; try an earlier time, or list recent changes with \\diff 1h")
    return undo


def undoing(client: Client, statement: ast.Statement, result: Result, since: int | None = None) -> str | None:
    """Return the statement that undoes the one that has just run, if the history has all of it. Short forms and CREATE
    get none if they have replaced nothing. ``since`` is the result of ``revision_before``."""
    if since is not None:
        target: ast.Name | None = getattr(statement, "namespace", None)
        return of_commits(client, client.namespace if target is None else target.text, since, result.row_count)
    if not result.committed or isinstance(statement, _CREATING) or getattr(statement, "purge", False):
        return None
    changes = _commits(client, result.committed, result.committed).get(result.committed)
    if not changes or any(one.table not in changes for one in result.changes):
        return None
    replaces = any("updated" in one or one.get("definition", "created") != "created" for one in changes.values())
    if isinstance(statement, ast.Upsert | ast.CreateView) and not replaces:
        return None
    return f"RESTORE REVISION {result.committed};"


def of_commits(client: Client, namespace: str, since: int, count: int) -> str | None:
    """Return the statement that undoes the ``count`` changes that the client has made in a namespace after the revision
    ``since``. Return None for a new namespace, and if the statement would also undo the changes of others."""
    commits = _commits(client, since + 1, client.last_revision)
    own = {revision: changes for revision, changes in commits.items() if namespace in changes}
    counts = [one[namespace].get(kind, 0) for one in own.values() for kind in ("inserted", "updated", "deleted")]
    if not own or sum(counts) != count:
        return None
    first = min(own)
    last = max(own)
    if own[first][namespace].get("definition") == "created":
        return None
    if first == last:
        return f"RESTORE REVISION {last};"
    if not any(first < revision < last for revision in commits.keys() - own.keys()):
        return f"RESTORE REVISION {first} TO {last};"
    if any(len(changes) > 1 for changes in own.values()):
        return None
    # the commits in between belong to other namespaces, and must stay
    changed = f"key.revision BETWEEN {first} AND {last}"
    return f"RESTORE FROM {in_quotes(namespace)} WHERE {changed} AS OF REVISION {first - 1};"


def _commits(client: Client, first: int, last: int) -> _Commits:
    """Return the commits of a range, or none if the history lacks a part of one."""
    with suppress(Error):  # a Redis has no history
        rows = client.run(_LISTED, (first, last)).rows
        commits: _Commits = {revision: changes.to_python() for revision, _, _, changes, *_ in rows}
        if not any("history" in table for changes in commits.values() for table in changes.values()):
            return commits
    return {}
