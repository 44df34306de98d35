"""Skip a test if a program that it needs is missing. In CI, which installs them all, fail instead."""

from __future__ import annotations

import os
import shutil
from typing import NoReturn

import pytest


def missing(reason: str) -> NoReturn:
    """End the test because something is not installed. ``reason`` says how to get it."""
    if os.environ.get("CI"):
        pytest.fail(reason, pytrace=False)
    pytest.skip(reason)


def program(name: str, how_to_install: str) -> str:
    """Return the path of a program."""
    return shutil.which(name) or missing(f"{name} is not installed; {how_to_install}")
