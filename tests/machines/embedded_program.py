"""Use every feature of embedded mode once. The minimal installation and a frozen program both run this file."""

import asyncio
from dataclasses import dataclass
from pathlib import Path

import kvql


@dataclass
class Order:
    total: int


with kvql.open("./shop", namespace="orders", type=Order) as orders:
    orders["a"] = Order(12)
    assert orders["a"] == Order(12)
    jobs = orders.queue("emails", type=str)
    jobs.push("ann")
    with jobs.take() as job:
        assert job.value == "ann"

with kvql.Cache("./cache") as cache:
    calls = []
    remembered = cache.memoize(name="append")(lambda n: calls.append(n) or n)
    assert (remembered(1), remembered(1), calls) == (1, 1, [1])

Path("stock.csv").write_text("id,amount\n1,5\n2,7\n")
with kvql.connect("./shop", autocommit=True, files=".") as con:
    con.execute("CREATE TABLE stock (id integer PRIMARY KEY, amount integer CHECK (amount >= 0))")
    con.execute("IMPORT FROM 'stock.csv' INTO stock")
    con.execute("DELETE FROM stock")
    [(revision, *_)] = con.execute("SHOW HISTORY LIMIT 1").fetchall()
    con.execute(f"RESTORE REVISION {revision}")
    assert con.execute("SELECT sum(amount) FROM stock").fetchall() == [(12,)]
    assert con.execute("SELECT count(*) FROM pg_class WHERE relname = 'stock'").fetchall() == [(1,)]


async def read_an_order():
    async with await kvql.aio.open("./shop", namespace="orders") as store:
        return await store.get("a")


assert asyncio.run(read_an_order()) == {"total": 12}
print("embedded mode works")
