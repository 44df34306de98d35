"""Run a Python for Windows under Wine. ``.ci/install-windows`` installs it, and KVQL_WINDOWS_PYTHON names it.

Install Debian's ``wine`` and micromamba, and run ``make test`` once. Then run these commands, the last of which runs
all the golden scripts that need no server::

    .ci/install-windows build/windows
    export KVQL_WINDOWS_PYTHON="$PWD/build/windows/python"
    .venv/bin/python -m pytest tests/windows
    true | "$KVQL_WINDOWS_PYTHON" -m tests.windows.golden 2>&1 | cat

Under Wine, all three standard streams must be pipes. On Windows itself, run ``python -m tests.windows.golden``.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests import needs

_HANG_S = 280


@contextmanager
def started(folder: Path, *arguments: str) -> Iterator[subprocess.Popen[str]]:
    """Yield a process, whose output includes its errors. Under Wine, all three streams must be pipes."""
    python = os.environ.get("KVQL_WINDOWS_PYTHON") or needs.missing(
        "there is no Python for Windows; see 'Windows' in docs/internals/testing.md"
    )
    with subprocess.Popen(
        [python, *arguments],
        cwd=folder,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
        errors="replace",
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def run(folder: Path, module: str, *arguments: str, typed: str = "", exit_code: int = 0) -> str:
    """Run a module, and return its output."""
    with started(folder, "-m", module, *arguments) as process:
        output, _ = process.communicate(typed, timeout=_HANG_S)
    assert process.returncode == exit_code and "Traceback" not in output, output
    return output
