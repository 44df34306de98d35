"""Refuse a change to a value that was just read from a dict, because the value is a copy and the change would be lost.

    store["flag"]["percent"] = 50        store["flag"] |= {"percent": 50}
    store["tags"].append("new")          store["tags"] += ["new"]

The statements on the left are always mistakes: nothing refers to the copy afterwards. Python records the source range
of each instruction, and all steps of ``a[b][c].d`` begin at the same column. So the caller's later steps with the same
beginning show what it does with the value. Each place in the caller's code is analysed only once.
"""

from __future__ import annotations

from decimal import Decimal
from types import CodeType, FrameType, NoneType
from typing import Final, Literal

_Change = Literal["assignment", "method", "inner method", ""]
"""An inner method is called on a part of the value, as in ``store["ann"]["tags"].append("new")``."""
_ASSIGNMENTS: Final = ("STORE_SUBSCR", "STORE_SLICE", "STORE_ATTR", "DELETE_SUBSCR", "DELETE_ATTR")
_METHODS: Final = ("append", "extend", "insert", "remove", "clear", "sort", "reverse", "update")
"""The methods of lists and dicts that do nothing but change them."""
_PLACES_MAX: Final = 4_096
_places: Final[dict[tuple[int, int], tuple[_Change, CodeType]]] = {}
"""The change at each place that has read a value. The code object is kept so that its ID can't be used again."""


def refuse_lost_change(caller: FrameType, value: object) -> None:
    """Raise ``TypeError`` if ``caller``, which is evaluating ``store[key]``, is about to change the ``value``."""
    code = caller.f_code
    place = id(code), caller.f_lasti
    if (known := _places.get(place)) is None:
        if len(_places) >= _PLACES_MAX:
            _places.clear()
        known = _places[place] = _change_after(code, caller.f_lasti), code
    change = known[0]
    if not change:
        return
    # another class may have an attribute of the same name that does something else
    if change == "assignment" or (type(value) in (dict, list) and (change == "method" or not _has_other_types(value))):
        raise TypeError(
            "store[key] returns a copy of the value, so this change would be lost; "
            "read the value into a variable, change it, and assign it to store[key]"
        )


def _has_other_types(value: object) -> bool:
    """Return whether the value contains anything but the types of JSON, as it can with the option ``type``."""
    if type(value) is dict:
        return any(map(_has_other_types, value.values()))
    if type(value) is list:
        return any(map(_has_other_types, value))
    return type(value) not in (str, int, bool, float, NoneType, Decimal)


def _change_after(code: CodeType, offset: int) -> _Change:
    """Return how the expression that continues the subscript at ``offset`` changes its result, if it does."""
    import dis

    instructions = list(dis.get_instructions(code))
    own = next(one for one in reversed(instructions) if one.offset <= offset)
    if not own.opname.startswith("BINARY_") or own.positions is None or own.positions.col_offset is None:
        return ""
    start, end = _range(own.positions)
    is_inner = False
    for one in instructions[instructions.index(own) + 1 :]:
        if one.positions is None or one.positions.col_offset is None:
            continue
        other_start, other_end = _range(one.positions)
        if "CALL" in one.opname and other_start[0] > start[0]:
            return ""  # if a method's name is on a later line than its object, Python makes the call begin there
        if other_start != start or other_end <= end:
            continue
        if one.opname in _ASSIGNMENTS:
            return "assignment"
        if one.opname in ("LOAD_METHOD", "LOAD_ATTR") and one.argval in _METHODS:
            return "inner method" if is_inner else "method"
        if "CALL" in one.opname:
            return ""  # the result of a call needn't be a part of the value
        is_inner = True
    return ""


def _range(positions: tuple[int | None, ...]) -> tuple[tuple[int, int], tuple[int, int]]:
    line, end_line, column, end_column = [number or 0 for number in positions]
    return (line, column), (end_line, end_column)
