"""The conditions of a commit that depend on indexes. Import them from ``engines.base``; ``indexes`` checks them."""

from __future__ import annotations

from typing import Any

import msgspec


class IndexUnchanged(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A condition for a commit: no pair whose entry in an index is in [start, end) was put, deleted or expired after
    ``revision``.

    This concerns only keys in the ranges ``keys``, and the pairs as they were before and after each change.
    """

    namespace: str
    index: Any
    """The name of the index: the field ``name`` of its ``indexes.Definition``."""
    start: str
    end: str | None
    revision: int
    keys: tuple[tuple[str, str | None], ...] = (("", None),)


class NoDuplicates(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A condition for a commit that creates a unique index: no two pairs have the same values. If it holds, the engine
    refuses such pairs from now on. Other new indexes need it if the same commit changes their columns."""

    namespace: str
    index: Any
    is_known: bool = False
    """Whether other guards ensure that the commit replaces all but one of any equal pairs."""


def dropping(namespace: str, definition: Any) -> str:
    """Return a system key that never exists. A commit deletes it to say that it drops this unique index, which then
    does not apply to its writes."""
    return f"dropping/{namespace}/{definition.title}/{definition.id}/{definition.form}"


def sharing(namespace: str, definition: Any, term: str, key: str) -> str:
    """Return another such key. A commit deletes it to say that a pair may share its term in this unique index with
    the other pairs for which it does so."""
    from hashlib import sha256

    digest = sha256(ascii((definition.form, term, key)).encode()).hexdigest()  # the log must not get erasable values
    return f"sharing/{namespace}/{digest}"


class Duplicate(msgspec.Struct, frozen=True, gc=False):
    """The result of a transaction that was not committed, because a unique index forbids one of its writes.

    ``other`` is the key of the pair that has the same values as the new ``value`` of ``key``.
    """

    namespace: str
    index: Any
    """The ``indexes.Definition`` of the index."""
    key: str
    value: Any
    other: str
