"""Generate ``docs/reference/`` from the grammar, the examples, the TOML files and the records of functions.

    python tools/make_reference.py            write the pages and diagrams
    python tools/make_reference.py --check    fail if they are out of date

The rules, ``examples/<rule>.kvql`` and the TOML files are written by hand. A line ``<a id="put"></a>`` among the rules
places a statement: its heading, example, syntax and diagram are generated below that line. In an example, the lines
above ``-- ---`` are run but not shown. ``tools/reference`` describes the steps.
"""

from __future__ import annotations

import sys
import warnings
from pathlib import Path

from kvql.errors import ResultWarning

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "server"), str(ROOT / "shell")]

from tools.reference import functions, pages, statements, tables, topics  # noqa: E402 - needs the path from above


def made() -> dict[Path, str]:
    """Return the path and the text of each generated file."""
    families = statements.pages()
    files = {
        "index.md": pages.index(families),
        "functions.md": tables.functions(),
        "types.md": tables.types(),
        "errors.md": tables.error_codes(),
        **pages.parts(),
    }
    for family in families:
        files.update(pages.statements(family))
    for_clients = {topics.OUT: topics.source(), functions.OUT: functions.source()}
    return {statements.FOLDER / name: text for name, text in files.items()} | for_clients


def drifted(files: dict[Path, str]) -> list[str]:
    """Return the files that are missing, out of date, or no longer generated."""
    there = {*(path for path in files if path.exists()), *statements.FOLDER.glob("diagrams/*")}
    differ = {p for p, text in files.items() if p not in there or p.read_text(encoding="utf-8") != text}
    return sorted(str(p.relative_to(ROOT)) for p in differ | (there - files.keys()))


def main(arguments: list[str]) -> int:
    warnings.simplefilter("ignore", ResultWarning)  # some examples show such notices
    if arguments not in ([], ["--check"]):
        print(__doc__, file=sys.stderr)
        return 2
    files = made()
    if arguments:
        differ = drifted(files)
        if differ:
            print(f"docs/reference is not up to date ({', '.join(differ)}): run `make reference`", file=sys.stderr)
        return 1 if differ else 0
    for name in drifted(files):
        path = ROOT / name
        path.parent.mkdir(exist_ok=True)
        if path in files:
            path.write_text(files[path], encoding="utf-8")
        else:
            path.unlink()
        print(name)
    return 0


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
