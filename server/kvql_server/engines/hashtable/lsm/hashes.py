"""Keep the hashes of all keys in some layers, so that a bulk load needn't look up its new keys in each layer."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import compress
from threading import Lock
from zlib import crc32

import numpy as np

from kvql_server.engines.column_cache.growing import Array
from kvql_server.engines.hashtable.lsm.file import Layer, Part
from kvql_server.engines.hashtable.lsm.levels import Levels, slices_of


class Hashes:
    """The sorted hashes of the keys of a namespace, in four bytes each. Some may be of keys that were removed."""

    def __init__(self) -> None:
        self._hashes: Array = np.zeros(1, np.uint32)
        self._revision = 0
        self._lock = Lock()

    def among(self, layers: Levels, keys: Sequence[str]) -> list[str]:
        """Return those keys that the layers may have. Later calls must pass the same layers, or their successors."""
        with self._lock:  # a server calls this in several threads
            if new := {(one.layer, one.part) for one in slices_of(layers) if one.part.newest > self._revision}:
                self._hashes = np.concatenate([self._hashes, *[_of_part(*one) for one in new]])
                self._hashes.sort()
                self._revision = max(part.newest for _, part in new)
            hashes = self._hashes
        wanted = np.fromiter(map(crc32, map(str.encode, keys)), np.uint32, len(keys))
        order, is_known = wanted.argsort(), np.empty(len(keys), np.bool_)
        wanted = wanted[order]
        is_known[order] = hashes.take(hashes.searchsorted(wanted), mode="clip") == wanted
        return list(compress(keys, is_known.tolist()))


def sorted_slots(hashes: Sequence[int], offsets: list[int], counts: bytes) -> bytes:
    """Return the slots of a hash table for blocks with these offsets and numbers of keys, in the machine's order."""
    places = np.array(offsets, np.uint64).repeat(np.frombuffer(counts, np.uint8))
    slots = np.asarray(hashes).astype(np.uint64) << np.uint64(32) | places
    slots.sort()
    return slots.tobytes()


def _of_part(layer: Layer, part: Part) -> Array:
    size = part.bucket_bytes
    buckets = [layer.piece(part.buckets_at + number * size, size) for number in range(part.buckets)]
    slots = np.frombuffer(b"".join(buckets), "<u8")
    return np.asarray(slots[slots != 2**64 - 1] >> 32, np.uint32)
