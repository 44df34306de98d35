"""Changed content with valid checksums gives a documented error. The soak ``damage`` runs many more cases."""

from __future__ import annotations

import pytest
from kvql_server.engines.disk.log import SyncMode

from tests.server.engines.damage import photos_of, stores
from tests.server.engines.forged import forge


@pytest.mark.long
@pytest.mark.parametrize("mode", ["always", "interval"])
def test_forged_content_gives_a_documented_error(mode: SyncMode) -> None:
    for number, store in enumerate(stores(photos_of(3, mode))):
        counts = forge(store, number, 400)
        print(counts)
        assert min(counts["served"], counts["refused"], counts["repaired"]) > 20
