"""Time everyday operations in KVQL and in its peers, and rank them by the time that a user loses."""

from __future__ import annotations

import argparse
import gc
import sys
from pathlib import Path
from typing import Final

import kvql
from bench.survey import command, dbapi, key_ports, mappings, orm, report, runner, sql_ports

INTERFACES: Final = (
    mappings.DICT,
    mappings.CACHE,
    mappings.QUEUE,
    dbapi.DBAPI,
    orm.ORM,
    command.COMMAND,
    sql_ports.GRPC,
    sql_ports.POSTGRES,
    sql_ports.HTTP,
    key_ports.REMOTE_DICT,
    key_ports.REDIS,
)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.survey", description=__doc__)
    parser.add_argument("filter", nargs="?", default="", help="a regular expression, such as '^dict:' or 'upsert'")
    parser.add_argument("--save", type=Path, metavar="FILE", help="save the figures as JSON")
    parser.add_argument("--compare", type=Path, nargs=2, metavar=("BEFORE", "AFTER"), help="compare two saved runs")
    arguments = parser.parse_args()
    if arguments.compare:
        before, after = arguments.compare
        print(*report.comparison(report.load(before), report.load(after)), sep="\n")
        return 0

    print(f"Measuring KVQL {kvql.__version__} in {Path(kvql.__file__).parent}", flush=True)
    gc.freeze()  # spare every later collection the objects of all the libraries that the survey imports
    results = []
    for interface in INTERFACES:
        measured = runner.run(interface, arguments.filter)
        if measured:
            print(f"{interface.name}: {len(measured)} done", file=sys.stderr)
        results += measured
    if not results:
        parser.error(f"no operation matches {arguments.filter!r}")
    if arguments.save:
        report.save(results, arguments.save)
    print(*report.summary(results), sep="\n")
    return 1 if any(result.error for result in results) else 0


if __name__ == "__main__":
    sys.exit(main())
