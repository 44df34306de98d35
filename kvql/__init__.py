"""KVQL, a key-value database with SQL queries and built-in undo.

These examples use ``:memory:``. To keep your data, pass a folder such as ``./shop``, or a server's ``kvql://`` URL.

Run SQL with ``connect``, which follows the DB-API (PEP 249):

    >>> import kvql
    >>> with kvql.connect(":memory:") as con:
    ...     cursor = con.execute("PUT ann ?", [{"age": 31}])
    ...     con.execute("SELECT key, age FROM main WHERE age > ?", [30]).fetchall()
    [('ann', 31)]

Use a store as a dictionary with ``open``:

    >>> with kvql.open(":memory:") as store:
    ...     store["apples"] = 5
    ...     store.incr("apples")
    6

Cache a function's results with ``Cache``:

    >>> with kvql.Cache(":memory:") as cache:
    ...     @cache.memoize()
    ...     def square(n):
    ...         print("computing")
    ...         return n * n
    ...     square(4), square(4)
    computing
    (16, 16)

Pass jobs to workers through a ``Queue``:

    >>> with kvql.open(":memory:") as store:
    ...     emails = store.queue("emails")
    ...     job_id = emails.push({"to": "ann"})
    ...     job = emails.take()
    ...     print(job.value)
    ...     job.done()
    {'to': 'ann'}

``migrate`` applies a folder of numbered scripts, ``parse`` and ``unparse`` convert between text and syntax trees, and
``kvql.aio`` has the asyncio API. For details, ask for help on a name, as in ``help(kvql.open)``.

The public API is what this package exports, together with ``kvql.aio``, ``kvql.ast``, ``kvql.errors`` and the few other
names in the manual. Everything else is private. For contributors, these modules implement the API::

    dbapi, aio, pool          connections, for threads and for asyncio
    mapping, cache, replica   the dict, the cache, and a copy in a program's memory
    migrations, scripts       running .kvql files
    result, changes, errors   what a statement returns or raises
    syntax                    reading and changing statements
    django, sqlalchemy_dialect, pygments_lexer   what other libraries load

The path of a statement through the client (``docs/internals/architecture.md`` follows it into the server)::

    parser                    turns text into a syntax tree, using tables generated from the grammar (_gen)
    ast, node, span           define the tree; printer turns it back into text
    compiler                  turns the tree into a request (v1, protocol)
    client                    runs the requests of a connection (_async, _sync); files adds IMPORT and EXPORT
    transport                 sends them over gRPC, or to a store in this process

Shared packages::

    values, language          types, names, functions and dialects
    hints                     suggests the KVQL equivalent of a command meant for another database
    hosts                     adapts to forks, signal handlers, uWSGI and gevent
    support                   small utilities
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from kvql.support import imports as _imports

if TYPE_CHECKING:
    from kvql import aio as aio
    from kvql import ast as ast
    from kvql.cache.store import Cache as Cache
    from kvql.dbapi import *  # noqa: F403 - the names in ``_HOME``
    from kvql.errors import CacheWarning as CacheWarning
    from kvql.errors import ReplicaWarning as ReplicaWarning
    from kvql.errors import ResultWarning as ResultWarning
    from kvql.errors import TransactionWarning as TransactionWarning
    from kvql.mapping.queues.batches import JobBatch as JobBatch
    from kvql.mapping.queues.jobs import Job as Job
    from kvql.mapping.queues.jobs import Queue as Queue
    from kvql.mapping.store import Store as Store
    from kvql.mapping.store import open as open
    from kvql.mapping.values import HistoryEntry as HistoryEntry
    from kvql.migrations.api import migrate as migrate
    from kvql.parser import parse as parse
    from kvql.pool import ConnectionPool as ConnectionPool
    from kvql.replica.listeners import Change as Change
    from kvql.syntax.filters import filter_tables as filter_tables
    from kvql.syntax.lark_grammar import grammar as grammar
    from kvql.syntax.parsing import parse_expression as parse_expression
    from kvql.syntax.parsing import parse_statement as parse_statement
    from kvql.syntax.printing import unparse as unparse
    from kvql.syntax.tables import replace_tables as replace_tables
    from kvql.syntax.usages import Usage as Usage
    from kvql.syntax.usages import usage as usage
    from kvql.values.times import INFINITY as INFINITY
    from kvql.values.times import MINUS_INFINITY as MINUS_INFINITY
else:
    apilevel, threadsafety, paramstyle = "2.0", 1, "qmark"  # as in ``kvql.dbapi``, which is slow to import

__version__: Final = "0.11.0"

_HOME: Final = {
    name: module
    for module, names in {
        "kvql.cache.store": "Cache",
        "kvql.mapping.values": "HistoryEntry",
        "kvql.dbapi": "connect Connection Cursor Binary Date Time Timestamp DateFromTicks TimeFromTicks "
        "TimestampFromTicks STRING BINARY NUMBER DATETIME ROWID Watch Event Position",
        "kvql.errors": "Warning Error InterfaceError DatabaseError DataError OperationalError IntegrityError "
        "InternalError ProgrammingError NotSupportedError KeyNotFound "
        "CacheWarning ResultWarning ReplicaWarning TransactionWarning",
        "kvql.mapping.queues.batches": "JobBatch",
        "kvql.mapping.queues.jobs": "Queue Job",
        "kvql.mapping.store": "open Store",
        "kvql.migrations.api": "migrate",
        "kvql.parser": "parse",
        "kvql.pool": "ConnectionPool",
        "kvql.replica.listeners": "Change",
        "kvql.syntax.printing": "unparse",
        "kvql.values.times": "INFINITY MINUS_INFINITY",
        "kvql.syntax.lark_grammar": "grammar",
        "kvql.syntax.parsing": "parse_expression parse_statement",
        "kvql.syntax.filters": "filter_tables",
        "kvql.syntax.tables": "replace_tables",
        "kvql.syntax.usages": "usage Usage",
    }.items()
    for name in names.split()
}

__all__ = ["__version__", "aio", "apilevel", "paramstyle", "threadsafety", *_HOME]
__all__.remove("open")  # ``from kvql import *`` must not replace Python's ``open``
__all__.remove("migrate")  # nor a program's own function of this common name
__all__.remove("Cache")  # nor its class
__all__.remove("Job")
__all__.remove("JobBatch")
__all__.remove("Queue")
__all__.remove("grammar")  # nor import Lark


def _load_attribute(name: str) -> Any:
    if name in ("aio", "ast"):
        return _imports.load(f"kvql.{name}")
    home = _HOME.get(name)
    if home is None:
        raise AttributeError(f"module 'kvql' has no attribute {name!r}")
    value = getattr(_imports.load(home), name)
    globals()[name] = value
    return value


if not TYPE_CHECKING:  # a type checker would accept every name
    __getattr__ = _load_attribute


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__, *_HOME})
