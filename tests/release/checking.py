"""Run the same programs under a release and under today's code, and judge each difference (make check-release).

Programs that use a server also run with the client of one version and the server of the other. ``downgrade`` checks
that the release can still use the stores of today's code.
"""

import argparse
import json
import os
import pickle
import signal
import subprocess
import sys
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.release import attributes, catalog, downgrade, edited_tests
from tests.release.differences import Step, accepted, between_runs, complaints
from tests.release.releases import ROOT, commits, newest_page, python_path, tree_of


@contextmanager
def started(tree, programs, *, server, release):
    """Start programs under the code of a tree. Yield a function that waits, and returns the steps of each.

    ``server`` is the tree whose server they use, and ``release`` the one that they are compared with.
    """
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KVQL_")}
    environment["PYTHONPATH"] = python_path(tree)

    def outcomes():
        if process.wait() or not plan.with_suffix(".json").exists():
            sys.exit(f"the programs have crashed under {tree}:\n{log.read_text(errors='replace')[-5000:]}")
        return [[Step(**step) for step in steps] for steps in json.loads(plan.with_suffix(".json").read_text())]

    with tempfile.TemporaryDirectory() as folder:
        plan = Path(folder, "plan")
        log = Path(folder, "log")
        paths = python_path(server), python_path(release)
        sources = [(program.kind, program.source) for program in programs]
        plan.write_bytes(pickle.dumps((release / "examples", paths, sources)))
        command = [sys.executable, "-P", Path(__file__).with_name("runner.py"), tree, plan]
        with log.open("wb") as output:
            process = subprocess.Popen(
                command, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0
            )
        try:
            yield outcomes
        finally:
            with suppress(ProcessLookupError):  # after a crash or Ctrl-C, its server is left
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()


def compare(tree, programs, *, shows=False):
    """Return the number of steps, and their differences between the code of a tree and today's."""
    count = 0
    found = []
    crossed = []
    with (
        started(tree, programs, server=tree, release=tree) as released,
        started(ROOT, programs, server=ROOT, release=tree) as today,
    ):
        for program, before, now in zip(programs, released(), today(), strict=True):
            count += len(before)
            found += between_runs(program.file, before, now)
            if program.is_crossed:
                crossed.append((program, before))
            for step in before if shows else ():
                print(f"> {step.text}", *step.outcome(), sep="\n")
    if crossed:
        found += _cross(tree, *zip(*crossed, strict=True))
    return count, found


def _cross(tree, programs, expected):
    """Yield the differences from the release's steps when only the server, or only the client, is upgraded."""
    with (
        started(tree, programs, server=ROOT, release=tree) as old_client,
        started(ROOT, programs, server=tree, release=tree) as old_server,
    ):
        runs = {
            "the released client on today's server": old_client(),
            "today's client on the released server": old_server(),
        }
    for title, outcomes in runs.items():
        for program, before, now in zip(programs, expected, outcomes, strict=True):
            for difference in between_runs(program.file, before, now):
                yield difference._replace(shown=f"with {title}:\n{difference.shown}")


def _options(arguments):
    parser = argparse.ArgumentParser(prog="python -m tests.release", description=__doc__)
    parser.add_argument("words", nargs="*", help="run only the files whose paths contain one of these")
    parser.add_argument("--show", action="store_true", help="print what each step gives under the release")
    parser.add_argument(
        "--only-changed", action="store_true", help="leave out the scripts and examples that today's tests still have"
    )
    return parser.parse_args(arguments)


def main(arguments):
    options = _options(arguments)

    def is_wanted(file):
        return not options.words or any(word in file for word in options.words)

    *_, last = commits().values()
    differences = []
    total = 0
    for version, commit in commits().items():
        programs = list(catalog.written_in(catalog.PROGRAMS / version))
        if commit == last:
            programs += catalog.of_release(tree_of(commit))
        programs = [one for one in programs if is_wanted(one.file) and not (options.only_changed and one.is_tested)]
        if programs:
            steps, found = compare(tree_of(commit), programs, shows=options.show)
            print(f"beside {version}: {len(programs)} programs, {steps} steps, {len(found)} differences", flush=True)
            differences += found
            total += steps
    tests = list(filter(is_wanted, edited_tests.chosen(tree_of(last))))
    scenarios = [one for one in downgrade.SCENARIOS if is_wanted(f"downgrade/{one.__name__}")]
    if not (total or tests or scenarios or is_wanted("attributes")):
        sys.exit(f"no program matches {options.words}")
    differences += edited_tests.failures(tree_of(last), tests)
    is_whole = not options.words and not options.only_changed
    upgrading = newest_page().read_text("utf-8")
    found = complaints(differences, accepted(), upgrading, is_whole=is_whole)
    if is_wanted("attributes"):
        added = attributes.added(tree_of(last), ROOT)
        print(f"new attributes of classes that users subclass: {', '.join(added) or 'none'}")
        found += attributes.complaints(added, upgrading)
    if scenarios:
        failed = downgrade.complaints(ROOT, tree_of(last), scenarios)
        print(f"downgrades to the last release: {len(scenarios)} kinds of store, {len(failed)} failed", flush=True)
        found += failed
    for complaint in found:
        print(complaint, end="\n\n")
    print(f"with {len(tests)} edited tests: {len(differences)} differences, {len(found)} complaints")
    return 1 if found else 0
