"""Use collections through an executor in the test's event loop, and read them back as Python's own types."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import closing
from typing import Any

from kvql_server.catalog.auth import LOCAL, Principal
from kvql_server.collections import checking, kinds
from kvql_server.collections.heads import members_bytes
from kvql_server.collections.rows import key_in
from kvql_server.engines.base import members_storage
from kvql_server.engines.sizes import pair_bytes
from kvql_server.executor import Executor, Lane, Pages
from kvql_server.executor.handlers import Steps
from kvql_server.model.validation import is_head
from kvql_server.request.scheduler import Scheduler
from kvql_server.system.clock import ManualClock
from kvql_server.system.settings import Settings

from kvql.compiler import compile_statement
from kvql.parser import parse
from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb


async def content_of(collection: Any) -> Any:
    """Return a list, a set, or a dict in the order of the collection."""
    match collection.kind:
        case "list":
            content: Any = [value async for page in collection.pages() for _, value in page]
        case "set":
            content = {member async for page in collection.members() for member in page}
        case "zset":
            content = dict([one async for page in collection.ranked() for one in page])
        case "hash":
            content = dict([one async for page in collection.items() for one in page])
        case _:
            content = dict([one async for page in collection.entries() for one in page])
    assert len(content) == collection.size
    return content


def _miscounted(pairs: Any, members: Any) -> list[tuple[str, str]]:
    """Find heads whose count of bytes has drifted. Eviction and the limits rely on it, but ``verify`` ignores it."""
    sizes: Counter[str] = Counter()
    for name, entry in members:
        sizes[key_in(name)] += pair_bytes(name, entry.value)
    counted = {key: members_bytes(entry.value) for key, entry in pairs if is_head(entry.value)}
    return [(key, f"it counts {size} bytes, not {sizes[key]}") for key, size in counted.items() if size != sizes[key]]


class Rig:
    """One session in the namespace ``t``."""

    def __init__(self, engine: Any, clock: ManualClock, settings: Settings | None = None) -> None:
        self.engine = engine
        self.clock = clock
        self.executor = Executor(engine, clock, settings)
        self.lane = Lane("t")
        self.principal: Principal = LOCAL
        self._scheduler = Scheduler()

    async def execute(self, request: pb.Request, steps: Steps | None = None) -> Result:
        work = self.executor.work()
        work.scheduler = self._scheduler
        result = await self.executor.execute(request, self.lane, self.principal, work, steps)
        if isinstance(result.rows, Pages):
            result.rows = [row async for page in result.rows for row in page]
        return result

    async def run(self, text: str, *parameters: Any) -> Result:
        """Run statements, and return the result of the last one."""
        return [await self.execute(compile_statement(one, parameters or None)) for one in parse(text)][-1]

    async def within(self, function: Callable[..., Awaitable[Any]], *, writes: bool = True) -> Any:
        """Call a function with a transaction and a call, as a command of the Redis port."""
        replies = []

        async def statement(transaction: Any, call: Any) -> Result:
            replies.append(await function(transaction, call))
            return Result()

        await self.execute(pb.Request(namespace="t"), Steps(statement, writes=writes))
        return replies[-1]

    async def do(self, kind: str, key: str, method: str, *arguments: Any, **options: Any) -> Any:
        """Call a method of a collection."""

        async def function(transaction: Any, call: Any) -> Any:
            collection = await kinds.CLASSES[kind].open(transaction, call, "t", key, writes=True)
            return await getattr(collection, method)(*arguments, **options)

        return await self.within(function)

    async def push(self, key: str, *values: Any) -> int:
        """Append to a list, and return the revision."""
        await self.do("list", key, "push", values)
        return self.revision

    @property
    def revision(self) -> int:
        with closing(self.engine.snapshot()) as snapshot:
            return snapshot.revision

    async def contents(self, namespace: str = "t") -> dict[str, Any]:
        """Return the content of each collection, and the value of each other key."""

        async def function(transaction: Any, call: Any) -> Any:
            await call.access.existing(transaction, call.principal, namespace)
            found = {}
            async for page in transaction.look(namespace):
                for key, entry in page:
                    collection = await kinds.open_any(transaction, call, namespace, key)
                    found[key] = entry.value if collection is None else await content_of(collection)
            return found

        return await self.within(function, writes=False)

    async def member_keys(self, storage: str = "t") -> list[str]:
        with closing(self.engine.snapshot()) as snapshot:
            return [key async for page in snapshot.scan(members_storage(storage)) for key in page.keys]

    async def disagreements(self) -> list[tuple[str, str]]:
        with closing(self.engine.snapshot(None, 1)) as snapshot:
            sides = [
                [pair async for page in snapshot.scan(one) for pair in page] for one in ("t", members_storage("t"))
            ]
        return [*checking.disagreements(*sides), *_miscounted(*sides)]

    async def expire_heads(self) -> None:
        if self.executor.peers is not None:
            await self.engine.expire()
        while self.engine.expire_due():
            pass

    async def tick(self, seconds: float = 0) -> None:
        self.clock.advance(seconds)
        await self.expire_heads()
        while await self.executor.tick():
            pass
