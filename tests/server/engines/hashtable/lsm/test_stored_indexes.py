"""Indexes in layers give the answers of indexes in memory, and spare a program the reading of all pairs."""

from __future__ import annotations

import random
import shutil
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from kvql_server.catalog import index_forms
from kvql_server.engines.base import Clear, Delete, Duplicate, Put, PutRun, Transaction
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.hashtable.lsm.file import INDEX, Layer
from kvql_server.engines.hashtable.lsm.stack import Stack
from kvql_server.engines.hashtable.memory import in_memory
from kvql_server.engines.index_entries import Definition, Search
from kvql_server.sql.expressions import index_terms
from kvql_server.system.budget import BUDGET_VARIABLE
from kvql_server.system.clock import ManualClock
from kvql_server.tools.commands import verify
from kvql_server.tools.verify.check_store import examine

import kvql
from tests.folders import add_layer
from tests.hash_tables import step
from tests.repetitions import enough
from tests.server.engines.fake_disk import Disk
from tests.server.engines.hashtable.lsm.test_layers import KEYS, opened, with_tiny_layers
from tests.stores.make import HERE

LETTERS = "0abcdé\ud7ff\ud800\ue000"
PLAIN = Definition("plain", False, lambda _, n: LETTERS[n % 9] if n % 10 else None, "plain", str, form="letter")
UNIQUE = Definition("unique", True, lambda _, n: f"n{n}", "unique", str, form="number")


def found(engine: Any, seed: float) -> list[Any]:
    rng, out, snapshot = random.Random(seed), [], engine.snapshot()
    start, end = sorted(rng.sample(LETTERS, 2))
    for name, ranges in (("plain", ((start, end),)), ("plain", (("", None),)), ("unique", (("n2", "n7"),))):
        search = Search(name, ranges, rng.choice([1, 3, 20, 100]), rng.choice(["all", "first", "last"]))
        list(engine.indexes.complete("a", name))
        out.append(step(snapshot.find("a", search)))
    snapshot.close()
    return out


def compare_with_memory(seed: int = 0, steps: int = 300) -> None:
    """Make random commits. Between them, write and merge layers, drop an index, and open the store again."""
    rng, disk, clock = random.Random(seed), Disk(), ManualClock()
    engines: list[Any] = [in_memory(clock), opened(disk, clock)]
    declared, old, stored, refused = [UNIQUE, PLAIN], None, 0, 0
    for number in range(steps):
        roll = rng.random()
        for engine in engines:
            engine.indexes.declare("a", declared)
        if roll < 0.1:
            run = PutRun("a", rng.sample(KEYS, 2), rng.sample(range(400), 2))
            if step(engines[1].commit_puts(run)) is not None:
                for key, value in zip(run.keys, run.values, strict=True):
                    assert type(step(engines[0].commit_many([Transaction((), [Put("a", key, value)])]))[0]) is int
        elif roll < 0.6:
            keys = rng.sample(KEYS, rng.choice([1, 1, 3, 8]))
            writes = [Put("a", key, rng.randrange(400)) if rng.random() < 0.8 else Delete("a", key) for key in keys]
            transaction = Transaction((), [Clear("a")] * (roll < 0.11) + writes)
            first, second = (step(engine.commit_many([transaction]))[0] for engine in engines)
            assert first == second, number
            refused += type(first) is Duplicate
        elif roll < 0.85:
            engines[1]._saver.resident.budget = rng.choice([0, 0, 0, 10**9])
            add_layer(engines[1])
        elif roll < 0.88:
            declared = [UNIQUE, PLAIN][: 3 - len(declared)]
        elif roll < 0.92 or old is not None:
            old = engines[1].snapshot() if old is None else old.close()
        else:
            if rng.random() < 0.2:  # a tool writes a layer, and does not know the indexes
                engines[1].close_now()
                engines[1] = opened(disk, clock)
                add_layer(engines[1])
            engines[1].close_now()
            engines[1] = opened(disk, clock)
        if rng.random() < 0.7:
            for engine in engines:
                engine.indexes.declare("a", declared)
            assert found(engines[0], roll) == found(engines[1], roll), number
            stored += sum(index.is_stored for index in engines[1].indexes.of("a").values())
    engines[1].close_now()
    assert examine(disk, "/store").findings == []
    assert stored > steps // 3 and refused > 5


@pytest.mark.guarantee("consistent-results")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(1, soak=6)))
def test_the_answers_are_those_of_indexes_in_memory(seed: int) -> None:
    with_tiny_layers(lambda: compare_with_memory(seed))


@pytest.mark.parametrize("reverse", [False, True])
def test_removed_entries_are_passed_once_though_the_far_bound_moves(reverse):
    engine = opened(Disk(), ManualClock())
    engine.indexes.declare("a", [UNIQUE])
    step(engine.commit_many([Transaction((), [Put("a", f"k{n}", n) for n in range(1000, 7000)])]))
    engine._saver.resident.budget = 0
    add_layer(engine)
    step(engine.commit_many([Transaction((), [Delete("a", f"k{n}") for n in range(1000, 7000) if n != 4000])]))
    entries = engine.indexes.of("a")["unique"].entries

    def first(beyond):
        bound = f"n{4000 - beyond if reverse else 4000 + beyond}"
        return entries.page_reverse(bound, None, 1) if reverse else entries.page("", bound, 1)

    only = ["n4000\0k4000"]
    assert first(5) == only
    assert entries.read > 3000
    entries.read = 0
    assert [first(beyond) for beyond in (6, -2000, -1, 1)] == [only, [], [], only]
    assert entries.read < 3000
    engine.close_now()


# ── through the API and the tools ─────────────────────────────────────────────────────────────────────────────────


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.executemany("PUT ? ?", [(f"k{n:04}", {"email": f"u{n}@example.com", "n": n % 500}) for n in range(5000)])
    with kvql.connect(tmp_path / "store", autocommit=True) as con:
        con.execute("CREATE UNIQUE INDEX by_email ON main (email)")
        con.execute("CREATE INDEX by_n ON main (n)")
    return tmp_path / "store"


@pytest.fixture
def blocks(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """A list with an item for each block that a scan has read from a layer."""
    read, block = [], Layer.block
    monkeypatch.setattr(Layer, "block", lambda *call: read.append(call) or block(*call))
    return read


def stack_of(folder: Path) -> Stack:
    return Stack.open(OsReader(), str(folder), manifest.read(OsReader(), str(folder)))


def keys(con: Any, condition: str) -> list[str]:
    return [key for (key,) in con.execute(f"SELECT key FROM main WHERE {condition}")]


def in_files(folder: Path, text: bytes) -> int:
    return sum(path.read_bytes().count(text) for path in folder.iterdir())


def test_a_new_program_uses_the_indexes_without_reading_all_pairs(folder: Path, blocks: list[Any]) -> None:
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("UPDATE main SET email = 'new@example.com' WHERE email = 'u7@example.com'")
    for read_only in (True, False):
        blocks.clear()
        with kvql.connect(folder, autocommit=True, read_only=read_only) as con:
            assert (keys(con, "email = 'new@example.com'"), keys(con, "email = 'u7@example.com'")) == (["k0007"], [])
            assert keys(con, "n = 499") == [f"k{n:04}" for n in range(499, 5000, 500)]
            assert keys(con, "TRUE ORDER BY email DESC LIMIT 2") == ["k0009", "k0099"]
            with pytest.raises(kvql.Error, match="read-only" if read_only else "violates unique constraint"):
                con.execute("PUT other ?", [{"email": "u8@example.com"}])
        assert len(blocks) < 20  # the pairs fill more than 50


@pytest.mark.long
def test_indexes_stay_within_the_budget(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(BUDGET_VARIABLE, str(1 << 18))
    with kvql.connect(folder, autocommit=True) as con:
        con.executemany("PUT ? ?", [(f"m{n}", {"email": f"m{n * 7919 % 9000}", "n": -n}) for n in range(9000)])
        con.execute("DELETE FROM main WHERE n < -10 AND n % 2 = 0")
        con.execute("VACUUM")
        assert keys(con, "n BETWEEN -13 AND -10") == ["m10", "m11", "m13"]
        con.execute("PUT other ?", [{"email": f"m{12 * 7919 % 9000}"}])
        indexes = con._client._transport._store._shared.engine.indexes.of("main").values()
        assert sum(index.bytes for index in indexes) < 1 << 18


@pytest.mark.guarantee("consistent-results")
@pytest.mark.long
def test_old_values_and_dropped_indexes_leave_the_disk(folder: Path) -> None:
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("ALTER NAMESPACE main SET (history = '0s')")
        con.execute("DELETE k0077")
        con.execute("VACUUM")
        assert (in_files(folder, b"u77@"), in_files(folder, b"u78@")) == (0, 3)  # pair, column and index
        con.execute("DROP INDEX by_email ON main")
        con.execute("VACUUM")
        assert (in_files(folder, b"u78@"), len(stack_of(folder).indexes["main"])) == (2, 1)
        con.execute("PUT other ?", [{"email": "u8@example.com"}])
        with pytest.raises(kvql.Error, match="could not create unique index"):
            con.execute("CREATE UNIQUE INDEX by_email ON main (email)")


@pytest.mark.long
def test_a_damaged_index_is_reported_and_repaired(folder: Path) -> None:
    stack = stack_of(folder)
    for name in stack.indexes["main"]:
        first = stack.parts(name)[0].slices[0]
        layer = first.layer
        data = bytearray(Path(layer.path).read_bytes())
        data[first.part.offset + 20] ^= 1
        Path(layer.path).write_bytes(data)
    with kvql.connect(folder, autocommit=True) as con:
        for statement in ("SELECT key WHERE n = 0", """PUT other {"email": "u0@example.com"}"""):
            with pytest.raises(kvql.Error, match=r"layer-.*damaged at offset"):
                con.execute(statement).fetchall()
        con.execute("UPDATE main SET n = -1 WHERE key = 'k4999'")
    done = CliRunner().invoke(verify, [str(folder), "--repair", "--yes"])
    assert not done.exit_code and "without losing any data" in done.output and not stack_of(folder).indexes, done.output
    with kvql.connect(folder, autocommit=True) as con:
        assert len(keys(con, "n <= 0")) == 11
    assert len(stack_of(folder).indexes["main"]) >= 1


@pytest.mark.long
def test_an_index_whose_condition_has_a_new_meaning_is_rebuilt(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(index_terms, "definition", index_terms.definition.__wrapped__)
    monkeypatch.setenv(BUDGET_VARIABLE, "0")
    query = "SELECT key FROM main WHERE n = 7 AND tags = '{old}'"
    with monkeypatch.context() as earlier, kvql.connect(tmp_path, autocommit=True) as con:
        earlier.setattr(index_terms, "RELEASE", "0.1.0")
        earlier.setattr("kvql_server.sql.expressions.library.arrays.texts_in", lambda text: None)
        earlier.setattr("kvql_server.sql.expressions.partial_indexes.texts_in", lambda text: None)
        con.executemany("PUT ? ?", [(f"k{n}", {"n": n, "tags": ["old"]}) for n in range(5000)])
        con.execute("CREATE UNIQUE INDEX ON main (n) WHERE tags = '{old}'")
        con.execute("""PUT text {"n": -1, "tags": "{old}"}""")
        assert con.execute(query).fetchall() == []
    assert stack_of(tmp_path).indexes["main"]
    with kvql.connect(tmp_path, autocommit=True) as con:
        assert con.execute(query).fetchall() == [("k7",)]
        with pytest.raises(kvql.IntegrityError):
            con.execute("""PUT again {"n": 7, "tags": ["old"]}""")
        con.execute("CREATE INDEX new ON main (n) WHERE tags = '{old}'")
        assert "index main (n)" in str(con.execute(f"EXPLAIN {query}").fetchall())
        assert con.execute(query).fetchall() == [("k7",)]


@pytest.mark.long
def test_entries_of_another_version_are_not_used(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(index_terms, "definition", index_terms.definition.__wrapped__)
    monkeypatch.setattr(index_forms, "VERSION", index_forms.VERSION + 1)
    monkeypatch.setattr(index_terms, "TEXT", "9")
    with kvql.connect(folder, autocommit=True) as con:
        assert keys(con, "email = 'u7@example.com'") == ["k0007"]


def test_the_terms_are_those_of_the_kept_store(tmp_path: Path) -> None:
    """If this fails, increase ``terms.VERSION``, and keep a store with the new terms."""
    folder = shutil.copytree(HERE / "format-8" / "store", tmp_path / "store")
    with kvql.connect(folder, autocommit=True, read_only=True) as con:
        con.execute("SHOW NAMESPACES")
        store = con._client._transport._store._shared.engine._store
        declared = store.indexes.of("visits").values()
        kept = stack_of(folder).indexes["visits"]
        indexes = [index for index in declared if f"visits{INDEX}{index.definition.form}" in kept]
        assert indexes == [index for index in declared if not index.name.condition]  # each release builds the others
        assert len(indexes) == len(kept) - 1
        for index in indexes:
            store.indexes.load(index)
            terms_now = {key: index.term(key, entry.value) for key, entry in store.tables["visits"].live_pairs()}
            expected = sorted(f"{term}\0{key}" for key, term in terms_now.items() if term is not None)
            assert index.is_stored and index.entries.page("", None, 100) == expected
