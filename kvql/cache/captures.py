"""Follow the data that a memoized function has captured, so that a call never gets the result for an earlier state.

Before each call, every captured variable is compared with its last state. If it has been reassigned or changed in
place, a digest of the new value becomes part of the key.

A function may also change its own captured data, as in ``calls.append(x)``. If that counted, no call would ever be a
hit. So data that the code only writes isn't followed. In data that it both reads and writes, the fields that it writes
aren't followed while its code is running. A coroutine function isn't running while it waits in an ``await``.
"""

from __future__ import annotations

import dis
import pickle
from collections.abc import Awaitable, Callable, Generator, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass
from itertools import pairwise
from types import CellType, CodeType, coroutine
from typing import Any, Final, NamedTuple, TypeVar

from kvql.cache.texts import digest, exact_text, text_of
from kvql.mapping.values import MISSING

_STORES: Final = ("STORE_DEREF", "STORE_ATTR", "STORE_SUBSCR", "DELETE_SUBSCR")
_WRITING_METHODS: Final = ("add", "append", "appendleft", "clear", "discard", "extend", "insert", "remove", "update")
_TAKING_METHODS: Final = ("pop", "popitem", "popleft", "setdefault")
_METHODS: Final = (*_WRITING_METHODS, *_TAKING_METHODS)
_Position = tuple[int | None, int | None]
T = TypeVar("T")


class Use(NamedTuple):
    """What a function does with a variable."""

    reads: bool = False
    writes: frozenset[object] = frozenset()
    """The attributes and constant keys that it writes to. None stands for any part of the value."""

    def union(self, other: Use) -> Use:
        return Use(self.reads or other.reads, self.writes | other.writes)


READS: Final = Use(reads=True)


def use_of(code: CodeType, variable: str, value: object) -> Use:
    """Return how a function uses a variable. Anything but a plain assignment or a container's method counts as a read.

    In ``stats["calls"] += 1``, the instructions that load ``stats`` and store the item start at the same position.
    """
    is_container = type(value).__module__ in ("builtins", "collections")
    instructions = [one for one in dis.get_instructions(code) if one.opname not in ("COPY", "EXTENDED_ARG")]
    fields: dict[_Position, object] = {}
    writes: dict[_Position, bool] = {}  # whether the write also reads
    for one, following in pairwise(instructions):
        start = (one.positions.lineno, one.positions.col_offset) if one.positions else (None, None)
        names = one.argval if isinstance(one.argval, tuple) else (one.argval,)
        if ("LOAD_FAST" in one.opname or one.opname == "LOAD_DEREF") and variable in names:
            fields[start] = _field_of(following)
        elif one.opname in _STORES:
            writes[start] = False
        elif one.opname in ("LOAD_METHOD", "LOAD_ATTR") and one.argval in _METHODS:
            writes[start] = not (is_container and one.argval in _WRITING_METHODS)
        if one.opname == "STORE_DEREF" and one.argval == variable:
            fields[start] = None
    use = Use()
    for start, field in fields.items():
        is_write = start in writes and None not in start
        use = use.union(Use(writes[start], frozenset([field])) if is_write else READS)
    for inner in code.co_consts:
        if isinstance(inner, CodeType) and variable in inner.co_freevars:
            use = use.union(use_of(inner, variable, value))
    return use


def _field_of(instruction: dis.Instruction) -> object:
    """Return the attribute or key that an instruction selects from the variable before it, or None if it is unknown.

    A wrong guess, as for ``stats["calls:" + name]``, only turns hits into misses.
    """
    if instruction.opname in ("LOAD_CONST", "LOAD_SMALL_INT"):
        return instruction.argval
    is_attribute = instruction.opname in ("LOAD_ATTR", "STORE_ATTR") and instruction.argval not in _METHODS
    return instruction.argval if is_attribute else None


@dataclass(frozen=True, slots=True)
class _State:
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
        self.writes = use.writes
        self.state = _state_of(self.current())
        self.unwritten = self.unwritten_text()
        self.original = self.state.digest
        self.change = ""
        """A digest of the value, if it differs from the original."""

    def current(self) -> object:
        try:
            return self.cell.cell_contents
        except ValueError:  # it isn't assigned yet
            return MISSING

    def unwritten_text(self) -> str | None:
        """Describe the fields that the function doesn't write to. Return None if they can't be told apart."""
        if not self.writes or None in self.writes or not self.state.digest:
            return None
        value = self.current()
        fields = value if isinstance(value, dict) else getattr(value, "__dict__", {})
        return exact_text([item for item in list(fields.items()) if item[0] not in self.writes], with_models=True)

    def may_be_own_change(self) -> bool:
        """Return whether the function's own code could have made all the changes since the last state."""
        if not self.writes:
            return False
        is_reassigned = self.current() is not self.state.value
        return None in self.writes or (not is_reassigned and self.unwritten_text() == self.unwritten)

    def ignore_change(self) -> None:
        state = self.state
        if self.current() is not state.value:
            self.state = _state_of(self.current())
        elif state.snapshot is not None:
            self.state = _State(state.value, _snapshot(state.value), state.digest)


def _snapshot(value: object) -> bytes | str:
    """Return something that changes with the value. Pickling is the fastest way, but it fails for local classes."""
    try:
        return pickle.dumps(value)
    except Exception:  # noqa: BLE001 - a class can raise anything when it is pickled
        return exact_text(value, with_models=True) or ""


class Captures:
    """The variables that one memoized function reads."""

    def __init__(self, cells: list[tuple[CellType, Use]]) -> None:
        self.variables = [_Variable(cell, use) for cell, use in cells if use.reads]
        self._suffix = ""
        self._running: list[None] = []
        """One item for each running call. Unlike a counter, a list needs no lock."""

    def suffix(self, describe: Callable[[object], str]) -> str:
        """Return the part of the key for the changed variables. ``describe`` identifies a value that isn't plain."""
        for variable in self.variables:  # every hit runs this loop, so it avoids calls
            last = variable.state
            try:
                value = variable.cell.cell_contents
            except ValueError:  # it isn't assigned yet
                continue
            if value is last.value and (last.snapshot is None or _snapshot(value) == last.snapshot):
                continue
            if self._running and variable.may_be_own_change():
                continue
            if variable.state is last or not variable.writes:  # otherwise a call in another thread has just ended
                state = _state_of(variable.current())
                change = state.digest or describe(state.value)
                variable.change = "" if change == variable.original else change
                changes = [one.change for one in self.variables]
                self._suffix = f"+{digest(repr(changes))[:24]}" if any(changes) else ""
                variable.state = state  # last, so that no other thread gets the old suffix for the new state
                variable.unwritten = variable.unwritten_text()
        return self._suffix

    @contextmanager
    def running(self, describe: Callable[[object], str]) -> Iterator[None]:
        """Ignore the changes that the function's code makes to its own state inside the block."""
        written = [variable for variable in self.variables if variable.writes]
        if written:
            self.suffix(describe)  # the changes so far were made by others
        self._running.append(None)
        try:
            yield
        finally:
            for variable in written:
                if variable.may_be_own_change():
                    variable.ignore_change()
            self._running.pop()


@coroutine
def in_steps(work: Awaitable[T], around: Callable[[], AbstractContextManager[None]]) -> Generator[Any, Any, T]:
    """Await ``work``, and run each stretch of its code between two waits in a ``with around()`` block."""
    with closing(work.__await__()) as steps:
        resume: Callable[[Any], Any] = steps.send
        answer: Any = None
        while True:
            with around():
                try:
                    request = resume(answer)
                except StopIteration as end:
                    result: T = end.value
                    return result
            try:
                answer = yield request
                resume = steps.send
            except BaseException as e:  # noqa: BLE001 - the next step raises it inside the work
                answer = e
                resume = steps.throw
