"""Offer the names of a script's own tables, and then those of a store."""

from __future__ import annotations

from collections.abc import Sequence

from kvql_shell.prompt.completion import Names
from kvql_shell.prompt.fields import Field, fields
from kvql_shell.prompt.joins import Link, links_in
from kvql_shell.script_check.dry_run import Descriptions


class ScriptNames:
    """The ``Names`` of one document. ``tables`` are those that exist at its end."""

    def __init__(self, tables: Descriptions, store: Names | None) -> None:
        self._tables = tables
        self._store = store

    def namespaces(self) -> list[str]:
        return list(dict.fromkeys([*self._tables, *(self._store.namespaces() if self._store else ())]))

    def kind(self, name: str) -> str:
        if name in self._tables:
            return "table" if self.parts(name, "field") else "namespace"
        return self._store.kind(name) if self._store else "namespace"

    def users(self) -> list[str]:
        return self._store.users() if self._store else []

    def keys(self, prefix: str, namespace: str | None = None) -> list[str]:
        return self._store.keys(prefix, namespace) if self._store else []

    def parts(self, table: str, kind: str) -> list[str]:
        if table in self._tables:
            return [row[1] for row in self._tables[table] if row[0] == kind]
        return self._store.parts(table, kind) if self._store else []

    def fields(self, namespace: str | None, outer: Sequence[str] = ()) -> list[Field]:
        if namespace in self._tables and not outer and (declared := fields(self._tables[namespace])):
            return declared
        return self._store.fields(namespace, outer) if self._store else []

    def foreign_keys(self, table: str) -> list[Link]:
        if table in self._tables:
            return links_in(self._tables[table])
        return self._store.foreign_keys(table) if self._store else []
