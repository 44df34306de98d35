"""Keep the pairs of an EXPORT in a temporary file, so that they can be read again without a second query."""

from __future__ import annotations

import pickle
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter
from typing import IO, Any, Final, NamedTuple

from kvql.values import Json

_CHARACTERS_MAX: Final = 1 << 20
text_of: Final = attrgetter("text")


class Batch(NamedTuple):
    """Some pairs, at least one. If all values are JSON, ``is_json`` is true, and ``cells`` has their texts."""

    keys: Sequence[str]
    cells: Sequence[Any]
    is_json: bool

    @property
    def values(self) -> Sequence[Any]:
        return list(map(Json, self.cells)) if self.is_json else self.cells


def batches(keys: Sequence[str], values: Sequence[Any]) -> Iterator[Batch]:
    """Yield pairs in parts of a limited size."""
    is_json = set(map(type, values)) == {Json}
    cells = list(map(text_of, values)) if is_json else values
    long = cells if is_json else [v.text if type(v) is Json else v for v in values if type(v) in (str, bytes, Json)]
    if len(keys) == 1 or sum(map(len, long)) <= _CHARACTERS_MAX:
        yield Batch(keys, cells, is_json)
    else:
        half = len(keys) // 2
        yield from batches(keys[:half], values[:half])
        yield from batches(keys[half:], values[half:])


class Spool:
    """Iterate over it to read the batches that ``keep`` has yielded. No other program may be able to open the file."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file, self._count = file, 0

    def keep(self, some: Iterable[Batch]) -> Iterator[Batch]:
        for batch in some:
            pickler = pickle.Pickler(self._file, pickle.HIGHEST_PROTOCOL)
            pickler.fast = True  # no value occurs inside itself, so it need not remember them
            pickler.dump((batch.keys, "\n".join(batch.cells) if batch.is_json else batch.cells, batch.is_json))
            self._count += 1
            yield batch

    def __iter__(self) -> Iterator[Batch]:
        self._file.seek(0)
        for _ in range(self._count):
            keys, cells, is_json = pickle.load(self._file)  # noqa: S301 - only this object has written the file
            yield Batch(keys, cells.split("\n") if is_json else cells, is_json)
