"""Enforce the limits on what a commit may do.

Start with ``commit_admission``. ``Pipeline.commit`` asks it about every commit, and it consults the other modules:

- ``growth`` measures how much a commit adds to each namespace.
- ``quotas`` enforces the limits of a namespace, and ``space`` that of the whole store.
- ``eviction`` makes room in a cache.
- ``review_budget`` enforces a user's ``max_unreviewed_rows``, and keeps unreviewed work in the history.
- ``budget_queue`` keeps the other commits of such a user from starving a large one.
- ``changed_rows`` enforces a user's ``max_changed_rows``, and ``reversibility`` keeps such a user from doing anything
  that can't be undone. Both read the summary of a commit from ``commit_effects``.
"""
