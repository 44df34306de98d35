"""Choose the lines in which faults are planted: those of some modules, or those that have changed since a commit."""

import re
import sys

from tests import changed

ALL_LINES = range(sys.maxsize)
_GENERATED = ("kvql/_gen/", "kvql/v1/")
_HUNK = re.compile(r"^@@ -\S+ \+(\d+)(?:,(\d+))? @@", re.MULTILINE)


def module_name(path):
    """Return the name by which a source file is imported."""
    path = path.removeprefix("server/").removeprefix("shell/")
    return path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def _sources():
    paths = [path for package in changed.MIRRORS for path in (changed.ROOT / package).rglob("*.py")]
    names = [path.relative_to(changed.ROOT).as_posix() for path in paths]
    return sorted(name for name in names if not name.startswith(_GENERATED))


def _is_within(path, name):
    """Return whether a source file belongs to a module or package, which is given by its path or its dotted name."""
    return (changed.ROOT / path).is_relative_to(changed.ROOT / name) or f"{module_name(path)}.".startswith(f"{name}.")


def _changed_lines(path, base):
    diff = changed.git("diff", "--unified=0", "--no-color", "--no-ext-diff", base, "--", path)
    if not diff:  # the file is untracked
        return ALL_LINES
    return {int(first) + offset for first, count in _HUNK.findall(diff) for offset in range(int(count or 1))}


def choose(modules, base=None):
    """Map source files to their chosen line numbers. With both arguments, choose the changed lines of the modules."""
    paths = _sources()
    for name in modules:
        if not any(_is_within(path, name) for path in paths):
            sys.exit(f"'{name}' is not a module or package of kvql, kvql_server or kvql_shell")
    if modules:
        paths = [path for path in paths if any(_is_within(path, name) for name in modules)]
    if base is None:
        return dict.fromkeys(paths, ALL_LINES)
    files = set(changed.changed_files(base))
    return {path: _changed_lines(path, base) for path in paths if path in files}
