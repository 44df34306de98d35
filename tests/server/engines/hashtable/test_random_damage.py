"""Changed bits, cuts and zeros anywhere in the files of a store. ``make soak ONLY=damage`` runs more."""

from __future__ import annotations

import pytest

from tests.folders import Opener, with_checkpoints
from tests.openers import ALL, seeds
from tests.server.engines.damage import harm


@pytest.mark.guarantee("disk-errors", "corruption")
@seeds(3, quick=0, openers=ALL)
def test_damage_is_refused_or_cut_off_but_never_served(open_folder: Opener, seed: int) -> None:
    counts = harm(open_folder, seed, 1350)
    print(f"seed {seed}: {counts}")
    assert counts.changed > 2500 and counts.refused > 1500 and counts.cut > 100
    assert open_folder is with_checkpoints or min(counts.failed_reads, counts.unread) > 10
