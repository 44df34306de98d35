"""Tell the operator what ``--discard-damaged`` will lose, before anything is changed."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress

from kvql.language.names import counted
from kvql_server.collections import layout
from kvql_server.engines import base
from kvql_server.engines.disk.files import Reader
from kvql_server.engines.disk.manifest import Manifest
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.lsm.file import INDEX, Layer
from kvql_server.engines.hashtable.store import Store
from kvql_server.tools import stored_catalog
from kvql_server.tools.store_repair.discard_damaged import Discard
from kvql_server.tools.store_repair.salvage import Gap, Salvage


def describe(files: Reader, folder: str, found: Manifest, discard: Discard) -> Iterator[str]:
    """Yield one sentence for each consequence of the repair."""
    store = Store(budget=0)
    names = {}
    with suppress(base.Corrupted):  # the repair also cuts the log off at its first damage
        recovery.load(files, folder, found, store)
    with suppress(base.Corrupted):
        names = {storage: one.name for storage, one in stored_catalog.namespaces(store).items()}
    for layer in discard.layers:
        if layer in discard.stand_ins:
            yield _describe_directory(discard.stand_ins[layer], names)
        else:
            yield f"{layer}: will be rewritten without its damaged blocks"
    for storage, salvage in discard.salvages.items():
        if not salvage.parts:
            continue
        name = _name_of(storage, names)
        if not salvage.lost:
            yield f"{name!r} will lose no pairs, because the damaged blocks contain no current values"
        elif storage == base.SYSTEM_NAMESPACE:
            yield "the stored results of some requests will be lost, so a request that a client retries may run twice"
        elif storage.endswith(base.READS):
            yield (
                f"{name!r} will lose no pairs, "
                "but an undo will no longer be able to tell which earlier commits read from it"
            )
        else:
            yield from _describe_loss(store, storage, name, salvage)
            if storage in discard.with_history:
                yield (
                    f"the lost pairs will also be erased from the history of {name!r}, "
                    "so AS OF queries will not show them"
                )
            else:
                yield (
                    f"the history of {name!r} will be discarded, "
                    "so you won't be able to read or undo its earlier changes"
                )
    yield "the indexes will be rebuilt, and any rows with dangling foreign keys will be listed afterwards"


def _name_of(storage: str, names: Mapping[str, str]) -> str:
    main = stored_catalog.main_storage(storage)
    return names.get(main, main)


def _describe_directory(stand_in: Layer, names: Mapping[str, str]) -> str:
    storages = [name for name, section in stand_in.sections.items() if section.parts and INDEX not in name]
    affected = sorted({_name_of(storage, names) for storage in storages} - {base.SYSTEM_NAMESPACE})
    return (
        f"{stand_in.name}: its header or directory is damaged, so it will be replaced by what can be recovered "
        f"(affected namespaces: {', '.join(map(repr, affected)) or 'none'})"
    )


def _describe_loss(store: Store, storage: str, name: str, salvage: Salvage) -> Iterator[str]:
    if salvage.is_uncounted:
        lost = "collection members" if storage.endswith(base.MEMBERS) else "pairs"
        yield (
            f"{name!r} will lose the {lost} in the damaged layer, and any older ones that they may have replaced; "
            f"{salvage.totals.pairs:,} will be kept, in addition to the writes in the log"
        )
    elif storage.endswith(base.MEMBERS):
        yield f"{name!r} will lose up to {counted(salvage.lost, 'collection member')}"
        for gap in salvage.gaps:
            yield f"lost: {_member_range(gap)} in {name!r}"
    else:
        yield (
            f"{name!r} will lose up to {counted(salvage.lost, 'pair')}; other pairs in the same key range will be kept"
        )
        for gap in salvage.gaps:
            yield f"lost: keys of {name!r} {_key_range(gap)}"
            if keys := sorted(key for key in gap.keys if not _is_in_log(store, storage, key)):
                yield f"the lost or already deleted keys include {', '.join(map(repr, keys))}"


def _is_in_log(store: Store, storage: str, key: str) -> bool:
    table = store.table(storage)
    return key in table.entries or (table.in_layers is not None and key in table.in_layers.lost)


def _key_range(gap: Gap) -> str:
    # a key followed by a zero character is the first possible key after it
    start = f"{gap.start[:-1]!r} (exclusive)" if gap.start.endswith("\0") else repr(gap.start)
    end = repr(gap.end[:-1]) if gap.end.endswith("\0") else f"{gap.end!r} (exclusive)"
    return f"from {start} to {end}"


def _member_range(gap: Gap) -> str:
    # the expiry schedules come first, and have nothing before the separator
    first = gap.start.partition(layout.SEPARATOR)[0]
    last = gap.end.partition(layout.SEPARATOR)[0]
    if not last:
        return "only the expiry schedules (which will be rebuilt) of collections"
    if first == last:
        return f"members of the collection {first!r}"
    return f"members of the collections from {first!r} to {last!r}"
