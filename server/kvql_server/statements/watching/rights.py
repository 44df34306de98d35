"""End a watch when the keys that its user may read have changed.

A client that keeps the pairs would otherwise keep a revoked pair for ever, and lack a granted one. The position of a
watch contains the prefixes, so that a change between two connections counts too.
"""

from __future__ import annotations

import hashlib
from typing import Final

from kvql import errors
from kvql_server.model.permitted_key_ranges import Keys

Prefixes = tuple[str, ...]
_BYTES_MAX: Final = 600
"""The room for prefixes in a position."""
_HINT: Final = "start again with WATCH … WITH INITIAL, which first returns all the pairs that you can now read"


def prefixes_of(keys: Keys | None) -> Prefixes:
    """Return the prefixes of the readable keys, for a position.

    If they are too long, return a hash of each instead. If there are too many even for that, return one hash of all,
    so that any change counts as a loss."""
    if keys is None:
        return ("",)
    prefixes = tuple([start for start, _ in keys.ranges])
    if _fit(prefixes):
        return prefixes
    hashes = tuple(map(_hash, prefixes))
    return hashes if _fit(hashes) else (_hash("\0".join(prefixes)),)


def _fit(prefixes: Prefixes) -> bool:
    return len("\0".join(prefixes).encode()) <= _BYTES_MAX


def _hash(text: str) -> str:
    """Return a short text that no prefix covers, because no key contains NUL."""
    return "\0" + hashlib.sha256(text.encode()).hexdigest()[:8]


def check_change(namespace: str, before: Prefixes, keys: Keys | None, *, ends_on_grant: bool) -> None:
    """Raise 72000 if ``keys`` lacks one of the earlier prefixes; with ``ends_on_grant``, also if it has more."""
    if keys is not None and not _covers(keys, before):
        raise errors.error(
            errors.COMPACTED, f"you no longer have permission to read some keys in namespace {namespace}", hint=_HINT
        )
    if ends_on_grant:
        raise errors.error(
            errors.COMPACTED,
            f"the watch ended because you were granted access to more keys in namespace {namespace}",
            hint=_HINT,
        )


def _covers(keys: Keys, prefixes: Prefixes) -> bool:
    hashes = {_hash(start) for start, _ in keys.ranges}
    return all(prefix in keys or prefix in hashes for prefix in prefixes)
