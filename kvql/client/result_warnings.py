"""Emit a Python warning for each notice that says a result may be wrong, because programs rarely read notices."""

from __future__ import annotations

from collections.abc import Sequence

from kvql.errors import DOUBTS, ResultWarning
from kvql.result import Notice
from kvql.support.warning import emit


def warn(notices: Sequence[Notice]) -> None:
    """Emit the warnings for these notices in order, at the caller's line."""
    for notice in notices:
        message = notice.message + (f"\nHINT: {notice.hint}" if notice.hint else "")
        if notice.severity == "WARNING" or notice.sqlstate in DOUBTS:
            warning = ResultWarning(message)
            warning.severity = notice.severity
            emit(warning)
