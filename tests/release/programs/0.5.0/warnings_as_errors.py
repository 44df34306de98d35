"""A slip, and ``retries`` without a loop, under ``-W error``."""

import warnings

import kvql

store = kvql.open(":memory:")
store["a"] = {"tags": ["x"]}
with warnings.catch_warnings(record=True, action="error"), store.connection() as con:
    store["found"] = len(con.execute("SELECT key WHERE tags = 'x'").fetchall())
with warnings.catch_warnings(record=True, action="error"), store.transaction(), store.transaction(retries=3):
    store["b"] = 1
dict(store), store.close()
