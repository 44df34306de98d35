"""A store is five times larger than the memory that each of its servers may use."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.repetitions import IN_SOAK
from tests.servers import TwoServers

CAP_BYTES = 240 << 20
VALUE_BYTES = 100_000
PAIRS = 5 * CAP_BYTES // VALUE_BYTES + 1

pytestmark = [pytest.mark.long, pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")]


@pytest.mark.guarantee("mongodb")
@pytest.mark.timeout(900)
@pytest.mark.skipif(not IN_SOAK, reason="it takes minutes; run: make soak ONLY=on-mongodb")
def test_a_large_store_in_mongodb(mongodb, tmp_path):
    both = TwoServers(tmp_path, arguments=("--engine", mongodb.url("large"))).start()
    try:
        with both.connect("main") as one, both.connect("main") as other:
            document = f"json_build_object('n', n, 'shelf', n % 10, 'text', repeat('x', {VALUE_BYTES}))"
            for first in range(0, PAIRS, 20):
                one.execute(
                    f"INSERT INTO main SELECT 'k' || n, {document} FROM generate_series({first}, {first + 19}) AS n"
                )
            count = first + 20
            assert other.execute("COUNT").fetchall() == [(count,)]
            assert other.execute("SELECT sum(length(text))").fetchall() == [(count * VALUE_BYTES,)]
            assert one.execute("SELECT count(*) GROUP BY shelf").fetchall() == [(count // 10,)] * 10
            assert one.execute("SELECT key WHERE n = 777").fetchall() == [("k777",)]
            for number in range(0, count, 20):
                assert other.get(f"k{number}")["n"] == number
        for server in both.servers:
            status = Path(f"/proc/{server.process.pid}/status").read_text()
            peak = 1024 * int(status.partition("VmHWM:")[2].split()[0])
            print(f"peak: {peak >> 20} MiB, store: {count * VALUE_BYTES >> 20} MiB")
            assert peak < CAP_BYTES
    finally:
        both.stop()
