"""Prepared statements: plan a statement once, and run it many times with different values (ADR 31).

Planning a short statement takes far longer than running it. So KVQL compiles the plan into one Python function, whose
arguments are the statement's keys, constants and limits. In outline:

    SELECT total FROM sales WHERE id = ?        def run(io, p0):
                                                    entry = io.get("sales", key_of(p0))
                                                    return Result([] if entry is None else [(total_of(entry),)])

A function follows one rule: **it returns the plain result, or it changes nothing and raises** ``Unusual``, and then the
general path runs the statement. So errors, hints and notices have one source, and a statement that can't be prepared is
only slower. A query that reads too much for a function caches its tree of operators instead.

Start with ``plan_cache``, and then read ``codegen``.

- ``policy`` decides when to prepare a statement, and when to abandon its function.
- ``plan_cache`` stores the functions and plans, and applies the policy.
- ``codegen`` assembles a function. ``codegen_keys``, ``codegen_sql`` and ``codegen_operators`` write its body, and
  ``list_commands`` has the code that PUSH and POP call.
- ``cached_plan`` runs a tree of operators again, with the help of ``plan_state`` and ``scan_rebinding``.

``executor.prepared`` finds the functions and runs them. Because a plan is reused with other constants, the planner must
treat a constant in one of three ways: read its ``value``, which ties the plan to it; ``derive`` something from it; or
``peek`` at it for an estimate.
"""
