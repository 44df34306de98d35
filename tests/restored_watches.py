"""Check on any engine that a watch can't miss changes when a snapshot of the store is restored."""

import pytest

import kvql
from tests.servers import WAIT_S


def check_watches_after_restore(server, save, restore):
    """``save`` takes a snapshot while the server is running, and ``restore`` puts it back while it is stopped."""

    def positions_after(*keys):
        """Write the keys in one commit, and return the position after each event."""
        with server.connect("shop") as connection, connection.watch() as watch:
            connection.execute("PUT " + ", ".join(f"{key} 1" for key in keys))
            return [watch.position for _ in keys if watch.next(WAIT_S)]

    def next_key(position):
        with server.connect("shop") as connection, connection.watch(after=position) as watch:
            return watch.next(WAIT_S).key

    server.start()
    try:
        with server.connect("shop") as connection:
            connection.execute("PUT first 1")
        kept = positions_after("a", "b")
        save()
        lost = positions_after("c", "d")
        server.stop()
        server.start()
        assert [next_key(position) for position in (*kept, lost[0])] == ["b", "c", "d"]
        server.stop()
        restore()
        server.start()
        for number in range(10):  # these reuse the revision of the lost commit
            positions_after(f"new{number}")
        for _ in range(2):  # a later restart must not hide the restore
            assert [next_key(position) for position in kept] == ["b", "new0"]
            for position in lost:
                with pytest.raises(kvql.Error, match="restored to an earlier state") as caught:
                    next_key(position)
                assert caught.value.sqlstate == "72000"
            server.stop()
            server.start()
    finally:
        server.stop()
