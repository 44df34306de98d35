"""Check that the last release can still use a store after today's code has worked with it.

Each scenario but ``sealed_parts`` has the same three acts, for one kind of store:

1. Today's code creates a store, and runs the workloads.
2. The release verifies it, must see the same data, and then writes and undoes.
3. Today's code does the same with what the release has left.

The workloads are the scripts in ``workloads``. **Add each feature that stores something to one of them,** unless it
needs a new format. A script has up to four sections, each of which begins with a line such as ``-- ## first``:

    first      today's code runs it once, on the new store. ``:rows`` is a large number in a folder
    each       both releases run it several times, before and after a VACUUM
    release    the release runs it once, for example to undo a commit of ``first``
    last       today's code runs it once, after the release

Check results with ASSERT. To expect an error, begin the statement with ``FAILS`` and the code. Begin it with
``ON DISK`` if etcd and MongoDB don't support it.
"""

import difflib
import json
import os
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tests import bulk_changes
from tests.cluster.members import EtcdCluster
from tests.release.releases import python_path
from tests.server.engines.mongodb.mongodb import running
from tests.servers import BIN, PASSWORD, WAIT_S, Server


class Version:
    """Runs programs, servers and commands with the code of one tree."""

    def __init__(self, name, tree, folder):
        self.name = name
        self.tree = tree
        self._folder = folder
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("KVQL_")}
        self.environment["PYTHONPATH"] = python_path(tree)

    def command(self, *arguments):
        """Run ``kvql-server``, which must succeed."""
        command = [BIN / "kvql-server", *arguments]
        done = subprocess.run(command, env=self.environment, cwd=self._folder, capture_output=True, text=True)
        assert done.returncode == 0, f"{self.name} fails in {arguments[0]}: {done.stdout}{done.stderr}"

    @contextmanager
    def opened(self, target, *, is_killed=False, **options):
        """Yield a program that has opened a store."""
        with closing(Program(self)) as program:
            program.call("open", str(target), options)
            yield program
            if not is_killed:
                program.call("close")

    @contextmanager
    def served(self, *arguments):
        """Yield a program that is connected to a new server."""
        logs = list(self._folder.glob("server-*.log"))
        server = Server(
            self._folder, arguments=arguments, logs=logs, prefix=("env", f"PYTHONPATH={python_path(self.tree)}")
        )
        server.start()
        try:
            with self.opened(server.url, password=PASSWORD, ca=str(server.ca)) as program:
                yield program
        finally:
            server.stop()


class Program:
    """A process that runs ``downgrade_worker``. Closing it kills it."""

    def __init__(self, version):
        self._name = version.name
        command = [sys.executable, "-P", Path(__file__).with_name("downgrade_worker.py"), version.tree]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self._process = subprocess.Popen(command, env=version.environment, text=True, **pipes)

    def call(self, *call):
        print(json.dumps(call), file=self._process.stdin, flush=True)
        answer = json.loads(self._process.stdout.readline() or '{"error": "the process has crashed"}')
        assert "error" not in answer, f"{self._name} fails in {' '.join(map(str, call[:2]))}: {answer['error']}"
        return answer["result"]

    def work(self, stage, *, has_files=True):
        """Run a stage, leave changes both in the layers and in the log, and return a picture of the data."""
        self.call("run", stage, has_files)
        self.call("run", "each", has_files)
        if has_files:
            self.call("vacuum")
        self.call("run", "each", has_files)
        return self.call("picture")

    def expect(self, picture):
        found = self.call("picture")
        before, after = (json.dumps(one, indent=1, ensure_ascii=False).splitlines() for one in (picture, found))
        difference = [line[:300] for line in difflib.unified_diff(before, after, n=1, lineterm="")]
        assert not difference, f"{self._name} sees other data:\n" + "\n".join(difference[2:30])

    def close(self):
        self._process.kill()
        self._process.communicate(timeout=WAIT_S)


def _take_turns(today, release, opened, verified, *, has_files=True):
    """Run the three acts. ``opened`` and ``verified`` get the version that is next."""
    picture = None
    for version, stage in (today, "first"), (release, "release"), (today, "last"):
        if picture is not None:
            verified(version)
        with opened(version) as program:
            if picture is not None:
                program.expect(picture)
            picture = program.work(stage, has_files=has_files)


def _work_together(new, old, *, has_files):
    """Let both versions use a store at the same time. Each must follow the commits and the saves of the other."""
    for writer, reader, stage in (new, old, "first"), (old, new, "release"), (new, old, "last"):
        reader.expect(writer.work(stage, has_files=has_files))
    old.call("run", "each", has_files)


# ── the scenarios ─────────────────────────────────────────────────────────────────────────────────────────────────


def closed_folder(today, release, folder, *, is_killed=False):
    store = folder / "store"
    _take_turns(
        today, release, lambda one: one.opened(store, is_killed=is_killed), lambda one: one.command("verify", store)
    )


def killed_folder(today, release, folder):
    closed_folder(today, release, folder, is_killed=True)


def shared_folder(today, release, folder):
    """The release has created the folder, and keeps it open."""
    with release.opened(folder / "store") as old, today.opened(folder / "store") as new:
        _work_together(new, old, has_files=True)
    release.command("verify", folder / "store")


def served_folder(today, release, folder):
    _take_turns(today, release, Version.served, lambda one: one.command("verify", folder / "data"))


def etcd(today, release, folder):
    cluster = EtcdCluster(folder)
    try:
        url = cluster.url("store")
        _take_turns(
            today,
            release,
            lambda one: one.served("--engine", url),
            lambda one: one.command("verify", url),
            has_files=False,
        )
    finally:
        cluster.stop()


def mongodb(today, release, folder):
    """Today's server has created the store. A server of the release joins it, and is then left alone with it."""
    with running(folder / "mongodb", routers=0) as started:
        url = started.url("store")
        with today.served("--engine", url) as new, release.served("--engine", url) as old:
            _work_together(new, old, has_files=False)
            picture = new.call("picture")
        release.command("backup", url, folder / "copy")  # only a copy can be verified
        release.command("verify", folder / "copy")
        with release.served("--engine", url) as old:
            old.expect(picture)


def backups(today, release, folder):
    """Each version restores the other's backups, and adds to the same continuous one."""
    url = (folder / "continuous").as_uri()
    picture = copy = None
    for version, stage in (today, "first"), (release, "release"), (today, "last"):
        store = folder / stage
        if picture is not None:
            version.command("restore", url, store)
            version.command("verify", copy)
            with version.opened(copy) as program:
                program.expect(picture)
        with version.opened(store) as program:
            if picture is not None:
                program.expect(picture)
            picture = program.work(stage)
            copy = folder / f"copy-{stage}"
            version.command("backup", store, copy)
            version.command("backup", store, url, "--take-over")


def sealed_parts(today, release, folder):
    """Today's code makes each kind of bulk change, with tiny parts. The release undoes them, the newest one first."""
    store = folder / "store"
    command = [sys.executable, "-m", "tests.bulk_changes", folder]
    done = subprocess.run(command, env=today.environment, cwd=today.tree, capture_output=True, text=True)
    assert done.returncode == 0, f"{today.name} fails in a bulk change: {done.stderr}"
    release.command("verify", store)
    with release.opened(store) as program:
        for name, revision, before, after in reversed(json.loads(done.stdout)):
            found = [program.call("query", query) for query in bulk_changes.QUERIES]
            assert found == after, f"{release.name} sees other data after the {name}"
            program.call("query", f"RESTORE REVISION {revision} ON CONFLICT DO UPDATE")
            found = [program.call("query", query) for query in bulk_changes.QUERIES]
            assert found == before, f"{release.name} hasn't undone the {name}"
        program.call("vacuum")
    today.command("verify", store)


SCENARIOS = (mongodb, backups, etcd, served_folder, shared_folder, closed_folder, killed_folder, sealed_parts)


def complaints(today_tree, release_tree, scenarios):
    """Run scenarios, two at a time, and return the reasons why they have failed."""

    def run(scenario):
        with tempfile.TemporaryDirectory() as made:
            folder = Path(made)
            try:
                scenario(
                    Version("today's code", today_tree, folder), Version("the release", release_tree, folder), folder
                )
            except (AssertionError, pytest.fail.Exception) as e:
                return f"downgrade of {scenario.__name__}: {e}"
            except pytest.skip.Exception as e:  # in CI, a missing program is a failure instead
                print(f"skipped the downgrade of {scenario.__name__}: {e}")
        return None

    with ThreadPoolExecutor(2) as threads:
        return list(filter(None, threads.map(run, scenarios)))
