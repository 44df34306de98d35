"""A dict with ``type=`` on a table."""

from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal

import kvql


@dataclass
class Order:
    total: Decimal
    placed: datetime
    paid: datetime | None = None


with kvql.connect("store") as con:
    con.execute("CREATE TABLE orders (total numeric, placed timestamp, paid timestamptz) WITH (keys = 'text')")
noon = datetime(2026, 1, 2, 12, tzinfo=UTC)
orders = kvql.open("store", namespace="orders", type=Order)
orders.update(a=Order(Decimal("1.5"), noon), b=Order(Decimal("2.5"), noon, noon))
[(order.total, order.placed, order.paid) for order in orders.values()]
orders.close()
