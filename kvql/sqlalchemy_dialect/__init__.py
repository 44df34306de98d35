"""The SQLAlchemy dialect for KVQL. SQLAlchemy finds it through an entry point: ``create_engine("kvql:///shop")``.

Start with the dialect class in this module. ``statements`` compiles SQLAlchemy's statements to KVQL, and ``fallbacks``
executes those whose text can't be decided at compile time. ``column_types`` maps the types in both directions,
``reflecting`` reads table definitions from ``pg_catalog``, and ``migrations`` supports Alembic.

Some behaviour is specific to KVQL:

- ``with_for_update()`` accepts ``nowait`` and ``skip_locked``. In embedded mode, a lock covers the whole store, so
  ``skip_locked`` waits too.
- ``as_integer()`` rounds a fraction. A query uses an index on such a converted field if the model declares the index.
- To send a real interval with ``text()``, pass it to ``execute()`` rather than ``bindparams()``.
"""

# mypy: allow-untyped-calls

from __future__ import annotations

import sys
from collections.abc import Callable
from importlib.util import find_spec
from typing import Any, Final
from urllib.parse import quote

from sqlalchemy import pool, schema, util
from sqlalchemy.engine import URL, default
from sqlalchemy.sql.compiler import InsertmanyvaluesSentinelOpts

import kvql
from kvql.sqlalchemy_dialect import fallbacks
from kvql.sqlalchemy_dialect.column_types import IMPLEMENTATIONS, TypeNames
from kvql.sqlalchemy_dialect.reflecting import Reflecting
from kvql.sqlalchemy_dialect.statements import Definitions, Names, Statements, string_literal
from kvql.transport.target import MEMORY

if find_spec("alembic") is not None:
    from kvql.sqlalchemy_dialect import migrations as migrations

_OPTIONS: Final[dict[str, Callable[[Any], Any]]] = {"insecure": util.asbool, "read_only": util.asbool, "timeout": float}
"""The arguments of ``connect`` that are not texts."""


class _Execution(default.DefaultExecutionContext):
    def fire_sequence(self, seq: Any, type_: Any) -> Any:
        name = string_literal(self.identifier_preparer.format_sequence(seq))
        return self._execute_scalar(f"SELECT nextval({name})", type_)

    def get_insert_default(self, column: Any) -> Any:
        """Take the next id before an INSERT that may not use RETURNING."""
        if column is column.table.autoincrement_column and getattr(column.default, "optional", column.default is None):
            table = string_literal(self.identifier_preparer.format_table(column.table))
            sequence = self._execute_scalar(f"SELECT pg_get_serial_sequence({table}, ?)", None, (str(column.name),))
            return sequence and self._execute_scalar("SELECT nextval(?)", column.type, (sequence,))
        return super().get_insert_default(column)


class KvqlDialect(Reflecting):
    name = driver = "kvql"
    default_paramstyle = "qmark"
    preparer = Names
    type_compiler_cls = TypeNames
    statement_compiler = Statements
    execution_ctx_cls = _Execution
    ddl_compiler = Definitions
    colspecs = IMPLEMENTATIONS
    construct_arguments = [(schema.Index, {"where": None})]  # noqa: RUF012 - as in SQLAlchemy
    supports_statement_cache = supports_native_boolean = supports_native_decimal = supports_multivalues_insert = True
    insert_returning = update_returning = delete_returning = True
    update_returning_multifrom = delete_returning_multifrom = True
    supports_sequences = sequences_optional = supports_identity_columns = supports_comments = True
    supports_default_values = supports_default_metavalue = use_insertmanyvalues = True
    insertmanyvalues_implicit_sentinel = InsertmanyvaluesSentinelOpts.ANY_AUTOINCREMENT
    insertmanyvalues_max_parameters = 5_000
    max_constraint_name_length = max_index_name_length = 64
    preexecute_autoincrement_sequences = True
    supports_empty_insert = postfetch_lastrowid = False

    _json_serializer: Callable[[Any], Any] | None = None
    _json_deserializer: Callable[[str], Any] | None = None

    def __init__(
        self,
        paramstyle: Any = None,
        json_serializer: Callable[[Any], Any] | None = None,
        json_deserializer: Callable[[str], Any] | None = None,
        **kw: Any,
    ) -> None:
        """``create_engine`` passes these options on."""
        super().__init__(paramstyle, **kw)
        self._json_serializer = json_serializer
        self._json_deserializer = json_deserializer

    @classmethod
    def import_dbapi(cls) -> Any:
        return kvql

    @classmethod
    def get_pool_class(cls, url: URL) -> type[pool.Pool]:
        # each connection to :memory: has a store of its own
        return pool.SingletonThreadPool if _target(url) == MEMORY else pool.QueuePool

    def create_connect_args(self, url: URL) -> Any:
        options = {name: _OPTIONS.get(name, str)(value) for name, value in url.query.items()}
        if "ns" in options:
            options["namespace"] = options.pop("ns")
        return [_target(url)], {"user": url.username, "password": url.password, **options}

    def do_execute(self, cursor: Any, statement: str, parameters: Any, context: Any = None) -> None:
        if context is not None and context.isddl:
            cursor._run_script(statement, None, None)  # ``executescript`` would commit
        else:
            _execute(lambda text: cursor.execute(text, parameters), statement, cursor, context)

    def do_executemany(self, cursor: Any, statement: str, parameters: Any, context: Any = None) -> None:
        _execute(lambda text: cursor.executemany(text, parameters), statement, cursor, context)

    def do_execute_no_params(self, cursor: Any, statement: str, context: Any = None) -> None:
        _execute(cursor.execute, statement, cursor, context)

    def do_commit(self, dbapi_connection: Any) -> None:
        # pandas also commits while an error passes through ``to_sql``. Report that error, and not 25P02.
        if dbapi_connection.transaction_state == "failed" and (cause := sys.exception()) is not None:
            dbapi_connection.rollback()
            raise cause
        dbapi_connection.commit()

    def do_ping(self, dbapi_connection: Any) -> bool:
        return not dbapi_connection.closed  # a broken connection connects again by itself

    def is_disconnect(self, e: Any, connection: Any, cursor: Any) -> bool:
        return connection is not None and bool(connection.closed)

    def get_isolation_level_values(self, dbapi_conn: Any) -> Any:
        return ["SERIALIZABLE", "READ COMMITTED", "AUTOCOMMIT"]

    def detect_autocommit_setting(self, dbapi_conn: Any) -> bool:
        return bool(dbapi_conn.autocommit)

    def get_isolation_level(self, dbapi_connection: Any) -> Any:
        return "READ COMMITTED" if dbapi_connection._client.reads_committed else "SERIALIZABLE"

    def set_isolation_level(self, dbapi_connection: Any, level: str) -> None:
        dbapi_connection.autocommit = level == "AUTOCOMMIT"
        dbapi_connection._client.reads_committed = level == "READ COMMITTED"


def _execute(run: Callable[[str], Any], statement: str, cursor: Any, context: Any) -> None:
    compiled = getattr(context, "compiled", None)
    if isinstance(compiled, Statements) and compiled.has_target_casts:
        fallbacks.execute(run, statement, cursor.connection)
    else:
        run(statement)


def _target(url: URL) -> str:
    """Return the target for ``kvql.connect``, without the login."""
    if url.drivername.endswith("+unix"):
        return f"kvql+unix:///{quote(url.database or '')}"
    if url.host:
        return URL.create("kvql", host=url.host, port=url.port, database=url.database).render_as_string()
    return url.database or MEMORY
