"""Find the existing rows that an IMPORT would overwrite, for the notice of DRY RUN IMPORT.

Only the store knows which rows conflict, because that depends on primary keys, unique indexes and the condition of ON
CONFLICT. So each batch is sent as a DRY RUN of the statement that would write it.
"""

from __future__ import annotations

from typing import Any, Final

from kvql import ast, errors
from kvql.compiler.statements import Prepared
from kvql.errors import Error
from kvql.files.host import Host
from kvql.files.keys import Pairs
from kvql.files.writes import Statement, Writer, is_plain_upsert
from kvql.language.names import counted, short
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values.differences import differ

_NAMED_MAX: Final = 10
_JOINED_MAX: Final = 500
_JOINED_CHARACTERS_MAX: Final = 1 << 19
_SAVEPOINT: Final = ast.Name("dry run import")


class Rehearsal:
    """Collects the keys of the overwritten rows. A row that would keep its value doesn't count, unless it ``expires``.

    Pass the items of the file to ``add``, and then call ``notices``.
    """

    def __init__(self, host: Host, writer: Writer, *, expires: bool) -> None:
        self._host = host
        self._writer = writer
        self._expires = expires
        self._keys: dict[str, None] = {}
        self._upserts: list[ast.Pair] = []
        """The pairs of a script's UPSERTs that are waiting to be sent as one statement."""
        self._characters = 0
        self._failure: Error | None = None

    def add(self, item: Pairs | Statement) -> None:
        if isinstance(item, Pairs):
            for batch in self._writer.batches_of(item):
                assert isinstance(batch, Pairs)
                self._try_rows(batch)
        elif is_plain_upsert(item):
            assert isinstance(item.statement, ast.Upsert)
            if len(self._upserts) >= _JOINED_MAX or self._characters + len(item.origin.text) > _JOINED_CHARACTERS_MAX:
                self._flush()
            self._upserts += item.statement.pairs
            self._characters += len(item.origin.text)
        else:
            self._try(item.statement)

    def notices(self, noun: str) -> list[Notice]:
        """Return the notice about the overwritten rows. ``noun`` is "row" or "pair"."""
        self._flush()
        if self._failure is not None:
            return [Notice(f"could not check whether existing {noun}s would be overwritten: {self._failure.message}")]
        if not self._keys:
            return []
        named = [short(key) for key in sorted(self._keys)[:_NAMED_MAX]]
        if len(self._keys) > _NAMED_MAX:
            named.append(f"and {len(self._keys) - _NAMED_MAX:,} more")
        message = f"{counted(len(self._keys), f'existing {noun}')} would be overwritten: {', '.join(named)}"
        hint = "to preview the changes, run the IMPORT in a transaction, followed by SHOW DIFF TRANSACTION and ROLLBACK"
        return [Notice(message, hint)]

    def _flush(self) -> None:
        if self._upserts:
            self._try_upserts(self._upserts)
        self._upserts = []
        self._characters = 0

    # The import would reject only the bad rows of a batch and write the others, so a failed batch is halved.

    def _try_rows(self, batch: Pairs) -> None:
        count = len(batch.values)
        if not self._try(self._writer.statement_of(batch)) and count > 1:
            self._try_rows(batch.part(0, count // 2))
            self._try_rows(batch.part(count // 2, count))

    def _try_upserts(self, pairs: list[ast.Pair]) -> None:
        if not self._try(ast.Upsert(tuple(pairs))) and len(pairs) > 1:
            self._try_upserts(pairs[: len(pairs) // 2])
            self._try_upserts(pairs[len(pairs) // 2 :])

    def _try(self, statement: ast.Statement) -> bool:
        """Note the rows that a statement overwrites. Return False if one of its rows makes it fail."""
        if self._failure is not None:
            return True
        self._host.check()
        outcome = self._dry_run(statement)
        if isinstance(outcome, Error):
            if outcome.sqlstate.startswith(("08", "57")):  # the connection is lost, or the user has cancelled
                raise outcome
            if self._writer.is_of_row(outcome) or outcome.sqlstate == errors.MORE_THAN_ONE_ROW:
                return False
            self._failure = outcome
            return True
        rows = list(outcome.rows)
        are_hidden = any(notice.reason == errors.Reason.VALUES_HIDDEN for notice in outcome.notices)
        for change, key, old, new in rows:
            if change != "INSERT" and (self._expires or are_hidden or differ(old, new)):
                self._keys[key] = None
        return True

    def _dry_run(self, statement: ast.Statement) -> Result | Error:
        session = self._host.session
        # an error would abort the user's transaction
        is_in_transaction = session.transaction_state != "none"
        if is_in_transaction:
            session.run(ast.Savepoint(_SAVEPOINT))
        [(_, outcome)] = session.run_many([(_as_dry_run(statement), None)], parameters=self._host.variables or None)
        if is_in_transaction:
            session.run(ast.Rollback(_SAVEPOINT))
            session.run(ast.Release(_SAVEPOINT))
        return outcome


def _as_dry_run(statement: Any) -> Any:
    if not isinstance(statement, Prepared):
        return ast.DryRun(statement)

    def request() -> pb.Request:  # a large batch has no syntax tree
        made = statement.request()
        made.mode = pb.MODE_DRY_RUN
        return made

    return Prepared(request)
