"""The Python Database API 2.0 (PEP 249).

The first statement begins a transaction; with ``autocommit=True`` every statement is a transaction of its own.
Parameters are written ``?`` or ``?2`` and passed as a list, or ``:name`` and passed as a dict. JSON values are returned
as dict and list, timestamps as aware datetimes.

``Connection`` and ``Cursor`` are in ``kvql._sync``, which is generated from ``kvql._async``.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any, Final

from kvql._sync import Attempts as Attempts
from kvql._sync import Connection as Connection
from kvql._sync import Cursor as Cursor
from kvql._sync import Description as Description
from kvql._sync.watch import Watch as Watch
from kvql.client import connect as open_client
from kvql.client.dbapi_types import BINARY as BINARY
from kvql.client.dbapi_types import DATETIME as DATETIME
from kvql.client.dbapi_types import NUMBER as NUMBER
from kvql.client.dbapi_types import ROWID as ROWID
from kvql.client.dbapi_types import STRING as STRING
from kvql.client.dbapi_types import Binary as Binary
from kvql.client.dbapi_types import Date as Date
from kvql.client.dbapi_types import DateFromTicks as DateFromTicks
from kvql.client.dbapi_types import Time as Time
from kvql.client.dbapi_types import TimeFromTicks as TimeFromTicks
from kvql.client.dbapi_types import Timestamp as Timestamp
from kvql.client.dbapi_types import TimestampFromTicks as TimestampFromTicks
from kvql.client.events import Event as Event
from kvql.client.rows import Row as Row
from kvql.errors import DatabaseError as DatabaseError
from kvql.errors import DataError as DataError
from kvql.errors import Error as Error
from kvql.errors import IntegrityError as IntegrityError
from kvql.errors import InterfaceError as InterfaceError
from kvql.errors import InternalError as InternalError
from kvql.errors import KeyNotFound as KeyNotFound
from kvql.errors import NotSupportedError as NotSupportedError
from kvql.errors import OperationalError as OperationalError
from kvql.errors import ProgrammingError as ProgrammingError
from kvql.errors import Warning as Warning
from kvql.transport.fetching import Position as Position
from kvql.transport.target import parse_target

apilevel: Final = "2.0"
threadsafety: Final = 1
paramstyle: Final = "qmark"


def connect(
    target: str | os.PathLike[str],
    *,
    user: str | None = None,
    password: str | None = None,
    ca: str | os.PathLike[str] | None = None,
    namespace: str | None = None,
    autocommit: bool = False,
    insecure: bool = False,
    timeout: float = 10.0,
    files: str | os.PathLike[str] | None = None,
    read_only: bool = False,
    sync: str = "always",
    limits: Mapping[str, Any] | None = None,
    isolation: str = "serializable",
    isolation_level: str | None = "",
    application_name: str | None = None,
    comment: str | None = None,
    max_value_bytes: int | str | None = None,
) -> Connection:
    """Open a connection to a server, a folder or ``:memory:``.

    ``target`` is a URL such as ``kvql://ann@localhost:7443/shop``, or a path. A folder is created if it doesn't exist,
    even if you give a plain name such as ``shop``. You can't create a store inside another store's folder (08001). If a
    server URL has no namespace, the connection starts without one.

    By default, the first statement starts a transaction. With ``autocommit=True``, each statement is committed
    separately. ``isolation_level=None`` has the same effect, as it does in ``sqlite3``. Connections to Redis always use
    autocommit.

    - ``user``, ``password``: override the values in ``target``. The password defaults to the KVQL_PASSWORD environment
      variable. The client keeps it in memory so that it can log in again.
    - ``ca``: the file with the CA certificate to trust. It defaults to the KVQL_CA environment variable. If neither is
      set, the client trusts the public CAs and the system's certificate store, or only the file given by
      GRPC_DEFAULT_SSL_ROOTS_FILE_PATH if that is set. You can't disable certificate verification.
    - ``namespace``: the namespace to start in. It overrides the one in ``target``.
    - ``insecure``: connect without TLS. This is only allowed if the server is on the same machine.
    - ``timeout``: how many seconds to wait for the connection.
    - ``files``: the folder whose files IMPORT, EXPORT, SOURCE and FROM may use. Without it, statements that use files
      are rejected (0A000).
    - ``read_only``: open a folder without changing any of its files. Writes are rejected (25006).
    - ``sync``: when commits are flushed to disk in embedded mode. ``always`` flushes before each commit returns, and
      ``interval`` flushes once a second. ``checkpoint`` is the fastest, but locks other processes out of the folder.
    - ``limits``: resource limits for embedded mode, such as ``{"memory_bytes": "1GB", "statement_timeout_s": 30}``.
    - ``isolation``: with ``read committed``, each statement in a transaction sees the latest commits, and writers wait
      for each other instead of getting a serialization error (40001). MongoDB stores are always ``serializable``.
    - ``application_name``: the name that SHOW HISTORY VERBOSE shows for each commit. It defaults to the
      KVQL_APPLICATION_NAME environment variable.
    - ``comment``: the default comment for commits whose statements don't have one.
    - ``max_value_bytes``: the size limit for values and rows in the namespaces and tables that this connection creates,
      up to ``"16MB"``. It is only supported in embedded mode, because a server has a setting with the same name.

    An error is raised if the client can't connect or doesn't trust the certificate (08001), if the login fails (28P01),
    or if the package for embedded mode isn't installed (0A000). Opening a folder can raise other errors too.
    """
    client = open_client(
        target,
        user=user,
        password=password,
        ca=ca,
        namespace=namespace,
        insecure=insecure,
        timeout=timeout,
        files=files,
        read_only=read_only,
        sync=sync,
        limits=limits,
        isolation=isolation,
        application_name=application_name,
        comment=comment,
        max_value_bytes=max_value_bytes,
    )
    parsed = parse_target(target)
    connection = Connection(client, autocommit=autocommit or parsed.kind == "redis")
    connection._places = parsed.addresses
    if isolation_level != "":
        try:
            connection.isolation_level = isolation_level
        except ValueError:
            connection.close()
            raise
    return connection
