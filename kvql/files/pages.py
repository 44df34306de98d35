"""Define what the stages of IMPORT pass to each other: pages of rows, and what was found out about the file."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple, Protocol

from kvql import errors
from kvql.errors import Error
from kvql.result import Notice

ROWS_MAX: Final = 2000
"""The maximum number of rows in a page. A page is written with one commit."""
ROW_LENGTH_MAX: Final = 16 << 20
"""The maximum length of a row in the file, in characters."""
COLUMNS_MAX: Final = 4096


class Origin(NamedTuple):
    """The place of a row in its file: the number of its first line, its own text, and its cells if they are known."""

    line: int
    text: str
    row: dict[str, Any]


class Page(Protocol):
    """Some rows of a file. In the lists that its methods return, an ``Error`` stands for a row that is wrong."""

    @property
    def failed(self) -> Sequence[tuple[Origin, Error]]:
        """The rows that could not be read. They are not among the rows of the page."""

    def __len__(self) -> int: ...

    def origin(self, row: int) -> Origin: ...

    def names(self) -> list[str]:
        """Return the names of the columns."""

    def keys(self, name: str) -> list[Any]:
        """Return the cells of a column as keys need them: a cell of a text file stays as it is written."""

    def cells(self, name: str) -> list[Any]:
        """Return the values of a column."""

    def values(self, without: str | None) -> list[Any]:
        """Return the value of the pair for each row: a JSON object with all columns but ``without``. If only a column
        called ``value`` is left, it is the value itself."""


@dataclass(slots=True)
class Findings:
    """Collects what the stages have found out about a file, for the message, the notices and DRY RUN."""

    options: dict[str, Any] = field(default_factory=dict)
    """The values of options that the file has decided."""
    types: dict[str, str] = field(default_factory=dict)
    notices: list[Notice] = field(default_factory=list)
    has_names: bool = False
    """Whether the rows are the members of an object. Their names are then in the column ``NAME``."""

    def note(self, message: str, hint: str | None = None) -> None:
        self.notices.append(Notice(message, hint))


NAME: Final = "\0name"


def too_long(line: int, hint: str | None = None) -> Error:
    return errors.error(errors.TOO_COMPLEX, f"line {line} has more than {ROW_LENGTH_MAX:,} characters", hint=hint)
