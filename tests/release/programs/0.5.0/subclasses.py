"""Subclasses of the dict with their own ``get``, ``delete`` and ``count``."""

import kvql


class Own(kvql.Store):
    count = 0

    def get(self, key, default=None):
        return super().get(key.lower(), default)

    def delete(self, key):
        if key in self:
            del self[key]


store = Own(kvql.ConnectionPool("store", autocommit=True), "main")
store.update(a=1, b=2, c=3), store["A"]
store.setdefault("A", 7), store.setdefault("d", 4), store.pop("A", None), "A" in store, ("A", 1) in store.items()
store["Z"]  # fails
store.delete("a"), store.delete("a")
del store["b"]
del store["b"]  # fails
list(store.items())
store.close()
