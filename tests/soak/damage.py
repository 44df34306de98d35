"""Damage many stores: changed bits, cuts and zeros at random positions, and changed content with valid checksums."""

from __future__ import annotations

import random
import time
from dataclasses import fields

from tests.openers import ALL
from tests.server.engines.damage import Counts, harm, photos_of, stores
from tests.server.engines.forged import forge
from tests.server.engines.workload import MODES


def soak(seconds: float, seed: int) -> str:
    rng = random.Random(seed)
    ends = time.monotonic() + seconds
    counts: list[Counts] = []
    forged = 0
    while not counts or time.monotonic() < ends:
        open_folder = rng.choice(ALL)
        counts.append(harm(open_folder, rng.randrange(2**32), 4000))
        seed = rng.randrange(2**32)
        for store in stores(photos_of(open_folder, seed, rng.choice(MODES))):
            forged += forge(open_folder, store, seed, 1000).total()
    total = Counts(*(sum(getattr(each, field.name) for each in counts) for field in fields(Counts)))
    return f"{len(counts)} stores, {total}, {forged:,} forged ones, 0 wrong answers"
