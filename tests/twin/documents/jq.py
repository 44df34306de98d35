"""Run jq, and list the intended differences from it."""

from __future__ import annotations

import json
import subprocess
from typing import Any

from tests import needs

INTENDED = {
    "[*] and FOR take only arrays; jq also takes objects, and fails on other values": "def each: arrays | .[];",
    ".* takes only objects": "def members: objects | .[];",
    "a path reaches only what exists; jq gives null, or fails": """
        def member($name): objects | select(has($name)) | .[$name];
        def item($at): arrays | select(-length <= $at and $at < length) | .[if $at < 0 then $at + length else $at end];
    """,
    "null makes a comparison or a sum null": """
        def known(f): if . == null then null else f end;
        def among($x): known(if any(.[]; . == $x) then true elif any(.[]; . == null) then null else false end);
    """,
    "on the PostgreSQL port, a subscript returns JSON null, which isn't NULL": """
        def is_sql_null(places): ($on_port | not) or isempty(places);
    """,
    "values of different types have no order": 'def above($n): type == "number" and . > $n;',
    "null in a patch removes the field (RFC 7396); jq's * stores it": """
        def patched($patch):
          if $patch | type != "object" then $patch
          else reduce ($patch | to_entries[]) as $one (objects // {};
            if $one.value == null then del(.[$one.key]) else .[$one.key] = (.[$one.key] | patched($one.value)) end)
          end;
    """,
}
"""Each difference, with the functions that give jq KVQL's meaning. ``docs/guides/json.md`` explains them to users."""


def run(program: str, given: Any) -> list[Any]:
    """Return the outputs of a program for one input."""
    command = [needs.program("jq", "apt-get install jq"), "--compact-output", program]
    done = subprocess.run(command, input=json.dumps(given), capture_output=True, encoding="utf-8", check=False)
    assert done.returncode == 0, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]
