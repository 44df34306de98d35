"""Carry out CHECK ACCESS: say whether a user may run a statement, and which grant decides. The statement is not run.

The answer has a row for each namespace and sequence that the statement uses, also through views.

Of the rules for limited users, only the one that forbids PURGE is checked here. DRY RUN checks all of them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.protocol.commands import COMMANDS, keys_of, properties_of
from kvql.result import Notice, Result, ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.catalog import view_names
from kvql_server.catalog.auth import NAMES, READ, WRITE, Subject, is_of_catalog, rights_on
from kvql_server.catalog.records import Grant, Namespace
from kvql_server.engines.base import Compacted
from kvql_server.model import validation
from kvql_server.model.permitted_key_ranges import Keys
from kvql_server.request.context import SUBQUERIES_MAX, Call
from kvql_server.sql import system_catalog
from kvql_server.sql.planning import table_opening
from kvql_server.sql.planning.table_opening import queries_of, sources_of
from kvql_server.statements.admin import roles, sequence_access
from kvql_server.statements.admin.grants import written
from kvql_server.statements.write.inserts.insert_rows import constant_keys
from kvql_server.statements.write.put_decoding import UPDATE
from kvql_server.system.user_limits import limit_text
from kvql_server.transaction import Transaction

COLUMNS: Final = (
    ResultColumn("allowed", Type.BOOLEAN), ResultColumn("right", Type.TEXT), ResultColumn("namespace", Type.TEXT),
    ResultColumn("because", Type.TEXT),
)  # fmt: skip


_SHOWN_MAX: Final = 10
"""The maximum number of grants in an answer."""
_PURGE_MAY_NEED_MORE: Final = Notice(
    "PURGE also requires the ADMIN privilege on every table that it affects through a foreign key",
    "to check these privileges, run DRY RUN PURGE … as this user",
)
"""The answer cannot list these tables, because they depend on the rows and their history."""


class Needs(NamedTuple):
    """The right that a statement needs on a namespace, and on these keys if it names keys."""

    right: int
    namespace: str
    keys: Sequence[str]
    creates: bool
    """Whether the statement creates the namespace if it does not exist."""
    generates_keys: bool = False
    """Whether the statement inserts rows without a key. Only users who may write all keys can do that."""
    is_source: bool = False
    """Whether a query names it after FROM, where a view, a sequence or a table of the catalog can stand, too."""
    defaults: frozenset[str] = frozenset()
    """The columns that the statement sets to DEFAULT, in lower case."""


async def check(transaction: Transaction, call: Call) -> Result:
    """Carry out ``CHECK ACCESS [AS u] statement``."""
    command = call.request.check_access
    subject = await _subject(transaction, call, command.user)
    limit = await _limit_of(transaction, call, subject)
    if command.statement.HasField("restore_revision"):
        undo_rows = await _rows_of_undo(transaction, call, subject, command.statement.restore_revision)
        return Result(COLUMNS, undo_rows, len(undo_rows), notices=_limit_notices(limit, undo_rows))
    all_needs = needs_of(call, command.statement)
    sequences = await sequence_access.changed_by(call, command.statement)
    listed = {(needs.right, needs.namespace) for needs in all_needs}
    rows: list[tuple[Any, ...]] = []
    notices: list[Notice] = []
    for needs in all_needs:  # the list grows
        await call.work.turn()
        is_listed = needs.is_source and is_of_catalog(needs.namespace) and system_catalog.exists(needs.namespace)
        if is_listed and not (await system_catalog.load(transaction, call)).hides_catalog(needs.namespace):
            rows.append((True, NAMES[READ], needs.namespace, "everybody may read the catalog"))
            continue
        validation.check_known(needs.namespace)
        record = await call.access.catalog.namespace(transaction, needs.namespace)
        row = await _row(transaction, call, subject, needs, record)
        is_purged = command.statement.HasField("purge_rows") and not needs.is_source
        if is_purged and limit and row[0]:
            row = (False, *row[1:3], f"{limit}, and PURGE can't be undone")
        rows.append(row)
        if record is None or not row[0]:  # the answer must not reveal the definition of a forbidden namespace
            continue
        if is_purged and record.children and not subject.is_admin:
            notices.append(_PURGE_MAY_NEED_MORE)
        sequences += [one.sequence for one in record.fields if one.sequence and one.name.lower() in needs.defaults]
        for further in _implied(call, needs, record):
            if (further.right, further.namespace) not in listed:
                listed.add((further.right, further.namespace))
                all_needs.append(further)
    for name in dict.fromkeys(sequences):
        await call.work.turn()
        allowed, because = await _decide_sequence(transaction, call, subject, name, WRITE)
        rows.append((allowed, NAMES[WRITE], name, because))
    rows = rows or [(True, None, None, "everybody may run it")]
    return Result(COLUMNS, rows, len(rows), notices=notices + _limit_notices(limit, rows))


async def _limit_of(transaction: Transaction, call: Call, subject: Subject) -> str:
    """Describe the user's limits on changed rows, or return an empty string if the user has none."""
    if call.principal.local and not _is_about_another(call):
        return ""
    user = await call.access.catalog.user(transaction, subject.name)
    return "" if user is None else limit_text(subject.name, user.limits)


def _limit_notices(limit: str, rows: Sequence[tuple[Any, ...]]) -> list[Notice]:
    """Point out that a limited user's write can fail despite the privileges. Only running it shows whether it does."""
    if not limit or not all(row[0] for row in rows) or all(row[1] in (None, NAMES[READ]) for row in rows):
        return []
    message = f"{limit}, so the statement still fails if it changes more rows or can't be undone"
    return [Notice(message, "to check this, run the statement with DRY RUN as this user")]


async def _rows_of_undo(
    transaction: Transaction, call: Call, subject: Subject, command: pb.RestoreRevisionCommand
) -> list[tuple[Any, ...]]:
    """The rights of RESTORE REVISION depend on the history, so its own check decides. A refusal is one row, which
    reveals no more than the statement's error."""
    from kvql_server.statements.undoing.driver.statement import Undo

    undo = Undo(transaction, call, command, subject)
    try:
        granted = await undo.prepare()
    except Compacted:  # the engine's message may name a namespace that the user must not know
        raise undo.commits.missing("the history does not go back that far") from None
    except errors.Error as error:
        if error.sqlstate != errors.PERMISSION_DENIED:
            raise
        return [(False, None, None, f"{error.message}: {error.hint}")]
    rows: list[tuple[Any, ...]] = []
    for right, relation in granted:
        needs = Needs(right, relation.name, (), creates=False)
        _, because = decide(subject, needs, relation.record, creates=False)
        rows.append((True, NAMES[right], relation.name, because))
    reason = "is an administrator" if subject.is_admin else "owns the changed objects"
    return rows or [(True, None, None, f"{subject.name} {reason}")]


def _implied(call: Call, needs: Needs, record: Namespace) -> list[Needs]:
    """Return the rights on the sources of a view, or on the tables to which a TRUNCATE cascades."""
    if record.view is not None:
        query = view_names.request_of(record.view)
        reads = _reads(call, query, query.select)
        if needs.is_source:
            return reads
        from kvql_server.sql.ddl_printing.updatable import source_of

        source = source_of(record.view)
        written = needs._replace(namespace=source, keys=(), creates=False)
        return [written, *[one for one in reads if one.namespace != source]]
    if call.request.check_access.statement.truncate.cascade:
        return [needs._replace(namespace=child) for child in record.children]
    return []


async def _decide_sequence(
    transaction: Transaction, call: Call, subject: Subject, name: str | None, right: int
) -> tuple[bool | None, str]:
    """Return whether the user may read or change a sequence, and the reason. Without its name, this may be unknown."""
    catalog = call.access.catalog
    sequence = None if name is None else await catalog.sequence(transaction, name)
    if subject.is_admin and (name is None or sequence is not None):
        return True, f"{subject.name} is an administrator"
    if name is None:
        return None, "the statement computes the name of a sequence"
    if sequence is not None:
        table = await catalog.namespace(transaction, sequence.table) if sequence.table else None
        if table is None and (sequence.owner, sequence.owner_id) in subject.names:
            return True, f"{subject.name} owns the sequence"
        if table is not None and (rights := rights_on(subject, table)).right:
            if right == WRITE and rights.reach is not None:
                return False, f"no grant of WRITE on all keys of {sequence.table}"
            return decide(subject, Needs(right, sequence.table, (), creates=False), table, creates=False)
        if _is_about_another(call):
            return False, f"{subject.name} has no right on the sequence"
    return False, f"{'sequence' if right == WRITE else 'namespace'} {name} does not exist"


def _is_about_another(call: Call) -> bool:
    """Return whether an administrator asks about another user. Only then may the answer reveal that a name exists on
    which the user has no right."""
    return call.request.check_access.user not in ("", call.principal.name)


async def _row(
    transaction: Transaction, call: Call, subject: Subject, needs: Needs, record: Namespace | None
) -> tuple[Any, ...]:
    """Say whether the user has one of the rights that the statement needs."""
    command = call.request.check_access
    if record is None and needs.is_source:
        may_read, because = await _decide_sequence(transaction, call, subject, needs.namespace, READ)
        return may_read, NAMES[READ], needs.namespace, because
    is_visible = record is not None and rights_on(subject, record).right > 0
    if record is not None and is_visible and not record.view and needs.creates and command.statement.HasField("insert"):
        keys = constant_keys(command.statement.insert, record)
        needs = needs._replace(keys=keys or (), generates_keys=keys is None)
    allowed, because = decide(subject, needs, record, creates=await call.access.may_create(transaction, subject))
    is_of_view = record is not None and record.view is not None and not needs.is_source
    if allowed and is_of_view and not _passes_view(command.statement, record):
        allowed, because = False, f"{needs.namespace} is a view, and has no pairs"
    writes_rows = needs.right > READ and not command.statement.HasField("purge_rows")
    if allowed and record is not None and record.materialized and writes_rows:
        allowed, because = False, f"{needs.namespace} is a materialized view, which only REFRESH changes"
    if record is not None and not is_visible and _is_about_another(call):
        because = f"{subject.name} has no right on the namespace"
    return allowed, NAMES[needs.right], needs.namespace, because


def _passes_view(statement: pb.Request, record: Namespace | None) -> bool:
    """Return whether a statement writes to the table behind a view."""
    from kvql_server.sql.ddl_printing.updatable import obstacle

    is_write = properties_of(statement).passes_views or statement.HasField("writing_select")
    return is_write and record is not None and record.view is not None and not obstacle(record.view)


async def _subject(transaction: Transaction, call: Call, name: str) -> Subject:
    own = await call.access.subject(transaction, call.principal)
    if not name or name == own.name:
        return own
    await call.access.check_admin(transaction, call.principal, "check the access of other users")
    user = await roles.user_named(transaction, call, name)
    return await call.access.with_roles(transaction, name, user)


def needs_of(call: Call, request: pb.Request) -> list[Needs]:
    """Return the rights that a statement needs, each with its namespace and keys. Raise 0A000 for a statement that
    neither reads nor writes data."""
    kind = request.WhichOneof("command")
    if kind is None or not COMMANDS[kind].explain:
        raise errors.error(errors.NOT_SUPPORTED, "CHECK ACCESS requires a statement that reads or writes data")
    known, command = COMMANDS[kind], getattr(request, kind)
    if not known.right:
        return []
    inner = [need for query in queries_of(request) if query.HasField("write") for need in needs_of(call, query.write)]
    if kind in ("select", "writing_select"):
        return [*inner, *_reads(call, request, command)]
    if kind == "transfer":
        return _of_transfer(call, command)
    keys = keys_of(request)
    creates = kind in ("insert", "push") or (kind == "write" and command.mode != UPDATE)
    needs = Needs(
        pb.Right.Value(f"RIGHT_{known.right}"), call.namespace(getattr(command, "namespace", "")), keys, creates
    )
    needs = needs._replace(defaults=frozenset(sequence_access.columns_set_to_default(command)))
    own = command.select if kind == "insert" else pb.SelectCommand(sources=getattr(command, "sources", ()))
    inner += [needs._replace(namespace=name) for name in request.truncate.others[:SUBQUERIES_MAX]]
    return [needs, *inner, *_reads(call, request, own)]


def _of_transfer(call: Call, command: pb.TransferCommand) -> list[Needs]:
    """Return the privileges on the source and the target. A prefix is checked like a key, so a grant must cover it all.
    COPY PREFIX is the exception for the source, because it simply leaves out the keys that the user can't read."""
    source_keys = [command.key] if command.is_rename or not command.is_prefix else []
    new_key = command.new_key if command.HasField("new_key") else command.key
    return [
        Needs(WRITE if command.is_rename else READ, call.namespace(), source_keys, creates=False),
        Needs(WRITE, call.namespace(command.namespace), [new_key], creates=True),
    ]


def _reads(call: Call, request: pb.Request, command: pb.SelectCommand) -> list[Needs]:
    """Return the rights that a query needs, and those inside its statement."""
    read: list[str] = []
    has_sources = properties_of(request).searches_rows
    for query in (command, *queries_of(request)):
        named = [source.name for source in sources_of(query) if source.kind in table_opening.READ]
        named += [name for source in query.sources for name in _named_in_report(source) if name]
        listings = [source.show_prefixes for source in query.sources if source.HasField("show_prefixes")]
        named += [call.namespace(listing.namespace) for listing in listings]
        # without FROM, a subquery of a query with sources reads their rows
        read += [call.namespace(name) for name in named if name or not has_sources]
        has_sources = has_sources or (query is command and bool(sources_of(query)))
    return [Needs(READ, name, (), creates=False, is_source=True) for name in [*dict.fromkeys(read)][:SUBQUERIES_MAX]]


def _named_in_report(source: pb.Source) -> tuple[str, ...]:
    """Return the tables that SHOW DIFF or SHOW HISTORY names after FROM. Other tables are simply left out of a report
    if the user may not read them."""
    return source.show_diff.old_state.namespace, source.show_diff.new_state.namespace, source.show_history.namespace


def decide(subject: Subject, needs: Needs, record: Namespace | None, *, creates: bool) -> tuple[bool, str]:
    """Return whether the user has the right that the statement needs, and the reason as text."""
    name = needs.namespace
    may_create = needs.creates and creates
    if record is None:
        if may_create:
            return True, "the statement creates the namespace"
        return False, f"namespace {name} does not exist"
    if subject.is_admin:
        return True, f"{subject.name} is an administrator"
    if subject.owns(record):
        return True, f"{subject.name} owns the namespace"
    if not rights_on(subject, record).right:
        return False, "the name is taken" if may_create else f"namespace {name} does not exist"
    grants = [grant for grant in subject.grants_on(record) if grant.right >= needs.right]
    if not grants:
        return False, f"no grant of {NAMES[needs.right]}"
    if needs.generates_keys and all(grant.prefix for grant in grants):
        return False, "rows without a key need a grant on all keys"
    covered = Keys(grant.prefix for grant in grants)
    for key in needs.keys:
        if key not in covered:
            return False, f"no grant covers key {key}"
    return True, "; ".join(written(grant, name, record, subject.name) for grant in _deciding(grants, needs.keys))


def _deciding(grants: list[Grant], keys: Sequence[str]) -> list[Grant]:
    """Return the grants that allow the statement. A grant on all keys is enough alone. Otherwise, return the grants
    that cover the first ``_SHOWN_MAX`` keys, or the first grants if the statement names no keys."""
    whole = next((grant for grant in grants if not grant.prefix), None)
    if whole is not None:
        return [whole]
    if not keys:
        return grants[:_SHOWN_MAX]
    shown = keys[:_SHOWN_MAX]
    return list(dict.fromkeys(next(grant for grant in grants if key.startswith(grant.prefix)) for key in shown))
