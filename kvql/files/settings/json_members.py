"""Name what changes when the members of a JSON object become pairs. ``readers.json_rows`` reads them."""

from __future__ import annotations

import json
from collections import Counter
from contextlib import suppress
from typing import Any, Final

from kvql.errors import Error
from kvql.files.pages import field_value
from kvql.files.settings.remarks import Remarks, doubt
from kvql.files.settings.scalars import RESPELT
from kvql.language.names import short
from kvql.values import as_json

_OVERRIDDEN: Final = doubt("only the last value of each duplicate key is kept", "remove the duplicates")


def remark_on_member(text: str, line: int, remarks: Remarks) -> None:
    def find_duplicates(members: list[tuple[str, Any]]) -> None:
        if len(dict(members)) < len(members):
            for name, count in Counter(name for name, _ in members).items():
                if count > 1:
                    remarks.add(_OVERRIDDEN, f"{short(name)} (inside the member on line {line})")

    with suppress(Error, ValueError, RecursionError):  # an invalid member is rejected later
        if text[0] in "[{":
            json.loads(text, object_pairs_hook=find_duplicates)
        elif text[0] != '"' and as_json(field_value(text)) != text:  # nested numbers keep their spelling
            remarks.add(RESPELT, f"line {line}")
