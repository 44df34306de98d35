"""Drive the system's Firefox through Marionette, its built-in remote protocol. Playwright needs a patched build."""

from __future__ import annotations

import json
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from tests import needs
from tests.servers import WAIT_S, wait_until

PREFERENCES = {
    "marionette.port": 0,  # Firefox chooses a free port, and writes it to the profile
    # these keep Firefox from calling its maker
    "network.dns.disabled": True,
    "network.captive-portal-service.enabled": False,
    "network.connectivity-service.enabled": False,
}


class Firefox:
    def __init__(self, connection: socket.socket) -> None:
        self._stream = connection.makefile("rwb")
        self._receive()  # the greeting
        self.send("WebDriver:NewSession", timeouts={"implicit": int(WAIT_S * 750)})

    def _receive(self) -> Any:
        """Read one message, which is JSON after its length and a colon."""
        length = b"".join(iter(lambda: self._stream.read(1) or b":", b":"))
        return json.loads(self._stream.read(int(length)))

    def send(self, command: str, **parameters: Any) -> Any:
        message = json.dumps([0, 1, command, parameters]).encode()
        self._stream.write(b"%d:%s" % (len(message), message))
        self._stream.flush()
        _, _, error, result = self._receive()
        assert error is None, error
        return result.get("value")

    def _find(self, selector: str) -> str:
        """Wait for an element, and return its ID."""
        [element] = self.send("WebDriver:FindElement", using="css selector", value=selector).values()
        return str(element)

    def click(self, selector: str) -> None:
        self.send("WebDriver:ElementClick", id=self._find(selector))

    def type(self, selector: str, text: str) -> None:
        self.send("WebDriver:ElementSendKeys", id=self._find(selector), text=text)

    def text(self, selector: str) -> str:
        return str(self.send("WebDriver:GetElementText", id=self._find(selector)))


@contextmanager
def firefox(profile: Path) -> Iterator[Firefox]:
    program = needs.program("firefox-esr", "apt install firefox-esr")
    lines = [f"user_pref({json.dumps(name)}, {json.dumps(value)});" for name, value in PREFERENCES.items()]
    (profile / "user.js").write_text("\n".join(lines))
    command = [program, "--headless", "--marionette", "--no-remote", "--profile", profile]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            port = profile / "MarionetteActivePort"
            wait_until(lambda: port.exists() and port.read_text())
            with socket.create_connection(("127.0.0.1", int(port.read_text())), WAIT_S) as connection:
                yield Firefox(connection)
        finally:
            process.terminate()
