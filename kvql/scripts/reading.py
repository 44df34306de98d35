"""Read the statements of a script, by the rules that its PRAGMA or its kind of dump asks for."""

from __future__ import annotations

import os
import stat
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from itertools import chain
from typing import TYPE_CHECKING, BinaryIO, Final

from kvql import errors
from kvql.errors import Error
from kvql.files.positions import FIRST, Positions
from kvql.parser import Parsed, read_columns, read_statements
from kvql.parser.scripts import Reading
from kvql.span import Position, Span

if TYPE_CHECKING:
    from kvql.parser import Columns

DEPTH_MAX: Final = 16
"""The maximum number of files that read each other with SOURCE."""
_ENDINGS: Final = {
    "--\n-- PostgreSQL database dump\n": "-- PostgreSQL database dump complete",
    "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n": "\nCOMMIT;",
}
"""The first lines that pg_dump and SQLite's .dump write, each with the text that comes after all their statements."""
_START_LENGTH: Final = 64


@dataclass(slots=True)
class Text:
    """A script, which can be read once. Error messages contain its ``name``, if it has one, and the line.

    ``position`` returns how many bytes of the text were read. It is None for a pipe, which cannot be read again. With
    ``pipelined``, statements are sent before earlier results have arrived.
    """

    chunks: Iterator[str]
    name: str | None = None
    pipelined: bool = False
    position: Callable[[], int] | None = None
    first: Position = FIRST
    """The position of the first character in the file."""
    reading: Reading = field(default_factory=Reading)
    """``reading.rules`` names the rules of the statement that was read last."""
    parsed: Sequence[Parsed | Columns] | None = None
    """The statements, if they were read beforehand."""
    on_statement: Callable[[Parsed], None] | None = None
    """Called with each statement when it is parsed, except a series of plain PUTs."""
    positions: Positions = field(init=False)
    """Converts the offsets of statements to lines. Ask in ascending order; ``release`` frees the text before one."""

    def __post_init__(self) -> None:
        self.positions = Positions(self.chunks, self.first)

    def first_line(self) -> str:
        """Look at the start of the text before its statements are read."""
        first = next(self.chunks, "")
        self.positions = Positions(chain([first] if first else [], self.chunks), self.first)
        return first.partition("\n")[0]

    def statements(self) -> Iterator[Parsed]:
        """Yield each statement or its syntax error. If the rest cannot be read, the last item has that error.

        A change of the rules is a ``UseRules``, whose text is empty if the script does not contain it.
        """
        return (item for item in self.read(columnar=False) if isinstance(item, Parsed))

    def read(self, *, columnar: bool) -> Iterator[Parsed | Columns]:
        """Yield what ``statements`` yields. With ``columnar``, a series of plain PUTs is one item, which is faster."""
        return self._parse(columnar=columnar) if self.parsed is None else iter(self.parsed)

    def _parse(self, *, columnar: bool) -> Iterator[Parsed | Columns]:
        item: Parsed | Columns | None = None
        try:
            for item in (read_columns if columnar else read_statements)(self.positions, self.reading):
                if self.on_statement is not None and isinstance(item, Parsed):
                    self.on_statement(item)
                yield item
        except Error as e:
            end = 0 if item is None else item.span.end
            yield Parsed(None, e, Span(end, end), "")

    def beside(self, name: str) -> str:
        """Return the path of a file that this script names."""
        return os.path.join(os.path.dirname(self.name or ""), os.path.expanduser(name))


def open_file(name: str) -> AbstractContextManager[Text]:
    """Return a ``with`` block that opens a script. Raise 58P01 now if the file cannot be read."""
    if os.path.isdir(name):
        raise errors.error(errors.NO_SUCH_FILE, f"{name} is a folder, not a script file")
    if not os.path.exists(name):
        raise errors.error(errors.NO_SUCH_FILE, f"{name}: no such file")
    if not os.access(name, os.R_OK):
        raise errors.error(errors.NO_SUCH_FILE, f"{name}: permission denied")
    return _opened(name)


@contextmanager
def _opened(name: str) -> Iterator[Text]:
    with open(name, "rb") as file:
        yield Text(checked_script(file), name, pipelined=True, position=file.tell if is_regular(file) else None)


def checked_script(file: BinaryIO) -> Iterator[str]:
    """Yield the text of a script. Raise 22023 for a dump that was cut off: at once, or at the end of a pipe."""
    from kvql.files.text import script

    if is_regular(file):
        start = file.tell()
        chunks = _complete(script(file))
        if _ending_of(next(chunks, "")) is not None:
            deque(chunks, maxlen=0)
        file.seek(start)
    yield from _complete(script(file))


def _ending_of(start: str) -> str | None:
    """Return the text that must follow in a script that starts like a dump."""
    lines = start[:_START_LENGTH].replace("\r\n", "\n")
    return next((ending for first, ending in _ENDINGS.items() if lines.startswith(first)), None)


def _complete(chunks: Iterable[str]) -> Iterator[str]:
    """Yield the chunks of a script. At the end, raise 22023 if it is a dump that was cut off."""
    ending: str | None = None
    tail: str | None = None
    for chunk in chunks:
        if tail is None:
            ending, tail = _ending_of(chunk), ""
        if ending is not None:
            tail = tail[-len(ending) :] + chunk
            ending = None if ending in tail else ending
        yield chunk
    if ending is not None:
        message = f'the dump was cut off: its last line, "{ending.strip()}", is missing'
        raise errors.error(errors.INVALID, message, hint="create or copy the dump again")


def is_regular(file: BinaryIO) -> bool:
    """Return whether a stream is a regular file, and not a pipe or a terminal."""
    try:
        return stat.S_ISREG(os.fstat(file.fileno()).st_mode)
    except OSError:  # the stream has no file descriptor, for example in tests
        return False
