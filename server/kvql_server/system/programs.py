"""Name the programs of this installation, so that a user can copy a printed command."""

from __future__ import annotations

import shutil
import sys
from pathlib import Path


def command(name: str) -> str:
    """Return how to call a program, such as ``kvql``: by its name, or by its path if the shell would not find it."""
    beside = Path(sys.executable).with_name(name)
    return name if shutil.which(name) == str(beside) or not beside.exists() else str(beside)
