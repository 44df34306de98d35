"""An application on a server: typed dicts, a cache, a queue, a tenant filter, and a limited user."""

from dataclasses import dataclass
from decimal import Decimal

import given

import kvql


@dataclass
class Order:
    id: int
    tenant: int
    total: Decimal


server = given.empty_server()
login = {"password": given.PASSWORD, "ca": server.ca}
con = server.connect("main")
con.execute("CREATE TABLE orders (id int PRIMARY KEY, tenant int, total numeric CHECK (total >= 0))")
store = kvql.open(server.url, namespace="main", **login)
orders = store.open("orders", type=Order)
with store.transaction():
    store["count"] = 3
    orders.update({f"{number:012}": Order(number, number % 2, Decimal(number * 10)) for number in (1, 2, 3)})
orders["000000000004"] = Order(4, 0, Decimal(-1))  # fails
list(orders.find("tenant = ?", [1], order_by="total DESC", limit=1))
store.setdefault("count", 0), store.get("absent"), store.pop("absent", None)
query = kvql.parse_statement("SELECT id FROM orders ORDER BY id")
con.execute(kvql.filter_tables(query, lambda table: kvql.parse_expression("tenant = 1")))

queue = store.queue("jobs")
queue.push({"order": 1}), queue.push({"order": 2}, on_conflict="skip"), queue.count()
for job in queue:
    job.done()
    queue.stop()
job.value, queue.count()

con.execute(f"CREATE USER agent PASSWORD '{given.PASSWORD}'")
con.execute("GRANT WRITE ON NAMESPACE orders TO agent")
kvql.Cache(server.url, "1MB", **login).close()
con.execute("GRANT WRITE ON NAMESPACE cache TO agent")
cache = kvql.Cache(server.url.replace("admin", "agent"), **login)
# two versions of one function
cache.memoize(name="price")(lambda number: number * 10)(1)
cache.memoize(name="price")(lambda number: number * 20)(1)
cache.set("a", [1], ttl=3600), cache.get("a"), cache.close()

con.execute("ALTER USER agent SET (max_changed_rows = 2)")
agent = server.connect("orders", "agent", password=given.PASSWORD)
agent.execute("UPDATE orders SET total = 0 WHERE id > 0")  # fails
agent.execute("PURGE FROM orders WHERE id = 1")  # fails
agent.execute("BEGIN")
agent.execute("UPDATE orders SET total = 0 WHERE id < 3 COMMENT 'mistake'")
agent.execute("SHOW DIFF TRANSACTION")
agent.execute("COMMIT")
con.execute("SELECT count(*) FROM (SHOW DIFF REVISION WHERE comment = 'mistake') AS changes")
orders.undo(where="comment = ?", parameters=["mistake"]), list(orders.values())

revision = con.execute("SELECT * FROM orders").revision
con.execute("DROP TABLE orders")
con.execute("SELECT sum(total) FROM orders AS OF REVISION ?", [revision])
agent.close(), store.close(), con.close()
