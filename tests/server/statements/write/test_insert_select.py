"""INSERT … SELECT lets other requests run, and is limited like any other write."""

from __future__ import annotations

import pytest
from kvql_server.catalog.auth import LOCAL
from kvql_server.executor import Lane, step
from kvql_server.system.settings import Settings
from kvql_server.system.user_limits import Account, Held

from kvql.compiler import compile_statement
from kvql.parser import parse
from kvql.v1 import kvql_pb2 as pb
from tests.server.busy import GAP_MAX_S, BusyStore


def filled(count: int, settings: Settings | None = None) -> BusyStore:
    busy = BusyStore(settings)
    write = pb.WriteCommand(mode=pb.WRITE_MODE_PUT, keys=[f"k{number:05}" for number in range(count)], each=True)
    write.values.types = bytes([pb.VALUE_TYPE_INTEGER]) * count
    write.values.integers.extend(range(count))
    busy.run(pb.Request(write=write))
    return busy


@pytest.mark.long
def test_many_rows_block_nobody() -> None:
    busy = filled(20_000)
    assert busy.run("INSERT INTO copy SELECT key, value FROM t").row_count == 20_000
    assert busy.gap_s < GAP_MAX_S
    again = "INSERT INTO copy SELECT key, 1 FROM t ON CONFLICT DO UPDATE SET value = EXCLUDED.value RETURNING value"
    assert busy.rows(again) == [(1,)] * 20_000
    assert busy.rows("SELECT count(*), sum(value) FROM copy") == [(20_000, 20_000)]


@pytest.mark.parametrize("length", [1, 100])
def test_too_many_rows_are_refused(length: int) -> None:
    busy = filled(2_000, Settings(statement_bytes_max=200_000))
    error = busy.refused(f"INSERT INTO copy SELECT key, '{'x' * length}' FROM t")
    assert error.sqlstate == "53400"
    assert busy.refused("COUNT FROM copy").sqlstate == "3F000"
    assert busy.run("INSERT INTO copy SELECT key, value FROM t LIMIT 500").row_count == 500


def test_its_memory_is_counted_and_freed() -> None:
    busy = filled(5_000)
    account, most = Account("ann", 100_000_000), 0

    class Counting(Held):
        def take(self, size: int) -> None:
            nonlocal most
            super().take(size)
            most = max(most, account.used)

    work = busy.executor.work()
    work.held = Counting(account)
    request = compile_statement(parse("INSERT INTO copy SELECT key, value FROM t")[0])
    assert step(busy.executor.execute(request, Lane("t"), LOCAL, work)).row_count == 5_000
    assert 5_000 * 100 < most < 5_000 * 1_000
    work.free()
    assert account.used == 0
