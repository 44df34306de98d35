"""Carry out COUNT, SHOW KEYS, SHOW DATA and SHOW NAMESPACES.

Commands such as ``kvql exec`` list a prefix and then exit. Importing the SQL compiler would take a fifth of their time,
so this module only does that for other patterns.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.errors import Reason
from kvql.language.names import prefix_pattern
from kvql.result import Notice, Result, ResultColumn, WarningNotice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.catalog.auth import rights_on
from kvql_server.catalog.records import PUBLIC
from kvql_server.engines.base import DamagedLayer, Page
from kvql_server.model.permitted_key_ranges import prefix_end
from kvql_server.request.context import Call
from kvql_server.request.pages import Pages
from kvql_server.statements import keys
from kvql_server.system.user_limits import limit_text
from kvql_server.transaction import Transaction
from kvql_server.transaction.read_digest import EXISTENCE

if TYPE_CHECKING:
    from kvql_server.sql.expressions.access_path import Path

COUNT: Final = (ResultColumn("count", Type.INTEGER),)
KEY: Final = (ResultColumn("key", Type.TEXT),)
NAMESPACES: Final = (
    ResultColumn("namespace", Type.TEXT),
    ResultColumn("owner", Type.TEXT),
    ResultColumn("count", Type.INTEGER),
)
PUBLIC_NAMESPACES: Final = (
    ResultColumn("namespace", Type.TEXT), ResultColumn("id", Type.TEXT), ResultColumn("max_age", Type.INTEGER),
    ResultColumn("types", Type.TEXT),
)  # fmt: skip

Rows = list[tuple[Any, ...]]


def keys_of(command: pb.ListCommand | pb.ShowDiffCommand) -> tuple[Path, Callable[[str], bool] | None]:
    """Return the keys to read, and a test if not all of them match."""
    from kvql_server.sql import expressions
    from kvql_server.sql.expressions.access_path import FULL

    if not command.HasField("pattern"):
        return FULL, None
    like = expressions.compiled_like(command.pattern, "\\", False)
    path = expressions.like_path(like, command.pattern)
    return path, None if path.exact else like.matches


async def pattern_notices(
    transaction: Transaction, call: Call, namespace: str, command: pb.ListCommand
) -> list[Notice]:
    """Return a notice if the pattern misses keys because it uses ``*`` as a wildcard."""
    from kvql_server.sql.expressions.traps import resembles_glob

    if not resembles_glob(command.pattern):
        return []
    from kvql_server.sql.expressions.likely_mistakes import literal, reporting

    missed = await literal.of_pattern(command.pattern, ("key",), partial(transaction.look, namespace), call.work)
    return reporting.of_request(missed, call.statement)


def _prefix_of(command: pb.ListCommand) -> str | None:
    """Return the prefix whose keys a command lists, or None if its pattern is more than a prefix."""
    if not command.HasField("pattern"):
        return ""
    prefix = re.sub(r"\\(.)", r"\1", command.pattern[:-1])
    return prefix if prefix_pattern(prefix) == command.pattern else None


def _scan_range(transaction: Transaction, namespace: str, start: str, end: str | None) -> AsyncIterator[Page]:
    if transaction.digest is not None:
        transaction.digest.add_range(transaction.storage(namespace), EXISTENCE, start, end)

    async def pages() -> AsyncIterator[Page]:  # the scan adds a guard, so it must wait until a page is needed
        async for page in transaction.scan(namespace, start, end):
            yield page

    return pages()


def _scan_path(transaction: Transaction, namespace: str, path: Path) -> AsyncIterator[Page]:
    from kvql_server.sql.scans.pairs import read

    if path.keys is None:
        return _scan_range(transaction, namespace, path.start, path.end)
    if transaction.digest is not None:
        transaction.digest.add_keys(transaction.storage(namespace), EXISTENCE, path.keys)
    return read(transaction, namespace, path)


async def show(transaction: Transaction, call: Call) -> Result:
    """Carry out COUNT, SHOW KEYS and SHOW DATA. The returned rows are sorted by key."""
    command = call.request.list
    namespace = call.namespace(command.namespace)
    record = await call.access.with_pairs(transaction, call.principal, namespace)
    prefix = _prefix_of(command)
    if prefix is None:
        path, matches = keys_of(command)
        notices = await pattern_notices(transaction, call, namespace, command)
        scan = _scan_path(transaction, namespace, path)
    else:
        matches = None
        notices = []
        scan = _scan_range(transaction, namespace, prefix, prefix_end(prefix))

    digest = transaction.digest
    storage = transaction.storage(namespace)
    shows_values = command.what not in (pb.ListCommand.COUNT, pb.ListCommand.KEYS)

    async def pairs() -> AsyncIterator[Page]:
        async for page in scan:
            call.work.page_done()
            await call.work.turn()
            yield page if matches is None else Page.of([pair for pair in page if matches(pair[0])])

    if command.what == pb.ListCommand.COUNT:
        transaction.will_read(())
        if not command.HasField("pattern"):
            return Result(COUNT, [(await transaction.count(namespace, call.work.turn),)], 1)
        return Result(COUNT, [(sum([len(page) async for page in pairs()]),)], 1, notices)
    columns, shared = (KEY if command.what == pb.ListCommand.KEYS else keys.columns_of(call), transaction.share())

    async def pages() -> AsyncIterator[Rows]:
        left, stream = command.limit if command.HasField("limit") else None, pairs()
        while left != 0 and (page := await anext(stream, None)) is not None:
            if transaction.names.secrets and shows_values:
                transaction.names.note_secret_reads(namespace, page.keys[:left])
            if digest is not None and shows_values:
                digest.add_keys(storage, keys.returned_fields(call), page.keys[:left])
            if rows := (list(zip(page.keys, strict=True)) if columns is KEY else keys.rows_of(call, page))[:left]:
                yield rows
                left = None if left is None else left - len(rows)

    rows = Pages(pages(), shared.release)
    rows.check = call.access.check_while_reading(transaction, call.principal, [(namespace, record)])
    result = Result(columns, rows, -1, notices)
    transaction.will_read([column.name for column in columns], result.notices)
    return result


async def show_namespaces(transaction: Transaction, call: Call) -> Result:
    """Carry out SHOW NAMESPACES: list the namespaces that the user may read, and count the pairs in them that the
    user may read."""
    with transaction.looking():
        if call.request.namespaces.tables:
            from kvql_server.statements.admin import describing

            return await describing.show_tables(transaction, call)
        if call.request.namespaces.secret:
            return await _secret(transaction, call)
        if call.request.namespaces.public:
            return await _public(transaction, call)
        return await _namespaces(transaction, call)


async def _secret(transaction: Transaction, call: Call) -> Result:
    """List the secret namespaces that the user may read, for clients that must hide their values."""
    subject = await call.access.subject(transaction, call.principal)
    found = await call.access.catalog.namespaces(transaction)
    rows = [(name,) for name, record in found if record.is_secret and rights_on(subject, record).right]
    return Result((ResultColumn("namespace", Type.TEXT),), rows, len(rows))


async def _public(transaction: Transaction, call: Call) -> Result:
    """List the public namespaces that the user may read, for gateways."""
    from hashlib import blake2b

    subject = await call.access.subject(transaction, call.principal)
    if subject.is_gateway and call.request.namespaces.HasField("gateway"):
        call.sessions.gateways.report(call.principal.name, call.request.namespaces.gateway)
    rows: Rows = []
    for name in sorted(call.access.catalog.public):
        await call.work.turn()
        record = await call.access.catalog.namespace(transaction, name)
        if record is None or PUBLIC not in record.options:
            continue  # it was dropped, or changed by a commit that this transaction does not see
        if (await call.access.rights(transaction, call.principal, subject, name, record)).right:
            place = f"{call.engine.store_id}/{record.storage_of(name)}"
            id = blake2b(place.encode(), digest_size=8).hexdigest()
            rows.append((name, id, record.options.get("max_age"), record.options.get("types")))
    return Result(PUBLIC_NAMESPACES, rows, len(rows))


async def _namespaces(transaction: Transaction, call: Call) -> Result:
    from kvql_server.statements.admin import dropped

    subject = await call.access.subject(transaction, call.principal)
    rows: Rows = []
    notices = []
    account = call.lane.account
    if account is not None and account.rows_max is not None:
        # an import begins with this statement, and learns from the notice that it must run as one commit
        notice = Notice(limit_text(account.user, account.limits), sqlstate=errors.LIMITED_USER)
        notices.append(notice.about(reason=Reason.LIMITED_USER, subject=str(account.rows_max)))
    for name, record in await call.access.catalog.namespaces(transaction):
        await call.work.turn()
        rights = await call.access.rights(transaction, call.principal, subject, name, record)
        if rights.right and record.view is None:
            transaction.open(name, record.storage_of(name), rights.reach, record.conversion)
            try:
                rows.append((name, record.owner, await transaction.count(name, call.work.turn)))
            except DamagedLayer as e:
                rows.append((name, record.owner, call.engine.size(record.storage_of(name))[0]))
                notices.append(WarningNotice(f"the number of pairs in namespace {name} is an estimate: {e}"))
    return Result(NAMESPACES, rows, len(rows), notices=notices + await dropped.listed(transaction, call))
