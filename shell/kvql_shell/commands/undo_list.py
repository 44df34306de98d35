"""Remember the changes that were made at the prompt, so that ``undo`` can revert them, newest first.

A change is all that one statement, transaction or file has committed. Other sessions can commit in between, so a change
is identified by a range of revisions together with the ``session`` that the history has recorded for its commits.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from kvql import ast, errors
from kvql.errors import Error
from kvql.language.names import short
from kvql.node import found
from kvql.values import quote
from kvql_shell.scripts.undo import revision_now

if TYPE_CHECKING:
    from kvql.result import Result
    from kvql_shell.session import Session

LASTING: Final = "users, privileges, sequence values, purged data, temporary tables or namespaces without a history"
_COMMITS_MAX: Final = 20_000
_LISTING: Final = "SELECT revision, session FROM (SHOW HISTORY VERBOSE WHERE revision {} AND expired = 0 LIMIT {}) AS h"
_INTERRUPTIONS: Final = (errors.CANCELLED, errors.CONNECTION_LOST, errors.DISK_FULL, errors.LIMIT)


class Change(NamedTuple):
    title: str
    log_position: int
    """The index of its first statement in ``SessionLog.committed``."""
    restore: str = ""
    """The statement that undoes it, or "" if there is an ``obstacle``."""
    obstacle: str = ""
    condition: str = ""
    """Selects its commits in SHOW HISTORY."""
    oldest: int = 0
    is_partial: bool = False
    """Whether some of its effects may be among the ``LASTING`` ones."""
    text: str = ""
    """The whole statement, which ``title`` may shorten."""
    namespace: str = ""
    """The namespace that was in use."""


class UndoList:
    """Run each statement or file inside ``recording``. Pass everything that it runs to the two ``note`` methods."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._store: object = None
        self._changes: list[Change] = []
        self._session_ids: set[str] = set()
        """The IDs that the history shows for this shell's connections."""
        self._revisions: set[int] = set()
        """The revisions that the running statement or file is known to have committed."""
        self._listings: dict[str, dict[int, str]] = {}
        self._has_changed_rows = False
        self._has_lasting_effect = False

    @property
    def changes(self) -> list[Change]:
        """The changes in the current store, oldest first. Each connection to ``:memory:`` has a store of its own."""
        target = self._session.access.target
        store = self._session.client if target.parsed.kind == "memory" else target
        if store is not self._store:
            self._store = store
            self._changes = []
        return self._changes

    def note_statement(self, statement: ast.Statement | None) -> None:
        from kvql.migrations.scripts import ABOUT_RIGHTS  # imported here, so that the first prompt appears sooner

        sets_sequence = isinstance(statement, ast.Select) and "setval" in [
            call.name.lower() for call in found(statement, ast.Call)
        ]
        self._has_lasting_effect |= sets_sequence or isinstance(statement, ABOUT_RIGHTS) or _purges(statement)

    def note_result(self, result: Result) -> None:
        self._revisions.add(self._session.client.last_revision)
        self._has_changed_rows |= bool(result.changes)

    def look_up(self, revision: int) -> None:
        """Read a commit from the history now, so that the prompt need not wait for this after the result."""
        with suppress(Error):
            self._listed(f"= {revision}")

    @contextmanager
    def recording(self, statement: ast.Statement | None, text: str, log_position: int) -> Iterator[None]:
        client = self._session.client
        earlier = client.last_revision
        since = None
        if _may_commit_often(statement):
            since = earlier
            with suppress(Error):  # the statement itself will report a failed transaction or a lost connection
                since = max(earlier, revision_now(client))
        self._revisions = set()
        self._listings = {}
        self._has_changed_rows = False
        self._has_lasting_effect &= client.transaction_state != "none"
        self.note_statement(statement)
        is_uncertain = False
        try:
            yield
        except Error as error:
            is_uncertain = may_have_committed(statement, error)
            raise
        finally:
            self._revisions = {one for one in (*self._revisions, client.last_revision) if one > earlier}
            if client.foreign is None and (self._revisions or is_uncertain):
                change = Change(_title(statement, text), log_position, text=text, namespace=client.namespace)
                self.changes.extend(self._completed(change, statement, since))

    def _completed(self, change: Change, statement: ast.Statement | None, since: int | None) -> Iterator[Change]:
        """Yield the change with its undo or its obstacle, unless it has changed nothing."""
        if since is None and not self._revisions:
            yield change._replace(obstacle="the shell doesn't know whether it was committed")
            return
        try:
            listed = self._listed(f"= {max(self._revisions)}" if since is None else f"> {since}")
        except Error as error:
            yield change._replace(obstacle=f"its commits could not be listed ({error.message})")
            return
        self._session_ids |= {listed[revision] for revision in self._revisions if listed.get(revision)}
        own = {revision: session for revision, session in listed.items() if session in self._session_ids}
        # a write that has changed no rows may still have used up numbers of a sequence
        only_counts = isinstance(statement, ast.Insert | ast.Merge | ast.Select) and not self._has_changed_rows
        if own and not _purges(statement):
            is_cut = since is not None and len(listed) == _COMMITS_MAX  # then it may have begun before all of these
            first = since + 1 if since is not None and is_cut else min(own)
            has_unlisted = not is_cut and not self._revisions.issubset(own)
            yield _with_undo(change, own, first)._replace(is_partial=self._has_lasting_effect or has_unlisted)
        elif not self._revisions and listed and not self._session_ids:
            yield change._replace(obstacle="it failed, and the shell can't tell which commits it had made by then")
        elif self._revisions and (self._has_lasting_effect or not only_counts):
            yield change._replace(obstacle=f"an undo doesn't cover {LASTING}")

    def _listed(self, comparison: str) -> dict[int, str]:
        """Return the session ID of each commit whose revision satisfies a comparison such as ``> 7``."""
        client = self._session.client
        if comparison not in self._listings:
            with client.sibling() if client.transaction_state != "none" else nullcontext(client) as reader:
                self._listings[comparison] = dict(reader.run(_LISTING.format(comparison, _COMMITS_MAX)).rows)
        return self._listings[comparison]


def _with_undo(change: Change, commits: dict[int, str], first: int) -> Change:
    last = max(commits)
    is_own = f"session IN ({', '.join(map(quote, sorted(set(commits.values()))))})"
    restore = f"RESTORE REVISION {first}" + (f" TO {last} WHERE {is_own}" if first < last else "")
    condition = f"revision BETWEEN {first} AND {last} AND {is_own}"
    return change._replace(restore=restore, condition=condition, oldest=min(commits))


def may_have_committed(statement: ast.Statement | None, error: Error) -> bool:
    """Return whether a statement that has failed may still have made changes."""
    if error.sqlstate == errors.OUTCOME_UNKNOWN or getattr(statement, "batch_size", None) is not None:
        return True
    return isinstance(statement, ast.Import) and error.sqlstate in _INTERRUPTIONS


def _may_commit_often(statement: ast.Statement | None) -> bool:
    has_batches = getattr(statement, "batch_size", None) is not None
    return has_batches or isinstance(statement, ast.Import | ast.SourceFile | ast.CopyStream)


def _purges(statement: ast.Statement | None) -> bool:
    return isinstance(statement, ast.PurgeRows) or getattr(statement, "purge", False)


def _title(statement: ast.Statement | None, text: str) -> str:
    if isinstance(statement, ast.Commit):
        return "the transaction"
    words = text.split()
    if isinstance(statement, ast.CreateUser | ast.AlterUser):  # the rest may be a password
        return " ".join([*words[:3], "…"])
    return short(" ".join(words))
