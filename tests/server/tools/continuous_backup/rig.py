"""Back stores up in the test's own process, through a far end that can count and fail."""

from __future__ import annotations

import os
import random
import signal
import sys
from contextlib import contextmanager
from pathlib import Path

from click.testing import CliRunner
from kvql_server.main import main
from kvql_server.system import backup_options
from kvql_server.tools.continuous_backup import far_end, following, heartbeat, points, restoring
from kvql_server.tools.continuous_backup.choosing import Moment
from kvql_server.tools.continuous_backup.errors import Away
from kvql_server.tools.continuous_backup.far_end import FarEnd, objects_at
from kvql_server.tools.continuous_backup.points import Points

import kvql

KEY = b"made-up-key-0123456789abcdef0123456789"


def run(*arguments):
    return CliRunner().invoke(main, [str(each) for each in arguments])


def succeeds(*arguments):
    done = run(*arguments)
    assert done.exit_code == 0, (done.output, done.exception)
    return done.output


def connect(folder):
    return kvql.connect(folder, autocommit=True)


def rows(folder, query="SELECT * FROM t ORDER BY id"):
    with kvql.connect(folder, read_only=True) as con:
        return con.execute(query).fetchall()


def filled(folder, count=200):
    """Return a connection to a store with a table in its layers."""
    con = connect(folder)
    con.execute("CREATE TABLE t (id int PRIMARY KEY, v text)")
    con.execute(f"INSERT INTO t SELECT n, 'secret' || n FROM generate_series(1, {count}) n")
    con.execute("VACUUM")
    return con


def flip(path, at=None):
    data = bytearray(path.read_bytes())
    data[len(data) // 2 if at is None else at] ^= 1
    path.write_bytes(data)


class Hooked:
    """A far end that passes each call to ``around``, with its name, its arguments and a function that makes it."""

    def __init__(self, place):
        self.place = place
        self.calls = []
        self.around = lambda name, arguments, call: call()

    def __getattr__(self, name):
        def method(*arguments):
            self.calls.append(name)
            return self.around(name, arguments, lambda: getattr(self.place, name)(*arguments))

        return method


class Backup:
    """A backup in a folder."""

    def __init__(self, folder: Path, key=None):
        self.folder = folder
        self.url = f"file://{folder}"
        self.options = backup_options.Options(backup_options.address_of(self.url), key)
        self.far = Hooked(objects_at(self.options.address))
        self.points = Points(FarEnd(self.url, self.far), key)

    @contextmanager
    def writer(self, store):
        with following.writer(str(store), self.options, self.points) as writer:
            yield writer

    def send(self, store):
        with self.writer(store) as writer:
            return writer.once()

    def restore(self, to, revision=None, time=None, **options):
        return restoring.restore(self.points, str(to), Moment(revision, time), **options)

    def objects(self, folder="*"):
        """Return the objects without the sign of life, which changes."""
        return sorted(set(self.folder.glob(f"{folder}/*")) - {self.folder / heartbeat.NAME})


def unreliable(rng, failing, killing):
    """Return a hook that fails or kills the process, before or after a share of the calls."""

    def around(name, arguments, call):
        fate, is_late = rng.random(), rng.random() < 0.5
        if fate >= failing + killing:
            return call()
        if is_late:
            call()
        if fate < killing:
            os.kill(os.getpid(), signal.SIGKILL)
        raise Away("a planted fault")

    return around


def _run_with_faults(seed, failing, killing):
    """Run ``kvql-server`` with an unreliable far end. It may also die at each step that changes a local file."""
    rng = random.Random(seed)

    def hooked(address):
        far = Hooked(objects_at(address))
        far.around = unreliable(rng, failing, killing)
        return far

    def mortal(function):
        return lambda *arguments, **options: unreliable(rng, 0, killing)(
            "", (), lambda: function(*arguments, **options)
        )

    points.objects_at = hooked
    far_end.PAUSES_S = (0.001,) * 2
    far_end.PATIENT_PAUSE_S = 0.001
    heartbeat.EVERY_S = 0.5
    following.EVERY_S = 0.02
    for name in ("rename", "link", "fsync", "unlink"):
        setattr(os, name, mortal(getattr(os, name)))
    main(sys.argv[1:])


if __name__ == "__main__":
    faults = int(sys.argv[1]), float(sys.argv[2]), float(sys.argv[3])
    del sys.argv[1:4]
    _run_with_faults(*faults)
