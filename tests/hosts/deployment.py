"""Run programs in a folder with ``service.py``, and check what its visits have left."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import kvql
from tests import needs
from tests.servers import PASSWORD, WAIT_S, Server, wait_until

NAMES = [f"visit{number}" for number in range(16)]
_UWSGI_ENDED = 30
"""The exit code of a worker of uWSGI that was told to end."""


def need(module: str) -> None:
    if find_spec(module) is None:
        needs.missing(f"{module} is not installed; pip install -r tests/hosts/requirements.txt")


class Deployment:
    def __init__(self, server: Server, folder: Path) -> None:
        self.folder = folder
        url = f"{server.url}/service"
        self.environment = server.environment | {"SERVICE_URL": url, "KVQL_CA": str(server.ca)}
        self.environment["HOME"] = self.environment["XDG_RUNTIME_DIR"] = str(folder)
        self.environment.pop("GRPC_ENABLE_FORK_SUPPORT", None)  # only the tests have it
        self.remote = kvql.open(url, password=PASSWORD, ca=str(server.ca))
        self.remote["flag"] = "old"
        shutil.copy(Path(__file__).with_name("service.py"), folder)

    @contextmanager
    def running(self, *arguments: str, stop: int | None = signal.SIGTERM, **options: Any) -> Iterator[None]:
        """Run Python during the block. After the signal ``stop``, it must end, and have printed no complaint."""
        log = self.folder / "log"
        with log.open("w") as output:
            options |= {"cwd": self.folder, "env": self.environment, "stdout": output, "stderr": output}
            program = subprocess.Popen([sys.executable, *arguments], start_new_session=True, **options)
        try:
            yield
            if stop is not None:
                program.send_signal(stop)
            assert program.wait(WAIT_S) in (0, -signal.SIGTERM, _UWSGI_ENDED)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGKILL)
            program.wait()
            print(log.read_text())
        for complaint in ("Traceback", "TransactionWarning", "Segmentation", "NO MERCY"):
            assert complaint not in log.read_text()

    def run(self, code: str, *arguments: str) -> None:
        (self.folder / "program.py").write_text(code)
        with self.running("program.py", *arguments, stop=None):
            pass

    def use(self, visit_all: Callable[[list[str]], Iterable[Any]]) -> set[int]:
        """Make all visits, and change the flag. Return the ids of the workers."""
        answers = list(visit_all(NAMES))
        assert [flag for _, flag in answers] == ["old"] * len(NAMES)
        workers = {worker for worker, _ in answers}
        self.remote["flag"] = "new"
        wait_until(lambda: self.followers("new") >= workers)
        return workers

    def followers(self, flag: str) -> set[int]:
        """Return the ids of the processes whose replica has reported this flag."""
        return {int(path.name.split()[-1]) for path in self.folder.glob(f"saw {flag} in *")}

    def check_visits(self) -> None:
        with kvql.open(self.folder / "store") as local:
            assert local["visits"] == self.remote["visits"] == len(NAMES)
            assert not [key for key in (*local, *self.remote) if key.startswith("undone")]
        assert set(self.remote) >= set(NAMES)
