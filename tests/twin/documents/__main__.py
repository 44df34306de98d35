"""Compare generated queries and edits of nested documents with jq, on every road."""

from __future__ import annotations

import argparse
import logging
import random
import sys
from collections import Counter

from tests.twin.documents import scenes
from tests.twin.roads.roads import ROADS

_TASKS = 8


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.twin.documents", description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="the first seed")
    parser.add_argument("--count", type=int, default=2000, help="go on with further seeds until so many statements ran")
    arguments = parser.parse_args()
    logging.getLogger("kvql.audit").disabled = True
    counts, seed = Counter(differences=0), arguments.seed
    print(f"-- documents, from seed {seed}", flush=True)
    while counts["statements"] < arguments.count:
        for difference in scenes.search(seed, ROADS[seed % len(ROADS)], _TASKS, counts):
            print(difference, end="\n\n", flush=True)
            counts["differences"] += 1
        seed += 1
    print(*[f"{count:8,}  {name}" for name, count in sorted(counts.items())], sep="\n")
    return int(bool(counts["differences"]))


if __name__ == "__main__":
    sys.exit(main())
