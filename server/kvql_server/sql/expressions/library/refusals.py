"""Record a mistake while the rows are read, so that the statement fails after the last of them.

Only ``batch_function_builder.refuse_mistakes`` raises these errors. Constraints and indexes never call it, so a stored
expression always runs as it was written.
"""

from __future__ import annotations

from kvql import errors
from kvql.errors import Error
from kvql.result import WarningNotice


class Refusal(WarningNotice):
    """An error that is collected like a notice. ``sqlstate`` is the code of the error."""

    __slots__ = ()

    def error(self) -> Error:
        return errors.error(self.sqlstate, self.message, hint=self.hint)
