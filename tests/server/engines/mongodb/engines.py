"""Several engines with one store in one process, which reach each other directly."""

from __future__ import annotations

import asyncio
import inspect
import threading

from kvql_server.engines.mongodb.engine import MongoEngine


async def meeting(databases, clock, carry=None):
    """Open an engine for each database. ``carry`` takes a sender's number and a function that delivers its message."""
    engines = [await MongoEngine.open(database, clock) for database in databases]
    for number, engine in enumerate(engines):

        async def send(url, message, number=number):
            def deliver():
                task = asyncio.ensure_future(engines[int(url)].answer(message))
                task.add_done_callback(lambda _: task.cancelled() or task.exception())
                return task

            return await (deliver() if carry is None else carry(number, deliver))

        engine.meet(str(number), send)
    return engines


async def settle(*engines):
    """Let all engines learn of all commits, apply them, and empty their windows as far as they may."""
    for engine in engines:
        await engine.current()
        while engine.applier.own:
            await engine.applier.step()
    for engine in engines:
        await engine.log.look_at_marks()


class InTurns:
    """Two engines that look like one of a single server: they commit in turns, and the other one reads. They run in a
    thread, so that the methods that are synchronous in the contract can wait for them."""

    def __init__(self, connect, clock):
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()

        async def opened():
            return await meeting([connect(), connect()], clock)

        self._engines, self._commits = self._wait(opened()), 0
        self.indexes = self

    def _wait(self, work):
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def there(self, work):
        async def run():
            return await work

        if self._loop.is_closed():
            return await work
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(run(), self._loop))

    async def items(self, generator):
        while (item := await self.there(anext(generator, None))) is not None:
            yield item

    def __getattr__(self, name):
        return getattr(_There(self, self._engines[0]), name)

    def snapshot(self, *arguments):
        return _There(self, self._engines[0].snapshot(*arguments))

    async def _commit(self, name, *arguments):
        self._engines.reverse()
        outcome = await getattr(self._engines[1], name)(*arguments)
        self._commits += 1
        await (settle(*self._engines) if self._commits % 3 else self._engines[0].current())
        return outcome

    async def commit_many(self, *arguments):
        return await self.there(self._commit("commit_many", *arguments))

    async def commit_large(self, *arguments):
        return await self.there(self._commit("commit_large", *arguments))

    def tick(self):
        async def sweep():
            await self._engines[0].expire()
            await self._engines[1].current()

        self._wait(sweep())
        return False

    expire_due = tick

    def keep_history(self, *arguments):
        for engine in self._engines:
            engine.keep_history(*arguments)

    def hold_expiry(self, namespace):
        for engine in self._engines:
            engine.held = namespace

    def declare(self, *arguments):
        for engine in self._engines:
            engine.indexes.declare(*arguments)

    def complete(self, *arguments):
        return ()

    async def close(self):
        if not self._loop.is_closed():
            for engine in self._engines:
                await self.there(engine.close())
            await self.there(asyncio.sleep(0.01))
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join()
            self._loop.close()


class _There:
    """Runs the coroutines and asynchronous generators of an object in the thread of the engines."""

    def __init__(self, turns, target):
        self._turns, self._target = turns, target

    def __getattr__(self, name):
        found = getattr(self._target, name)

        def call(*arguments, **named):
            result = found(*arguments, **named)
            if inspect.isasyncgen(result):
                return self._turns.items(result)
            return self._turns.there(result) if inspect.iscoroutine(result) else result

        return call if callable(found) else found
