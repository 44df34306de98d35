"""Ask uWSGI about its processes. Its module ``uwsgi`` exists only in them.

A forked child normally loses its connections to ``:memory:``. Under uWSGI, each worker keeps its own copy instead.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from functools import partial
from types import ModuleType
from typing import Any, Final

_HOOK: Final = "post_fork_hook"
_SIGALRM: Final = 14
_FIRST_ID: Final = os.getpid()


def _api() -> Any:
    module = sys.modules.get("uwsgi")
    return module if hasattr(module, "masterpid") else None


def is_master() -> bool:
    """Return whether this process loads the application, and then forks the workers."""
    api = _api()
    # mules and spoolers have no worker id either; without --master, ``masterpid`` is 0
    return api is not None and api.worker_id() == 0 and os.getpid() == (api.masterpid() or _FIRST_ID)


def owns_signal(number: int) -> bool:
    """Return whether uWSGI may have set a handler in C, which ``signal.getsignal`` does not show."""
    return _api() is not None and number != _SIGALRM


def has_option(name: str) -> bool:
    return name in getattr(_api(), "opt", ())


def in_worker(first: Callable[[], None]) -> None:
    """Call ``first`` at the start of each worker, before the hook of the application."""
    if not is_master():
        return

    def run(hook: Callable[[], None] | None) -> None:
        first()
        if hook is not None:
            hook()

    class Chaining(ModuleType):
        """uWSGI has only one hook, and ``import uwsgidecorators`` replaces it."""

        def __setattr__(self, name: str, value: Any) -> None:
            super().__setattr__(name, partial(run, value) if name == _HOOK else value)

    api = _api()
    api.__class__ = Chaining
    setattr(api, _HOOK, getattr(api, _HOOK, None))
