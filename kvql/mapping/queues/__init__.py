"""A table of jobs for Python: ``store.queue(name)``.

``async_jobs`` has the queue and its jobs, and ``async_batches`` works on several jobs at once. ``make sync`` generates
``jobs`` and ``batches`` from them, and ``threads`` and ``tasks`` have the parts that differ.

``wrapping`` keeps the types of values that a column would change. ``table`` is what a queue shares with its jobs,
``leases`` has the timing rules, and ``outages`` says which errors a worker waits out.
"""
