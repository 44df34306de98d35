"""Print a request that writes as the statement that its commit records, without keys, values or comments.

The text comes from the request that runs, so a client cannot choose it. This happens before the request is checked: the
printers must accept any message, and do little work for a large one. They name each field that they print, so that a
new field of the protocol cannot bring a value into the text.

Start with ``recorded`` in this file. ``writes`` prints the SQL statements that write rows, ``definitions`` those that
change the schema, and ``copy_and_rename`` a COPY or RENAME of keys. ``shapes`` prints any request for
``pg_stat_statements``.
"""

from __future__ import annotations

from collections.abc import Awaitable
from functools import lru_cache
from typing import Any, Final

from kvql.result import Result
from kvql.v1 import kvql_pb2 as pb
from kvql.values import NAMESPACE_LENGTH_MAX
from kvql_server.model.commit_statement_format import (
    ANY_WRITE,
    DELETES,
    DRAINS,
    INSERTS,
    MOVES,
    NO_ROWS,
    OVERWRITES,
    OWN_KEYS,
    OWN_MEMBERS,
    POPS,
    READS_OWN,
    SEARCHES,
    line_of,
)
from kvql_server.request.context import Call, Statement
from kvql_server.sql.context import sql_context
from kvql_server.transaction import Transaction

_VERBS: Final[dict[int, str]] = {
    pb.WRITE_MODE_PUT: "PUT", pb.WRITE_MODE_UPDATE: "UPDATE", pb.WRITE_MODE_UPSERT: "UPSERT",
}  # fmt: skip
_WRITING: Final = (pb.MODE_RUN, pb.MODE_EXPLAIN_ANALYZE)
_COMMANDS: Final = {
    INSERTS + DELETES: "DEL UNLINK EXPIRE PEXPIRE EXPIREAT PEXPIREAT PERSIST",
    f"{MOVES} {READS_OWN}": "RENAME RENAMENX",
    ANY_WRITE + DRAINS: "HDEL SREM XDEL",
    ANY_WRITE + POPS: "LPOP RPOP BLPOP BRPOP LMPOP BLMPOP SPOP ZREM",
    f"{ANY_WRITE}{POPS} {OWN_MEMBERS}": "LREM",
    f"{ANY_WRITE} {OWN_KEYS}": "LPUSHX RPUSHX MSETNX",
    f"{ANY_WRITE} {READS_OWN}": "LINSERT LSET MOVE",
    f"{ANY_WRITE}{DRAINS} {READS_OWN}": "LTRIM XTRIM SMOVE ZREMRANGEBYRANK ZREMRANGEBYSCORE ZREMRANGEBYLEX",
    f"{ANY_WRITE}{POPS} {READS_OWN}": "LMOVE BLMOVE RPOPLPUSH BRPOPLPUSH "
    "ZPOPMIN ZPOPMAX BZPOPMIN BZPOPMAX ZMPOP BZMPOP",
    f"{ANY_WRITE} {SEARCHES}": "COPY SUNIONSTORE SINTERSTORE SDIFFSTORE ZRANGESTORE ZUNIONSTORE ZINTERSTORE ZDIFFSTORE",
}
FACTS: Final = {name: facts for facts, names in _COMMANDS.items() for name in names.split()} | {
    "PUT": INSERTS,
    "UPDATE": OVERWRITES,
    "UPSERT": INSERTS + OVERWRITES,
    "DELETE ?": DELETES,
    "DELETE ?, …": DELETES,
    "RENAME KEY ? TO ?": f"{MOVES} {READS_OWN}",
    "POP ?": ANY_WRITE + POPS,
    "EXPIRE ? ?": NO_ROWS,
    "PERSIST ?": NO_ROWS,
}
"""The facts of Redis commands and short forms. Any other is ``ANY_WRITE``, and reads only what it changes."""


def recording(
    statement: Statement, transaction: Transaction, call: Call, line: str = "", **more: Any
) -> Awaitable[Result]:
    """Add the text of a statement to its transaction, and run it. A prepared function has its text ready instead.

    Pass the ``line`` if you have the result of ``recorded`` for a request with the same fingerprint."""
    if call.request.mode in _WRITING:
        transaction.writes.record(line or recorded(call))
        sql_context(call).records_reads = True
    return statement(transaction, call, **more)


def recorded(call: Call, pairs: int = 0) -> str:
    """Return the line for a request. It is empty for statements about users and rights, which have no history.

    For a run, this is the line of its statements with so many ``pairs``, or else that of the first one."""
    request = call.request
    namespace = (request.namespace or call.lane.namespace)[:NAMESPACE_LENGTH_MAX]
    match request.WhichOneof("command"):
        case "write":
            write = request.write
            if not pairs:
                pairs = 1 if write.each else next(iter(write.statement_sizes), len(write.keys))
            return _of_pairs(namespace, write.mode, pairs == 1, write.ttl_ms > 0)
        case "delete":
            return plain(namespace, "DELETE ?" if len(request.delete.keys) == 1 else "DELETE ?, …")
        case "rename":
            return plain(namespace, "RENAME KEY ? TO ?")
        case "transfer":
            from kvql_server.sql.history.statement_text import copy_and_rename

            return copy_and_rename.lines(request.transfer, namespace)
        case "push":
            return plain(namespace, "PUSH ? ?" if len(request.push.values.types) == 1 else "PUSH ? ?, …")
        case "pop":
            return plain(namespace, "POP ?")
        case "expire":
            return plain(namespace, "EXPIRE ? ?" if request.expire.ttl_ms else "PERSIST ?")
    from kvql_server.sql.history.statement_text import writes

    return writes.line(request, namespace)


@lru_cache(maxsize=256)
def plain(namespace: str, text: str) -> str:
    """Return the line of a statement that uses only one namespace."""
    return line_of((namespace,), text, FACTS.get(text, ANY_WRITE))


@lru_cache(maxsize=256)
def _of_pairs(namespace: str, mode: int, is_one: bool, has_ttl: bool) -> str:
    pairs = "? ?" if is_one else "? ?, …"
    ttl = " TTL ?" if has_ttl else ""
    verb = _VERBS.get(mode, "")
    return line_of((namespace,), f"{verb} {pairs}{ttl}", FACTS.get(verb, ANY_WRITE))
