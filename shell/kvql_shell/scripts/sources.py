"""Opens the texts whose statements are run: an argument, a file or standard input."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Final

from kvql.errors import Error
from kvql.scripts.reading import Text, checked_script, is_regular, open_file
from kvql.support.patterns import lazy_pattern
from kvql_shell.config import MEMORY
from kvql_shell.exits import Misuse

STANDARD_INPUT: Final = "-"
_TARGET: Final = lazy_pattern(r"[A-Za-z][A-Za-z0-9+.-]*://|kvql\+file:")
STANDARD_INPUT_NAME: Final = "stdin"


def opener(name: str) -> AbstractContextManager[Text]:
    """Return a ``with`` block that opens the file ``name``. Raise ``Misuse`` now if the file cannot be read."""
    if name == STANDARD_INPUT:
        return standard_input(pipelined=True)
    try:
        return open_file(name)
    except Error as e:
        raise Misuse(e.message) from None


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
def standard_input(*, pipelined: bool = False) -> Iterator[Text]:
    """Open standard input, which may be a file or a pipe.

    From a file, statements are sent before earlier results have arrived. From a pipe they are not, unless
    ``pipelined`` is true: the program that writes to the pipe may need the result of one statement for the next.
    """
    file = sys.stdin.buffer
    yield Text(checked_script(file), STANDARD_INPUT_NAME, pipelined=pipelined or is_regular(file))


def size(name: str) -> int | None:
    """Return the size of a file in bytes, or None if it is unknown."""
    return os.path.getsize(name) if name != STANDARD_INPUT and os.path.isfile(name) else None
