"""The states in which a power loss can leave a simulated disk.

Synced data is there. Each later change has one of these outcomes: it arrived; it is lost; it is lost but the file grew,
and contains zeros instead; only its first bytes arrived, and no later change did.

Alternatively, each sector of the file has the content of a moment of its own. Sectors are written whole, as SQLite and
PostgreSQL assume too. A change therefore never arrives without the earlier changes of the same sectors. Each created,
renamed or removed name arrives or is lost independently.
"""

from __future__ import annotations

import random
from collections.abc import Hashable, Iterable, Iterator
from contextlib import contextmanager
from itertools import product
from typing import Final, NamedTuple

from kvql_server.engines.disk import manifest

from tests.server.engines.fake_disk import Change, Disk, Inode, Naming, apply, rename_in, resize

SECTOR: Final = 512
"""The smallest unit that disks write whole, in bytes. Disks with sectors of 4,096 bytes leave fewer states."""
SUBSETS_UP_TO: Final = 4
"""Try every subset of the changed names up to this number; beyond it, try a selection."""
POSITIONS: Final = 8
"""Try every outcome for up to this number of changes of a file; beyond it, for a selection."""

Contents = dict[str, bytes]


class Outcome(NamedTuple):
    """The outcome of one change.

    Bytes ``start`` to ``end`` arrive. If ``grown``, the file gets its new size even if bytes are missing. A change of
    size arrives unless ``end`` is 0.
    """

    start: int
    end: int
    grown: bool


ARRIVED: Final = Outcome(0, 1 << 60, True)
LOST: Final = Outcome(0, 0, False)
ZEROED: Final = Outcome(0, 0, True)


def content_after(inode: Inode, outcomes: Iterable[Outcome]) -> bytes:
    """Return the content of a file whose pending changes have these outcomes."""
    data, memory = bytearray(inode.durable), bytearray(inode.durable)
    for change, outcome in zip(inode.pending, outcomes, strict=True):
        offset, written = change
        if written is None:
            if outcome.end:
                resize(data, offset)
        else:
            if outcome.grown and len(data) < offset + len(written):
                resize(data, offset + len(written))
            part = written[outcome.start : outcome.end]
            if part:
                at = offset + outcome.start
                begin, end = at - at % SECTOR, at + len(part)
                sectors = memory[begin : end + -end % SECTOR]
                apply(sectors, Change(at - begin, part))
                apply(data, Change(begin, bytes(sectors)))
        apply(memory, change)
    return bytes(data)


def _torn(change: Change) -> Iterator[Outcome]:
    """Yield outcomes in which only the first bytes of a write arrive."""
    if change.data is None or not change.data:
        return
    length = len(change.data)
    for cut in {1, 4, 8, 9, length // 2, length - 1}:
        if 0 < cut < length:
            yield Outcome(0, cut, False)
            yield Outcome(0, cut, True)


def of_file(inode: Inode, rng: random.Random) -> list[bytes]:
    """Return the distinct contents that a file can have. In the first no change arrived, in the second all did."""
    pending = inode.pending
    count = len(pending)
    out: dict[bytes, None] = {}

    def add(*outcomes: Outcome) -> None:
        out.setdefault(content_after(inode, outcomes))

    add(*[LOST] * count)
    add(*[ARRIVED] * count)
    if not count:
        return list(out)
    add(*[ZEROED] * count)
    positions = list(range(count))
    if count > POSITIONS:
        positions = sorted({0, count - 1, *rng.sample(positions, POSITIONS - 2)})
    for at in positions:
        before, after = at, count - at - 1
        add(*[ARRIVED] * before, *[LOST] * (after + 1))
        for outcome in (LOST, ZEROED):
            add(*[ARRIVED] * before, outcome, *[ARRIVED] * after)
            add(*[outcome] * before, ARRIVED, *[outcome] * after)
        for torn in _torn(pending[at]):
            add(*[ARRIVED] * before, torn, *[LOST] * after)
    for _ in range(4 if count > 2 else 0):
        add(*[draw(rng) for _ in pending])
    for data in _sectors(inode, rng):
        out.setdefault(data)
    return list(out)


def _sectors(inode: Inode, rng: random.Random) -> Iterator[bytes]:
    """Yield contents in which single sectors are older than the rest."""
    versions = [bytearray(inode.durable)]
    for change in inode.pending:
        versions.append(bytearray(versions[-1]))
        apply(versions[-1], change)
    new, old = versions[-1], versions[0]
    touched = [
        at for at in range(0, len(new), SECTOR) if new[at : at + SECTOR] != old[at : at + SECTOR].ljust(1, b"\0")
    ]
    if len(touched) < 2 and len(versions) < 3:
        return
    choice = (
        touched if len(touched) <= POSITIONS else sorted({touched[0], touched[-1], *rng.sample(touched, POSITIONS - 2)})
    )
    for at in choice:
        yield _mixed(versions, {at: 0})
    if len(versions) > 2 or len(touched) > 2:
        for _ in range(4):
            yield _mixed(versions, {at: rng.randrange(len(versions)) for at in touched})


def _mixed(versions: list[bytearray], chosen: dict[int, int]) -> bytes:
    """Return the last version, with the sectors in ``chosen`` taken from earlier versions."""
    data = bytearray(versions[-1])
    for at, number in chosen.items():
        length = min(SECTOR, len(data) - at)
        data[at : at + length] = bytes(versions[number][at : at + length]).ljust(length, b"\0")
    return bytes(data)


def draw(rng: random.Random) -> Outcome:
    roll = rng.random()
    return ARRIVED if roll < 0.5 else LOST if roll < 0.8 else ZEROED


def of_folder(disk: Disk, rng: random.Random) -> list[dict[str, Inode]]:
    """Return the distinct sets of names that the folder can have. In the first no change arrived, in the second all
    did."""
    namings = disk.namings
    count = len(namings)
    choices: list[tuple[bool, ...]] = [(False,) * count, (True,) * count]
    if count <= SUBSETS_UP_TO:
        choices += product((False, True), repeat=count)
    else:
        choices += [tuple(n < at for n in range(count)) for at in range(count)]
        choices += [tuple(n != at for n in range(count)) for at in range(count)]
        choices += [tuple(n == at for n in range(count)) for at in range(count)]
        choices += [tuple(rng.random() < 0.5 for _ in range(count)) for _ in range(6)]
    out: dict[tuple[tuple[str, int], ...], dict[str, Inode]] = {}
    for choice in choices:
        names = named(disk.names_durable, [n for n, kept in zip(namings, choice, strict=True) if kept])
        out.setdefault(tuple(sorted((path, id(inode)) for path, inode in names.items())), names)
    return list(out.values())


def named(durable: dict[str, Inode], namings: Iterable[Naming]) -> dict[str, Inode]:
    names = dict(durable)
    for naming in namings:
        rename_in(names, naming)
    return names


def states(disk: Disk, rng: random.Random, seen: set[int]) -> Iterator[Contents]:
    """Yield the states that a power loss can leave now, except those in ``seen``. Adds them to ``seen``."""
    folders = of_folder(disk, rng)
    inodes = {id(inode): inode for names in folders for inode in names.values()}
    outcomes = {number: of_file(inode, rng) for number, inode in inodes.items()}
    # the spare copy of MANIFEST is never synced, and no opening reads it; its torn states would multiply all others
    spares = {id(inode) for names in folders for path, inode in names.items() if path.endswith(manifest.SPARE)}
    pending = [number for number, of in outcomes.items() if len(of) > 1 and number not in spares]

    def state(names: dict[str, Inode], chosen: dict[int, bytes], at: int) -> Contents:
        """Build a state. Files that are not in ``chosen`` have their first or second outcome, as ``at`` says."""
        return {
            path: chosen[id(i)] if id(i) in chosen else outcomes[id(i)][min(at, len(outcomes[id(i)]) - 1)]
            for path, i in names.items()
        }

    def all_of_them() -> Iterator[Contents]:
        for names in folders:
            yield state(names, {}, 0)
            yield state(names, {}, 1)
        for number in pending:
            for content in outcomes[number]:
                yield state(folders[min(1, len(folders) - 1)], {number: content}, 1)
                if len(folders) > 1 or len(pending) > 1:
                    yield state(rng.choice(folders), {number: content}, rng.randrange(2))
        if len(pending) > 1:
            for _ in range(6):
                yield state(rng.choice(folders), {number: rng.choice(outcomes[number]) for number in pending}, 0)

    for found in all_of_them():
        digest = hash(tuple(sorted(found.items())))
        if digest not in seen:
            seen.add(digest)
            yield found


class Judged:
    """Remembers the states that passed a test, to spare it those that a store cannot distinguish from them.

    Most states differ only in the bytes of an unfinished file, which recovery removes without opening it. This is
    observed and not assumed: if a faulty recovery opens or keeps such a file, each of its contents is a new state.
    """

    def __init__(self) -> None:
        self._digests: dict[frozenset[str], set[int]] = {}
        """The states, by the paths of the files whose bytes did not matter."""

    def has(self, disk: Disk, expected: Hashable) -> bool:
        """Return whether an equivalent disk has passed with this expectation. All its files must be synced."""
        contents = _contents(disk)
        return any(_digest(contents, ignored, expected) in digests for ignored, digests in self._digests.items())

    @contextmanager
    def adding(self, disk: Disk, expected: Hashable) -> Iterator[None]:
        """Remember the state in which the disk is now, if the test in this block passes."""
        contents = _contents(disk)
        inodes = dict(disk.names_now)
        yield
        # a store may open any file later, except its spare MANIFEST and the copies of torn logs
        kept = {inode for path, inode in disk.names_now.items() if not path.endswith((manifest.SPARE, ".broken"))}
        ignored = frozenset(path for path, inode in inodes.items() if not inode.was_opened and inode not in kept)
        self._digests.setdefault(ignored, set()).add(_digest(contents, ignored, expected))


def _contents(disk: Disk) -> Contents:
    return {path: inode.durable for path, inode in disk.names_durable.items()}


def _digest(contents: Contents, ignored: frozenset[str], expected: Hashable) -> int:
    files = frozenset((path, None if path in ignored else data) for path, data in contents.items())
    return hash((files, expected))


def worst(disk: Disk) -> Disk:
    """Return the state in which only synced data arrived."""
    return Disk.holding(_contents(disk))


def drawn(disk: Disk, rng: random.Random) -> Disk:
    """Return one random state."""
    names = named(disk.names_durable, [naming for naming in disk.namings if rng.random() < 0.5])
    how = rng.choice(("none", "all", "one by one", "torn", "sectors"))
    contents: dict[int, bytes] = {}
    for inode in names.values():
        if id(inode) not in contents:
            contents[id(inode)] = _drawn(inode, how, rng)
    return Disk.holding({path: contents[id(inode)] for path, inode in names.items()})


def _drawn(inode: Inode, how: str, rng: random.Random) -> bytes:
    pending = inode.pending
    if how == "sectors" and pending:
        found = list(_sectors(inode, rng))
        if found:
            return rng.choice(found)
    if how == "torn" and pending:
        at = rng.randrange(len(pending))
        torn = list(_torn(pending[at]))
        if torn:
            return content_after(inode, [*[ARRIVED] * at, rng.choice(torn), *[LOST] * (len(pending) - at - 1)])
    outcome = {"none": LOST, "all": ARRIVED}.get(how)
    return content_after(inode, [outcome or draw(rng) for _ in pending])
