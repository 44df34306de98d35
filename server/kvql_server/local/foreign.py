"""Open a foreign store, such as Redis, in this process."""

from __future__ import annotations

from dataclasses import replace
from importlib import import_module
from typing import Any, Final

from kvql import errors
from kvql_server.cached import cached
from kvql_server.clock import SystemClock
from kvql_server.engines.foreign.engine import ForeignEngine
from kvql_server.local import Shared, settings

STORES: Final = dict.fromkeys(("redis", "rediss", "redis+unix"), ("kvql_server.engines.foreign.redis", "RedisStore"))
"""The module and the class for each kind of address."""
_TIMEOUT_S: Final = 86_400.0


class ForeignShared(Shared):
    """A foreign store that is open. Each opening has its own connections."""

    engine: ForeignEngine

    @cached
    def executor(self) -> Any:
        from kvql_server.auth import LOCAL
        from kvql_server.catalog import NAMESPACE, Namespace, encode
        from kvql_server.engines.base import SYSTEM_NAMESPACE, Put, Transaction
        from kvql_server.executor import step
        from kvql_server.executor.foreign import ForeignExecutor

        # a scan can take long; it has limits of its own, and Ctrl-C ends it
        executor = ForeignExecutor(self.engine, self._clock, replace(settings(), statement_timeout_s=_TIMEOUT_S))
        record = encode(Namespace(LOCAL.name, {"keys": "any"}))
        names = [Put(SYSTEM_NAMESPACE, NAMESPACE + name, record) for name in self.engine.store.namespaces]
        step(self.engine.commit_many((Transaction((), names),)))
        step(executor.start())
        return executor


def open_foreign(address: str) -> ForeignShared:
    """Connect to a foreign store."""
    module, name = STORES[address.partition("://")[0].lower()]
    try:
        store = getattr(import_module(module), name)(address)
    except ModuleNotFoundError as e:
        package = (e.name or "").partition(".")[0]
        raise errors.error(
            errors.NOT_SUPPORTED,
            f"addresses with redis:// need the package {package}",
            hint="run: pip install redis hiredis",
        ) from None
    clock = SystemClock()
    shared = ForeignShared(ForeignEngine(store, clock), clock)
    shared.foreign = store
    return shared
