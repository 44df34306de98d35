"""Carry out JOIN by key: for each page of rows, look up the pairs of another namespace by their keys.

The condition after ON must compare this key with an expression over the namespaces before it. So a row finds at most
one pair, and only the pairs of one page are in memory. A joined row is a tuple of keys and a tuple of entries (see
``expressions.joined``).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from kvql import errors
from kvql.result import Notice
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Type, type_of
from kvql.values.limits import KEY_BYTES_MAX
from kvql_server import expressions
from kvql_server.access.catalog import Field
from kvql_server.engines.base import Entry, Page
from kvql_server.expressions import Builder, Item, Scope, meetings
from kvql_server.expressions import text as sql
from kvql_server.expressions.access_path import Path
from kvql_server.expressions.items import names_of
from kvql_server.expressions.joined import JoinedScope
from kvql_server.expressions.steps import begins
from kvql_server.query.explain import counted
from kvql_server.query.pipeline import Stage
from kvql_server.request import time_slices
from kvql_server.request.context import Call, Work
from kvql_server.transaction import Transaction

JOINS_MAX: Final = 16
"""The maximum number of JOIN clauses in one statement."""
_SPLIT_STEPS_MAX: Final = 300
"""The maximum number of operators and operands in a condition of WHERE whose parts are checked as early as possible."""
GUARDED_MAX: Final = 10_000
"""The maximum number of keys that a JOIN guards one by one. If it looks up more, its transaction conflicts with every
change of the namespace."""

_KEY: Final = Item("k", type=Type.TEXT, column="key")

Find = Callable[[list[str]], Awaitable[list[Entry | None]]]
"""A function that returns the entries of some keys, and None for keys that do not exist."""
Keys = Callable[[Page], list[Any]]
Test = Callable[[Page], list[bool]]
Run = Callable[[AsyncIterator[Page]], AsyncIterator[Page]]


class Joined(NamedTuple):
    """A namespace after JOIN. ``name`` is the one after AS, or else that of the namespace."""

    namespace: str
    name: str
    fields: Sequence[Field]
    find: Find


def finder(transaction: Transaction, namespace: str) -> Find:
    """Return a function that looks up the pairs as they are now, even if it is called after later writes of the
    transaction."""
    decided, count = transaction.decided(namespace), 0

    async def find(keys: list[str]) -> list[Entry | None]:
        nonlocal count
        count += len(keys)
        if count <= GUARDED_MAX:
            return await transaction.get_many(namespace, keys, decided)
        transaction.guard(namespace)
        with transaction.looking():
            return await transaction.get_many(namespace, keys, decided)

    return find


def scope_of(
    first: tuple[str, str, Sequence[Field]],
    joined: Sequence[Joined],
    command: pb.SelectCommand,
    aliases: Mapping[str, pb.Expression],
) -> JoinedScope:
    """Return the scope of a SELECT with JOIN. ``first`` is the namespace after FROM, with its name in the statement and
    its fields. Raise 42712 if two namespaces have the same name."""
    namespace, name, fields = first
    renamed, members = {namespace: name}, {name: Scope("", fields)}
    for item, (source, join) in enumerate(zip(joined, command.joins, strict=True), 2):
        if source.name in members:
            raise errors.error(
                errors.DUPLICATE_ALIAS,
                f'table name "{source.name}" specified more than once',
                hint=f"give it another name: JOIN {source.namespace} AS {source.name}{item}",
                part=pb.PART_NAMESPACE,
                item=item,
            )
        renamed[source.namespace] = source.name
        members[source.name] = Scope("", source.fields, nullable=join.left)
    renamed = {namespace: name for namespace, name in renamed.items() if namespace not in members}
    return JoinedScope(members=list(members.items()), aliases=aliases, renamed=renamed)


class Where(NamedTuple):
    """The condition of WHERE in a SELECT with JOIN."""

    path: Path
    """The keys of the first namespace that can satisfy the condition."""
    first: pb.Expression | None
    """The parts that depend on the first namespace only. None if there are none."""
    before: list[Stage]
    """Checks these parts before other pairs are looked up."""
    condition: str
    """The Python code of the other parts. It is empty if there are none."""
    shown: str
    """The other parts as text, for EXPLAIN."""


class Joins:
    """Translates the clauses WHERE and JOIN of a SELECT to stages of the query."""

    def __init__(self, builder: Builder, scope: JoinedScope, joined: Sequence[Joined], call: Call) -> None:
        builder.reads_keys, builder.constants.is_reusable = True, False
        self._builder, self._scope, self._joined = builder, scope, joined
        self._command, self._work = call.request.select, call.work
        self._explains = bool(call.request.mode)

    def where(self, base: int) -> Where:
        """Translate the condition of WHERE. ``base`` is the number of expression steps (operators, constants and names)
        in the statement before it."""
        where, builder, before_steps = self._command.where, self._builder, self._builder.steps
        path, condition = expressions.condition_of(builder, where, base)
        if len(where.steps) > _SPLIT_STEPS_MAX:
            return Where(path, None, [], condition, self._text(where))
        builder.steps = before_steps  # the parts are translated again, one by one
        first = begins(where)
        before: list[tuple[range, str]] = []
        after: list[tuple[range, str]] = []
        for end in sorted(_terms(where, first)):
            steps = range(first[end], end + 1)
            _, code = expressions.condition_of(builder, _part(where, steps), base + steps.start)
            if code:
                (before if self._reads_first(where, steps) else after).append((steps, code))
        if not before:
            return Where(path, None, [], _all(after), self._text(_joined(where, after)))
        alone = _joined(where, before)
        stage = Stage("filter", self._text(alone), self._filter(_all(before)))
        return Where(path, alone, [stage], _all(after), self._text(_joined(where, after)))

    def _filter(self, condition: str) -> Run:
        rows, work = expressions.page_function(self._builder, "(k, e)", condition), self._work

        async def run(pages: AsyncIterator[Page]) -> AsyncIterator[Page]:
            async for page in pages:
                yield Page.of(await time_slices.computed(work, rows, page))

        return run

    def _reads_first(self, where: pb.Expression, steps: range) -> bool:
        """Return whether a part of the condition reads only the first namespace."""
        for parts in _names(where, steps):
            if self._scope.alias(parts) is not None or self._scope.find(parts).entry != "e[0]":
                return False
        return True

    def _text(self, expression: pb.Expression) -> str:
        return sql.text(expression) if self._explains else ""

    def stages(self, base: int) -> list[Stage]:
        """Translate the JOIN clauses. ``base`` is the number of expression steps (operators, constants and names) in
        the statement before them."""
        scope, builder = self._scope, self._builder
        aliases, scope.aliases = scope.aliases, {}
        builder.clause = "JOIN conditions"
        stages: list[Stage] = []
        for place, (join, source) in enumerate(zip(self._command.joins, self._joined, strict=True), 1):
            scope.visible = place + 1
            condition = builder.program(join.condition, base)
            found = _key(join.condition, scope, place)
            if found is None:
                raise errors.error(
                    errors.NOT_SUPPORTED,
                    f"JOIN needs a comparison with the key of {source.name}",
                    hint=f"ON {scope.members[0][0]}.field = {source.name}.key",
                    item=base + len(join.condition.steps),
                    part=pb.PART_STEP,
                )
            steps, alone = found
            part = _part(join.condition, steps)
            key = meetings.meet(builder, (_KEY, builder.program(part, base + steps.start)))[1]
            keys = expressions.page_function(builder, key.code)
            test = None if alone else expressions.test_function(builder, condition.truth)
            run = _joining(source, join, keys, test, _Numbers(builder, source, part), builder, self._work)
            detail = f"by the key of namespace {source.namespace}: {self._text(join.condition)}"
            stages.append(Stage("left join" if join.left else "join", detail, run))
            base += len(join.condition.steps)
        builder.clause = "SELECT"
        scope.aliases = aliases
        return stages


def _joined(where: pb.Expression, terms: list[tuple[range, str]]) -> pb.Expression:
    """Return some parts of a condition, joined by AND."""
    steps = [where.steps[at] for steps, _ in terms for at in steps]
    if len(terms) > 1:
        steps.append(pb.Step(op=pb.OP_AND, arity=len(terms)))
    return pb.Expression(steps=steps, names=where.names, constants=where.constants)


def _all(terms: list[tuple[range, str]]) -> str:
    return " and ".join([f"({code})" for _, code in terms])


def _key(condition: pb.Expression, scope: JoinedScope, place: int) -> tuple[range, bool] | None:
    """Find the comparison with the key of the joined namespace, which has the index ``place``. Return the steps of the
    other side, and whether the condition has no other part. Return None if there is no such comparison."""
    first = begins(condition)
    ends = list(_terms(condition, first))
    entry = f"e[{place}]"
    for end in ends:
        if condition.steps[end].op != pb.OP_EQ:
            continue
        right = range(first[end - 1], end)
        left = range(first[right.start - 1], right.start)
        for key, other in ((left, right), (right, left)):
            found = [scope.find(parts) for parts in _names(condition, key)]
            if len(key) != 1 or [(column.column, column.entry) for column in found] != [("key", entry)]:
                continue
            if all(scope.find(parts).entry != entry for parts in _names(condition, other)):
                return other, len(ends) == 1
    return None


def _terms(condition: pb.Expression, first: list[int]) -> Iterator[int]:
    """Yield the last step of each part of a condition. The parts are joined by AND."""
    waiting = [len(condition.steps) - 1]
    while waiting:
        end = waiting.pop()
        if condition.steps[end].op != pb.OP_AND:
            yield end
            continue
        at = end - 1
        for _ in range(condition.steps[end].arity):
            waiting.append(at)
            at = first[at] - 1


def _names(expression: pb.Expression, steps: range) -> Iterator[list[str]]:
    """Yield the names of columns in a part of an expression."""
    for at in steps:
        step = expression.steps[at]
        if step.op == pb.OP_COLUMN:
            yield names_of(expression.names, step.argument, step.arity or 1)


def _part(expression: pb.Expression, steps: range) -> pb.Expression:
    return pb.Expression(
        steps=expression.steps[steps.start : steps.stop], names=expression.names, constants=expression.constants
    )


class _Numbers:
    """Counts the rows that find no pair because they look for a number or another value that is not TEXT. ``key`` is
    the expression that computes this value."""

    def __init__(self, builder: Builder, source: Joined, key: pb.Expression) -> None:
        self._builder, self._source, self._key = builder, source, key
        self._types: Counter[Type] = Counter()

    def add(self, keys: Iterable[Any]) -> None:
        self._types.update([type_of(key) for key in keys if type(key) is not str and key is not None])

    def tell(self) -> None:
        """Add a notice to the result, because the user may have expected that 7 finds the key '7'."""
        for kind, count in sorted(self._types.items()):
            shown = sql.text(self._key)
            hint = f"keys are TEXT; write CAST({shown} AS TEXT) = {self._source.name}.key"
            found = f"{counted(count, 'row')} found no pair of {self._source.namespace}"
            self._builder.notes.append(Notice(f"{found}: {shown} is {kind.name}", hint))


def _joining(
    source: Joined, join: pb.Join, keys_of: Keys, test: Test | None, numbers: _Numbers, builder: Builder, work: Work
) -> Run:
    """Return the function that carries out one JOIN. ``keys_of`` computes the key that each row looks for, and ``test``
    checks the other parts of the condition."""

    async def looked_up(pages: AsyncIterator[Page]) -> AsyncIterator[Page]:
        async for page in pages:
            keys = await time_slices.computed(work, keys_of, page)
            numbers.add(keys)
            async for rows in work.pieces(list(zip(page, keys, strict=True))):
                # a longer text cannot be a key, and to guard many long texts would take much memory
                wanted = [key for _, key in rows if type(key) is str and len(key) <= KEY_BYTES_MAX]
                wanted = list(dict.fromkeys(wanted))
                found = dict(zip(wanted, await source.find(wanted), strict=True))
                entries = [found.get(key) if type(key) is str else None for _, key in rows]
                yield _page(
                    ((*k, None if entry is None else key), (*e, entry))
                    for ((k, e), key), entry in zip(rows, entries, strict=True)
                    if entry is not None or join.left
                )
        numbers.tell()

    async def tested(pages: AsyncIterator[Page]) -> AsyncIterator[Page]:
        assert test is not None
        async for page in pages:
            passed = zip(page, await time_slices.computed(work, test, page), strict=True)
            if join.left:
                yield _page((k, e) if passes else ((*k[:-1], None), (*e[:-1], None)) for (k, e), passes in passed)
            else:
                yield _page(row for row, passes in passed if passes)

    def run(pages: AsyncIterator[Page]) -> AsyncIterator[Page]:
        joined = time_slices.in_turns(looked_up(pages), work, builder, None)
        return joined if test is None else tested(joined)

    return run


def _page(rows: Iterable[Any]) -> Page:
    """Return a page of rows. A row consists of a tuple of keys and a tuple of entries."""
    return Page.of(rows)


async def rows_of(pages: AsyncIterator[Page]) -> AsyncIterator[Page]:
    """Turn the pairs of the first namespace into rows, to which JOIN adds pairs."""
    async for page in pages:
        keys: list[Any] = [(key,) for key in page.keys]
        yield type(page)(keys, [(entry,) for entry in page.entries])
