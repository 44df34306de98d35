"""Define the functions that return the rows of a system view. PostgreSQL builds these views on such functions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from kvql.language.functions import Volatility
from kvql_server.request.context import Call
from kvql_server.sql.expressions.library.functions import Help, define_rows
from kvql_server.sql.expressions.library.signatures import Signature
from kvql_server.sql.expressions.scope import type_of_field
from kvql_server.sql.system_catalog.functions.base import schema_of
from kvql_server.sql.system_catalog.layouts import LAYOUTS
from kvql_server.sql.system_catalog.objects import ROWS


def _define_for(view: str, name: str, without: Sequence[str] = ()) -> None:
    layout = LAYOUTS[view]
    fields = {at: field for at, field in enumerate(layout.fields) if field.name not in without}
    omitted = "".join(f", without `{column}`" for column in without)

    def rows(call: Call) -> Iterator[tuple[Any, ...]]:
        maker, _ = ROWS[view]
        for row in map(layout.row, maker(schema_of(call))):
            yield tuple([row[at] for at in fields])

    define_rows(
        name,
        [Signature([], "record", rows)],
        Help("catalog", f"{name}()", f"Returns the rows of the `{view}` view{omitted}."),
        columns={field.name: type_of_field(field) for field in fields.values()},
        takes_call=True,
        reads_catalog=True,
        volatility=Volatility.STABLE,
    )


_define_for("pg_settings", "pg_show_all_settings")
_define_for("pg_available_extensions", "pg_available_extensions", without=["installed_version"])
_define_for("pg_available_extension_versions", "pg_available_extension_versions", without=["installed"])
