"""Interrupt each kind of bulk change at each of its steps. It must be complete or absent, and leave no file behind."""

import errno
import os
import shutil
import traceback
from collections import defaultdict
from contextlib import contextmanager

import pytest
from kvql_server.engines.disk.os_files import OsFile, OsFiles, OsReader, StoreFiles
from kvql_server.frontends.local.time_slicing import LocalWork
from kvql_server.system.temporary import TemporaryFile
from kvql_server.tools.verify.check_store import examine

import kvql
from tests import bulk_changes
from tests.bulk_changes import CHANGES, apply, state
from tests.repetitions import enough
from tests.soak import bulk_paths

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore"), pytest.mark.parametrize("name", CHANGES)]

NEED_SPACE = [(TemporaryFile, "write"), (StoreFiles, "create"), (OsFile, "write_at"), (OsFile, "allocate")]
CHANGE_FILES = [*NEED_SPACE, (OsFile, "truncate"), (OsFiles, "rename"), (OsFiles, "remove")]
STACK_DEPTH = 5


class Trial:
    """A store just before one of the changes, and its state before and after that."""

    def __init__(self, folder, name):
        self.folder = folder
        self.name = name
        bulk_changes.write_file(folder)
        with self.connect("original") as con:
            con.executescript(bulk_changes.SCHEMA)
            for earlier in list(CHANGES)[: list(CHANGES).index(name)]:
                apply(con, earlier)
            self.before = state(con)
        with self.fresh_copy() as con:
            bulk_changes.apply_in_bulk(con, name, folder)
            self.after = state(con)
        assert self.before != self.after

    def connect(self, store):
        return kvql.connect(self.folder / store, autocommit=True, files=self.folder)

    def fresh_copy(self):
        shutil.rmtree(self.folder / "copy", ignore_errors=True)
        shutil.copytree(self.folder / "original", self.folder / "copy")
        return self.connect("copy")

    def reopened(self, store):
        """Return the state of a store, which must be sound and have no needless files once it has been opened."""
        with self.connect(store) as con:
            found = state(con)
        examined = examine(OsReader(), str(self.folder / store))
        assert not examined.findings
        assert not examined.leftovers
        return found


@pytest.fixture
def trial(tmp_path, monkeypatch, name):
    bulk_paths.choose(monkeypatch, "bulk", tmp_path)
    return Trial(tmp_path, name)


@contextmanager
def before_each(operations, hook):
    """Call a hook with the object and the arguments of each of these operations."""

    def hooked(method):
        def call(self, *arguments):
            hook(self, *arguments)
            return method(self, *arguments)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for owner, method in operations:
            patch.setattr(owner, method, hooked(getattr(owner, method)))
        yield


@pytest.mark.guarantee("atomicity")
def test_a_kill(trial):
    def copy_files(*_):
        """Keep what a killed process would leave. That excludes its temporary files, which have no names."""
        files = {path.name: path.read_bytes() for path in (trial.folder / "copy").iterdir()}
        if files not in moments[-1:]:
            moments.append(files)

    moments = []
    con = trial.fresh_copy()
    with before_each(CHANGE_FILES, copy_files), con:
        apply(con, trial.name)
    outcomes = set()
    for files in moments:
        (trial.folder / "killed").mkdir()
        for file, content in files.items():
            (trial.folder / "killed" / file).write_bytes(content)
        found = trial.reopened("killed")
        assert found in (trial.before, trial.after)
        outcomes.add(found == trial.after)
        shutil.rmtree(trial.folder / "killed")
    assert outcomes == {False, True}


def numbers_of(operations, run):
    """Call ``run``, and return the numbers of the operations that should fail in later runs. Most operations repeat
    for each block, so only ``make soak`` fails them all. Other runs take the first and the last of each call stack."""

    def note(*_):
        stack = tuple([(frame.f_code, line) for frame, line in traceback.walk_stack(None)])
        numbers[stack[:STACK_DEPTH]].append(sum(map(len, numbers.values())))

    numbers = defaultdict(list)
    with before_each(operations, note):
        run()
    return sorted({number for some in numbers.values() for number in enough([some[0], some[-1]], soak=some)})


class Fault:
    """A hook that fails the operation with this number, and all later ones too if it ``lasts``."""

    def __init__(self, number, *, lasts=False):
        self._left = number
        self._lasts = lasts
        self._has_occurred = False

    def __call__(self, target, *arguments):
        self._left -= 1
        if self._left >= 0 or (self._has_occurred and not self._lasts) or _overwrites(target, *arguments):
            return
        self._has_occurred = True
        if isinstance(target, LocalWork):
            target.cancel()
        elif isinstance(target, TemporaryFile):
            raise kvql.errors.error(kvql.errors.DISK_FULL, "could not write a temporary file: No space left on device")
        else:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def _overwrites(target, *arguments):
    """Return whether a write needs no more space, as in the log, which is allocated in advance."""
    if not isinstance(target, OsFile) or isinstance(arguments[0], int):
        return False
    data, offset = arguments
    return offset + len(data) <= target.size()


@pytest.mark.guarantee("atomicity")
@pytest.mark.parametrize("lasts", enough([True], soak=[True, False]))
def test_a_full_disk(trial, lasts):
    with trial.fresh_copy() as con:
        numbers = numbers_of(NEED_SPACE, lambda: apply(con, trial.name))
    assert len(numbers) > 10
    failures = 0
    for number in numbers:
        with trial.fresh_copy() as con:
            try:
                with before_each(NEED_SPACE, Fault(number, lasts=lasts)):
                    apply(con, trial.name)
            except kvql.Error as e:
                assert e.sqlstate == "53100", (number, e)
                assert state(con) == trial.before, number
                failures += 1
                apply(con, trial.name)
        assert trial.reopened("copy") == trial.after, number
    # The log may have room after a single failure. It always has room for the small commits of this import.
    assert failures or not lasts or trial.name == "import"


@pytest.mark.guarantee("atomicity")
@pytest.mark.parametrize(
    "operation", [(TemporaryFile, "write"), (LocalWork, "turn")], ids=["full_disk", "cancellation"]
)
def test_a_transaction_continues_from_its_savepoint(trial, operation):
    """The failed statement must leave nothing in the part that the statement before it has begun."""
    earlier = "INSERT INTO t SELECT i, 2, 'earlier' FROM generate_series(-99, -10) i"
    with trial.fresh_copy() as con:
        con.executescript(f"BEGIN; {earlier}; SAVEPOINT s")
        numbers = numbers_of([operation], lambda: CHANGES[trial.name](con))
        expected = state(con)
    failures = 0
    for number in numbers:
        with trial.fresh_copy() as con:
            con.executescript(f"BEGIN; {earlier}; SAVEPOINT s")
            try:
                with before_each([operation], Fault(number)):
                    CHANGES[trial.name](con)
            except kvql.Error as e:
                assert e.sqlstate in ("53100", "57014"), (number, e)
                failures += 1
                con.execute("ROLLBACK TO s")
                CHANGES[trial.name](con)
            con.execute("COMMIT")
        assert trial.reopened("copy") == expected, number
    assert failures
