"""Start ``kvql ui`` for a test."""

from __future__ import annotations

import re
import signal
import subprocess
from typing import Any

from tests.server.frontends.http.client import Http
from tests.servers import BIN, WAIT_S


class Ui:
    def __init__(self, *arguments: Any, command: Any = None, **options: Any) -> None:
        command = command or [BIN / "kvql", "ui", "--no-browser", *arguments]
        # a shell ignores SIGINT in the commands that it runs in the background, and so in their children
        options["preexec_fn"] = lambda: signal.signal(signal.SIGINT, signal.SIG_DFL)
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True, **options)
        self._link: str | None = self.link(printed=True)
        self.port = int(re.findall(r":(\d+)/", self._link)[0])

    def link(self, *, printed: bool = False) -> str:
        """Return a link that was not used yet. The one before it must have been used."""
        if not printed and self._link is not None:
            link, self._link = self._link, None
            return link
        assert self.process.stdout is not None
        for line in self.process.stdout:
            if found := re.search(r"http://\S+", line):
                return found[0]
        raise AssertionError("kvql ui has stopped")

    def client(self) -> Http:
        tokens = Http(self.port, f"Bearer {self.link().partition('#token=')[2]}").send("POST", "/v1/login").json
        return Http(self.port, f"Bearer {tokens['access_token']}")

    def stop(self) -> int:
        self.process.terminate()
        self.process.communicate(timeout=WAIT_S)
        return self.process.returncode

    def __enter__(self) -> Ui:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()
