"""A table of jobs for Python: ``store.queue(name)``.

``async_jobs`` has the queue and its jobs; ``make sync`` generates ``jobs`` from it. ``threads`` and ``tasks`` have the
parts that differ between the two. ``wrapping`` keeps the types of values that a column would change. ``table`` is what
a queue shares with its jobs, ``leases`` has the timing rules, and ``outages`` says which errors a worker waits out.
"""
