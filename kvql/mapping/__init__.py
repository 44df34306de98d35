"""A namespace as a dict.

``store`` is the dict of ``kvql.open``, and ``aio_store`` that of ``kvql.aio.open``. Their statements are in
``async_pairs``, from which ``make sync`` generates ``pairs``. ``backend`` and ``async_backend`` own the connections and
the current transaction. ``coding`` chooses how values are converted, and ``any_keys`` escapes keys.

``typed`` converts the objects of ``type=`` with the help of ``libraries``. ``comparison`` checks each write, and
``drift`` checks each read against the class's description in ``layouts``. ``table_rows`` adapts the objects to a table.
"""

from typing import TYPE_CHECKING

from kvql.support.imports import load

if TYPE_CHECKING:
    from kvql.mapping.store import Store as Store
    from kvql.mapping.store import open as open
else:

    def __getattr__(name: str) -> object:
        """Find the names that programs and pickles know from the time when ``store`` was this module."""
        if name not in ("Store", "open", "PAGE_ROWS", "_unchanged", "_Prefixed", "_Items", "_Values"):
            raise AttributeError(f"module 'kvql.mapping' has no attribute {name!r}")
        return getattr(load("kvql.mapping.store"), name)
