"""Define what all vectors share. This module does not import numpy."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from kvql_server.request.running_request import Work


class Vector(Sequence[Any]):
    """A column in arrays. It never changes. To read its values one by one is slow: use ``tolist``."""

    __slots__ = ()

    @abstractmethod
    def take(self, rows: Any) -> Vector:
        """Return the rows in a slice, or those whose numbers an array has."""

    @abstractmethod
    def tolist(self) -> list[Any]: ...

    @property
    @abstractmethod
    def nbytes(self) -> int:
        """The estimated memory that is needed to keep the vector."""

    async def for_lists(self, work: Work) -> Vector:
        """Return the same values in the form from which ``tolist`` makes them fastest."""
        return self

    def __getitem__(self, at: Any) -> Any:
        return self.take(at) if type(at) is slice else self.take(slice(at, at + 1 or None)).tolist()[0]

    def __iter__(self) -> Iterator[Any]:
        return iter(self.tolist())


class Constant(Vector):
    """The same value in each row."""

    __slots__ = ("size", "value")

    def __init__(self, value: Any, size: int) -> None:
        self.value, self.size = value, size

    def __len__(self) -> int:
        return self.size

    def take(self, rows: Any) -> Constant:
        return Constant(self.value, len(range(self.size)[rows] if type(rows) is slice else rows))

    def tolist(self) -> list[Any]:
        return [self.value] * self.size

    @property
    def nbytes(self) -> int:
        return 0
