"""Run the workload on real files, in a process that can be killed at any system call.

    python -m tests.server.engines.step_writer as_program|as_server FOLDER SEED STEPS

Prints a line ``branch floor`` for each confirmed revision. A pipe keeps these lines when the process dies. Each opening
of the store begins a new branch.
"""

from __future__ import annotations

import os
import sys

from kvql_server.engines.disk.log import SyncMode
from kvql_server.engines.hashtable import HashTableEngine

from tests import folders
from tests.folders import Opener
from tests.hash_tables import abandon
from tests.server.engines.workload import States, Workload


class Writer(Workload):
    """Makes the same commits as the workload in memory that has the same seed."""

    def __init__(self, open_folder: Opener, folder: str, seed: int, mode: SyncMode, steps: int) -> None:
        super().__init__(open_folder, seed, mode, steps, lambda photo: None)
        self._folder = folder
        self._branch = 0

    def open(self) -> HashTableEngine:
        return self.open_folder(self._folder, clock=self.machine.clock(), sync=self.mode)

    def kill(self) -> None:
        abandon(self.engine)
        self.engine.lock.after_fork()  # it only closes the files, as the death of the process would

    def start(self) -> None:
        super().start()
        self._branch += 1
        self._tell()

    def confirmed(self) -> None:
        super().confirmed()
        self._tell()

    def _tell(self) -> None:
        os.write(1, f"{self._branch} {self.floor}\n".encode())


def branches(open_folder: Opener, seed: int, mode: SyncMode, steps: int) -> list[States]:
    """Return the states of each branch, by revision. Branch 0 is an empty store."""
    found: list[States] = [{0: {}}]

    class Noting(Workload):
        def start(self) -> None:
            super().start()
            found.append(self.states)

    Noting(open_folder, seed, mode, steps, lambda photo: None).run()
    return found


if __name__ == "__main__":
    opener, folder, seed, steps = sys.argv[1:]
    Writer(getattr(folders, opener), folder, int(seed), "always", int(steps)).run()
