"""Convert the scalars of numpy and pandas into plain Python objects, without importing these packages."""

from __future__ import annotations

import sys
from datetime import datetime
from typing import Any


def plain_scalar(value: Any) -> Any:
    """Return None for ``NaT`` and ``NA``, and Python's equal for a number or time of numpy. Return others unchanged."""
    pandas, numpy = sys.modules.get("pandas"), sys.modules.get("numpy")
    if pandas is not None and (value is pandas.NaT or value is pandas.NA):
        return None
    if numpy is not None and isinstance(value, numpy.generic):
        if value.dtype.kind in "biuf":
            return value if isinstance(number := value.item(), numpy.generic) else number  # ``longdouble`` has no equal
        if value.dtype.kind == "M":
            time = value.astype("datetime64[us]").item()
            if time is None or isinstance(time, datetime):  # a time after the year 9999 becomes an int
                return time
    return value
