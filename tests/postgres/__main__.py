"""Compare KVQL with PostgreSQL on other seeds: ``python -m tests.postgres SEED COUNT``."""

from __future__ import annotations

import argparse
import sys
from collections import Counter

from tests.postgres import cluster, compare, data


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.postgres", description="Compare KVQL with PostgreSQL.")
    parser.add_argument("seed", type=int, help="chooses the data and the queries")
    parser.add_argument("count", type=int, help="the number of queries")
    parser.add_argument("--first", type=int, default=0, metavar="N", help="begin with case N")
    parser.add_argument("--show", type=int, default=5, metavar="N", help="print the N shortest failures")
    parser.add_argument("--data", action="store_true", help="only print the statements that fill KVQL")
    parser.add_argument("--alone", action="store_true", help="check the generator: compare PostgreSQL with itself")
    arguments = parser.parse_args()
    if arguments.data:
        print(*data.for_kvql(arguments.seed), sep=";\n", end=";\n")
        return 0
    with cluster.started(cluster.programs() or sys.exit(cluster.HOW_TO_INSTALL), limit_s=5) as postgres:
        numbers = range(arguments.first, arguments.first + arguments.count)
        outcome = compare.run(postgres, arguments.seed, numbers, alone=arguments.alone)
    failures = outcome.failures + outcome.rejected * arguments.alone
    print(compare.shortest(failures, arguments.show), end="\n\n")
    answers = [one.expected if one.found is None else one.found for one in failures]
    for reason, times in Counter(one[:70] if isinstance(one, str) else "other rows" for one in answers).most_common(20):
        print(f"{times:>6} {reason}")
    print(
        f"{outcome.compared} compared, {outcome.with_rows} with rows, {len(outcome.failures)} failed; "
        f"{len(outcome.rejected)} left out, because PostgreSQL rejects them or returns too many rows"
    )
    return int(bool(outcome.failures))


if __name__ == "__main__":
    sys.exit(main())
