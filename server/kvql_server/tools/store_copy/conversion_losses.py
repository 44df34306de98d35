"""List what is lost when a store is copied to another kind of storage."""

from __future__ import annotations

from contextlib import closing
from datetime import timedelta

from kvql.values import display
from kvql_server.engines.base import HISTORY_BYTES, HISTORY_US
from kvql_server.engines.disk.files import Reader
from kvql_server.sql.history.retention import SETTING
from kvql_server.tools.store_copy.live_source import open_all
from kvql_server.tools.stored_pairs import Loaded

ALL_HISTORY = (
    "the copy has no history, "
    "so you cannot undo earlier commits, read them with AS OF, or resume a watch from a saved position"
)
LARGE_HISTORY = f"etcd keeps only the newest {HISTORY_BYTES >> 20} MiB of the history of each namespace"


def period_of_folder(reader: Reader, folder: str) -> list[str]:
    """Return a sentence if a folder's period of history is only its default, which etcd and MongoDB do not share."""
    with closing(open_all(reader, folder)) as source:
        period_us = source.manifest.history_us
        if period_us == HISTORY_US:
            return []
        with closing(Loaded(source, folder, source.manifest)) as loaded:
            if loaded.has_system_key(SETTING):
                return []
    before = display(timedelta(microseconds=period_us))
    after = display(timedelta(microseconds=HISTORY_US))
    days, rest_us = divmod(period_us, 24 * HISTORY_US)
    setting = f"{period_us // 1000}ms" if rest_us else f"{days}d"
    remedy = f"to keep it, pass --history {setting} when you first start a server on the copy"
    return [
        f"the default history retention period will change from {before} to {after}, and older history will be lost; "
        f"{remedy}"
    ]
