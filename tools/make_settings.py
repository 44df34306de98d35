"""Generate ``docs/reference/settings.md`` from the class ``Settings`` and the options of ``kvql-server start``.

    python tools/make_settings.py            write the page
    python tools/make_settings.py --check    fail if it is out of date

The meaning of a setting is the docstring below its field.
"""

from __future__ import annotations

import ast
import inspect
import itertools
import json
import sys
from pathlib import Path
from typing import Final

import msgspec
from kvql_server.main import start
from kvql_server.system.settings import RELOADED, Settings

PAGE: Final = Path(__file__).parent.parent / "docs/reference/settings.md"
HEAD: Final = """\
<!-- Made by tools/make_settings.py from the docstrings of Settings. Never edit: run `make reference`. -->

# Settings of the server

The server reads its settings when it starts. For each setting, it takes the first of these:

1. the option of `kvql-server start`, if the setting has one;
2. the environment variable: `KVQL_SERVER_` and the name in upper case, such as `KVQL_SERVER_SESSIONS_MAX`;
3. the entry in the TOML file that `--config FILE` names;
4. the default.

```toml
listen = "0.0.0.0:7443"
max_bytes = 4_000_000_000
```

An unknown name or an invalid value stops the start with exit code 2. A number that you set must be greater than 0,
except for `max_bytes`, `sessions_reserved` and `slow_statement_s`.
The variables that Kubernetes and Docker set for a service, such as `KVQL_SERVER_PORT=tcp://…`, are ignored.
Namespaces have [settings of their own](../reference/namespaces.md#settings).

## See and change the settings of a running server

`SHOW SETTINGS` lists each setting with its `value` and its `source`: `option`, `environment`, `file` or `default`. Only
administrators may run it. Passwords in URLs are hidden.

To change a setting, edit the file of `--config` and send SIGHUP. No connection ends. The settings that have *yes* under
*reloads* apply to the next statement; `isolation` applies to new sessions. The log names the others, which need a
restart, and `SHOW SETTINGS` has their new value under `pending`. If the file is invalid, the log says why, and nothing
changes. Options and variables still override the file.

## All settings

| setting | option | default | reloads | meaning |
|---|---|---|---|---|
"""


def meanings() -> dict[str, str]:
    """Return the docstring of each field that has one, as one line of Markdown."""
    (node,) = ast.parse(inspect.getsource(Settings)).body
    assert isinstance(node, ast.ClassDef)
    found = {}
    for pair in itertools.pairwise(node.body):
        match pair:
            case ast.AnnAssign(target=ast.Name(id=name)), ast.Expr(value=ast.Constant(value=str(text))):
                found[name] = " ".join(text.replace("``", "`").split())
    return found


def page() -> str:
    """Return the text of the page. Exit if a setting has no docstring."""
    options = {parameter.name: f"`{parameter.opts[0]}`" for parameter in start.params}
    texts = meanings()
    rows = []
    for field in msgspec.structs.fields(Settings):
        if field.name not in texts:
            raise SystemExit(f"the setting {field.name} needs a docstring, for docs/reference/settings.md")
        default = f"{field.default:_}" if type(field.default) is int else json.dumps(field.default)
        reloads = "yes" if field.name in RELOADED else ""
        cells = f"`{field.name}`", options.get(field.name, ""), f"`{default}`", reloads, texts[field.name]
        rows.append(f"| {' | '.join(cells)} |\n")
    return HEAD + "".join(rows)


def main(arguments: list[str]) -> int:
    if arguments not in ([], ["--check"]):
        print(__doc__, file=sys.stderr)
        return 2
    if not arguments:
        PAGE.write_text(page(), encoding="utf-8")
    elif PAGE.read_text(encoding="utf-8") != page():
        print("docs/reference/settings.md is not up to date: run `make reference`", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
