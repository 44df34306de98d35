"""Leave out the rows that a failed IMPORT has already committed, for the options ``start_line`` and ``start_row``.

The whole file is still read, so the header and the types are the same as in the first attempt.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator

from kvql.errors import Error
from kvql.files.keys import Pairs
from kvql.files.options import Options
from kvql.files.pages import Origin, Reject
from kvql.files.writes import Statement


class Start:
    """The place at which an import begins, during one pass over the file."""

    def __init__(self, options: Options, reject: Reject) -> None:
        self._line = options.start_line
        self._row = options.start_row
        self._reject = reject
        self._rows_read = 0

    def move_to(self, rows_read: int) -> None:
        self._rows_read = rows_read

    def reject(self, origin: Origin, error: Error) -> None:
        """Reject a row, unless the earlier attempt has dealt with it."""
        if origin.line >= self._line and self._rows_read + 1 >= self._row:
            self._reject(origin, error)

    def rest_of(self, pairs: Pairs) -> Pairs:
        """Return the rows of a page that are still to be written."""
        count = len(pairs.rows)
        first = bisect_left(pairs.rows, self._row - 1 - pairs.before)
        if self._line:
            first = bisect_left(range(count), self._line, first, key=lambda at: pairs.origin(at).line)
        if first == count:
            return pairs._replace(keys=None, values=[], rows=[])
        if first:
            return pairs.part(first, count)
        return pairs

    def statements(self, script: Iterable[Statement]) -> Iterator[Statement]:
        """Number the statements of a script, and yield those that are still to be run."""
        for number, statement in enumerate(script, 1):
            self.move_to(number)
            if number >= self._row and statement.origin.line >= self._line:
                yield statement._replace(number=number)
