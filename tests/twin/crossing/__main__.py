"""Declare and load tables under one set of rules and one zone, and read and write them under another."""

from __future__ import annotations

import argparse
import contextlib
import random
import sys
from collections import Counter
from pathlib import Path

from tests.twin import sides, vocabulary
from tests.twin.crossing import laws


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.twin.crossing", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, default=random.randrange(10**6), help="repeats a run; the default is a new one")
    add("--count", type=int, default=8000, help="the number of statements")
    add("--first", type=int, default=0, metavar="N", help="begin with scene N")
    add("--checkout", type=Path, metavar="FOLDER", help="test the server of another checkout, which has a .venv")
    arguments = parser.parse_args()
    print(f"-- across the ports, seed {arguments.seed}", flush=True)
    words = vocabulary.load()
    counts = Counter(differences=0)
    number = arguments.first
    with sides.kvql(arguments.checkout) as ports, contextlib.suppress(KeyboardInterrupt):
        while counts["statements"] < arguments.count:
            for finding in laws.search(ports, words, arguments.seed, number, counts):
                print(finding, end="\n\n", flush=True)
                counts["differences"] += 1
            number += 1
    print(*[f"{count:8,}  {name}" for name, count in sorted(counts.items())], sep="\n")
    return int(counts["differences"] > 0)


if __name__ == "__main__":
    sys.exit(main())
