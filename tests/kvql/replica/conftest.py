from __future__ import annotations

import pytest

from kvql.replica import feed


@pytest.fixture(autouse=True)
def _lasting_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    """A replica replaces its call regularly, which would hide that it has missed a reason to do so."""
    monkeypatch.setattr(feed, "_CALL_S", 3600)
