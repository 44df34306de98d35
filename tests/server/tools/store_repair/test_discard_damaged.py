"""``verify --repair --discard-damaged`` loses only the pairs of damaged blocks, and never brings back an old value."""

import copy
import errno
import itertools
import random
import re
import shutil
from contextlib import suppress
from unittest.mock import Mock

import pytest
from click.testing import CliRunner
from kvql_server.engines import write_blocks
from kvql_server.engines.base import Delete, Put
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.files import write_all
from kvql_server.engines.disk.os_files import OsReader
from kvql_server.engines.hashtable import recovery
from kvql_server.engines.hashtable.lsm import writer
from kvql_server.engines.hashtable.lsm.file import Damaged
from kvql_server.engines.hashtable.lsm.levels import slices_of
from kvql_server.engines.hashtable.lsm.stack import Stack
from kvql_server.engines.hashtable.store import Store
from kvql_server.tools import commands
from kvql_server.tools.store_copy import file_copy
from kvql_server.tools.store_repair import discard_damaged, repair_plan
from kvql_server.tools.stored_pairs import contents
from kvql_server.tools.verify.check_store import examine
from kvql_server.tools.verify.findings import Effect

import kvql
from tests.folders import add_layer, as_server, save
from tests.hash_tables import commit, log_of
from tests.server.engines.fake_disk import Disk, PowerLoss
from tests.server.engines.layers import tiny_layers

KEYS = [f"k{n:03}" for n in range(150)]


def run(command, *arguments):
    return CliRunner().invoke(command, list(map(str, arguments)), catch_exceptions=False)


def discarded(folder):
    done = run(commands.verify, folder, "--repair", "--discard-damaged", "--yes")
    assert done.exit_code == 0, done.output
    assert run(commands.verify, folder).exit_code == 0, done.output
    return done.output.partition("the repair will make these changes")[2]


def stack_of(folder):
    return Stack.open(OsReader(), str(folder), manifest.read(OsReader(), str(folder)))


def blocks_of(folder, storage):
    """Return the slice, offset and keys of each block, starting with the newest level."""
    slices = slices_of(stack_of(folder).parts(storage))
    return [(one, offset, keys) for one in slices for offset, keys, _ in one.layer.blocks(one.part)]


def flip(path, offset):
    data = bytearray(path.read_bytes())
    data[offset] ^= 1
    path.write_bytes(data)


def damage_first_block(folder, storage):
    one, offset, keys = blocks_of(folder, storage)[0]
    flip(folder / one.layer.name, offset + 10)
    return keys


def files_of(folder):
    return {path.name: path.read_bytes() for path in folder.iterdir() if path.name != "LOCK"}


def readable(folder, keys=KEYS):
    """Return the value of each key that can be read, with None for a missing one."""
    store = Store(budget=0)
    recovery.load(OsReader(), str(folder), manifest.read(OsReader(), str(folder)), store)
    found = {}
    for key in keys:
        with suppress(Damaged):
            entry = store.current("a", key)
            found[key] = entry and entry.value
    return found


def write_rounds(engine, rng, counts):
    """Save a layer for each count but the last, whose keys stay in the log. Return the values and these keys."""
    model = dict.fromkeys(KEYS)
    for number, count in enumerate(counts):
        if number:
            rng.choice([save, add_layer])(engine)
        changes = {key: None if rng.random() < 0.25 else f"{key}/{number}" for key in rng.sample(KEYS, count)}
        commit(engine, *[Put("a", key, value) if value else Delete("a", key) for key, value in changes.items()])
        model |= changes
    engine.close_now()
    return model, changes.keys()


def is_reported(key, output):
    ranges = re.findall(r"lost: keys of 'a' from '(\w+)'(?: \(exclusive\))? to '(\w+)'", output)
    return any(first <= key <= last for first, last in ranges)


@pytest.mark.guarantee("repair")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(40))
def test_a_random_block_costs_only_its_own_pairs(tmp_path, monkeypatch, seed):
    rng = random.Random(seed)
    tiny_layers(monkeypatch, pairs=24)
    monkeypatch.setattr(write_blocks, "BLOCK_PAIRS", 6)
    if seed % 2:  # columns have a copy of the keys, so only a part without them depends on its hash table
        monkeypatch.setattr(writer, "COLUMN_PAIRS", 1000)
    counts = [150, *rng.choices([5, 30, 100], k=rng.randrange(5)), 5, 20]
    model, logged = write_rounds(as_server(tmp_path), rng, counts)
    blocks = blocks_of(tmp_path, "a")
    newest = max(blocks, key=lambda block: block[0].part.newest)
    chosen = [newest] if seed % 3 == 0 else rng.sample(blocks, rng.choice([1, 1, 4]))
    for one, offset, _ in chosen:
        flip(tmp_path / one.layer.name, offset + rng.randrange(20))
    also = rng.choice([None, None, "list_at", "buckets_at"])
    if also:
        flip(tmp_path / one.layer.name, getattr(one.part, also) + 9)
    original = (tmp_path / one.layer.name).read_bytes()
    before = readable(tmp_path)

    output = discarded(tmp_path)

    after = readable(tmp_path)
    assert before.items() <= after.items()
    lost = {key for key in KEYS if after[key] != model[key]}
    assert all(after[key] is None and is_reported(key, output) for key in lost)
    assert lost.isdisjoint(logged)
    if also != "buckets_at":
        assert lost <= {key for _, _, keys in chosen for key in keys}
    assert (tmp_path / f"{one.layer.name}.before-repair").read_bytes() == original
    engine = as_server(tmp_path)
    commit(engine, Put("a", "new", 1))
    engine.checkpoint()  # a full merge drops the tombstones
    engine.close_now()
    assert readable(tmp_path) == after
    assert examine(OsReader(), str(tmp_path)).effect is None


@pytest.mark.long
def test_no_old_value_returns_if_the_hash_table_is_damaged_too(tmp_path):
    engine = as_server(tmp_path)
    commit(engine, *[Put("a", key, "old") for key in KEYS[:100]])
    add_layer(engine)
    commit(engine, Put("a", "k010", "new"), Put("a", "k020", "new"), Delete("a", "k030"), Put("a", "k040", "new"))
    add_layer(engine)
    engine.close_now()
    one, _, _ = blocks_of(tmp_path, "a")[0]
    assert damage_first_block(tmp_path, "a") == ["k010", "k020", "k030", "k040"]
    flip(tmp_path / one.layer.name, one.part.buckets_at + 9)

    discarded(tmp_path)

    # nothing proves which keys in its range the block had
    assert [key for key, value in readable(tmp_path).items() if value] == KEYS[:10] + KEYS[41:100]


@pytest.mark.guarantee("repair")
@pytest.mark.long
def test_a_power_loss_leaves_the_store_damaged_or_repaired():
    whole = Disk()
    write_rounds(as_server("/store", files=whole), random.Random(1), [150, 10, 10])
    one = slices_of(Stack.open(whole, "/store", manifest.read(whole, "/store")).parts("a"))[0]
    file = whole.open(one.layer.path)
    write_all(file, b"damage", one.part.offset + 10)
    file.sync()

    def finish(disk):
        repair_plan.carry_out(disk, repair_plan.plan(disk, examine(disk, "/store"), discards=True))
        done = examine(disk, "/store")
        assert done.effect is None
        assert [history.floor for history in done.manifest.history] == [done.revision]
        return contents(disk, "/store", done.manifest)

    expected = finish(copy.deepcopy(whole))
    for calls in itertools.count(1):
        disk = copy.deepcopy(whole)
        plan = repair_plan.plan(disk, examine(disk, "/store"), discards=True)
        disk.die_at(disk.calls + calls)
        with suppress(PowerLoss):
            repair_plan.carry_out(disk, plan)
            break
        disk = disk.crashed(random.Random(calls))
        done = examine(disk, "/store")
        assert done.effect in (None, Effect.READ)
        if done.effect is not None:  # a plain repair must not adopt the unfinished files
            with pytest.raises(repair_plan.Unrepairable):
                repair_plan.plan(disk, done)
        assert finish(disk) == expected
    assert calls > 30


@pytest.fixture
def shop(tmp_path):
    folder = tmp_path / "shop"
    with kvql.connect(folder, autocommit=True) as con:
        con.execute("CREATE TABLE people (id int PRIMARY KEY, mail text UNIQUE)")
        con.execute("CREATE TABLE orders (id int PRIMARY KEY, customer int)")
        con.execute("INSERT INTO people SELECT n, 'm' || n FROM generate_series(1, 200) AS g(n)")
        con.execute("INSERT INTO orders VALUES (1, 2), (2, 200)")
        con.execute("ALTER TABLE orders ADD FOREIGN KEY (customer) REFERENCES people NOT VALID")
        con.execute("VACUUM")
        con.execute("ALTER TABLE people RENAME TO customers")
        con.execute("INSERT INTO orders VALUES (3, 199)")
    return folder


@pytest.mark.long
def test_tables_indexes_history_and_backups_work_afterwards(shop, tmp_path):
    url = (tmp_path / "continuous").as_uri()
    assert run(commands.backup, shop, url).exit_code == 0
    revision = examine(OsReader(), str(shop)).revision
    left = 200 - len(damage_first_block(shop, "people"))
    with kvql.connect(shop) as con, pytest.raises(kvql.Error) as caught:
        con.execute("SELECT * FROM customers").fetchall()
    assert re.search(r"backup.*--discard-damaged", caught.value.hint)

    output = discarded(shop)

    assert f"'customers' will lose up to {200 - left} pairs" in output
    assert len(re.findall(r"CONSTRAINT orders.*foreign key", output)) == 1
    stack = stack_of(shop)
    assert {stack.totals(name).pairs for name in stack.indexes["people"]} == {left}
    with kvql.connect(shop, autocommit=True) as con:
        assert con.execute(f"SELECT count(*) FROM customers AS OF REVISION {revision}").fetchone() == (left,)
        assert con.execute(f"SELECT count(*) FROM orders AS OF REVISION {revision - 1}").fetchone() == (2,)
        with pytest.raises(kvql.IntegrityError):
            con.execute("INSERT INTO customers VALUES (2, 'm200')")
        con.execute("INSERT INTO customers VALUES (2, 'm3')")
        assert con.execute("SELECT id FROM customers WHERE mail = 'm3'").fetchall() == [(2,)]
        con.execute("VACUUM")
    assert run(commands.backup, shop, tmp_path / "copy").exit_code == 0
    assert run(commands.backup, shop, url).exit_code == 0
    assert run(commands.restore, url, tmp_path / "new").exit_code == 0
    assert run(commands.restore, url, tmp_path / "old", "--as-of", revision).exit_code == 0
    for name, count in {"copy": left + 1, "new": left + 1, "old": 200}.items():
        with kvql.connect(tmp_path / name) as con:
            assert con.execute("SELECT count(mail) FROM customers").fetchone() == (count,)


@pytest.mark.guarantee("repair")
@pytest.mark.long
@pytest.mark.parametrize(
    ("storage", "flags", "message"),
    [
        ("$system", "--repair --discard-damaged --yes", "users, privileges or definitions"),
        ("people", "--repair --yes", "from a backup, or add --discard-damaged"),
        ("people", "--repair --discard-damaged", "requires confirmation"),
        ("people", "--discard-damaged --yes", "requires --repair"),
    ],
)
def test_a_refusal_changes_nothing(shop, storage, flags, message):
    damage_first_block(shop, storage)
    before = files_of(shop)
    done = run(commands.verify, shop, *flags.split())
    assert done.exit_code and message in done.output
    assert files_of(shop) == before


@pytest.mark.long
def test_a_full_disk_leaves_no_unfinished_layers(shop, monkeypatch):
    damage_first_block(shop, "people")
    with monkeypatch.context() as patch:
        patch.setattr(discard_damaged, "_build_index", Mock(side_effect=OSError(errno.ENOSPC, "No space left")))
        done = run(commands.verify, shop, "--repair", "--discard-damaged", "--yes")
    assert "the repair failed (No space left)" in done.output
    assert not examine(OsReader(), str(shop)).leftovers
    assert "'customers' will lose" in discarded(shop)


@pytest.mark.long
@pytest.mark.parametrize("failure", [OSError(errno.ENOSPC, "No space left"), KeyboardInterrupt()])
def test_an_unfinished_copy_is_not_kept_as_an_original(shop, monkeypatch, failure):
    def write_half(file, data, offset):
        write_all(file, data[: len(data) // 2], offset)
        if data:
            raise failure

    damage_first_block(shop, "people")
    before = files_of(shop)
    monkeypatch.setattr(file_copy, "write_all", write_half)
    assert run(commands.verify, shop, "--repair", "--discard-damaged", "--yes").exit_code
    assert files_of(shop) == before


@pytest.mark.long
def test_the_log_and_the_history_can_be_damaged_too(shop):
    damage_first_block(shop, "people")
    flip(log_of(shop), 100)
    flip(next(shop.glob("*.kvh")), 20)
    output = discarded(shop)
    assert "revisions 6 to 7 will be discarded" in output and "'people' will lose" in output


@pytest.mark.long
def test_collections_keep_their_other_members(tmp_path, monkeypatch):
    monkeypatch.setattr(write_blocks, "BLOCK_PAIRS", 3)
    whole = tmp_path / "whole"
    query = "SELECT key, member, score FROM MEMBERS OF main"
    with kvql.connect(whole, autocommit=True) as con:
        for n in range(6):
            con.execute(f"PUSH list {n}")
            con.execute(f"INSERT INTO MEMBERS OF main (key, member, score) VALUES ('scores', 'm{n}', {n})")
        con.execute("PUSH single 1")
        con.execute("EXPIRE list 1h")
        con.execute("EXPIRE single 1h")
        con.execute("VACUUM")
        members = set(con.execute(query))
    for number, (one, offset, keys) in enumerate([*blocks_of(whole, "main"), *blocks_of(whole, "main/members")]):
        folder = shutil.copytree(whole, tmp_path / str(number))
        flip(folder / one.layer.name, offset + 10)
        discarded(folder)
        with kvql.connect(folder, autocommit=True) as con:
            left = set(con.execute(query))
            assert left <= members
            # only the items of a list have no second copy
            assert len(members - left) == sum("\1l" in key for key in keys)
            assert con.execute("SELECT key.expires_at IS NULL FROM main WHERE key = 'list'").fetchall() == [(False,)]


@pytest.mark.long
@pytest.mark.parametrize("statement", ["TRUNCATE customers CASCADE", "DROP TABLE customers CASCADE"])
def test_a_table_that_the_log_removes_stays_removed(shop, statement):
    damage_first_block(shop, "people")
    with kvql.connect(shop, autocommit=True) as con:
        con.execute(statement)
    discarded(shop)
    with kvql.connect(shop, autocommit=True) as con:
        con.execute("CREATE TABLE IF NOT EXISTS customers (id int)")
        con.execute("VACUUM")
        assert con.execute("SELECT * FROM customers").fetchall() == []


@pytest.mark.long
def test_replaying_a_spare_log_loses_no_pairs_and_keeps_the_older_history(tmp_path):
    with kvql.connect(tmp_path / "live", autocommit=True) as con:
        runner = con._client._transport._store._shared.engine.runner
        con.executescript("CREATE NAMESPACE quiet; USE quiet; PUT a 1; UPSERT a 2; USE main; PUT b 1")
        runner.save()
        con.executescript("UPSERT b 2; UPSERT b 3")
        runner.save()
        folder = shutil.copytree(tmp_path / "live", tmp_path / "crashed")  # closing would remove the spare log
    damage_first_block(folder, "main")

    discarded(folder)

    with kvql.connect(folder, autocommit=True) as con:
        for _ in range(2):
            assert con.execute("SELECT value FROM main").fetchall() == [(3,)]
            assert con.execute("SELECT value FROM main AS OF REVISION 5").fetchall() == [(2,)]
            assert con.execute("SELECT value FROM quiet AS OF REVISION 2").fetchall() == [(1,)]
            con.execute("VACUUM")
    assert run(commands.verify, folder).exit_code == 0


@pytest.mark.guarantee("repair")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_the_other_pairs_keep_their_history(tmp_path, monkeypatch, seed):
    def state(revision):
        return dict(con.execute(f"SELECT key, value FROM main AS OF REVISION {revision}"))

    rng = random.Random(seed)
    monkeypatch.setattr(write_blocks, "BLOCK_PAIRS", 6)
    with kvql.connect(tmp_path, autocommit=True) as con:
        for revision, count in enumerate([150, 60, 60, 30], 1):
            with con.transaction():
                con.executemany("UPSERT ? ?", [(key, revision) for key in rng.sample(KEYS, count)])
                con.executemany("DELETE FROM main WHERE key = ?", [(key,) for key in rng.sample(KEYS, 10)])
            con._client._transport._store._shared.engine.runner.save()
        con.execute("PUT logged 5")
        past = {revision: state(revision) for revision in range(1, 6)}
    for one, offset, _ in rng.sample(blocks_of(tmp_path, "main"), 4):
        flip(tmp_path / one.layer.name, offset + 10)

    assert "erased from the history" in discarded(tmp_path)

    with kvql.connect(tmp_path, autocommit=True) as con:
        lost = past[5].keys() - state(6).keys()
        for revision, expected in past.items():
            found = state(revision)
            assert found.items() <= expected.items()
            assert expected.keys() - found.keys() <= lost
            assert con.execute(f"SELECT count(*) FROM main AS OF REVISION {revision}").fetchone() == (len(found),)
        [(changes,)] = con.execute("SELECT changes FROM (SHOW HISTORY WHERE revision = 6) AS h")
        assert changes == {"main": {"erased": len(lost)}}
        with pytest.raises(kvql.Error) as caught:
            next(iter(con.watch("WATCH main FROM REVISION 5", timeout=60)))
        assert caught.value.sqlstate == "72000"
        assert con.execute("SHOW HISTORY WHERE affected_by(4) AND revision = 6").fetchall() == []
        con.execute("RESTORE REVISION 4")
        assert state(7) == {key: value for key, value in past[3].items() if key not in lost} | {"logged": 5}
        con.execute("VACUUM")
    assert run(commands.verify, tmp_path).exit_code == 0


@pytest.mark.guarantee("repair")
@pytest.mark.long
def test_the_history_ends_if_the_log_has_overwritten_a_lost_value(shop):
    with kvql.connect(shop, autocommit=True) as con:
        con.execute("UPDATE customers SET mail = 'new' WHERE id = 1")
    revision = examine(OsReader(), str(shop)).revision
    damage_first_block(shop, "people")
    assert "the history of 'customers' will be discarded" in discarded(shop)
    with kvql.connect(shop, autocommit=True) as con:
        with pytest.raises(kvql.Error) as caught:
            con.execute(f"SELECT * FROM customers AS OF REVISION {revision - 1}").fetchall()
        assert caught.value.sqlstate == "72000"
        assert con.execute("SELECT mail FROM customers WHERE id = 1").fetchall() == [("new",)]
