"""End a watch when the keys that its user may read have changed.

A client that keeps the pairs would otherwise keep a revoked pair for ever, and lack a granted one. The position of a
watch contains the prefixes, so that a change between two connections counts too.
"""

from __future__ import annotations

import hashlib
from typing import Final

from kvql import errors
from kvql_server.model.key_ranges import Keys

Prefixes = tuple[str, ...]
_BYTES_MAX: Final = 600
"""The room for prefixes in a position."""
_HINT: Final = "start again with WATCH … WITH INITIAL, which begins with the pairs that you may read now"


def prefixes_of(keys: Keys | None) -> Prefixes:
    """Return the prefixes of the readable keys, for a position.

    If they are too long, return their hash instead. No prefix covers that, so any change then counts as a loss."""
    if keys is None:
        return ("",)
    prefixes = tuple([start for start, _ in keys.ranges])
    joined = "\0".join(prefixes).encode()
    return prefixes if len(joined) <= _BYTES_MAX else ("\0" + hashlib.sha256(joined).hexdigest(),)


def check_change(namespace: str, before: Prefixes, keys: Keys | None, *, ends_on_grant: bool) -> None:
    """Raise 72000 if ``keys`` lacks one of the earlier prefixes; with ``ends_on_grant``, also if it has more."""
    if keys is not None and not all(prefix in keys for prefix in before):
        raise errors.error(errors.COMPACTED, f"you may no longer read some keys of namespace {namespace}", hint=_HINT)
    if ends_on_grant:
        raise errors.error(errors.COMPACTED, f"you may now read more keys of namespace {namespace}", hint=_HINT)
