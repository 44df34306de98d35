"""One setting limits the memory for the history of all namespaces, and no history is lost by it."""

import pytest

from tests.servers import Server, wait_until

LIMIT = 1 << 20


def history_bytes(connection):
    return next(row[-1] for row in connection.execute("SHOW STATUS") if row[0] == "history_bytes")


@pytest.mark.guarantee("retention")
@pytest.mark.long
def test_history_leaves_the_memory_and_stays_readable(tmp_path):
    server = Server(tmp_path, prefix=("env", f"KVQL_SERVER_HISTORY_MEMORY_BYTES={LIMIT}")).start()
    try:
        with server.connect() as connection:
            for number in range(8):
                connection.execute(f"CREATE NAMESPACE n{number}")
                connection.execute(f"USE n{number}")
                for version in range(10):
                    connection.execute("UPSERT k ?", (str(version) * 40_000,))
            wait_until(lambda: history_bytes(connection) <= LIMIT)
            for number in range(8):
                cursor = connection.execute(f"SELECT value FROM HISTORY OF n{number}")
                assert sorted(row[0] for row in cursor) == [str(version) * 40_000 for version in range(10)]
    finally:
        server.stop()
