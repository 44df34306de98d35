"""Make a folder in which ``make`` works as in this checkout, to run the commands of a page as they are printed."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[1]


def prepare(folder: Path) -> None:
    for name in ("Makefile", "tools", ".venv"):
        (folder / name).symlink_to(ROOT / name)
    for name in (
        "requirements/run.txt",
        "requirements/dev.txt",
        "pyproject.toml",
    ):  # old copies, so that make does not install anything
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).touch()
        os.utime(folder / name, (0, 0))
