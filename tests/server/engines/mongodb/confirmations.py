"""Count the confirmations of servers. Each is a linearizable read, which leaves an entry in MongoDB's oplog."""

from contextlib import contextmanager

import pymongo


@contextmanager
def counting(mongodb):
    """Yield a function that tells how many confirmations a call of an operation makes."""
    with pymongo.MongoClient(mongodb.url("")) as client:

        def count():
            return client.local["oplog.rs"].count_documents({"op": "n", "o.msg": "linearizable read"})

        def of(operation):
            for _ in range(4):  # the first read is exact, and statements are prepared after a few runs
                operation()
            counts = []
            for _ in range(15):
                before = count()
                operation()
                counts.append(count() - before)
            return min(counts)  # servers also confirm on a timer, which adds to some of the counts

        yield of
