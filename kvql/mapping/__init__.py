"""Use a namespace as a Python dict, through ``kvql.open`` or ``kvql.aio.open``.

Start with ``store``, which defines the synchronous dict; ``aio_store`` is the asyncio version. Their operations are in
``async_pairs``, from which ``make sync`` generates ``pairs``. ``backend`` and ``async_backend`` own the connections and
the current transaction. ``coding`` chooses how values are converted, and ``any_keys`` escapes keys.

With ``type=``, the values are instances of a class. ``typed`` converts them, using msgspec or pydantic through
``libraries``, and ``table_rows`` adapts them to a table. ``comparison`` checks each write, and ``drift`` checks each
read against the description of the class in ``layouts``.

The package ``queues`` implements ``store.queue``.

A pydantic model can only store bytes that are valid UTF-8, unless it sets ``ser_json_bytes`` and ``val_json_bytes`` to
``"base64"``.
"""

from typing import TYPE_CHECKING

from kvql.support.imports import load

if TYPE_CHECKING:
    from kvql.mapping.store import Store as Store
    from kvql.mapping.store import open as open
else:

    def __getattr__(name: str) -> object:
        """Find the names that pickles from releases up to 0.6 look for in this module."""
        if name not in ("Store", "open", "_unchanged", "_Prefixed", "_Items", "_Values"):
            raise AttributeError(f"module 'kvql.mapping' has no attribute {name!r}")
        return getattr(load("kvql.mapping.store"), name)
