"""Fill an empty database with the pairs of another store. They keep their revisions and times."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence

from kvql_server.engines import base
from kvql_server.engines.base import Page, WholeEntry
from kvql_server.engines.index_entries import Definition
from kvql_server.engines.mongodb.applying import pair_of
from kvql_server.engines.mongodb.database import Database, patiently
from kvql_server.engines.mongodb.engine import new_header
from kvql_server.engines.mongodb.indexes import Stored
from kvql_server.engines.mongodb.records import EMPTY, Checkpoint, Record, encode, plus
from kvql_server.engines.sizes import pair_bytes


async def fill(
    database: Database, revision: int, time: int, pages: AsyncIterator[tuple[str, Sequence[Definition], Page]]
) -> str:
    """Create a store, and return its id. Each page comes with its storage and its indexes. No server can open the
    store before it is complete. Raises ``Unusable`` if the database is not empty."""
    header, checkpoint = new_header(slot=-1), Checkpoint()
    await patiently(database.create, header, None)
    if await patiently(database.header) != header:
        raise base.Unusable("the database contains a store already; name a new one")
    async for storage, definitions, page in pages:
        states = {}
        for key, one in page:
            details = one.revision, one.version, one.created_at, one.updated_at, one.updated_by, one.comment
            states[f"{storage}\0{key}"] = WholeEntry(one.value, *details, one.expires_at)
        for index in [Stored(storage, definition) for definition in definitions]:
            for key, one in page:
                for place in index.places(key, one):
                    states[place] = WholeEntry(key, one.revision, 1, time, time, "", "", one.expires_at)
        pairs = [pair_of(place, state, is_new=True) for place, state in states.items()]
        for pair, state in zip(pairs, states.values(), strict=True):
            name, _, key = pair.place.partition("\0")
            size = 1, pair_bytes(key, state.value), state.expires_at is not None
            checkpoint.sizes[name] = plus(checkpoint.sizes.get(name, EMPTY), size)
        await patiently(database.write, pairs, ())
    await patiently(database.append, Record(0, revision, time, "", revision, revision, []))
    await patiently(database.save, 0, encode(checkpoint))
    return header.id
