"""Hold the schemas in which a session looks for names, and list the temporary schemas of a process.

Unlike in PostgreSQL, an empty path searches ``public``, and ``"$user"`` only refers to a schema that the user owns.
``nextval`` ignores the path if its argument is computed.
"""

from __future__ import annotations

import math
import os
import re
import time
from collections.abc import Mapping
from functools import lru_cache
from typing import Final, Protocol

from msgspec.structs import replace

from kvql.language.full_names import PG_CATALOG, PUBLIC, TEMPORARY
from kvql_server.catalog.auth import Principal

OWN_SCHEMA: Final = "$user"
USUAL: Final = (PUBLIC,)
SWEEP_S: Final = 600.0
"""The time between two searches for abandoned temporary schemas."""


class _Settings(Protocol):
    values: Mapping[str, str]


@lru_cache(maxsize=256)
def schemas_in(text: str, has_own_schema: bool = True) -> tuple[str, ...]:
    """Read a value of ``search_path``. ``pg_catalog`` is left out, because it always comes first."""
    found = re.findall(r'"((?:[^"]|"")*)"|([^,"\s]+)', text)
    names = dict.fromkeys([inside.replace('""', '"') or bare.lower() for inside, bare in found])
    ignored = ("", PG_CATALOG) if has_own_schema else ("", PG_CATALOG, OWN_SCHEMA)
    return tuple([name for name in names if name not in ignored])


class SearchPath:
    """Belongs to one session. Only those of the PostgreSQL port have ``settings``."""

    settings: _Settings | None = None
    temporary = ""
    """The name of the session's temporary schema, if it has needed one."""
    has_own_schema = False
    """Whether a schema had the name of the user at the login, or has got it in this session."""
    acts_on_commit = False
    """Whether a temporary table was created with ON COMMIT."""
    existing: tuple[str, ...] = USUAL
    """The schemas of the path that existed for the last statement for which it was active."""

    @property
    def schemas(self) -> tuple[str, ...]:
        return USUAL if self.settings is None else schemas_in(self.settings.values["search_path"], self.has_own_schema)

    @property
    def is_active(self) -> bool:
        """Whether a name without a schema can mean an object outside ``public``. An empty path searches ``public``."""
        return bool(self.temporary) or (self.settings is not None and self.schemas not in (USUAL, ()))

    @property
    def current(self) -> tuple[str, ...]:
        """The existing schemas of the path, for the running statement."""
        return self.existing if self.is_active else USUAL

    @property
    def searched(self) -> tuple[str, ...]:
        """The same with the temporary schema, which comes first unless the path names it."""
        is_first = self.temporary and self.temporary not in self.current
        return (self.temporary, *self.current) if is_first else self.current

    def admitted(self, principal: Principal) -> Principal:
        """Return the user with the right to use the temporary tables of this session."""
        return replace(principal, temporary=self.temporary) if self.temporary else principal


NO_SESSION: Final = SearchPath()
"""The path of single calls. It never changes."""


class TemporarySchemas:
    """The temporary schemas of the open sessions. ``executor.commands.temp_schema_cleanup`` drops the others at the
    time ``due_s``."""

    def __init__(self) -> None:
        self.open: set[str] = set()
        self.due_s = math.inf
        self.server = int.from_bytes(os.urandom(6))
        """Marks the schemas of this server, if others share its store."""

    @property
    def is_due(self) -> bool:
        return self.due_s <= time.monotonic()

    def begin(self, path: SearchPath) -> None:
        path.temporary = f"{TEMPORARY}_{int.from_bytes(os.urandom(7))}"
        self.open.add(path.temporary)
        self.due_s = min(self.due_s, time.monotonic() + SWEEP_S)

    def end(self, path: SearchPath) -> None:
        if path.temporary:
            self.open.discard(path.temporary)
            path.temporary = ""
            self.due_s = 0.0
