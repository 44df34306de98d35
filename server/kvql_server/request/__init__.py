"""Provide what every statement needs while it runs: its context, its session, its locks and its share of the CPU.

Start with ``context``, which defines ``Call``: the request, the user and the store's services.

- ``session_state`` defines ``Lane``, the state that lasts from one request to the next. ``running_request`` defines
  ``Work``, which tracks the deadline and memory of a single request.
- ``protocols`` describes the objects from higher layers that these classes refer to.
- ``sessions`` lists the open sessions.
- ``locks`` is the lock manager, and ``distributed_locks`` extends it to all the servers of a store.
- ``scheduler`` and ``time_slices`` keep long requests from holding up short ones.
- ``pages`` streams the rows of a large result.
- ``secrets`` keeps the values of secret namespaces out of messages, and logs who has read them.
- ``idempotency`` stores results by idempotency key, so that a request that is sent twice only runs once.
"""
