"""Let Alembic migrate a store. Alembic finds the class below by the name of the dialect."""

from __future__ import annotations

from typing import Any

from alembic.ddl import base, postgresql
from alembic.ddl.impl import DefaultImpl
from sqlalchemy import Index, UniqueConstraint, util
from sqlalchemy.ext.compiler import compiles

from kvql.language.names import KEY
from kvql.sqlalchemy_dialect.column_types import parsed, reflected
from kvql.sqlalchemy_dialect.reflecting import DECLARED
from kvql.sqlalchemy_dialect.statements import may_have_pair_key


def _is_of_pair(column: Any) -> bool:
    return column is not None and column.info.get(DECLARED, "") is None


class Migrations(DefaultImpl):
    __dialect__ = "kvql"
    transactional_ddl = True

    def __init__(self, *arguments: Any, **kw: Any) -> None:
        super().__init__(*arguments, **kw)
        own = self.context_opts.get("include_object")

        def is_compared(item: Any, name: str, kind: str, is_reflected: bool, other: Any) -> bool:
            """Leave out the key and the value of pairs, which no migration can change."""
            if kind == "column" and _is_of_pair(item if is_reflected else other):
                return False
            return own is None or bool(own(item, name, kind, is_reflected, other))

        self.context_opts["include_object"] = is_compared

    def autogen_column_reflect(self, inspector: Any, table: Any, column_info: Any) -> None:
        if declared := column_info.get("info", {}).get(DECLARED):
            column_info["type"] = reflected(parsed(declared))

    def compare_type(self, inspector_column: Any, metadata_column: Any) -> bool:
        names = [one.type.compile(self.dialect).partition(" COLLATE")[0] for one in (inspector_column, metadata_column)]
        return parsed(names[0]).written != parsed(names[1]).written

    def compare_server_default(self, inspector_column: Any, metadata_column: Any, *rendered: Any) -> bool:
        wanted, found = (None if text is None else text.strip("()") for text in rendered)
        if wanted is None or found is None:
            return wanted != found
        if "'" not in found:
            wanted, found = ("".join(text.lower().split()) for text in (wanted, found))
        return bool(wanted not in (found, f"'{found}'", found.strip("'").replace("''", "'")))

    def correct_for_autogen_constraints(
        self,
        conn_uniques: set[UniqueConstraint],
        conn_indexes: set[Index],
        metadata_unique_constraints: set[UniqueConstraint],
        metadata_indexes: set[Index],
    ) -> None:
        """Accept the unique indexes that stand for constraints in a plain namespace."""
        for index in [one for one in conn_indexes if one.unique and one.table is not None]:
            columns = index.columns.keys()
            if not any(DECLARED in one.info for one in index.columns) or index.name in {
                one.name for one in metadata_indexes
            }:
                continue
            same = {one for one in metadata_unique_constraints if [column.name for column in one.columns] == columns}
            if same or columns == self._primary_key(str(index.table)):
                conn_indexes.remove(index)
                metadata_unique_constraints -= same
        metadata_unique_constraints -= {
            one
            for one in metadata_unique_constraints
            if KEY in one.columns and may_have_pair_key(one.table) and not conn_uniques
        }

    def _primary_key(self, table: str) -> list[str]:
        models = [one for one in util.to_list(self.context_opts.get("target_metadata"), []) if table in one.tables]
        return [column.name for one in models for column in one.tables[table].primary_key]

    def alter_column(self, table_name: str, column_name: str, **kw: Any) -> None:
        """Accept ``postgresql_using``, the expression that converts the values to a new type."""
        if (using := kw.pop("postgresql_using", None)) is not None:
            self._exec(postgresql.PostgresqlColumnType(table_name, column_name, kw.pop("type_"), using=using))
        super().alter_column(table_name, column_name, **kw)


compiles(postgresql.PostgresqlColumnType, "kvql")(postgresql.visit_column_type)
compiles(base.ColumnComment, "kvql")(postgresql.visit_column_comment)
compiles(base.IdentityColumnDefault, "kvql")(postgresql.visit_identity_column)
