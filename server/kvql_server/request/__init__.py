"""Provide what every statement needs while it runs.

- ``context`` defines ``Call``: the request, the user and the store's services.
- ``session_state`` holds what lasts from one request to the next, and ``running_request`` the deadline and memory of a
  single request.
- ``pages`` streams the rows of a large result.
- ``protocols`` describes the objects of higher layers that these classes refer to.

The other modules have the sessions, the lock manager, the scheduler and the idempotency keys.
"""
