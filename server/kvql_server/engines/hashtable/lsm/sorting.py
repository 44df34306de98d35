"""Sort more texts than fit into memory: write sorted runs to a temporary file, and merge them."""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Iterator, Sequence
from typing import Final

import msgspec

from kvql_server.engines import threads
from kvql_server.system.temporary import TemporaryFile

RUN_TEXTS = 65_536
"""The number of texts that are sorted at a time."""
PAGE_TEXTS = 1536
"""The merge has one page of each run in memory."""
_decode: Final = msgspec.msgpack.Decoder(list[str]).decode


class Sorter:
    """Takes short texts in any order. Several sorters can share a file."""

    def __init__(self, file: TemporaryFile) -> None:
        self._file = file
        self._texts: list[str] = []
        self._runs: list[deque[tuple[int, int]]] = []
        """The offset and the length of each page."""
        self._last = ""

    def add(self, texts: Sequence[str]) -> None:
        self._texts += texts
        if len(self._texts) >= RUN_TEXTS:
            self._write()

    def _write(self) -> None:
        texts, self._texts = threads.sort(self._texts), []
        if not self._runs or texts[0] < self._last:
            self._runs.append(deque())
        self._last = texts[-1]
        for page in _paged(texts):
            data = msgspec.msgpack.encode(page)
            self._file.write(offset := self._file.reserve(len(data)), data)
            self._runs[-1].append((offset, len(data)))

    def pages(self) -> Iterator[list[str]]:
        """Yield all texts in order. Call this once."""
        if not self._runs:
            yield from _paged(threads.sort(self._texts))
            return
        if self._texts:
            self._write()
        heads = [(run, self._read(run)) for run in self._runs]
        while heads:
            last = min([page[-1] for _, page in heads])
            texts: list[str] = []
            for run, page in heads:
                end = bisect_right(page, last)
                texts += page[:end]
                del page[:end]
                if not page and run:
                    page += self._read(run)
            yield from _paged(sorted(texts))
            heads = [head for head in heads if head[1]]

    def _read(self, run: deque[tuple[int, int]]) -> list[str]:
        return _decode(self._file.read(*run.popleft()))


def _paged(texts: list[str]) -> Iterator[list[str]]:
    for at in range(0, len(texts), PAGE_TEXTS):
        threads.pace()
        yield texts[at : at + PAGE_TEXTS]
