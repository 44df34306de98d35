"""Compare KVQL's PostgreSQL port with a real PostgreSQL on generated statements: ``python -m tests.twin``."""

from __future__ import annotations

import argparse
import contextlib
import random
import signal
import sys
from pathlib import Path

from tests.postgres import cluster
from tests.twin import own_rules, report, scenes, sides, vocabulary
from tests.twin.compare import FAILURES, Verdict
from tests.twin.runner import REFUSED_SHARE_MAX, Runner

_ERRORS = {"refuses": Verdict.REFUSES, "accepts": Verdict.ACCEPTS, "other-error": Verdict.OTHER_ERROR}


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.twin", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, default=random.randrange(10**6), help="repeats a run; the default is a new one")
    add("--count", type=int, default=5000, help="the number of statements")
    add("--focus", nargs="+", default=[], choices=scenes.FOCUSES, help="generate only these kinds of cases")
    add("--first", type=int, default=0, metavar="N", help="begin with scene N")
    add("--checkout", type=Path, metavar="FOLDER", help="test the server of another checkout, which has a .venv")
    add("--alone", action="store_true", help="check the generator: compare PostgreSQL with itself")
    add("--own", action="store_true", help="send the statements through Python's client, under KVQL's own rules")
    add("--shrink", nargs="+", default=[], choices=_ERRORS, help="also shrink and print these kinds of differences")
    add("--brief", action="store_true", help="shrink and print only the statements that differ, without their tables")
    add("--messages", type=int, default=15, metavar="N", help="print the N most frequent errors of each kind")
    return parser.parse_args()


def main() -> int:
    arguments = _arguments()
    print(f"-- seed {arguments.seed}", flush=True)
    shrunk = [*FAILURES, *[_ERRORS[name] for name in arguments.shrink]]
    with contextlib.ExitStack() as stack:
        theirs, mirror = stack.enter_context(sides.postgres(cluster.programs() or sys.exit(cluster.HOW_TO_INSTALL)))
        words = vocabulary.load(theirs.connection)
        if arguments.alone:
            runner = Runner(theirs, mirror, None, shrunk)
        elif arguments.own:
            runner = own_rules.runner(theirs, stack.enter_context(sides.kvql(arguments.checkout)), mirror)
            runner.shrunk = shrunk
        else:
            ours = stack.enter_context(sides.kvql(arguments.checkout)).port
            runner = Runner(theirs, ours, mirror, shrunk)
        runner.shrinks_scripts = not arguments.brief
        with contextlib.suppress(KeyboardInterrupt):
            runner.run(words, arguments.seed, arguments.count, arguments.focus, arguments.first)
        # a second interrupt would lose the report
        signal.signal(signal.SIGINT, signal.SIG_IGN)
    results = runner.results
    for verdict in Verdict:
        for finding in results.of(verdict):
            if runner.is_shrunk(finding.difference):
                print(report.script(finding, with_history=not arguments.brief), end="\n\n")
    for verdict in _ERRORS.values():
        print(*report.messages(results, verdict, arguments.messages), sep="\n")
    print(*report.untried(results.coverage, words), sep="\n")
    print(*report.avoided(), sep="\n")
    print("", *report.summary(results), sep="\n")
    return int(bool(results.of(*FAILURES)) or results.refused_share > REFUSED_SHARE_MAX)


if __name__ == "__main__":
    sys.exit(main())
