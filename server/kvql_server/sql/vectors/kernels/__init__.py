"""Compute operators and functions for whole vectors.

A kernel returns an ``Answer``: a vector, and the rows for which it is not the result. It returns None if it is not made
for such operands. It treats odd values as NULL, and never raises an error of a query. The code for single rows
computes all these rows afterwards.

Start with ``kernel_selection``, which chooses the kernel for an operator. The kernels are grouped by subject, in
modules such as ``comparisons``, ``numbers``, ``times`` and ``arrays``. ``calls`` has those of scalar functions.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

from kvql_server.request.running_request import Work
from kvql_server.sql.vectors.kinds import Mask, Plain

Answer: TypeAlias = "tuple[Plain, Mask] | None"
Kernel: TypeAlias = Callable[[list[Any], Work], Awaitable[Answer]]
