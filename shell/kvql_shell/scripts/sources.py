"""Opens the texts whose statements are run: an argument, a file or standard input."""

from __future__ import annotations

import os
import re
import stat
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import BinaryIO, Final

from kvql.files.text import script
from kvql_shell.config import MEMORY
from kvql_shell.exits import Misuse
from kvql_shell.scripts.script import Text

STANDARD_INPUT: Final = "-"
_TARGET: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*://|kvql\+file:")
STANDARD_INPUT_NAME: Final = "stdin"


def opener(name: str) -> AbstractContextManager[Text]:
    """Return a ``with`` block that opens the file ``name``. Raise ``Misuse`` now if the file cannot be read."""
    if name == STANDARD_INPUT:
        return standard_input(pipelined=True)
    if os.path.isdir(name):
        raise Misuse(f"{name} is a folder, not a file with statements")
    if not os.path.exists(name):
        raise Misuse(f"{name}: no such file")
    if not os.access(name, os.R_OK):
        raise Misuse(f"{name}: permission denied")
    return _file(name)


def is_target(name: str, *, other: str | None) -> bool:
    """Return whether an argument names a store instead of a file.

    This is so if the user has written ``kvql run TARGET FILE``. ``other`` is the argument after it.
    """
    if os.path.isdir(name):
        return other is not None and os.path.isfile(other)
    return name == MEMORY or (_TARGET.match(name) is not None and not os.path.exists(name))


@contextmanager
def argument(text: str) -> Iterator[Text]:
    """Open the text that the user has given with the option ``-c``."""
    yield Text(iter((text,)))


@contextmanager
def _file(name: str) -> Iterator[Text]:
    with open(name, "rb") as file:
        yield Text(script(file), name, pipelined=True, position=file.tell if _is_file(file) else None)


@contextmanager
def standard_input(*, pipelined: bool = False) -> Iterator[Text]:
    """Open standard input, which may be a file or a pipe.

    From a file, statements are sent before earlier results have arrived. From a pipe they are not, unless
    ``pipelined`` is true: the program that writes to the pipe may need the result of one statement for the next.
    """
    file = sys.stdin.buffer
    yield Text(script(file), STANDARD_INPUT_NAME, pipelined=pipelined or _is_file(file))


def _is_file(file: BinaryIO) -> bool:
    try:
        return stat.S_ISREG(os.fstat(file.fileno()).st_mode)
    except OSError:  # the stream has no file descriptor, for example in tests
        return False


def size(name: str) -> int | None:
    """Return the size of a file in bytes, or None if it is unknown."""
    path = Path(name)
    return path.stat().st_size if name != STANDARD_INPUT and path.is_file() else None
