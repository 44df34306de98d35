"""Changed content with valid checksums gives a documented error. The soak ``damage`` runs many more cases."""

from __future__ import annotations

import pytest
from kvql_server.engines.disk.log import SyncMode

from tests.folders import Opener, as_program, as_server, with_checkpoints
from tests.openers import both_ways, case
from tests.repetitions import enough
from tests.server.engines.damage import Store, photos_of, stores
from tests.server.engines.forged import forge


@pytest.mark.guarantee("corruption")
@pytest.mark.long
@pytest.mark.parametrize(
    ("open_folder", "mode"), [case(as_program, "always"), case(as_server, "interval"), case(with_checkpoints, "always")]
)
def test_forged_content_gives_a_documented_error(open_folder: Opener, mode: SyncMode) -> None:
    for number, store in enumerate(stores(photos_of(open_folder, 3, mode))):
        counts = forge(open_folder, store, number, enough(200, soak=400))
        print(counts)
        assert min(counts["served"], counts["refused"], counts["repaired"]) > enough(10, soak=20)


@both_ways
def test_a_few_forged_stores(open_folder: Opener) -> None:
    store = Store(photos_of(open_folder, 3)[-1])
    assert len(forge(open_folder, store, 2, 12)) > 1
