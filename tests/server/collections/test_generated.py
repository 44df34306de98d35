"""Mix commands on collections with expiry, overwriting, undo, PURGE, backups and kills. Compare with a model after each
step, and let ``verify`` check the folder after each kill."""

from __future__ import annotations

import random
from copy import deepcopy
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from click.testing import CliRunner
from kvql_server.collections import expiring, kinds
from kvql_server.engines.base import Unchanged, at_once
from kvql_server.engines.mongodb.engine import MongoEngine
from kvql_server.system.clock import ManualClock
from kvql_server.tools.commands import verify

from kvql.v1 import kvql_pb2 as pb
from tests.folders import add_layer, as_server, with_checkpoints
from tests.hash_tables import abandon, back_up
from tests.repetitions import enough
from tests.server.collections.rig import Rig
from tests.server.engines.mongodb.fake import Connection, FakeMongo, Faults
from tests.server.support import UPSERT, write
from tests.spilling import spill_early

KEYS = ["a", "ab", "b", "c", "ü"]
MEMBERS = [b"", b"7", b"\xff\0", b"x" * 250, b"x" * 251, *[b"m%d" % number for number in range(12)]]
EMPTY = {"list": list, "set": set, "zset": dict, "hash": dict, "stream": dict}


class Key(NamedTuple):
    kind: str
    content: Any
    expires: bool = False


class Generator:
    def __init__(self, seed: int, store: str, folder: Path) -> None:
        self.random = random.Random(seed)
        self.store = store
        self.folder = folder
        self.clock = ManualClock()
        self.mongo = FakeMongo()
        self.model: dict[str, Key] = {}
        self.states: list[tuple[int, dict[str, Key]]] = []
        """The revisions to which both kinds of RESTORE can go back exactly."""
        self.count = 0

    async def open(self) -> None:
        if self.store == "mongodb":
            engine: Any = await MongoEngine.open(Connection(self.mongo, Faults()), self.clock)
        else:
            engine = (with_checkpoints if self.store == "etcd" else as_server)(self.folder, clock=self.clock)
        self.rig = Rig(engine, self.clock)
        await self.rig.executor.start()

    async def run(self, steps: int) -> None:
        await self.rig.run("CREATE NAMESPACE t")
        others = [self.transaction, self.undo, self.restore] * 3
        others += [self.wait, self.wait, self.kill, self.purge, self.drop, self.evict, self.save, self.overwrite_in_run]
        for _ in range(steps):
            step = self.random.choice([*others, *[self.write] * 20])
            await step()
            self.clock.advance(0.001)
            assert await self.rig.contents() == {key: one.content for key, one in self.model.items()}, step
            assert not await self.rig.disagreements(), step
            self.states.append((self.rig.revision, deepcopy(self.model)))

    async def write(self) -> None:
        key = self.random.choice(KEYS)
        self.count += 1
        if key not in self.model:
            await self.add(key)
        elif self.model[key].kind == "plain":
            await self.delete(key)
        else:
            rare = [self.delete, self.overwrite, self.expire, self.expire, self.move]
            await self.random.choice([*rare, *[self.add, self.remove] * 3])(key)

    async def add(self, key: str) -> None:
        kind = self.random.choice(list(EMPTY))
        kind, content, _ = self.model.setdefault(key, Key(kind, EMPTY[kind]()))
        members = self.random.sample(MEMBERS, self.random.choice([1, 3, 14]))
        if kind == "list":
            left = self.random.random() < 0.5
            await self.rig.do(kind, key, "push", members, left=left)
            content[:] = members[::-1] + content if left else content + members
        elif kind == "set":
            await self.rig.do(kind, key, "add", members)
            content.update(members)
        elif kind == "stream":
            await self.rig.do(kind, key, "add", (self.count, 0), members * 2)
            content[self.count, 0] = members * 2
        else:
            values = {member: self.random.choice([-1, 0, 2.5] if kind == "zset" else MEMBERS) for member in members}
            await self.rig.do(kind, key, "add" if kind == "zset" else "set", values)
            content.update(values)

    async def remove(self, key: str) -> None:
        kind, content, _ = self.model[key]
        count = min(len(content), self.random.choice([1, 5]))
        is_last = self.random.random() < 0.5
        if kind == "list":
            popped = [content.pop(-1 if is_last else 0) for _ in range(count)]
            assert await self.rig.do(kind, key, "pop", count, left=not is_last) == popped
        elif kind == "zset" and self.random.random() < 0.5:
            first = sorted(content, key=lambda member: (content[member], member), reverse=is_last)[:count]
            popped = [(member, content.pop(member)) for member in first]
            assert await self.rig.do(kind, key, "pop", count, highest=is_last) == popped
        else:
            members = self.random.sample(sorted(content), count)
            assert await self.rig.do(kind, key, "remove", members) == count
            for member in members:
                (content.remove if kind == "set" else content.pop)(member)
        if not content and kind != "stream":
            del self.model[key]

    async def delete(self, key: str) -> None:
        if self.random.random() < 0.1:
            await self.rig.run("TRUNCATE NAMESPACE t")
            self.model.clear()
        else:
            await self.rig.run(self.random.choice(["DELETE ?", "DELETE FROM t WHERE key = ?"]), key)
            del self.model[key]

    async def overwrite(self, key: str) -> None:
        await self.rig.run("UPSERT ? 1", key)
        self.model[key] = Key("plain", 1)

    async def overwrite_in_run(self) -> None:
        keys = self.random.sample(KEYS, 2)
        await self.rig.execute(pb.Request(write=write(UPSERT, [(key, 2) for key in keys], each=True)))
        self.model |= dict.fromkeys(keys, Key("plain", 2))

    async def expire(self, key: str) -> None:
        expires = self.random.random() < 0.8
        await self.rig.run("EXPIRE ? 10s" if expires else "PERSIST ?", key)
        self.model[key] = self.model[key]._replace(expires=expires)

    async def move(self, key: str) -> None:
        new = self.random.choice([other for other in KEYS if other != key])
        renames = self.random.random() < 0.5

        async def function(transaction: Any, call: Any) -> None:
            source = await kinds.open_any(transaction, call, "t", key, writes=True)
            await (kinds.rename(source, new) if renames else kinds.copy(source, "t", new))

        await self.rig.within(function)
        self.model[new] = self.model.pop(key) if renames else deepcopy(self.model[key])

    async def transaction(self) -> None:
        await self.rig.run("BEGIN")
        for _ in range(3):
            saved = deepcopy(self.model)
            await self.rig.run("SAVEPOINT s")
            await self.write()
            await self.write()
            if self.random.random() < 0.3:
                await self.rig.run("ROLLBACK TO s")
                self.model = saved
        await self.rig.run("COMMIT")

    async def undo(self) -> None:
        if states := [state for state in self.states[-8:] if state[1] != self.model]:
            revision, model = self.random.choice(states)
            where = self.random.choice(["", "WHERE revision > 0"])
            await self.rig.run(f"RESTORE REVISION {revision + 1} TO {self.rig.revision} {where}")
            self.model = deepcopy(model)

    async def restore(self) -> None:
        if self.states:
            revision, model = self.random.choice(self.states)
            batches = self.random.choice(["", "BATCHES OF 2"])
            await self.rig.run(f"RESTORE FROM t AS OF REVISION {revision} {batches}")
            self.model = deepcopy(model)

    async def wait(self) -> None:
        """Let all times to live end. The members are removed in part, so that later steps meet the others."""
        self.clock.advance(11)
        await self.rig.expire_heads()
        for _ in range(self.random.randrange(3)):
            await self.rig.executor.tick()
        self.model = {key: one for key, one in self.model.items() if not one.expires}
        self.states.clear()

    async def evict(self) -> None:
        for key, revision in (await self.rig.run("SELECT key, key.revision FROM t LIMIT 1")).rows:
            if self.model[key].kind != "plain":
                assert await expiring.evict(self.rig.engine, Unchanged("t", key, revision), at_once)
                del self.model[key]
                self.states.clear()

    async def purge(self) -> None:
        if self.store in ("folder", "bulk"):
            key = self.random.choice(KEYS)
            await self.rig.run("PURGE FROM t WHERE key = ?", key)
            self.model.pop(key, None)
            self.states.clear()

    async def drop(self) -> None:
        revision = (await self.rig.run("DROP NAMESPACE t")).revision
        await self.rig.run(self.random.choice(["RESTORE NAMESPACE t", f"RESTORE REVISION {revision}"]))
        self.states.clear()

    async def save(self) -> None:
        if self.store in ("folder", "bulk"):
            add_layer(self.rig.engine)

    async def kill(self) -> None:
        """Stop without a save, and go on with the folder or with its backup."""
        engine = self.rig.engine
        await engine.synced(self.rig.revision)
        if self.store == "mongodb":
            await engine.close()
        else:
            abandon(engine)
            engine.lock.release()
            if self.random.random() < 0.3:
                copy = self.folder.with_name(self.folder.name + "+")
                back_up(self.folder, copy)
                self.folder = copy
            done = CliRunner().invoke(verify, [str(self.folder)])
            assert done.exit_code == 0, done.output
        await self.open()


@pytest.mark.guarantee("queues")
@pytest.mark.long
@pytest.mark.parametrize("seed", range(enough(1, soak=8)))
@pytest.mark.parametrize("store", ["folder", "bulk", pytest.param("etcd", marks=pytest.mark.checkpoints), "mongodb"])
async def test_collections_follow_a_model(
    store: str, seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(expiring, "PAGE", 5)
    if store == "bulk":
        spill_early(monkeypatch, 1500)
        monkeypatch.setattr("kvql_server.transaction.collection_write_tracking.TOUCHED_MAX", 1)
    generator = Generator(seed * 100 + len(store), store, tmp_path / "store")
    await generator.open()
    try:
        await generator.run(enough(150, soak=400))
        await generator.rig.run("DELETE FROM t WHERE key IS NOT NULL")
        await generator.rig.tick(11)
        assert not await generator.rig.member_keys()
    finally:
        await generator.rig.engine.close()
