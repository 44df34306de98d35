"""Follow the data that a memoized function has captured, so that a call never gets the result for an earlier state.

Before each call, every captured variable is compared with its last state. If it has been reassigned or changed in
place, a digest of the new value becomes part of the key.

A function may also change its own captured data, as in ``calls.append(x)``. If that counted, no call would ever be a
hit. So data that the code only writes isn't followed, and data that it both reads and writes is followed only between
calls.
"""

from __future__ import annotations

import dis
import pickle
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Flag, auto
from types import CellType, CodeType
from typing import Final, NamedTuple

from kvql.cache.texts import digest, exact_text, text_of
from kvql.mapping.values import MISSING

_STORES: Final = ("STORE_DEREF", "STORE_ATTR", "STORE_SUBSCR", "DELETE_SUBSCR")
_WRITING_METHODS: Final = ("add", "append", "appendleft", "clear", "discard", "extend", "insert", "remove", "update")
_TAKING_METHODS: Final = ("pop", "popitem", "popleft", "setdefault")


class Use(Flag):
    NONE = 0
    READS = auto()
    WRITES = auto()


def use_of(code: CodeType, variable: str, value: object) -> Use:
    """Return how a function uses a variable. Anything but a plain assignment or a container's method counts as a read.

    In ``stats["calls"] += 1``, the instructions that load ``stats`` and store the item start at the same position.
    """
    is_container = type(value).__module__ in ("builtins", "collections")
    loads = set()
    uses: dict[tuple[int | None, int | None], Use] = {}
    for one in dis.get_instructions(code):
        start = (one.positions.lineno, one.positions.col_offset) if one.positions else (None, None)
        names = one.argval if isinstance(one.argval, tuple) else (one.argval,)
        if ("LOAD_FAST" in one.opname or one.opname == "LOAD_DEREF") and variable in names:
            loads.add(start)
        elif one.opname in _STORES:
            uses[start] = Use.WRITES
        elif one.opname in ("LOAD_METHOD", "LOAD_ATTR") and one.argval in (*_WRITING_METHODS, *_TAKING_METHODS):
            uses[start] = Use.WRITES if is_container and one.argval in _WRITING_METHODS else Use.READS | Use.WRITES
        if one.opname == "STORE_DEREF" and one.argval == variable:
            loads.add(start)
    use = Use.NONE
    for start in loads:
        use |= Use.READS if None in start else uses.get(start, Use.READS)
    for inner in code.co_consts:
        if isinstance(inner, CodeType) and variable in inner.co_freevars:
            use |= use_of(inner, variable, value)
    return use


class _State(NamedTuple):
    value: object
    snapshot: bytes | str | None
    """None if the value can't change in place, or isn't plain data."""
    digest: str
    """Empty unless the value is plain data."""


def _state_of(value: object) -> _State:
    if value is None or type(value) in (bool, int, float, str, bytes):
        return _State(value, None, digest(text_of(value)))
    if exact_text(value, with_models=True) is None:
        return _State(value, None, "")
    snapshot = _snapshot(value)  # before the digest, so that the next call notices a change in between
    return _State(value, snapshot, digest(exact_text(value, with_models=True) or ""))


class _Variable:
    def __init__(self, cell: CellType, use: Use) -> None:
        self.cell = cell
        self.is_own = Use.WRITES in use
        self.state = _state_of(self.current())
        self.original = self.state.digest
        self.change = ""
        """A digest of the value, if it differs from the original."""

    def current(self) -> object:
        try:
            return self.cell.cell_contents
        except ValueError:  # it isn't assigned yet
            return MISSING

    def ignore_change(self) -> None:
        value, snapshot, _ = self.state
        if self.current() is not value:
            self.state = _state_of(self.current())
        elif snapshot is not None:
            self.state = self.state._replace(snapshot=_snapshot(value))


def _snapshot(value: object) -> bytes | str:
    """Return something that changes with the value. Pickling is the fastest way, but it fails for local classes."""
    try:
        return pickle.dumps(value)
    except Exception:  # noqa: BLE001 - a class can raise anything when it is pickled
        return exact_text(value, with_models=True) or ""


class Captures:
    """The variables that one memoized function reads."""

    def __init__(self, cells: list[tuple[CellType, Use]]) -> None:
        self.variables = [_Variable(cell, use) for cell, use in cells if Use.READS in use]
        self._suffix = ""
        self._running: list[None] = []
        """One item for each running call. Unlike a counter, a list needs no lock."""

    def suffix(self, describe: Callable[[object], str]) -> str:
        """Return the part of the key for the changed variables. ``describe`` identifies a value that isn't plain."""
        for variable in self.variables:  # every hit runs this loop, so it avoids calls
            value, snapshot, _ = variable.state
            try:
                if variable.cell.cell_contents is value and (snapshot is None or _snapshot(value) == snapshot):
                    continue
            except ValueError:  # it isn't assigned yet
                continue
            if not (variable.is_own and self._running):
                state = _state_of(variable.current())
                change = state.digest or describe(state.value)
                variable.change = "" if change == variable.original else change
                changes = [one.change for one in self.variables]
                self._suffix = f"+{digest(repr(changes))[:24]}" if any(changes) else ""
                variable.state = state  # last, so that no other thread gets the old suffix for the new state
        return self._suffix

    @contextmanager
    def running(self) -> Iterator[None]:
        """Ignore the changes that a call makes to the function's own state."""
        self._running.append(None)
        try:
            yield
        finally:
            for variable in self.variables:
                if variable.is_own:
                    variable.ignore_change()
            self._running.pop()
