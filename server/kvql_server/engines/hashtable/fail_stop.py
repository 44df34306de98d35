"""Stop the engine if its tables and its log may differ."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from kvql_server.engines.hashtable.engine import HashTableEngine


class FailStop:
    """A context manager for code that changes both the tables and the log. If an error occurs inside it, the two may
    differ, and the engine stops."""

    def __init__(self, engine: HashTableEngine) -> None:
        self._engine = engine

    def __enter__(self) -> None: ...

    def __exit__(self, kind: type[BaseException] | None, *rest: object) -> None:
        if kind is not None:
            self._engine.broken = f"the store failed while it applied a commit ({kind.__name__}); open it again"
