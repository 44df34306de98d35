"""Stores in etcd that earlier commits have written still open, and the files there are compressed.

``tests/stores/in_etcd.py`` keeps such stores.
"""

from __future__ import annotations

import base64
import json
import random
import threading
from contextlib import closing
from pathlib import Path

import pytest
from kvql_server.engines import base, formats
from kvql_server.engines.base import Put
from kvql_server.engines.disk import manifest
from kvql_server.engines.disk.os_files import OsFiles
from kvql_server.engines.etcd import address, advice, open_store
from kvql_server.engines.etcd import etcd_pb2 as pb
from kvql_server.engines.etcd.leadership import Leadership
from kvql_server.engines.hashtable import assembly, checkpoint_file
from kvql_server.engines.hashtable.follower import Follower
from kvql_server.request.origin import parts_of
from kvql_server.system import exits
from kvql_server.system.clock import ManualClock

from bench.columns import document
from kvql.support.stepping import step
from kvql.values import Json
from tests.folders import with_checkpoints
from tests.hash_tables import abandon, commit, state_of
from tests.repetitions import enough
from tests.server.engines.etcd.test_etcd import files, forget_leader, opened
from tests.server.engines.fake_etcd import FakeEtcd, Faults
from tests.server.tools.test_etcd_tools import URL, etcd, hash_of, run
from tests.servers import WAIT_S, wait_until
from tests.stores.make import HERE

__all__ = ["etcd"]  # a fixture

STORES = sorted(HERE.glob("etcd-*.json"))


def documents(count: int) -> list[Put]:
    choices = random.Random(count)
    return [Put("a", f"order{number:07d}", Json(document(number, choices))) for number in range(count)]


def extents(etcd: FakeEtcd, name: str) -> list[pb.KeyValue]:
    """Return the extents of the newest file whose name begins with ``name``."""
    file = max((key, kv.value) for key, kv in etcd.keys.items() if key.startswith(b"store/names/" + name.encode()))[1]
    return [kv for key, kv in sorted(etcd.keys.items()) if key.startswith(b"store/extents/" + file)]


def restored(made: Path, etcd: FakeEtcd) -> dict[str, object]:
    """Put a kept store into etcd, and return the pairs that it must show."""
    kept = json.loads(made.read_text(encoding="utf-8"))
    etcd.revision = 1_000
    for key, value in kept["keys"].items():
        data = base64.b64decode(value)
        etcd.keys[key.encode()] = pb.KeyValue(key=key.encode(), value=data, create_revision=1, mod_revision=1)
    return kept["pairs"]


def test_a_kept_store_has_its_origins(etcd: FakeEtcd) -> None:
    async def origins(snapshot: base.Snapshot) -> list[str]:
        return [one.meta.origin async for page in snapshot.commits("a", 0, snapshot.revision) for one in page]

    restored(HERE / "etcd-7.json", etcd)
    engine = opened(etcd)
    with closing(engine.snapshot()) as snapshot:
        found = step(origins(snapshot))
    assert [parts_of(one).application for one in found if one] == ["log", "checkpoint"]
    engine.close_now()


@pytest.mark.parametrize("made", STORES, ids=lambda path: path.stem)
def test_an_old_store_opens_and_can_be_written(made: Path, etcd: FakeEtcd, caplog: pytest.LogCaptureFixture) -> None:
    pairs = restored(made, etcd)
    follower = Follower(files(etcd), "store")
    assert follower.follow()
    assert "no problems found" in run("verify", URL).output
    for again in range(3):
        engine = opened(etcd)
        assert state_of(engine) == pairs
        commit(engine, Put("a", "again", again), Put("a", "text", "paid " * 1_000))
        pairs |= {"again": again, "text": "paid " * 1_000}
        if again:
            engine.checkpoint()
        engine.close_now()
    assert follower.follow()
    assert follower.store.tables["a"].entries["again"].value == 2
    assert any(one.levelname == "WARNING" and "upgraded the store" in one.message for one in caplog.records)


@pytest.mark.checkpoints
def test_a_checkpoint_in_etcd_is_compressed(etcd: FakeEtcd, tmp_path: Path) -> None:
    engine, near = opened(etcd), with_checkpoints(tmp_path / "near")
    for each in (engine, near):
        commit(each, *documents(2_000))
        each.checkpoint()
        each.close_now()
    plain = next((tmp_path / "near").glob("checkpoint-*")).stat().st_size
    assert sum(len(kv.value) for kv in extents(etcd, "checkpoint-")) < plain / 4
    assert opened(etcd).status()["pairs"] == 2_000


def test_a_copy_in_a_folder_is_not_compressed(etcd: FakeEtcd, tmp_path: Path) -> None:
    """So that it opens as fast as other stores."""
    engine = opened(etcd)
    commit(engine, *documents(100))
    engine.checkpoint()
    engine.close_now()
    assert run("backup", URL, tmp_path / "copy").exit_code == 0
    path = next((tmp_path / "copy").glob("checkpoint-*"))
    assert not checkpoint_file.read_header(OsFiles().open(str(path)), str(path))[0].compressed
    assert run("copy", "--from", tmp_path / "copy", "--to", "etcd://127.0.0.1/other").exit_code == 0
    assert manifest.read(OsFiles(), str(tmp_path / "copy")).format == formats.FOLDER  # older releases refuse it
    assert hash_of(tmp_path / "copy") == hash_of("etcd://127.0.0.1/other") == hash_of(URL)


@pytest.mark.long
def test_large_commits_are_compressed_in_the_log(etcd: FakeEtcd) -> None:
    engine = opened(etcd)
    written = 0
    for number in range(4):
        commit(engine, *documents(2_000))
        commit(engine, Put("a", "small", number))
        written += sum(len(put.value.text) for put in documents(2_000))
    abandon(engine)
    found = extents(etcd, "log-")
    assert {kv.key.endswith(b"z") for kv in found} == {False, True}
    assert sum(len(kv.value) for kv in found) < written / 4
    forget_leader(etcd)
    again = opened(etcd)
    assert again.status()["pairs"] == 2_001 and state_of(again)["small"] == 3
    again.close_now()


@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(3, soak=8)))
def test_a_file_in_etcd_has_the_bytes_that_were_written(seed: int) -> None:
    """Write, change, truncate and read at random, in extents with and without compression."""
    etcd, choose, expected = FakeEtcd(seed, Faults(answers=0.1, again=0.1)), random.Random(seed), bytearray()
    place = files(etcd)
    lock = place.lock("store")
    file, compressed = place.create("store/log-00000001.kvl"), 0
    for _ in range(150):
        at, length = choose.randrange(len(expected) + 1), choose.choice((10, 500, 40_000))
        match choose.randrange(8):
            case 0:
                file.truncate(at)
                del expected[at:]
            case 1:
                other = choose.choice((place, files(etcd))).open("store/log-00000001.kvl")
                assert other.size() == len(expected)
                assert other.read_at(length, at) == expected[at : at + length]
            case 2:
                assert file.read_at(length, at) == expected[at : at + length]
            case kind:
                at = at if kind == 3 else len(expected)
                data = choose.randbytes(8) * (length // 8) if choose.random() < 0.7 else choose.randbytes(length)
                assert file.write_at(data, at) == len(data)
                expected[at : at + len(data)] = data
                file.sync()
        compressed += any(key.endswith(b"z") for key in etcd.keys)
    assert file.read_at(len(expected) + 1, 0) == expected
    assert 0 < compressed < 150
    lock.release()


def test_every_server_knows_how_much_space_the_log_needs(etcd: FakeEtcd) -> None:
    """Otherwise, a server that takes over could refuse writes although there is enough space."""
    engine = opened(etcd)
    for _ in range(3):
        commit(engine, *documents(1_000))
    abandon(engine)
    forget_leader(etcd)
    place = files(etcd)
    again = assembly.with_checkpoints("store", files=place, clock=ManualClock())
    saved = place.space.saved
    assert len(saved) == 1
    for file, count in saved.items():
        stored = sum(len(kv.value) for key, kv in etcd.keys.items() if key.startswith(b"store/extents/" + file))
        assert stored == place.space.sizes[file] - count < count
    again.checkpoint()
    assert not place.space.saved and not any(key.startswith(b"store/saved/") for key in etcd.keys)
    again.close_now()


@pytest.mark.long
def test_a_checkpoint_that_is_larger_than_expected_does_not_fill_etcd(etcd: FakeEtcd) -> None:
    """Equal values are together in the log, and far apart in the checkpoint."""
    etcd.quota = 20 << 20
    engine, choose, number = opened(etcd), random.Random(0), 0
    with pytest.raises(base.StoreFull):
        while True:
            value = choose.randbytes(3_000)
            commit(engine, *[Put("a", f"{copy}/{number}", value) for copy in range(10)])
            number += 1
    with pytest.raises(base.EngineError, match="no space left for a checkpoint"):
        engine.checkpoint()
    assert engine.failed is None
    etcd.garbage = 0  # etcd was compacted and defragmented
    assert isinstance(engine.lock, Leadership)
    engine.lock._on_renewed()  # as the next renewal of the lease does
    commit(engine, Put("a", "k", 1))
    engine.close_now()
    assert opened(etcd).status()["pairs"] == 10 * number + 1


def damage(etcd: FakeEtcd, name: str, choose: random.Random) -> None:
    """Change one bit of a file."""
    kv = choose.choice(extents(etcd, name))
    at = choose.randrange(len(kv.value))
    kv.value = kv.value[:at] + bytes([kv.value[at] ^ 1 << choose.randrange(8)]) + kv.value[at + 1 :]


@pytest.mark.long
@pytest.mark.parametrize("name", ["checkpoint-", "log-"])
@pytest.mark.parametrize("seed", range(enough(2, soak=5)))
def test_a_changed_bit_is_reported(etcd: FakeEtcd, name: str, seed: int) -> None:
    engine = opened(etcd)
    commit(engine, *documents(100))
    engine.checkpoint()
    for _ in range(3):
        commit(engine, *documents(1_000))
    abandon(engine)
    forget_leader(etcd)
    damage(etcd, name, random.Random(seed))
    before = dict(etcd.keys)
    with pytest.raises(base.Corrupted, match=name):
        opened(etcd)
    forget_leader(etcd)
    found = run("verify", URL)
    assert found.exit_code == exits.DAMAGED and name in found.output, found.output
    assert all(etcd.keys[key].value == kv.value for key, kv in before.items() if b"/extents/" in key)


def test_a_standby_of_an_older_release_goes_on_until_it_should_lead(
    etcd: FakeEtcd, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """Until then, it forwards calls."""
    monkeypatch.setattr(advice, "watch", lambda address: None)
    engine, errors = opened(etcd), list[str]()

    def stand_by() -> None:
        try:
            open_store(address.read(URL), clock=ManualClock())
        except base.NewerFormat as e:
            errors.append(str(e))

    with monkeypatch.context() as newer:
        newer.setattr(formats, "FOLDER_IN_ETCD_MIN", formats.FOLDER + 1)
        commit(engine, Put("a", "k", 1))
        engine.checkpoint()
    standby = threading.Thread(target=stand_by, daemon=True)
    standby.start()
    wait_until(lambda: "this server cannot take over" in caplog.text)
    commit(engine, Put("a", "k", 2))
    assert not errors
    engine.close_now()
    standby.join(WAIT_S)
    newest = formats.FOLDER
    refusal = f"has format {newest + 1}, but this release only supports formats up to {newest}; upgrade KVQL"
    assert len(errors) == 1 and f"MANIFEST {refusal}" in errors[0]
    assert caplog.text.count("this server cannot take over") == 1
