"""Job queues for Python: ``store.queue(name)``. A queue is a table, and each operation is a statement on it.

Start with ``async_jobs``, which defines the queue and its jobs. ``async_batches`` works on several jobs at once.
``make sync`` generates ``jobs`` and ``batches`` from these two. The parts that differ between the versions, waiting and
extending leases, are in ``threads`` and ``tasks``.

``table`` holds what a queue shares with its jobs, and ``wrapping`` preserves the types of values that a JSON column
would change. ``leases`` has the timing rules, and ``outages`` decides which errors a worker waits out.
"""
