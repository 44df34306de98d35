"""Run an undo: choose its commits, check privileges, run the phases, and report the result.

Start with ``statement``. ``selection`` chooses the commits and divides them into parts that one merge can undo, and
``phase_runner`` runs the phases for each part. ``commits`` finds what the commits changed, and ``rights`` checks the
user's privileges. ``report`` collects the conflicts and findings, ``advice`` turns conflicts into an error with a hint,
and ``recording`` records the request. ``related`` finds the earlier requests that must be merged again.
"""
