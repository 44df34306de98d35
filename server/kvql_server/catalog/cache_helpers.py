"""Let the privileges on a cache's helper namespaces follow those on the cache.

``memoize`` keeps its bookkeeping for the cache NAME in the namespaces ``NAME_claims`` and ``NAME_memoized``. Whichever
user calls a memoized function first creates them. They hold the digests of everybody's calls, so they must not belong
to that user. Instead, the server copies the cache's owner and grants into their records: when they are created, and
at each GRANT, REVOKE and OWNER TO on the cache. All other code can then treat them as ordinary namespaces.

Grants on a prefix are not copied, because the keys of the helpers differ from those of the cache.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from kvql.language.full_names import is_temporary
from kvql_server.catalog.records import EVICT, NAMESPACE, Catalog, Namespace, encode
from kvql_server.engines.base import SYSTEM_NAMESPACE
from kvql_server.transaction import Transaction

_SUFFIXES: Final = ("_claims", "_memoized")


def has_helper_name(name: str) -> bool:
    return name.endswith(_SUFFIXES) and not is_temporary(name)


def looks_like_helper(name: str, record: Namespace) -> bool:
    """Return whether a namespace has the name and the definition with which ``kvql.Cache`` creates its helpers.

    The name alone is not enough: an application may well have a table ``insurance_claims``."""
    if not has_helper_name(name) or record.fields or EVICT in record.options:
        return False
    return record.options.get("keys") == "text" and record.options.get("history") == 0


async def cache_of(catalog: Catalog, transaction: Transaction, name: str, record: Namespace) -> Namespace | None:
    """Return the cache of which a namespace is a helper, or None if it is not a helper."""
    return await named_by(catalog, transaction, name) if looks_like_helper(name, record) else None


async def named_by(catalog: Catalog, transaction: Transaction, name: str) -> Namespace | None:
    """Return the cache whose helper would have this name, or None if there is no such cache."""
    if not has_helper_name(name):
        return None
    cache = await catalog.namespace(transaction, name.rpartition("_")[0])
    return cache if cache is not None and EVICT in cache.options else None


def following(helper: Namespace, cache: Namespace, revoked_from: str = "") -> Namespace:
    """Return a helper with the owner and the grants of its cache. Grants that were made on the helper itself stay,
    except those to ``revoked_from``."""
    kept = [grant for grant in helper.grants if grant.to != revoked_from]
    copied = [grant for grant in cache.grants if not grant.prefix]
    return replace(helper, owner=cache.owner, owner_id=cache.owner_id, grants=tuple(dict.fromkeys([*kept, *copied])))


async def follow(
    catalog: Catalog,
    transaction: Transaction,
    name: str,
    cache: Namespace,
    administers: Callable[[Namespace], bool],
    revoked_from: str = "",
) -> None:
    """Update the helpers of a namespace whose owner or grants have changed. Do nothing unless it is a cache.

    ``administers`` tells whether the user has the ADMIN privilege on a namespace."""
    if EVICT not in cache.options:
        return
    for helper_name in [name + suffix for suffix in _SUFFIXES]:
        helper = await catalog.namespace(transaction, helper_name)
        if helper is None or not looks_like_helper(helper_name, helper):
            continue
        # nobody may take over another user's namespace by giving a cache a matching name
        if administers(helper):
            record = following(helper, cache, revoked_from)
            transaction.put(SYSTEM_NAMESPACE, NAMESPACE + helper_name, encode(record), None)
