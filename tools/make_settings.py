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

# Server settings

The server reads its settings when it starts. You can set each one in up to three ways, listed here from highest to
lowest priority:

1. A command-line option of `kvql-server start`, if the setting has one.
2. An environment variable. Use the setting's name in upper case with the prefix `KVQL_SERVER_`, as in
   `KVQL_SERVER_SESSIONS_MAX`.
3. An entry in a TOML file, which you pass to the server with `--config FILE`.

For example, a configuration file might contain:

```toml
listen = "0.0.0.0:7443"
max_bytes = 4_000_000_000
```

A size can be a number of bytes or have a unit, as in `max_bytes = "4GB"` or `KVQL_SERVER_MAX_BYTES=4GB`.
The units are `kB` (1,024 bytes), `MB`, `GB` and `TB`.

If a name is unknown or a value is invalid, the server exits with code 2. Numbers must be greater than 0, except for
`sessions_reserved` and the settings whose default is 0. The server ignores the variables that
Kubernetes and Docker set automatically for a service, such as `KVQL_SERVER_PORT=tcp://…`.

An empty option or variable is an error for `data`, `certs`, `history` and the backup settings, because it usually
comes from an unset shell variable. To get the default, leave the setting out.

Namespaces have [their own settings](namespaces.md#settings).

## View and reload settings

Administrators can run `SHOW SETTINGS` to list each setting with its `value` and its `source`, which is `option`,
`environment`, `file` or `default`. Passwords in URLs are hidden.

The list also includes `memory_bytes`, which you set with `KVQL_MEMORY_BYTES`. This is the store's
[memory budget](../guides/monitoring.md#limit-the-servers-memory-and-the-stores-size). It is NULL for in-memory and etcd
stores, which keep all their data in memory.

To change a setting without dropping any connections, edit the configuration file and send the server SIGHUP. Settings
marked as reloadable below take effect from the next statement, except for `isolation`, which applies to new sessions.
Command-line options and environment variables still override the file.

Other settings require a restart. If you change one, the server mentions it in the log, and `SHOW SETTINGS` shows the
new value in the `pending` column. If the file is invalid, the server logs the reason and keeps its current settings.

## All settings

| Setting | Option | Default | Reloadable | Meaning |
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
    options = {one.name: ", ".join(f"`{flag}`" for flag in (one.opts[0], *one.secondary_opts)) for one in start.params}
    texts = meanings()
    rows = []
    for field in msgspec.structs.fields(Settings):
        if field.name not in texts:
            raise SystemExit(f"the setting {field.name} needs a docstring, for docs/reference/settings.md")
        default = f"{field.default:_}" if type(field.default) is int else json.dumps(field.default)
        shown = "" if field.default is None else f"`{default}`"
        reloads = "yes" if field.name in RELOADED else ""
        cells = f"`{field.name}`", options.get(field.name, ""), shown, reloads, texts[field.name]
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
