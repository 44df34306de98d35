"""Track the files that a preview didn't write, so that later statements can't read a stale copy instead."""

from __future__ import annotations

import os
from collections.abc import Sequence
from fnmatch import fnmatch

from kvql import errors


class SkippedFiles:
    """The files that a real run would have written by now."""

    def __init__(self) -> None:
        self._exports: list[str] = []
        self._rejected_rows: list[str] = []

    def add_export(self, path: str) -> None:
        self._exports.append(path)

    def add_rejected_rows(self, path: str) -> None:
        self._rejected_rows.append(path)

    def check(self, path: str) -> None:
        """Raise 55000 if a path or a glob pattern refers to one of the files, whether or not that file exists."""
        for skipped in self._exports:
            if _refers_to(path, skipped):
                raise _stale(skipped, "the EXPORT that writes it was skipped")
        if "rejected" not in path:  # other patterns leave out the files of rejected rows
            return
        for skipped in self._rejected_rows:
            if _refers_to(path, skipped):
                raise _stale(skipped, "the rows that IMPORT rejected were not saved")


def _stale(path: str, cause: str) -> errors.Error:
    message = f"cannot read {path} in a preview or dry run, because {cause}"
    hint = "keep the rows in a table instead of a file, or run the script on a copy of the store"
    return errors.error(errors.NOT_READY, message, hint=hint)


def _refers_to(pattern: str, path: str) -> bool:
    wanted = os.path.realpath(pattern).split(os.sep)
    # if the file is a link, a pattern can find it under either name
    return any(_matches(name.split(os.sep), wanted) for name in (os.path.realpath(path), os.path.abspath(path)))


def _matches(names: Sequence[str], patterns: Sequence[str]) -> bool:
    """Match the components of a path as ``glob`` does, where ``**`` stands for any number of folders."""
    if not patterns:
        return not names
    if patterns[0] == "**":
        return any(_matches(names[start:], patterns[1:]) for start in range(len(names) + 1))
    if not names or not (names[0] == patterns[0] or fnmatch(names[0], patterns[0])):
        return False
    return _matches(names[1:], patterns[1:])
