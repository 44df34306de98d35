"""Random statements for tests: generated from the grammar, with or without faults. A seed determines them."""

from __future__ import annotations

import random
from collections.abc import Iterator

from tests.fuzz.statements import grammar, mutate
from tests.kvql.parser import corpus


def statements(seed: int, count: int) -> Iterator[str]:
    """Generate valid statements, with sample values for names and literals."""
    rng = random.Random(seed)
    for _ in range(count):
        yield grammar().statement(rng)


def broken(seed: int, count: int) -> Iterator[str]:
    """Generate statements with one to three faults."""
    rng = random.Random(seed)
    known = corpus.valid()
    for n in range(count):
        yield mutate(rng.choice(known) if n % 2 else grammar().statement(rng), rng)
