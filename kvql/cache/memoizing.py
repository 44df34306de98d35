"""Wrap a function or a coroutine function, so that its calls are answered from a cache.

joblib copies a wrapper with the globals that it names. So these must be classes, functions or modules.
"""

from __future__ import annotations

import functools
import inspect
import time
from collections.abc import Awaitable, Callable
from typing import Any, ParamSpec, Protocol, TypeVar

from kvql.cache.call import Call
from kvql.cache.function import Function

P = ParamSpec("P")
R_co = TypeVar("R_co", covariant=True)
T = TypeVar("T")


class Memoized(Protocol[P, R_co]):
    """A memoized function, for type checkers."""

    __name__: str
    __qualname__: str

    @property
    def __wrapped__(self) -> Callable[P, R_co]: ...
    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R_co: ...
    def cache_key(self, *args: P.args, **kwargs: P.kwargs) -> str: ...
    # a type cannot tell a method from a static one, so it accepts any arguments for both
    def __get__(self, instance: object, owner: type | None = None, /) -> Memoized[..., R_co]: ...


class Decorator(Protocol):
    def __call__(self, function: Callable[P, T], /) -> Memoized[P, T]: ...


def wrap(compute: Callable[..., Any], function: Function) -> Any:
    if inspect.isgeneratorfunction(compute) or inspect.isasyncgenfunction(compute):
        raise TypeError(f"cannot memoize the generator {function.keys.name}; return a list instead")
    if inspect.iscoroutinefunction(compute):
        wrapper = _awaiting(compute, function)  # it registers in its first call, which does not block the event loop
    else:
        wrapper = _blocking(compute, function)
        function.register()
    functools.update_wrapper(wrapper, compute)
    vars(wrapper)["cache_key"] = function.cache_key
    return wrapper


def _blocking(compute: Callable[..., Any], function: Function) -> Callable[..., Any]:
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        call = Call(function, args, kwargs)
        if not call.find():
            try:
                function.emit()
                while call.may_wait and (pause_s := call.claim_or_pause()):
                    function.emit()
                    time.sleep(pause_s)
                if not call.is_answered:
                    with call.computing():
                        with function.running():
                            result = compute(*args, **kwargs)
                        call.keep(result)
            finally:
                call.release()
        if function.warnings:
            function.emit()
        return call.result

    return wrapper


def _awaiting(compute: Callable[..., Awaitable[Any]], function: Function) -> Callable[..., Any]:
    import asyncio

    from kvql.hosts.threads import to_thread

    async def aside(work: Callable[..., T], *arguments: Any) -> T:
        if function.backend.holds_connection:  # another thread would wait for the transaction of this one
            return work(*arguments)
        return await to_thread(work, *arguments)

    async def wrapper(*args: Any, **kwargs: Any) -> Any:
        call = Call(function, args, kwargs)
        call.prepare()
        if not await aside(call.find):
            try:
                function.emit()
                while call.may_wait and (pause_s := await to_thread(call.claim_or_pause)):
                    function.emit()
                    await asyncio.sleep(pause_s)
                if not call.is_answered:
                    with call.computing():
                        result = await function.in_steps(compute(*args, **kwargs))
                        # with a claim, an open transaction is that of another task
                        await (to_thread(call.keep, result) if call.claim else aside(call.keep, result))
            finally:
                if call.abandon():
                    await to_thread(call.release)
        function.emit()
        return call.result

    return wrapper
