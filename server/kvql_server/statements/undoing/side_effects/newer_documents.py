"""Report the documents that were added in the shape which an undone migration had introduced.

If a migration renamed ``name`` to ``full_name``, its undo renames the field back in the documents that it changed. The
documents that the application has added since then still have ``full_name``, and the old code can't read them.

The history doesn't say which commits were migrations, so the check works on the data:

1. Compare a sample of the restored documents with their present values. Each difference in structure is a *trait* of
   the new shape, such as "lacks name".
2. Drop the traits that similar documents have anyway, because those are just optional fields.
3. Count the newer documents that are similar to the restored ones, and have one of the remaining traits.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final, NamedTuple, TypeAlias

from kvql.errors import DOUBT, Reason
from kvql.language.names import counted, listed, short
from kvql.result import Notice
from kvql.values import Json
from kvql_server.engines.base import Put
from kvql_server.model.validation import is_head
from kvql_server.model.write_metadata import Path
from kvql_server.statements.undoing.catalog.catalogs import Relation
from kvql_server.statements.undoing.driver.commits import Commits
from kvql_server.statements.undoing.values import cells, json_texts

_SAMPLE_SIZE: Final = 16
_SAMPLED_KEYS_MAX: Final = 100_000
"""The sample is spread evenly over this many of the undo's first writes."""
_NEIGHBOURS_MAX: Final = 200
"""The number of documents that are read to tell a migration from an edit of optional fields."""
_TRAITS_MAX: Final = 20
_NAMED_MAX: Final = 5
_DEPTH_MAX: Final = 8
_SHORT_BYTES: Final = 4_000
"""Larger documents are parsed in a thread, so that other requests can run meanwhile."""
_ITEMS: Final = "[*]"
_KINDS: Final = {dict: "an object", list: "an array", str: "a string", bool: "a boolean", type(None): "null"}
Shape: TypeAlias = dict[Path, str]
"""The kind of value at each path of a document. All items of an array share one path."""


class _Trait(NamedTuple):
    """One way in which the new shape differs from the old one. An empty kind means that the field is absent."""

    path: Path
    old_kind: str
    new_kind: str

    def is_in(self, shape: Shape) -> bool:
        if not self.new_kind:
            return self.path not in shape and shape.get(self.path[:-1]) == _KINDS[dict]
        return shape.get(self.path) == self.new_kind if self.old_kind else self.path in shape

    def __str__(self) -> str:
        name = short(".".join(self.path).replace(f".{_ITEMS}", _ITEMS))
        if not self.new_kind:
            return f"without {name}"
        return f"with {self.new_kind} in {name}" if self.old_kind else f"with {name}"


class _Migration:
    """The traits that the undo has removed from a sample of documents."""

    def __init__(self) -> None:
        self.common_fields: dict[_Trait, set[Path]] = {}
        """For each trait, the top-level fields that all its documents have in both shapes."""

    def add(self, old: Shape, new: Shape, *, is_table: bool) -> None:
        fields: set[Path] = {path for path in old.keys() & new.keys() if len(path) == 1}
        for path in old | new:
            trait = _Trait(path, old.get(path, ""), new.get(path, ""))
            if trait.old_kind == trait.new_kind or len(path) <= is_table:  # a table's columns have a definition
                continue
            if trait.old_kind and trait.new_kind and "null" in trait[1:]:
                continue
            is_field = old.get(path[:-1]) == new.get(path[:-1]) == _KINDS[dict]
            is_item = path[-1] == _ITEMS and trait.old_kind and trait.new_kind
            if (is_field or is_item) and (trait in self.common_fields or len(self.common_fields) < _TRAITS_MAX):
                self.common_fields[trait] = self.common_fields.get(trait, fields) & fields

    def is_similar(self, trait: _Trait, shape: Shape) -> bool:
        """Return whether a document is of the migrated kind, since one namespace can hold several kinds."""
        common = self.common_fields[trait]
        return bool(shape) and 2 * len(common & shape.keys()) >= len(common)

    def traits_of(self, shape: Shape) -> list[_Trait]:
        return [trait for trait in self.common_fields if trait.is_in(shape) and self.is_similar(trait, shape)]


async def notice(commits: Commits, table: Relation, before: int) -> Notice | None:
    """Check one table, after the undo's last write. ``before`` is the revision before the oldest undone commit."""
    if not _may_have_any(commits, table):
        return None
    snapshot = commits.transaction.snapshot
    written = commits.transaction.writes.of(table.storage)
    keys = list(islice(written, _SAMPLED_KEYS_MAX))
    keys = keys[:: max(1, len(keys) // _SAMPLE_SIZE)]
    migration = _Migration()
    migrated = []
    for key, entry in zip(keys, await snapshot.get_many(table.storage, keys), strict=True):
        if entry is not None and isinstance(write := written[key], Put):
            old = await _shape(commits, write.value)
            new = await _shape(commits, entry.value)
            if old and new and old != new:
                migration.add(old, new, is_table=bool(table.record.fields))
                migrated.append(key)
    if migration.common_fields:
        await _drop_usual_traits(commits, table, before, migration, min(migrated), is_single=len(written) == 1)
    return await _count_newer(commits, table, before, migration) if migration.common_fields else None


def _may_have_any(commits: Commits, table: Relation) -> bool:
    """Rule out the common cases cheaply."""
    fields = table.record.fields
    if table.record.query or (fields and not any(one.type in ("json", "jsonb", "any") for one in fields)):
        return False
    changed = commits.transaction.snapshot.changed(table.storage)
    if commits.chosen is None and changed is not None and changed <= commits.last:
        return False
    is_single = len(commits.transaction.writes.of(table.storage)) == 1
    return not (is_single and commits.call.engine.size(table.storage)[0] > _NEIGHBOURS_MAX)


async def _drop_usual_traits(
    commits: Commits, table: Relation, before: int, migration: _Migration, start: str, *, is_single: bool
) -> None:
    """Forget the traits that are common among the older documents which the migration didn't change."""
    transaction = commits.transaction
    migrated = Counter[_Trait]()
    usual = Counter[_Trait]()
    count = 0
    async for page in transaction.snapshot.scan(table.storage, start):
        for key, entry in list(page)[: _NEIGHBOURS_MAX - count]:
            shape = await _shape(commits, entry.value)
            is_older = entry.revision <= before or commits.is_chosen(entry.revision)
            if transaction.writes.write(table.storage, key) is not None:
                migrated.update(migration.traits_of(shape))
            elif is_older and is_single:  # a migration wouldn't have left out similar documents
                usual.update([one for one in migration.common_fields if migration.is_similar(one, shape)])
            elif is_older:
                usual.update(migration.traits_of(shape))
        count += len(page)
        if count >= _NEIGHBOURS_MAX:
            break
    for trait, number in usual.items():
        if 2 * number >= migrated[trait]:
            del migration.common_fields[trait]


async def _count_newer(commits: Commits, table: Relation, before: int, migration: _Migration) -> Notice | None:
    transaction = commits.transaction
    snapshot = transaction.snapshot
    found: dict[_Trait, None] = {}
    examples = []
    count = 0
    async for change in commits.changes_between(table.storage, max(before, table.record.since), snapshot.revision):
        if change.previous or change.entry is None or transaction.writes.write(table.storage, change.key):
            continue
        if traits := migration.traits_of(await _shape(commits, change.entry.value)):
            found |= dict.fromkeys(traits)
            count += 1
            if count <= _NAMED_MAX:
                row = cells.row_title(table.record, cells.of_row(change.entry.value)) if table.record.fields else ""
                examples.append(row or f"key {short(change.key)}")
    if not count:
        return None
    added = counted(count, "row" if table.record.fields else "document")
    traits_text = listed(list(map(str, found)))
    places = ", ".join(examples) + (", …" if count > len(examples) else "")
    message = (
        f"{table.title}: later commits inserted {added} in the shape that is being undone ({traits_text}): {places}"
    )
    hint = "the undo does not change these; if your application needs the earlier shape, convert them with UPDATE"
    return Notice(message, hint, DOUBT).about(reason=Reason.NEWER_DOCUMENTS)


async def _shape(commits: Commits, value: Any) -> Shape:
    """Return the shape of a document, or of a string that holds one. Any other value has an empty shape."""
    work = commits.work
    await work.turn()
    size = len(value.text if type(value) is Json else value if type(value) is str else "")
    return await work.aside(_shape_of, value) if size > _SHORT_BYTES else _shape_of(value)


def _shape_of(value: Any) -> Shape:
    if type(value) is str:
        value = cells.as_value(json_texts.object_in(value))
    if not cells.is_document(value) or is_head(value):
        return {}
    return dict(_kinds((), value.load()))


def _kinds(path: Path, value: Any) -> Iterator[tuple[Path, str]]:
    yield path, _KINDS.get(type(value), "a number")
    if len(path) < _DEPTH_MAX and type(value) is dict:
        for name, member in value.items():
            yield from _kinds((*path, name), member)
    elif len(path) < _DEPTH_MAX and type(value) is list:
        for item in value:
            yield from _kinds((*path, _ITEMS), item)
