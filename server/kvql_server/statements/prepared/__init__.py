"""Prepare a short statement once, and run it many times (ADR 31).

A statement that comes again with other constants is planned once more, and its plan becomes one Python function:
``queries`` turns operators into loops, and ``by_keys`` and ``sql`` add the rest. The function has one rule: **it
returns the plain result, or it changes nothing and raises** ``Unusual``. Then the executor carries the statement out.
So errors, hints and notices have one source, and a statement that cannot be prepared is only slower.

A query that is too large for a function keeps its operators instead: see ``plans``.

``kept`` decides when to prepare a statement, and when to drop what it has.

The executor runs a function in a transaction (``executor.prepared.in_transaction``) or without
(``executor.prepared.fast_path``). Any other repeated query keeps its tree of operators, and runs it again with other
constants. So the planner must treat a constant in one of three ways: read its ``value``, which ties the plan to it;
``derive`` something from it; or ``peek`` at it for an estimate.
"""
