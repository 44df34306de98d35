"""Carry out SHOW DIFF, and open the states of ``SHOW DIFF FROM a [AS OF …] [TO b [AS OF …]]``."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import NamedTuple

from kvql import errors
from kvql.errors import Error
from kvql.result import Notice, Result
from kvql.v1 import kvql_pb2 as pb
from kvql_server.catalog.records import NAMESPACE, Namespace, decode_entry
from kvql_server.engines.base import SYSTEM_NAMESPACE, Compacted
from kvql_server.request.context import Call
from kvql_server.request.reports import Report
from kvql_server.sql.costing import count_steps
from kvql_server.sql.expressions.traps import resembles_glob
from kvql_server.sql.history import as_of, former_tables
from kvql_server.sql.operators.tables import Table
from kvql_server.statements.count_and_show import keys_of
from kvql_server.statements.diff import definitions
from kvql_server.statements.diff.cancelled_changes import ReversalSearch
from kvql_server.statements.diff.definitions import Named, Redefinition
from kvql_server.statements.diff.filtered_commits import ChosenCommits
from kvql_server.statements.diff.pairs import Span, States
from kvql_server.statements.diff.revisions import Commits, has_same_columns
from kvql_server.statements.diff.rows import Compared, DiffRows
from kvql_server.statements.diff.uncommitted import Uncommitted
from kvql_server.statements.read.history_columns import OF_DIFF
from kvql_server.statements.show_history.history_visibility import Sight
from kvql_server.statements.show_history.named_keys import NamedKeys
from kvql_server.transaction import Transaction


class _Found(NamedTuple):
    """What one form of the statement compares. ``reader`` has opened the tables in ``used``."""

    redefinitions: Sequence[Redefinition]
    compared: Compared
    notices: list[Notice]
    reader: Transaction
    used: Sequence[tuple[str, Namespace]]
    reversals: ReversalSearch | None = None
    named_keys: NamedKeys | None = None


async def show(transaction: Transaction, call: Call) -> Result:
    return (await open_report(transaction, call, call.request.show_diff, is_displayed=True)).result(OF_DIFF)


async def open_report(
    transaction: Transaction, call: Call, command: pb.ShowDiffCommand, *, is_displayed: bool = False
) -> Report:
    """Check the statement and open its snapshots. The values are compared only when the rows are read.

    A diff that ``is_displayed`` hides secret values. After FROM, it is data that a query asks for, so it has them.
    """
    _check_form(command)
    with ExitStack() as closing:
        if command.transaction:
            found = await _of_transaction(transaction, call, closing)
        elif command.HasField("first") or command.HasField("where"):
            found = await _of_commits(transaction, call, command, closing)
        else:
            found = await _of_states(transaction, call, command, closing)
        check = call.access.check_while_reading(found.reader, call.principal, found.used)
        columns = ("key", "value", "key.expires_at") if command.verbose else ("key", "value")
        transaction.will_read(columns, found.notices)
        kept = closing.pop_all()
    rows = DiffRows(
        call, command, found.redefinitions, found.compared, found.notices, kept, found.reversals, found.named_keys
    )
    if is_displayed:
        rows.hides_secrets = True
        rows.hides_all = command.transaction and transaction.names.may_have_copied_secrets
    else:
        rows.names = transaction.names
        for name in [name for name, record in found.used if record.is_secret]:
            transaction.names.secrets.setdefault(name, {})
    return Report(rows.pages, found.notices, check, kept)


def _check_form(command: pb.ShowDiffCommand) -> None:
    """Reject a command that mixes the forms. Only a client that builds its own requests can send one."""
    has_commits = command.HasField("first") or command.HasField("where")
    has_states = command.HasField("old_state") or command.HasField("pattern")
    if (command.transaction and (has_commits or has_states)) or (command.HasField("where") and has_states):
        raise errors.error(
            errors.INVALID, "SHOW DIFF accepts only one of the following: two states, a set of commits, or TRANSACTION"
        )


async def _of_transaction(transaction: Transaction, call: Call, closing: ExitStack) -> _Found:
    if not transaction.is_block:
        hint = "run BEGIN before the changes; for a committed change, use SHOW DIFF REVISION"
        raise errors.error(errors.NO_TRANSACTION, "SHOW DIFF TRANSACTION can only be used in a transaction", hint=hint)
    closing.callback(transaction.share().release)
    own = Uncommitted(transaction, call)
    await own.prepare()
    return _Found(own.redefinitions, lambda _: own.states, await call.preview_limit(transaction), own.reader, own.used)


async def _of_commits(transaction: Transaction, call: Call, command: pb.ShowDiffCommand, closing: ExitStack) -> _Found:
    newest = transaction.newest()
    closing.callback(newest.close)
    call.work.saw(newest.revision)
    sight = await Sight.read(newest, call)
    transaction.names.opened.update(newest.names.opened)  # a cursor checks these rights before each fetch
    if command.HasField("where"):
        chosen = ChosenCommits(newest, sight, command)
        notices = await chosen.prepare(transaction)
        reversals = chosen.reversals()
        return _Found(
            chosen.redefinitions, chosen.states, notices, newest, sight.existing, reversals, chosen.named_keys
        )
    last = command.last if command.HasField("last") else command.first
    commits = Commits(newest, sight, command.first, last)
    notices = await commits.prepare()
    reversals = ReversalSearch(sight, command.first - 1, last)
    return _Found(commits.redefinitions, commits.states, notices, newest, sight.existing, reversals)


# ── FROM … TO ─────────────────────────────────────────────────────────────────────────────────────────────────────


async def _of_states(transaction: Transaction, call: Call, command: pb.ShowDiffCommand, closing: ExitStack) -> _Found:
    newest = transaction.newest()
    closing.callback(newest.close)
    closing.callback(transaction.share().release)
    old, new = await _open(transaction, call, command, closing)
    has_expiry = command.verbose or transaction.abilities.has_history
    states = States(transaction, old.name, old, new, _span(transaction, newest, old, new), has_expiry=has_expiry)
    is_one_table = old.name == new.name
    before, after = [
        definitions.of_table(*await _definition(transaction, call, table), call.dialect, has_own_names=is_one_table)
        for table in (old, new)
    ]
    # LIKE asks about certain keys, and a definition has none
    redefinitions = [] if command.HasField("pattern") else [Redefinition(old.name, None, before, after)]
    used = [(table.namespace, table.record) for table in (old, new)]
    return _Found(redefinitions, lambda _: [states], _slips(command, old, new), transaction, used)


async def _definition(transaction: Transaction, call: Call, table: Table) -> Named:
    """Return the name and the record that a table had in one of the compared states."""
    present = Named(table.name, table.record)
    if not isinstance(table.reader, as_of.AsOf):
        return present
    revision = table.reader.revision
    if table.reader.time != as_of.AS_COMMITTED:  # that revision is the table's last write before the time
        with suppress(Compacted):
            revision = max(revision, await call.engine.find_revision(SYSTEM_NAMESPACE, table.reader.time))
    oldest, _ = await call.engine.find_oldest(SYSTEM_NAMESPACE)
    revision = max(revision, oldest)
    storage = table.record.storage_of(table.namespace)
    # without a later commit to the record, the stored one applies, which lacks the transaction's own changes
    stored = await transaction.snapshot.get(SYSTEM_NAMESPACE, NAMESPACE + table.namespace)
    earlier = [] if stored is None else [Named(table.namespace, decode_entry(stored, Namespace))]
    if revision < transaction.revision:
        async for page in transaction.snapshot.changes(SYSTEM_NAMESPACE, revision, transaction.revision):
            await call.work.turn()
            earlier += [old for old, _ in definitions.tables_in(page).values() if old is not None]
    return next((one for one in reversed(earlier) if one.record.storage_of(one.name) == storage), present)


async def _open(transaction: Transaction, call: Call, command: pb.ShowDiffCommand, closing: ExitStack) -> list[Table]:
    tables = []
    steps = 0
    for item, state in enumerate((command.old_state, command.new_state), 1):
        namespace = call.namespace(state.namespace or command.old_state.namespace)
        clause = state.as_of if state.HasField("as_of") else None
        try:
            table = await _open_present(transaction, call, namespace, clause, steps, item)
        except Error as e:
            if clause is None or e.sqlstate not in (errors.COMPACTED, errors.NO_SUCH_NAMESPACE):
                raise
            if (former := await _open_former(transaction, call, namespace, clause, steps)) is None:
                raise
            table = former
        if isinstance(table.reader, as_of.AsOf):
            closing.callback(table.reader.close)
            asked, _ = keys_of(command)
            table.reader.check_access(namespace, asked.keys, asked.start, asked.end)
            await table.reader.check_kept(namespace, asked)
            steps += count_steps(state.as_of.revision) + count_steps(state.as_of.timestamp)
        if table.is_current:
            table.freeze()
            path, _ = keys_of(command)
            if path.keys is None:  # the result also depends on the pairs that are not read
                transaction.guard(namespace, path.start, path.end)
        tables.append(table)
    return tables


async def _open_present(
    transaction: Transaction, call: Call, namespace: str, clause: pb.AsOf | None, steps: int, item: int
) -> Table:
    """Open the table that has a name now, in its present state or in the earlier one that ``clause`` names."""
    try:
        record = await call.access.with_pairs(transaction, call.principal, namespace)
    except Error as e:
        e.item = item
        raise
    reader: as_of.Reader = transaction
    if clause is not None:
        reader = await as_of.as_of(transaction, call, namespace, record, clause, steps)
    return Table(transaction, namespace, record, reader, 0)


async def _open_former(transaction: Transaction, call: Call, name: str, clause: pb.AsOf, steps: int) -> Table | None:
    """Open the dropped or renamed table that had a name at the time of ``clause``, if the user may restore it."""
    present = await call.access.find(transaction, call.principal, name)
    former = await former_tables.find(transaction, call, name, present, clause, steps)
    if former is None:
        return None
    reader = await former_tables.read(transaction, call, name, former, clause, steps)
    table = Table(transaction, former.private_name, former.record, reader, 0)
    table.name = name
    return table


def _span(transaction: Transaction, newest: Transaction, old: Table, new: Table) -> Span | None:
    """Return the history between two states, unless they can differ in a way that it does not record."""
    if old.namespace != new.namespace or transaction.writes:
        return None
    readers = [table.reader if isinstance(table.reader, as_of.AsOf) else transaction for table in (old, new)]
    revisions = sorted([reader.revision for reader in readers])
    if not has_same_columns(old.record, *revisions):
        return None
    if readers[0].time != readers[1].time:  # a pair can have expired before the commit that removes it
        revisions.append(newest.revision)
    return Span(newest.snapshot, transaction.storage(old.namespace), revisions)


def _slips(command: pb.ShowDiffCommand, old: Table, new: Table) -> list[Notice]:
    if old.namespace == new.namespace and old.is_current and new.is_current:
        hint = "add AS OF TIMESTAMP '1 hour ago', or use TO to specify another namespace"
        return [Notice(f"{old.record.noun} {old.namespace} is being compared with itself", hint, errors.DOUBT)]
    if resembles_glob(command.pattern):
        return [
            Notice("* and ? are ordinary characters in LIKE", "use % to match any sequence of characters", errors.DOUBT)
        ]
    return []
