"""A damaged header or directory costs only the namespaces in that layer, and never brings back an old value."""

import copy
import itertools
import random
import shutil
from contextlib import suppress

import pytest
from kvql_server.engines.base import Clear, Delete, Put
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.files import write_all
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.lsm import output
from kvql_server.engines.hashtable.lsm.stack import Stack
from kvql_server.engines.hashtable.store import Store
from kvql_server.tools import commands, stored_catalog
from kvql_server.tools.store_repair import repair_plan
from kvql_server.tools.stored_pairs import contents
from kvql_server.tools.verify.check_store import examine

import kvql
from tests.folders import add_layer, as_server, merge, save
from tests.hash_tables import commit
from tests.repetitions import enough
from tests.server.engines.fake_disk import Disk, PowerLoss
from tests.server.engines.layers import tiny_layers
from tests.server.tools.store_repair.test_discard_damaged import KEYS, discarded, files_of, run, stack_of, write_rounds

pytestmark = pytest.mark.long

DAMAGES = {
    "byte": lambda data: data[:-30] + bytes([data[-30] ^ 255]) + data[-29:],  # a single bit would be corrected
    "sector": lambda data: data[:-512].ljust(len(data), b"\0"),
    "truncated": lambda data: data[: len(data) // 2],
    "header": lambda data: bytes(32) + data[32:],
}


def damage(folder, layer, kind="byte"):
    path = folder / layer.name
    path.write_bytes(DAMAGES[kind](path.read_bytes()))


def held_by(layer):
    return {name for name, section in layer.sections.items() if section.parts}


def pairs_of(folder):
    store = Store(budget=0)
    recovery.load(OsReader(), str(folder), manifest.read(OsReader(), str(folder)), store)
    return {(name, key): one.value for name in store.tables for key, one in stored_catalog.with_prefix(store, name)}


def write_randomly(folder, rng, without_history):
    """Change three namespaces in several saves, some of which are merged. Return the keys that are only in the log."""
    engine = as_server(folder)
    for name in "abc":
        engine.keep_history(name, 0 if name in without_history else 10**12, 10**9)
    rounds = rng.randrange(2, 7)
    for number in range(rounds):
        if number:
            save(engine)
            if rng.random() < 0.3:
                rng.choice([merge, merge, lambda engine: engine.checkpoint()])(engine)
        logged = set()
        for name in rng.sample("abc", rng.randrange(1, 4)):
            if number < rounds - 1 and rng.random() < 0.2:
                commit(engine, Clear(name))
            keys = rng.sample(KEYS, 3 if number == rounds - 1 else rng.choice([3, 30, 150]))
            value = f"{name}{number}" * 10
            commit(engine, *[Put(name, key, value) if rng.random() < 0.8 else Delete(name, key) for key in keys])
            logged |= {(name, key) for key in keys}
    engine.close_now()
    return logged


@pytest.mark.guarantee("repair")
@pytest.mark.parametrize("seed", range(enough(16, soak=400)))
def test_a_random_directory_costs_only_the_namespaces_in_its_layer(tmp_path, monkeypatch, seed):
    rng = random.Random(seed)
    tiny_layers(monkeypatch, pairs=24)
    monkeypatch.setattr(output, "FILE_BYTES", 4000)
    whole = tmp_path / "whole"
    without_history = {"b"} if seed % 4 == 0 else set()
    logged = write_randomly(whole, rng, without_history)
    expected = pairs_of(whole)
    layers = stack_of(whole).layers
    for number, chosen in enumerate([layers[-1:], *(rng.sample(layers, min(n, len(layers))) for n in (1, 1, 2))]):
        folder = shutil.copytree(whole, tmp_path / str(number))
        kind = rng.choice(list(DAMAGES))
        for layer in chosen:
            damage(folder, layer, kind)
        before = files_of(folder)

        done = run(commands.verify, folder, "--repair", "--discard-damaged", "--yes")

        assert "is intact" not in done.output
        if done.exit_code:
            is_unclear = len(chosen) > 1 or not held_by(chosen[0]) or (without_history and kind != "byte")
            assert is_unclear and "restore it from a backup" in done.output, done.output
            assert files_of(folder) == before
            continue
        found = pairs_of(folder)
        assert found.items() <= expected.items()
        lost = expected.keys() - found.keys()
        assert lost.isdisjoint(logged)
        for name in {name for name, _ in lost}:
            assert name in without_history.union(*map(held_by, chosen)) and f"'{name}' will lose" in done.output
        engine = as_server(folder)
        engine.checkpoint()  # a full merge drops the tombstones
        engine.close_now()
        assert pairs_of(folder) == found
        assert examine(OsReader(), str(folder)).effect is None


def test_truncated_pairs_do_not_return_between_the_pairs_of_the_other_layers(tmp_path, monkeypatch):
    monkeypatch.setattr(output, "FILE_BYTES", 5000)
    engine = as_server(tmp_path)
    commit(engine, *[Put("a", key, "old") for key in KEYS[::2]])
    save(engine)
    commit(engine, Clear("a"), *[Put("a", key, key * 30) for key in KEYS[1::2]])
    save(engine)
    engine.close_now()
    expected = pairs_of(tmp_path)
    damage(tmp_path, stack_of(tmp_path).layers[-1])
    discarded(tmp_path)
    found = pairs_of(tmp_path)
    assert found and found.items() < expected.items()


def test_the_map_is_not_guessed_if_the_layers_may_have_deleted_pairs(tmp_path):
    engine = as_server(tmp_path)
    for name in "ba":
        commit(engine, *[Put(name, key, "old" * 100) for key in KEYS])
        save(engine)
    commit(engine, Clear("b"), *[Delete("a", key) for key in KEYS[20:90]])
    add_layer(engine)  # the map no longer has the deleted rows, and the layers of "b" are removed
    engine.close_now()
    [layer] = [layer for layer in stack_of(tmp_path).layers if layer.directory.map]
    damage(tmp_path, layer)
    done = run(commands.verify, tmp_path, "--repair", "--discard-damaged", "--yes")
    assert done.exit_code == 11 and "the damaged layer is the map" in done.output


@pytest.fixture
def shop(tmp_path):
    """Each connection saves its changes when it closes, so the orders and the scratch data have separate layers."""
    folder = tmp_path / "shop"
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("CREATE TABLE orders (id int PRIMARY KEY, code text UNIQUE)")
        con.execute("INSERT INTO orders SELECT n, 'c' || n FROM generate_series(1, 2000) AS g(n)")
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("CREATE TABLE scratch (id int PRIMARY KEY, code text UNIQUE)")
        con.execute("INSERT INTO scratch SELECT n, 'c' || n FROM generate_series(1, 2000) AS g(n)")
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("INSERT INTO scratch VALUES (0, 'logged')")
    return folder


def layer_of(folder, storage):
    return stack_of(folder).parts(storage)[0].slices[0].layer


def test_the_other_namespaces_keep_their_rows_indexes_and_history(shop, tmp_path):
    layer = layer_of(shop, "scratch")
    damage(shop, layer)
    before = files_of(shop)
    done = run(commands.verify, shop, "--repair", "--yes")
    assert done.exit_code == 11 and "add --discard-damaged" in done.output and "intact" not in done.output
    assert files_of(shop) == before

    said = discarded(shop).partition("repaired")[0]

    assert "(affected namespaces: 'scratch')" in said and "'scratch' will lose up to 2,000 pairs" in said
    assert "orders" not in said
    assert (shop / f"{layer.name}.before-repair").read_bytes() == before[layer.name]
    with kvql.connect(shop, autocommit=True) as con:
        assert con.execute("SELECT count(*) FROM orders AS OF REVISION 2").fetchone() == (2000,)
        assert con.execute("SELECT id FROM orders WHERE code = 'c7'").fetchall() == [(7,)]
        assert con.execute("SELECT * FROM scratch").fetchall() == [(0, "logged")]
        con.execute("INSERT INTO scratch VALUES (1, 'c7')")
    assert run(commands.backup, shop, tmp_path / "copy").exit_code == 0


def test_nothing_is_lost_after_a_vacuum_if_the_blocks_are_intact(shop, tmp_path):
    with kvql.connect(shop, autocommit=True) as con:
        con.execute("VACUUM")
    for layer, kind in itertools.product(stack_of(shop).layers, ["byte", "header"]):
        folder = shutil.copytree(shop, tmp_path / f"{layer.name}-{kind}")
        damage(folder, layer, kind)
        assert "will lose" not in discarded(folder)
        assert pairs_of(folder) == pairs_of(shop)


def test_the_catalog_is_recovered_or_the_repair_is_refused(shop, tmp_path):
    layer = layer_of(shop, "$system")
    folder = shutil.copytree(shop, tmp_path / "readable")
    damage(folder, layer)
    discarded(folder)
    assert pairs_of(folder) == pairs_of(shop)

    damage(shop, layer, "truncated")
    before = files_of(shop)
    done = run(commands.verify, shop, "--repair", "--discard-damaged", "--yes")
    assert done.exit_code == 11 and "users, privileges or definitions" in done.output
    assert files_of(shop) == before


def test_a_power_loss_leaves_the_directory_damaged_or_repaired():
    whole = Disk()
    write_rounds(as_server("/store", files=whole), random.Random(1), [150, 10, 10])
    layer = Stack.open(whole, "/store", manifest.read(whole, "/store")).parts("a")[0].slices[0].layer
    file = whole.open(layer.path)
    write_all(file, b"damage", layer.size - 30)
    file.sync()

    def finish(disk):
        repair_plan.carry_out(disk, repair_plan.plan(disk, examine(disk, "/store"), discards=True))
        done = examine(disk, "/store")
        assert done.effect is None
        return contents(disk, "/store", done.manifest)

    expected = finish(copy.deepcopy(whole))
    for calls in itertools.count(1):
        disk = copy.deepcopy(whole)
        plan = repair_plan.plan(disk, examine(disk, "/store"), discards=True)
        disk.die_at(disk.calls + calls)
        with suppress(PowerLoss):
            repair_plan.carry_out(disk, plan)
            break
        assert finish(disk.crashed(random.Random(calls))) == expected
    assert calls > 20
