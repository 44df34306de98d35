"""Let the shards leave out pairs that a query does not need, and sum up those that it only counts.

A document has copies of the fields that MongoDB compares exactly as KVQL does. MongoDB decides only about pairs whose
fields have the expected type, and that are not newer than the snapshot. All others are returned, and the query judges
them. So results, notices and errors are those of a full scan.
"""

from __future__ import annotations

import operator
from collections.abc import AsyncIterator, Sequence
from typing import Any, Final

import msgspec

from kvql.values import INTEGER_MAX, INTEGER_MIN, Json
from kvql_server.engines.base import WholeEntry
from kvql_server.engines.mongodb.database import Choice, patiently
from kvql_server.engines.mongodb.reading import Reader, States
from kvql_server.engines.mongodb.records import Span, State, storage_of
from kvql_server.engines.peers import Grouping, Summary, Test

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


def passed(fields: dict[str, Any], tests: Sequence[Test]) -> tuple[int, bool]:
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
    count, is_false = passed(fields_of(state.value), choice.tests)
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
        if len(recent) > _RECENT_MAX:
            return None
        groups, others = await patiently(reader.database.totals, span, choice, by.by, by.summed, [*recent])
    places, firsts = sorted({*recent, *others, *[first for first, _ in groups]}), dict(groups)

    async def read() -> AsyncIterator[tuple[Span, States]]:
        low, size = span[0], reader.page_size(storage_of(span[0]))
        for at in range(0, len(places) or 1, size):
            some, high = places[at : at + size], places[at + size] if at + size < len(places) else span[1]
            states = await reader.states(some, choice.revision)
            by.add([_without(firsts[place], states[place]) for place in some if place in firsts])
            yield (low, high), {place: states[place] for place in some}
            low = high

    return read()


def _without(summary: Summary, first: State | None) -> Summary:
    assert first is not None
    fields = fields_of(first.value)
    totals = {name: total - fields[name] for name, total in summary.totals.items()}
    return Summary(summary.values, summary.pairs - 1, totals)
