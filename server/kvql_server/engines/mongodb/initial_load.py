"""Fill an empty database with the pairs of another store. They keep their revisions and times.

With the ``clusterManager`` role, the pairs are spread evenly across the shards. Otherwise they all go to one shard
until the balancer moves them. Requests for a key range wait briefly while it moves.
"""

from __future__ import annotations

import random
from bisect import bisect_left
from collections.abc import AsyncIterator, Callable, Sequence
from itertools import accumulate
from typing import Final, TypeAlias

from kvql_server.engines import base
from kvql_server.engines.base import Page, WholeEntry
from kvql_server.engines.index_entries import Definition
from kvql_server.engines.mongodb.applying import pair_of
from kvql_server.engines.mongodb.database import Database, Silent, patiently
from kvql_server.engines.mongodb.engine import new_header
from kvql_server.engines.mongodb.indexes import Stored
from kvql_server.engines.mongodb.records import EMPTY, Checkpoint, Record, encode, plus
from kvql_server.engines.sizes import pair_bytes

Pages: TypeAlias = AsyncIterator[tuple[str, Sequence[Definition], Page]]
"""Each page comes with its storage and its indexes."""
_SAMPLE_PAIRS: Final = 2_000
_SPREAD_MIN: Final = 500
"""Fewer documents stay on one shard."""


async def fill(
    database: Database, revision: int, time: int, read: Callable[[], Pages], warn: Callable[[Sequence[str]], None]
) -> str:
    """Create a store, and return its id. No server can open it before it is complete. Raises ``Unusable`` if the
    database is not empty."""
    header, checkpoint = new_header(slot=-1), Checkpoint()
    await patiently(database.create, header, None)
    if await patiently(database.header) != header:
        raise base.Unusable("the database already contains a store; use a new database")
    await _spread(database, read, warn)
    async for storage, definitions, page in read():
        states = _states(storage, definitions, page, time)
        pairs = [pair_of(place, state, is_new=True) for place, state in states.items()]
        for pair, state in zip(pairs, states.values(), strict=True):
            name, _, key = pair.place.partition("\0")
            size = 1, pair_bytes(key, state.value), state.expires_at is not None
            checkpoint.sizes[name] = plus(checkpoint.sizes.get(name, EMPTY), size)
        await patiently(database.write, pairs, ())
    await patiently(database.append, Record(0, revision, time, "", revision, revision, []))
    await patiently(database.save, 0, encode(checkpoint))
    return header.id


def _states(storage: str, definitions: Sequence[Definition], page: Page, time: int) -> dict[str, WholeEntry]:
    """Return some pairs and their entries in the indexes, by their places."""
    states = {}
    for key, one in page:
        details = one.revision, one.version, one.created_at, one.updated_at, one.updated_by, one.comment
        states[f"{storage}\0{key}"] = WholeEntry(one.value, *details, one.expires_at)
    for index in [Stored(storage, definition) for definition in definitions]:
        for key, one in page:
            for place in index.places(key, one):
                states[place] = WholeEntry(key, one.revision, 1, time, time, "", "", one.expires_at)
    return states


async def _spread(database: Database, read: Callable[[], Pages], warn: Callable[[Sequence[str]], None]) -> None:
    """Give each shard a range that will get about the same number of bytes. Empty ranges move quickly."""
    try:
        shards = await database.other_shards()
        sample = await _sample(read()) if shards else []
        if len(sample) < _SPREAD_MIN:
            return
        totals = list(accumulate([size for _, size in sample]))
        share = totals[-1] / (len(shards) + 1)
        for number, shard in enumerate(shards, 1):
            place, _ = sample[bisect_left(totals, number * share)]
            await database.move(place, shard)
    except (Silent, base.Refused) as e:
        warn([f"cannot distribute the copy across the shards (this requires the clusterManager role): {e.cause or e}"])


async def _sample(pages: Pages) -> list[tuple[str, int]]:
    """Return the sorted places and the sizes of the documents for a random part of all pairs."""
    chance = random.Random(0).random
    share = 1.0
    chosen: list[list[tuple[str, int]]] = []
    async for storage, definitions, page in pages:
        for pair in page:
            if chance() < share:
                states = _states(storage, definitions, Page.of([pair]), 0)
                chosen.append([(place, pair_bytes(place, state.value)) for place, state in states.items()])
            if len(chosen) > _SAMPLE_PAIRS:
                del chosen[::2]
                share /= 2
    return sorted([document for documents in chosen for document in documents])
