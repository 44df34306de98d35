"""Run random statements with columns and without them, on the same pairs. Rows, notices and errors must be equal.

Most sizes, such as that of a page, are made small, so that few pairs are enough to reach every part of the code.
"""

from __future__ import annotations

import os
import random
import tempfile
import time
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Any

import msgspec
from kvql_server.engines import write_blocks
from kvql_server.engines.column_cache import frame, packed, segments, stored_frame
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.hashtable.frame_cache import Frames
from kvql_server.engines.hashtable.lsm import writer
from kvql_server.engines.hashtable.lsm.file import Damaged, Layer
from kvql_server.engines.hashtable.resident import Resident
from kvql_server.frontends import local
from kvql_server.sql.operators import batches, sources
from kvql_server.sql.operators.columnar import evaluation
from kvql_server.sql.vectors import concatenation, decoding, dictionary, documents, kinds, numbering, ordering, stored
from kvql_server.sql.vectors.kernels import kernel_selection, numbers, searches

import kvql
from tests.folders import merge, save
from tests.soak.column_statements import Statements

SMALL: dict[Any, dict[str, Any]] = {
    frame: {"CHUNK_ROWS": 50, "CHANGES": 5, "STEP": 9, "_STALE": 200},
    batches: {"VECTOR_ROWS": 2},
    sources: {"_EARLY_PAIRS": 10},
    documents: {"STEP": 3, "RARE": 8, "LENGTH_MAX": 90},
    decoding: {"LENGTH_MAX": 90},
    dictionary: {"STEP": 7},
    numbering: {"_DIRECT_FREE": 64, "_DIRECT_MAX": 512},
    ordering: {"_FEW": 6, "_SAMPLE": 2},
    kernel_selection: {"_SEARCHED_MIN": 10},
    searches: {"_PAGE_TEXTS": 15, "STEP": 7},
    **{module: {"RARE": 8} for module in (kinds, concatenation, numbers)},
}
IN_LAYERS: dict[Any, dict[str, Any]] = {
    write_blocks: {"BLOCK_PAIRS": 4},
    writer: {"PART_PAIRS": 20, "COLUMN_PAIRS": 6},
    Resident: {"want": lambda *_, **__: None},
    packed: {"LENGTH_MAX": 90, "_MEMBERS_FREE": 6},
    segments: {"CACHE_BYTES": 20_000},
    stored: {"STEP": 2, "DICTIONARY_BYTES": 2000, "FEW": 3},
    stored_frame: {"STEP": 4, "_NUMBERS": 11},
}
"""No table is loaded, and layers of a few pairs have columns."""


@contextmanager
def forced(sizes: dict[Any, dict[str, Any]]) -> Iterator[None]:
    """Use columns for namespaces of every size, and change some constants, inside this ``with`` block."""
    changes = {Frames: {"pairs_min": 0}, **sizes}
    before = {owner: {name: getattr(owner, name) for name in names} for owner, names in changes.items()}
    try:
        for owner, names in changes.items():
            for name, value in names.items():
                setattr(owner, name, value)
        yield
    finally:
        for owner, names in before.items():
            for name, value in names.items():
                setattr(owner, name, value)


@contextmanager
def without() -> Iterator[None]:
    """Read all pairs, as if there were no columns, inside this ``with`` block."""
    of = Frames.of
    try:
        Frames.of = lambda *_, **__: None  # type: ignore[method-assign]  # restored below
        yield
    finally:
        Frames.of = of  # type: ignore[method-assign]  # the original


def answer(connection: Any, text: str) -> tuple[Any, ...]:
    """Return all that a user sees of a statement."""
    try:
        cursor = connection.execute(text)
        rows = repr(cursor.fetchall() if cursor.description else cursor.rowcount)
        return rows, repr(cursor.notices)
    except kvql.Error as e:
        return "Error", str(e)


class Comparison:
    """Changes random pairs through several sessions, and compares random statements."""

    def __init__(self, seed: int, folder: str) -> None:
        self._random = random.Random(seed)
        self._statements = Statements(self._random)
        self._asked: deque[str] = deque(maxlen=8)
        self._odd = self._random.choice([0.0, 0.0, 0.02, 0.05, 0.3])
        self._keys = self._random.choice([20, 70, 70, 150])
        self._one = kvql.connect(folder, autocommit=True)
        self._store = local._open[os.path.realpath(folder)]
        self._one.execute("CREATE NAMESPACE t")
        self._others = [kvql.connect(folder, autocommit=False) for _ in range(2)]
        for connection in (self._one, *self._others):
            connection.execute("USE t")
        for _ in range(self._keys):
            self._write(self._one)
        self.compared = self.failed = 0

    def close(self) -> None:
        for connection in (*self._others, self._one):
            connection.close()

    def _write(self, connection: Any) -> None:
        key = f"k{self._random.randrange(self._keys)}"
        if self._random.random() < 0.75:
            connection.execute("UPSERT ? ?", [key, self._statements.document(self._odd)])
        else:
            connection.execute("DELETE FROM t WHERE key = ?", [key])

    def _change(self) -> None:
        chance, other = self._random.random(), self._random.choice(self._others)
        try:
            if chance < 0.6:
                self._write(self._one)
            elif chance < 0.7:
                self._write(other)
            elif chance < 0.8:
                other.commit()
            elif chance < 0.85:
                other.rollback()
            elif chance < 0.855:
                self._one.execute("TRUNCATE NAMESPACE t")
            elif chance < 0.87:
                self._one.execute(f"UPSERT k{self._random.randrange(self._keys)} 1 TTL 1ms")
                time.sleep(0.002)  # the pair has expired before two answers are compared, but is not removed yet
        except kvql.Error as e:
            if e.sqlstate not in ("40001", "25P02"):
                raise
            other.rollback()

    def step(self) -> None:
        self._change()
        if self._random.random() < 0.1:
            self._store.tick()
        if self._random.random() < 0.1:
            self._compare(self._one, self._statements.change(), undone=True)
        else:
            session = self._random.choice([self._one, self._one, *self._others])
            earlier = self._one.execute("SELECT max(key.revision) FROM t").fetchall()[0][0] or 0
            is_past = earlier > self._keys + 9 and self._random.random() < 0.1
            source = f"t AS OF REVISION {earlier - self._random.randrange(9)}" if is_past else "t"
            self._asked.append(self._statements.query(source))
            self._compare(session, self._asked[-1])
            if not self.compared % 5:  # columns keep the results of functions, and the pairs have changed since
                self._compare(self._one, self._asked[0])

    def _compare(self, connection: Any, text: str, *, undone: bool = False) -> None:
        begin, end = ("BEGIN", "ROLLBACK") if connection is self._one else ("SAVEPOINT before", "ROLLBACK TO before")
        answers: list[Any] = []
        for plain in (True, False):
            if undone or connection is not self._one:
                connection.execute(begin)
            with without() if plain else nullcontext():
                answers.append(answer(connection, text))
            if undone or connection is not self._one:
                connection.execute(end)
        assert answers[0] == answers[1], f"{text}\n without columns: {answers[0]}\n with columns:    {answers[1]}"
        self.compared += 1
        self.failed += answers[0][0] == "Error"


class InLayers(Comparison):
    """Also saves, merges and opens the store again, and damages its columns."""

    def __init__(self, seed: int, folder: str) -> None:
        super().__init__(seed, folder)
        self._folder = folder
        self._reopen()

    def _reopen(self) -> None:
        save(self._store.engine)
        self.close()
        if self._random.random() < 0.3:
            self._damage()
        self._one = kvql.connect(self._folder, autocommit=True)
        self._store = local._open[os.path.realpath(self._folder)]
        self._store.engine._saver.resident.budget = self._random.choice([1 << 16, 1 << 30])
        self._others = [kvql.connect(self._folder, autocommit=False) for _ in range(2)]
        for connection in (self._one, *self._others):
            connection.execute("USE t")

    def _damage(self) -> None:
        path = self._random.choice(sorted(Path(self._folder).glob("*.kvt"), key=lambda one: one.name[:22]))
        for offset in self._random.sample(offsets := column_offsets(path), min(2, len(offsets))):
            with path.open("r+b") as file:
                file.seek(offset + 4)
                file.write(bytes(4))

    def _change(self) -> None:
        chance = self._random.random()
        if chance < 0.02:
            self._reopen()
        elif chance < 0.04:
            merge(self._store.engine)
        elif chance < 0.1:
            for _ in range(self._random.choice([1, 10, 30])):
                self._write(self._one)
            save(self._store.engine)
        super()._change()


def column_offsets(path: Path) -> list[int]:
    """Return the offsets of the pieces of a layer that belong to columns and are not damaged."""
    layer, offsets = Layer.open(OsReader(), str(path)), []
    for part in [part for section in layer.directory.sections for part in section.parts if part.columns]:
        with suppress(Damaged):
            keys, _, _, listed, _ = layer.decoded(part.columns, msgspec.msgpack.decode)
            offsets += [part.columns, keys, *[offset for _, offset in listed if offset]]
    return offsets


def run(seed: int, steps: int, *, in_layers: bool = False) -> tuple[int, int]:
    """Compare ``steps`` statements. Return how many had no error, and how many batches vectors have computed."""
    answered, compute = 0, evaluation.Terms._run

    async def counted(*arguments: Any, **named: Any) -> Any:
        nonlocal answered
        found = await compute(*arguments, **named)
        answered += found is not None
        return found

    spies = {evaluation.Terms: {"_run": counted}}
    with forced(SMALL | spies | (IN_LAYERS if in_layers else {})), tempfile.TemporaryDirectory() as folder:
        comparison = (InLayers if in_layers else Comparison)(seed, folder)
        try:
            for _ in range(steps):
                comparison.step()
        finally:
            comparison.close()
    return comparison.compared - comparison.failed, answered


def soak(seconds: float, seed: int) -> str:
    ends, compared, answered = time.monotonic() + seconds, 0, 0
    while time.monotonic() < ends:
        more = run(seed, 2_000, in_layers=seed % 2 == 1)
        compared, answered, seed = compared + more[0], answered + more[1], seed + 1
    return f"{compared:,} statements without errors compared, {answered:,} batches computed by vectors"
