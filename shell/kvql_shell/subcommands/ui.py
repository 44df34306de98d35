"""The command ``kvql ui``. The server's package serves the page; this module prints the links and opens the browser."""

from __future__ import annotations

import os
import sys
import threading
import webbrowser
from collections.abc import Callable
from functools import partial
from importlib import import_module

from kvql.support.packages import install_hint
from kvql.support.redaction import redact
from kvql_shell import exits
from kvql_shell.display.output import Output
from kvql_shell.exits import Misuse
from kvql_shell.scripts.data_file import Opened
from kvql_shell.session import Session


def server(port: int) -> Callable[..., None]:
    """Load the function that serves the console. Raise ``Misuse`` if a library is missing."""
    if not 0 <= port <= 65535:
        raise Misuse(f"--port {port} is not between 0 and 65535")
    try:
        return partial(import_module("kvql_server.frontends.http.ui").serve, port=port)
    except ModuleNotFoundError as e:
        packages = import_module("kvql_server.frontends.http").PACKAGES
        raise Misuse(f"the console requires {e.name}; {install_hint(*packages)}") from None


def run(serve: Callable[..., None], session: Session, file: str | None, output: Output, *, opens: bool) -> int:
    """Serve the console until Ctrl-C. ``file`` is a data file to read into the store first."""
    name, is_first = redact(session.access.target.text), True
    notices = []
    if file is not None:
        session.file = Opened(file, session.client, output, takes_clauses=False)
        of_columns = session.file.column_notices()
        for notice in of_columns:
            output.notice(notice)
        notices = [*session.file.notices, *of_columns]
        output.info(f"{session.file.banner}; changes are not saved to the file")
        name = f"{os.path.basename(file)} (in memory)"

    def on_link(link: str) -> None:
        nonlocal is_first
        print(
            f"the console is at {link}\npress Ctrl-C to stop" if is_first else f"to open another tab, use {link}",
            flush=True,
        )
        if is_first and opens and _has_screen():
            threading.Thread(target=webbrowser.open, args=(link,), daemon=True).start()
        is_first = False

    serve(session.client, name, on_link=on_link, prepare=session.file and session.file.prepared, notices=notices)
    return exits.FINE


def _has_screen() -> bool:
    """Return whether a browser can be shown. Otherwise Python would start one for text, in this terminal."""
    return sys.platform != "linux" or any(os.environ.get(name) for name in ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY"))
