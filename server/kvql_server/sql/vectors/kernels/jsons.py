"""Kernels for values of the type ``jsonb`` that are numbers. The code for single rows computes all other values."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import numpy as np

from kvql_server.request.running_request import Work
from kvql_server.sql.expressions.library import json_scalars
from kvql_server.sql.expressions.library.spelt_values import as_key
from kvql_server.sql.vectors.kernels import Answer, Kernel
from kvql_server.sql.vectors.kinds import NUMBER, Coded, Typed


def of_numbers(kernel: Kernel) -> Kernel:
    """Return a kernel that declines unless its first operand has numbers, so that it never reads a JSON string."""

    async def checked(inputs: list[Any], work: Work) -> Answer:
        is_number = isinstance(inputs[0], Typed) and inputs[0].domain == NUMBER
        return await kernel(inputs, work) if is_number else None

    return checked


async def _same(inputs: list[Any], work: Work) -> Answer:
    return inputs[0], None


async def _unless_numbers(inputs: list[Any], work: Work) -> Answer:
    [keys] = inputs
    return (keys, keys.unusual()[1]) if isinstance(keys, Coded) else None


async def _rank(inputs: list[Any], work: Work) -> Answer:
    [numbers] = inputs
    return Typed(NUMBER, np.full(len(numbers), json_scalars.rank(0), np.int64), empty=numbers.empty), None


OF_CONVERSIONS: Final[dict[Callable[[Any], Any], Kernel]] = {
    as_key: _unless_numbers,
    json_scalars.without_null: of_numbers(_same),
    json_scalars.within_rank: of_numbers(_same),
    json_scalars.rank: of_numbers(_rank),
}
"""The kernels for the functions of ``Nodes.converted``."""
