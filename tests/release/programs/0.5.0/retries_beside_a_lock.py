"""A block with ``retries`` only reads, while another connection holds a lock."""

import kvql

holder = kvql.connect("store", autocommit=True)
reader = kvql.connect("store", autocommit=True)
holder.execute("PUT a 1")
with holder.transaction():
    holder.execute("SELECT key FROM main FOR UPDATE")
    with reader.transaction(retries=3):
        value = reader.get("a")
value, holder.close(), reader.close()
