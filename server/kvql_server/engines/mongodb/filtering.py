"""Let the shards leave out pairs that a query does not need, and sum up those that it only counts.

A document has copies of the fields that MongoDB compares exactly as KVQL does. MongoDB decides only about pairs whose
fields have the expected type, and that are not newer than the snapshot. All others are returned, and the query judges
them. So results, notices and errors are those of a full scan.

The shards evaluate leading conditions with ``=``, ``<``, ``<=``, ``>``, ``>=``, IN or BETWEEN. If the whole WHERE
clause has this form, they also compute aggregates, grouped by top-level fields, and the groups must fit in
``query_bytes_max``. They can't filter with AS OF, with privileges on a prefix, or after the transaction has written to
the namespace.
"""

from __future__ import annotations

import operator
from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from itertools import pairwise
from typing import Any, Final

import msgspec

from kvql.values import INTEGER_MAX, INTEGER_MIN, Json
from kvql_server.engines.base import WholeEntry
from kvql_server.engines.mongodb.database import Choice, Layout, patiently
from kvql_server.engines.mongodb.reading import Reader, States
from kvql_server.engines.mongodb.records import NEVER, Span, State, storage_of
from kvql_server.engines.peers import Grouping, Summary, Test
from kvql_server.engines.row_layouts import Conversion

FIELDS_MAX, TEXT_MAX = 64, 256
_RECENT_MAX: Final = 5_000
_COMPARISONS: Final = {"lt": operator.lt, "lte": operator.le, "gt": operator.gt, "gte": operator.ge}
_decode: Final = msgspec.json.Decoder(dict).decode


def fields_of(value: Any) -> dict[str, Any]:
    """Return the top-level fields of a JSON value that are short texts or 64-bit integers."""
    if type(value) is not Json or not value.text.startswith("{"):
        return {}
    try:
        found = _decode(value.text)
    except (msgspec.MsgspecError, RecursionError):
        return {}
    fields = [
        (name, item)
        for name, item in found.items()
        if (len(item) <= TEXT_MAX if type(item) is str else type(item) is int and INTEGER_MIN <= item <= INTEGER_MAX)
        and name.isidentifier()
    ]
    return dict(fields[:FIELDS_MAX])


def layouts_of(conversion: Conversion, fields: Collection[str]) -> list[Layout]:
    """Return where the rows of a table whose columns have changed have some fields."""
    layouts: list[Layout] = []
    for since, until in pairwise(sorted({1, *conversion.revisions, NEVER})):
        mapping = conversion.mapping(since)
        names: dict[str, str] = {}
        constants: dict[str, Any] = {}
        for field in fields:
            if (stored := mapping.stored_name(field)) != field:
                names[field] = stored if stored.isidentifier() else ""
            if fill := mapping.fills.get(field):
                constants |= fields_of(Json(f'{{"{field}": {fill}}}'))
        if layouts and (layouts[-1].names, layouts[-1].constants) == (names, constants):
            layouts[-1] = layouts[-1]._replace(until=until)
        else:
            layouts.append(Layout(since, until, names, constants))
    return layouts


def passed(fields: Mapping[str, Any], tests: Sequence[Test]) -> tuple[int, bool]:
    """Return how many tests in a row these fields pass, and whether the next one is certainly false."""
    for at, test in enumerate(tests):
        value: Any = fields.get(test.field)
        if type(value) is not type(test.constants[0]):
            return at, False
        if not (
            value in test.constants if test.operator == "in" else _COMPARISONS[test.operator](value, *test.constants)
        ):
            return at, True
    return len(tests), False


async def pages(
    reader: Reader, span: Span, choice: Choice, by: Grouping | None, *, reverse: bool
) -> AsyncIterator[tuple[Span, States]]:
    """Yield the states for ``PeerSnapshot.matching``."""
    proven = 0
    async for part in reader.parts(span, choice, reverse=reverse):
        grouped = None if by is None or reverse else await _grouped(reader, part, choice, by)
        async for covered, states in grouped or reader.pages_of_part(part, choice, reverse=reverse):
            for state in states.values() if proven < len(choice.tests) else ():
                proven = max(proven, _reached(state, choice))
            if proven < len(choice.tests):
                found, proven = await _witnesses(reader, covered, choice, proven)
                yield covered, dict(sorted((states | found).items(), key=operator.itemgetter(0), reverse=reverse))
            else:
                yield covered, states


def _reached(state: State | None, choice: Choice) -> int:
    """Return for how many of the tests a pair shows the query that their fields exist."""
    if type(state) is not WholeEntry or state.revision < choice.since or state.expires_at is not None:
        return 0
    count, is_false = passed(choice.converted(fields_of(state.value), state.revision), choice.tests)
    return count + is_false


async def _witnesses(reader: Reader, span: Span, choice: Choice, proven: int) -> tuple[States, int]:
    """Return pairs that show the query that the fields of the tests exist, and the number of tests that this covers."""
    found: States = {}
    while proven < len(choice.tests):
        tried = [*found]
        asked = choice._replace(tests=choice.tests[: proven + 1])
        place = await patiently(reader.database.witness, span, asked, tried)
        if place is None:
            break
        found |= await reader.states((place,), choice.revision)
        proven = max(proven, _reached(found[place], choice))
    return found, proven


async def _grouped(
    reader: Reader, span: Span, choice: Choice, by: Grouping
) -> AsyncIterator[tuple[Span, States]] | None:
    """Sum up the usual pairs of a range, and return the others. Return None if too many have just changed."""
    window = reader.window
    with window.pinned():
        # the documents of these places may still show an older state
        recent = window.places(span, min(window.applied.last, choice.revision))
        if len(recent) > _RECENT_MAX or choice.revision < window.purged(storage_of(span[0])):
            return None
        groups, others = await patiently(reader.database.totals, span, choice, by.by, by.summed, [*recent])
    places, firsts = sorted({*recent, *others, *[first for first, _ in groups]}), dict(groups)

    async def read() -> AsyncIterator[tuple[Span, States]]:
        low, size = span[0], reader.page_size(storage_of(span[0]))
        for at in range(0, len(places) or 1, size):
            some, high = places[at : at + size], places[at + size] if at + size < len(places) else span[1]
            states = await reader.states(some, choice.revision)
            by.add([_without(firsts[place], states[place], choice) for place in some if place in firsts])
            yield (low, high), {place: states[place] for place in some}
            low = high

    return read()


def _without(summary: Summary, first: State | None, choice: Choice) -> Summary:
    assert first is not None
    fields = choice.converted(fields_of(first.value), first.revision)
    totals = {name: total - fields[name] for name, total in summary.totals.items()}
    return Summary(summary.values, summary.pairs - 1, totals)
