"""Provide the package ``grpc`` in a form that also works in forked processes.

Always use it as ``core.grpc``, because a fork replaces the object.

gRPC's C core depends on its threads, which do not exist in a forked child, and it cannot be restarted. Its own fork
support is unsafe: threads in the child read from the parent's sockets, and sometimes crash. So KVQL switches fork
support off, and a forked child loads a second instance of the package ``grpc``. The C core is loaded from a copy of its
file, because the operating system does not load the same file twice (``docs/internals/adr/0025``).

If the program has already imported grpc itself, KVQL also loads a second instance, because the program may need fork
support. The program's instance stays in ``sys.modules``.
"""

from __future__ import annotations

import builtins
import importlib.util
import os
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from importlib.machinery import ExtensionFileLoader
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final

from kvql import errors
from kvql.hosts import greenlets, process
from kvql.protocol.grpc_threads import experiments
from kvql.support.packages import needed_for

if TYPE_CHECKING:
    import grpc as grpc

_SETTINGS: Final = {"GRPC_ENABLE_FORK_SUPPORT": "0", "GRPC_EXPERIMENTS": os.getenv("GRPC_EXPERIMENTS", experiments())}
_lock = threading.Lock()
_inherited = False
"""Whether ``grpc`` was loaded by the parent process and cannot be used in this one."""
_used = False
"""Whether the package ``grpc`` has created a channel (a connection to a server) in this process."""


@contextmanager
def ready() -> Iterator[None]:
    """Prepare ``grpc`` for creating a channel in the ``with`` block.

    In a forked child the first call takes 0.1 s. Fails with 08001 if gRPC cannot be loaded again.
    """
    global _inherited, _used
    process.notice()
    _refuse_eventlet()
    with _lock:
        if _inherited:
            try:
                globals()["grpc"] = _second_instance()
            except (ImportError, OSError) as e:
                raise errors.error(
                    errors.CANNOT_CONNECT,
                    f"cannot load gRPC a second time in a forked process: {e}",
                    hint="start the process with multiprocessing.get_context('spawn'), or connect only after the fork",
                ) from e
            _inherited = _used = False
        if greenlets.is_patched():
            globals()["grpc"]._cython.cygrpc.threading = greenlets.ThreadingForGrpc()
        with nullcontext() if _used else _settings():
            yield
        _used = True


def _refuse_eventlet() -> None:
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("thread"):
        raise errors.error(
            errors.NOT_SUPPORTED,
            "cannot connect to a server under eventlet, because gRPC would block the process",
            hint="use gevent or threads, or a driver for the server's PostgreSQL or Redis port",
        )


def _after_fork() -> None:
    global _lock, _inherited
    _lock = threading.Lock()
    _inherited = True


def _first_instance() -> ModuleType:
    """Return the installed package ``grpc``, or a second instance of it if the program has already imported it."""
    if "grpc" in sys.modules and hasattr(os, "fork"):
        try:
            return _second_instance()
        except (ImportError, OSError):
            # No second instance could be loaded, so use the instance of the program. Then forked children cannot
            # connect, but all else works.
            pass
    with _settings(), needed_for("connecting to a server"):
        return importlib.import_module("grpc")


def _second_instance() -> ModuleType:
    with _settings():
        package = _Package("grpc")
        package.module("grpc.aio")
        return package.module("grpc")


@contextmanager
def _settings() -> Iterator[None]:
    """Switch off gRPC's fork support, and choose its threads, while gRPC reads its settings from the environment.

    Version 1.85 reads them when it is loaded, 1.86 when it is first used. Child processes must not inherit them.
    """
    before = {name: os.environ.get(name) for name in _SETTINGS}
    os.environ.update(_SETTINGS)
    try:
        yield
    finally:
        os.environ.update({name: value for name, value in before.items() if value is not None})
        for name in (name for name, value in before.items() if value is None):
            del os.environ[name]


class _Package:
    """Loads a second instance of a package that is already imported, without changing ``sys.modules``."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._modules: dict[str, ModuleType] = {}
        self._builtins = {**vars(builtins), "__import__": self._import}

    def module(self, name: str) -> ModuleType:
        """Return the second instance of the module ``name``. Load it and its parent packages if necessary."""
        parent, _, last = name.rpartition(".")
        above = self.module(parent) if parent else None
        if name in self._modules:
            return self._modules[name]
        spec = importlib.util.find_spec(name)
        if spec is None or spec.loader is None:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)
        if isinstance(spec.loader, ExtensionFileLoader):
            module = self._extension(name, spec.loader.path)
        else:
            module = self._modules[name] = importlib.util.module_from_spec(spec)
            module.__dict__["__builtins__"] = self._builtins
            # a module with the name ``grpc`` would put its own ``grpc.aio`` into ``sys.modules``, so use another name
            module.__name__ = f"second {name}"
            loader: Any = spec.loader
            exec(loader.get_code(name), module.__dict__)  # noqa: S102 - an ordinary import would execute it, too
        if above is not None:
            setattr(above, last, module)
        return module

    def _extension(self, name: str, path: str) -> ModuleType:
        with _copied(path) as copy:
            loader = ExtensionFileLoader(name, copy)
            spec = importlib.util.spec_from_file_location(name, copy, loader=loader)
            assert spec is not None
            module = self._modules[name] = importlib.util.module_from_spec(spec)
            loader.exec_module(module)
        # The compiled module does not use ``_import``. It has imported the first instance of ``grpc``: replace it here.
        module.__dict__[self._name] = self._modules[self._name]
        return module

    def _import(
        self,
        name: str,
        globals: Mapping[str, Any] | None = None,
        locals: Mapping[str, Any] | None = None,
        fromlist: Sequence[str] | None = (),
        level: int = 0,
    ) -> ModuleType:
        """Import a module. The second instance of ``grpc`` calls this function instead of Python's ``__import__``."""
        if level:
            assert globals is not None
            name = importlib.util.resolve_name("." * level + name, globals["__package__"])
        if name.partition(".")[0] != self._name:
            return builtins.__import__(name, globals, locals, fromlist or ())
        module = self.module(name)
        for each in fromlist or ():
            if not hasattr(module, each):
                self.module(f"{name}.{each}")
        return module if fromlist else self.module(self._name)


@contextmanager
def _copied(path: str) -> Iterator[str]:
    """Yield the path of a temporary copy of a compiled library, so that the system loads it a second time."""
    with open(path, "rb") as library:
        # create the copy in memory, because programs in /tmp may not be executable (mount option noexec)
        if hasattr(os, "memfd_create"):
            with open(os.memfd_create("grpc"), "wb") as memory:
                memory.write(library.read())
                memory.flush()
                # the path must be new, because the system does not load the same path twice, not even after a fork
                yield f"/proc/self/fd/{'./' * process.generation}{memory.fileno()}"
        else:
            import tempfile  # imported only when a copy is made, because importing ``tempfile`` is slow

            with tempfile.NamedTemporaryFile(suffix=os.path.basename(path)) as file:
                file.write(library.read())
                file.flush()
                yield file.name


globals()["grpc"] = _first_instance()
process.in_child(_after_fork)
