"""Turn changes of pairs into the events that a WATCH sends to its client.

A WATCH can have a condition, as in ``WATCH ns WHERE value > 5``. If a new pair satisfies it, the event is PUT. If a
pair that satisfied it is removed, the event is DELETE or EXPIRE. A changed pair gives the event UPDATE if it satisfies
the condition before and after the change, ENTER if only after it, and LEAVE if only before it. All other changes give
no event.

The events of a commit are sorted by key, except for EXPIRE events, which are sorted by expiry time. A watch with a
condition ends if a column is dropped, renamed or converted. If its user is granted more keys, it includes them from
then on.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from heapq import merge
from itertools import compress, islice
from typing import Any, Final

from kvql import errors
from kvql.language.names import SESSION_NAMES
from kvql.result import ResultColumn
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type
from kvql_server.catalog.records import Namespace
from kvql_server.collections.heads import marked_summary, summary
from kvql_server.engines.base import Change, Commit, Page, WholeEntry
from kvql_server.engines.sizes import run_bytes
from kvql_server.model.history_horizon import Horizon
from kvql_server.model.permitted_key_ranges import Keys, Reach
from kvql_server.request import expiry_column, time_slices
from kvql_server.request.context import Call
from kvql_server.request.running_request import Work
from kvql_server.sql import expressions
from kvql_server.sql.context import sql_context
from kvql_server.sql.expressions import Builder, Scope
from kvql_server.sql.expressions.access_path import FULL, Path, prefix
from kvql_server.sql.expressions.decoding import nodes_with
from kvql_server.sql.expressions.library import functions
from kvql_server.sql.expressions.runtime import time_of
from kvql_server.sql.history.commits import PURGED
from kvql_server.statements.watching import members, replicas

COLUMNS: Final = (
    ResultColumn("event", Type.TEXT), ResultColumn("revision", Type.INTEGER), ResultColumn("key", Type.TEXT),
    ResultColumn("old_value"), ResultColumn("value"), ResultColumn("by", Type.TEXT),
)  # fmt: skip
EXPIRING: Final = (*COLUMNS, expiry_column.COLUMN)
"""The columns of an event if the client has also asked for the expiry times of pairs."""
WHOLE: Final = (
    *COLUMNS, ResultColumn("key.revision", Type.INTEGER), ResultColumn("key.version", Type.INTEGER),
    ResultColumn("key.created_at", Type.TIMESTAMP), ResultColumn("key.updated_at", Type.TIMESTAMP),
    ResultColumn("key.updated_by", Type.TEXT), ResultColumn("key.comment", Type.TEXT), expiry_column.COLUMN,
)  # fmt: skip
"""The columns of an event if the client has asked for whole pairs. In a row, a single item stands for all columns after
the usual ones: the entry of the pair. The module ``whole_pairs`` encodes it."""
OF_MEMBERS: Final = (
    *COLUMNS,
    ResultColumn("member"),
    ResultColumn("score", Type.FLOAT),
    ResultColumn("cursor", Type.TEXT),
)
_NULL: Any = None
_NO_PAIR: Final = WholeEntry(*[_NULL] * 8)
SORTED: Final = 512
"""The number of changes that are sorted at a time. This takes about half a millisecond."""
EVER: Final = -(2**63)
"""When a WATCH reads the existing pairs, it compares expiry times with this time instead of the current time. It is so
early that no pair counts as expired: a pair exists until the commit that deletes it."""
INITIAL: Final = "INITIAL"
LIVE: Final = "LIVE"
"""The name of the event that a client gets after the pairs that existed when the watch began. New changes follow."""

Row = tuple[Any, ...]
"""One event of a watch: a tuple with a value for each of its columns."""
CommitChange = tuple[Commit, Change]
_STRANGERS: Final = frozenset(("old", "new", "excluded"))


class Rows(list[Row]):
    """A list of events for clients. All watches of a namespace with the same condition share it, so that it is created
    only once."""

    __slots__ = ("sent",)

    def __init__(self, rows: Sequence[Row]) -> None:
        super().__init__(rows)
        self.sent: tuple[int, Any] | None = None
        """The message in which these events were already sent, so that they are encoded only once for all watches. The
        number is the id of the request that the message answers."""


class InitialPairs(Page):
    """INITIAL events with whole pairs. They stay columns until they are sent, which takes half the time for the server
    that rows would take."""

    __slots__ = ("revision",)

    def __init__(self, keys: Sequence[str], entries: Sequence[Any], revision: int) -> None:
        super().__init__(keys, entries)
        self.revision = revision

    def parts(self, bytes_max: int) -> Iterator[Any]:
        """Yield the events in parts of at most about ``bytes_max`` bytes. Each part has at least one event."""
        half = len(self) // 2
        if not half or run_bytes(self.keys, [entry.value for entry in self.entries]) <= bytes_max:
            yield self
            return
        for part in (slice(half), slice(half, None)):
            yield from InitialPairs(self.keys[part], self.entries[part], self.revision).parts(bytes_max)


class Condition:
    """The condition of a WATCH, as in ``WATCH ns WHERE value > 5``. It is compiled once, and then checked for each
    changed pair: with the value before the change, and with the value after it."""

    def __init__(self, builder: Builder, path: Path, code: str, asked: bytes, request: pb.Request) -> None:
        """Create the function that checks the condition. ``path`` is the range of keys that can satisfy the condition,
        and ``code`` its Python code. ``asked`` is the condition as the client sent it: watches with the same one share
        their events. ``request`` says what else the client wants to know of each pair."""
        self.collections = path if request.watch.members else None
        """For a watch of members: the keys of the collections. ``path`` then has those of their pairs."""
        self.path = members.pairs_of(path) if request.watch.members else path
        self.whole = request.watch.whole
        self.expiring = request.tell_expiry and not self.whole and not request.watch.members
        self.summary = marked_summary if self.whole else summary
        self.is_replica = request.watch.replica
        self.columns: replicas.NamedColumns | None = None
        """Makes the events of a replica, if the table has a column ``key`` or ``value``."""
        self.asked = bytes([self.whole, self.expiring, self.is_replica]) + asked
        self.keys: Keys | None = None
        """The keys that the user may read; None for all."""
        self.horizon: Horizon | None = None
        self._asked = self.asked
        self._builder = builder
        self._function: Callable[[Page], list[bool]] | None = None
        if code:
            self._function = expressions.test_function(builder, code)

    def limit(self, reach: Reach | None, horizon: Horizon | None = None) -> None:
        """Give no events for keys that the user may not read. Only watches with the same rights share their events.

        Pass the ``horizon`` if the user has got more keys, because the watch may still be behind that grant."""
        self.keys = None if reach is None else reach.reads
        self.horizon = horizon
        rights = (None if self.keys is None else self.keys.ranges, horizon)
        self.asked = self._asked if rights == (None, None) else repr(rights).encode() + b"\0" + self._asked

    def more(self, entry: Any) -> Row:
        """Return what the client wants to know of a pair, in addition to the usual columns."""
        return (entry,) if self.whole else (time_of(entry.expires_at),) if self.expiring else ()

    def of_member(self, key: str, entry: Any) -> Row:
        """Return the further columns of a member's event."""
        return entry.member, entry.score, members.cursor_of(key, entry)

    def shown(self, rows: list[Row]) -> list[Row]:
        """Return those of the events in ``rows`` that the user may see."""
        return rows if self.keys is None else [row for row in rows if row[2] in self.keys]

    async def of(self, page: Page, work: Work) -> list[bool]:
        """Return for each pair of the page whether it satisfies the condition of the watch. All keys must be in
        ``path``, the range of keys that can satisfy it."""
        function = self._function
        if function is None:
            return [True] * len(page)
        out: list[bool] = []
        async for piece in time_slices.in_turns(time_slices.single(page), work, self._builder):
            out += await time_slices.computed(work, function, piece)
        return out


def condition(call: Call, namespace: str, record: Namespace, where: pb.Expression | None, now: int) -> Condition:
    """Compile the WHERE condition of a WATCH. Raise 0A000 if it depends on the current time."""
    if call.request.watch.members:
        scope = Scope(namespace, dialect=call.dialect, strangers=_STRANGERS, members=True)
    else:
        scope = Scope.of(namespace, record, call.dialect, strangers=_STRANGERS)
    builder = Builder(
        scope, now, call.settings.expression_steps_max, sql_context(call).places, user=call.principal.name
    )
    builder.shows_notices = False
    if call.request.watch.replica:
        start = call.request.watch.prefix
        asked = b"%d %s" % (replicas.shape_of(namespace, record), start.encode())
        made = Condition(builder, FULL, "", asked, call.request)
        made.columns = replicas.named_columns(namespace, record, builder, made.more, start)
        if start and made.columns is None:
            made.path = prefix(start, exact=True)
        return made
    if where is None:
        return Condition(builder, FULL, "", b"", call.request)
    path, code = expressions.condition_of(builder, where, 0)
    _check_timeless(where, scope)
    user = "" if SESSION_NAMES.keys().isdisjoint(map(str.lower, where.names)) else builder.user
    return Condition(builder, path, code, where.SerializeToString(deterministic=True) + user.encode(), call.request)


def _check_timeless(where: pb.Expression, scope: Scope) -> None:
    """Raise an error if the condition of a WATCH depends on the current time. Such a condition can become true without
    any change of a pair, and then there would be no event."""
    for node in nodes_with(where, (pb.OP_COLUMN, pb.OP_CALL), 0):
        shown = ""
        if node.op == pb.OP_COLUMN and (found := scope.find(node.parts)).clock not in SESSION_NAMES:
            if scope.members and found.column == "key.expires_at":
                message = "key.expires_at is not available when watching collection members"
                raise errors.error(
                    errors.NOT_SUPPORTED, message, hint="to see expiry times, watch the namespace itself"
                )
            shown = "key.ttl" if found.column == "key.ttl" else found.clock
        elif (
            node.op == pb.OP_CALL and (function := functions.find(node.name)) and function.reads_clock(node.step.arity)
        ):
            shown = f"{node.name}() with one argument" if node.step.arity else f"{node.name}()"
        if shown:
            raise errors.error(
                errors.NOT_SUPPORTED,
                f"a WATCH condition cannot depend on the current time ({shown})",
                hint="compare key.expires_at or key.updated_at with a constant, or pass the time as a parameter",
                item=node.at,
                part=pb.PART_STEP,
            )


async def in_order(commit: Commit, work: Work) -> list[CommitChange]:
    """Return the changes of one commit in the order in which a watch reports them: sorted by key, or by expiry time if
    the commit removes expired pairs. Other requests can run after every ``SORTED`` changes."""
    left = iter(commit.changes)
    run = list(islice(left, SORTED))
    if len(run) == 1:
        return [(commit, run[0])]
    runs = []
    while run:
        run.sort(key=_order)
        runs.append(run)
        await work.turn()
        run = list(islice(left, SORTED))
    out: list[CommitChange] = []
    merged = merge(*runs, key=_order)
    while page := [(commit, change) for change in islice(merged, SORTED)]:
        out += page
        await work.turn()
    return out


def _order(change: Change) -> tuple[int, str]:
    return change.previous.expires_at or 0 if change.expired else 0, members.order_of(change)


def behind(changes: list[CommitChange], key: str) -> list[CommitChange]:
    """Return the changes of a commit that come after the change of ``key``. If ``key`` was not changed, return all
    changes."""
    position = next((at for at, (_, change) in enumerate(changes, 1) if change.key == key), 0)
    return changes[position:]


async def rows(changes: Sequence[CommitChange], where: Condition, work: Work) -> list[Row]:
    """Return the events for some changes of pairs, in the same order. A change gives no event if the pair satisfies the
    condition neither before nor after it."""
    holds, keys = where.path.holds, where.keys
    everything = where.path == FULL
    asked = [pair for pair in changes if everything or holds(pair[1].key)]
    if keys is not None:
        asked = [pair for pair in asked if pair[1].key in keys]
    if (horizon := where.horizon) is not None:
        asked = [pair for pair in asked if pair[0].revision > horizon.of(pair[1].key)]
    if where.collections is not None:
        asked = members.of_changes(asked, where.collections)
    if not asked:
        return []
    if where.columns is not None:
        return where.columns.changed(asked)
    answers = iter(await where.of(_states(asked), work))
    out: list[Row] = []
    for commit, change in asked:
        old, new = change.previous, change.entry
        was = old is PURGED or (old is not None and next(answers))  # nobody knows whether it has matched
        now = new is not None and next(answers)
        if not (was or now):
            continue
        if new is None:
            event = "EXPIRE" if change.expired else "DELETE"
        elif old is None:
            event = "PUT"
        else:
            event = "UPDATE" if was and now else "ENTER" if now else "LEAVE"
        out.append(
            (
                event,
                commit.revision,
                change.key,
                None if old is None or where.is_replica else summary(old.value),
                None if new is None else where.summary(new.value),
                commit.user or None,
            )
        )
        if where.whole or where.expiring:
            out[-1] += where.more(new if now else old)
        elif where.collections is not None:
            out[-1] += where.of_member(change.key, new or old)
    return out


def _states(changes: Sequence[CommitChange]) -> Page:
    """Return two versions of each changed pair in one page: before the change and after it. A new pair has only the
    second version, and a deleted pair only the first."""
    keys: list[str] = []
    entries: list[Any] = []
    for _, change in changes:
        for state in (change.previous, change.entry):
            if state is not None and state is not PURGED:
                keys.append(change.key)
                entries.append(state)
    return Page(keys, entries)


async def matching(page: Page, where: Condition, work: Work) -> Page:
    """Return the pairs of a page that satisfy the condition."""
    if where.collections is not None:
        page = members.of_page(page, where.collections)
    answers = await where.of(page, work)
    return page if all(answers) else _some(page, answers)


def _some(page: Page, chosen: Sequence[bool]) -> Page:
    return Page(list(compress(page.keys, chosen)), list(compress(page.entries, chosen)))


def initial(page: Page, where: Condition, revision: int) -> list[Row]:
    """Return an INITIAL event for each pair of a page. These are the pairs that existed at ``revision``, when the watch
    began."""
    if where.columns is not None:
        return where.columns.initial(page, revision)
    if where.whole:
        return InitialPairs(page.keys, page.entries, revision)  # type: ignore[return-value]  # the service encodes it like rows
    rows: list[Row] = [
        (INITIAL, revision, key, None, summary(entry.value), entry.updated_by or None) for key, entry in page
    ]
    if where.collections is not None:
        return [row + where.of_member(*pair) for row, pair in zip(rows, page, strict=True)]
    if where.expiring:
        return [(*row, time_of(entry.expires_at)) for row, entry in zip(rows, page.entries, strict=True)]
    return rows


def live(revision: int, where: Condition) -> Row:
    more = where.more(_NO_PAIR) if where.collections is None else (None, None, None)
    return (LIVE, revision, None, None, None, None, *more)
