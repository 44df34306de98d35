"""Stores for the tests of PURGE FROM, and a search through their bytes."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

from click.testing import CliRunner
from kvql_server.engines.hashtable import checkpoint_file
from kvql_server.frontends import local
from kvql_server.frontends.local.session import LocalSession
from kvql_server.frontends.local.shared import Shared
from kvql_server.system.clock import SystemClock
from kvql_server.tools import commands

import kvql
from kvql.compiler import compile_statement
from tests.folders import add_layer, as_program


def holders(folder, text):
    """Return the names of the files that contain a text."""
    return sorted(path.name for path in Path(folder).iterdir() if text.encode() in path.read_bytes())


def etcd_content(files):
    """Return the bytes of all files of a store in etcd, with the blocks of its checkpoints decompressed."""
    content = []
    for name in files.names(""):
        with closing(files.open(name)) as file:
            content.append(file.read_at(file.size(), 0))
            if name.endswith(".kvc"):
                blocks = checkpoint_file.read_blocks(file, name, *checkpoint_file.read_header(file, name))
                content += [block.payload for block in blocks]
    return b"".join(content)


def verify(folder):
    outcome = CliRunner().invoke(commands.verify, [str(folder)])
    assert outcome.exit_code == 0, outcome.output


class Store:
    """A connection to a folder, or to ``:memory:``. A call runs a script, and returns its last rows."""

    def __init__(self, folder=None):
        self.folder = folder
        self.con = kvql.connect(folder or ":memory:", autocommit=True)

    def __call__(self, script):
        for statement in script.split(";"):
            cursor = self.con.execute(statement)
        self.count = cursor.rowcount
        self.notices = [notice.message for notice in cursor.notices]
        return cursor.fetchall() if cursor.description else None

    def revision_of(self, script):
        self(script)
        return self.con.last_revision

    @property
    def engine(self):
        return local._open[str(self.folder.resolve())].engine

    def save(self):
        if self.folder is not None:
            add_layer(self.engine)

    def reopen(self):
        if self.folder is not None:
            self.con.close()
            self.con = kvql.connect(self.folder, autocommit=True)

    def holders(self, text):
        return [] if self.folder is None else holders(self.folder, text)

    def close(self):
        self.con.close()


class OnDisk:
    """A program on a simulated disk."""

    def __init__(self, disk, open_folder=as_program):
        self.engine = open_folder("/store", files=disk)
        self._session = LocalSession(Shared(self.engine, SystemClock()))

    def __call__(self, script):
        for statement in kvql.parse(script):
            (result,) = self._session.execute(compile_statement(statement))
        return list(result.rows or ())


def on_disk(disk, text):
    return [path for path, inode in disk.names_now.items() if text.encode() in inode.data]
