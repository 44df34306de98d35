"""Give the dates and times of files one form where a set operation puts them into a column with other times."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from kvql.values.date_texts import TIMESTAMP
from kvql_server.sql.expressions.file_times import common_type
from kvql_server.sql.expressions.library.file_times import FileTimes
from kvql_server.sql.planning.plan_builder import Flow

if TYPE_CHECKING:
    from kvql_server.sql.expressions.library.operand_types import OperandType
    from kvql_server.sql.expressions.trees import Slot
    from kvql_server.sql.operators.filter_limit_distinct import Side


def with_common_times(sides: Sequence[Side], *, is_compared: bool) -> list[Side]:
    """Convert the times of both sides. Unless the rows are compared, which UNION ALL doesn't do, keep their offsets."""
    columns = zip(*[slots for _, slots in sides], strict=True)
    types = [common_type([slot.type for slot in column]) for column in columns]
    converted: list[Side] = []
    for last, slots in sides:
        flow = Flow(last)
        own = [_converted(flow, *both, is_compared=is_compared) for both in zip(slots, types, strict=True)]
        converted.append((flow.last, own))
    return converted


def _converted(flow: Flow, slot: Slot, common: OperandType | None, *, is_compared: bool) -> Slot:
    if common is None or slot.type.times is None:
        return slot
    if common.times is None:
        return flow.cast([slot], [common.sql])[0]
    record = FileTimes(slot.type.times[1])
    convert = record.as_iso
    if is_compared:  # equal times need equal strings
        convert = record.as_utc_timestamp if common.times[0] == TIMESTAMP else record.sort_key
    [result] = flow.slots([flow.context.nodes.converted(slot, convert, "common_time")])
    result.type = common
    return result
