"""Generate code for statements on keys, such as GET. A write only collects its changes, in ``io.writes``."""

from __future__ import annotations

from typing import Any, Final

from kvql.changes import of_table
from kvql.protocol.codec import decode_values
from kvql.support.stepping import step
from kvql.v1 import kvql_pb2 as pb
from kvql.values import Json
from kvql_server.catalog.auth import READ, WRITE
from kvql_server.catalog.records import Namespace
from kvql_server.engines.base import Delete, Put
from kvql_server.engines.errors import Unusual
from kvql_server.model import validation
from kvql_server.request.key_rule import allows_text
from kvql_server.statements.keys import KEY_EXISTS, KEY_VALUE
from kvql_server.statements.prepared.codegen import Code, need
from kvql_server.statements.write.pair_validation import Admission
from kvql_server.statements.write.put_decoding import (
    COUNTED_AS,
    DEFAULT_TTL,
    PUT,
    UPDATE,
    UPSERT,
    keeps_expiry,
    names_columns,
)
from kvql_server.transaction import Transaction
from kvql_server.transaction.fast_path_reads import Reader
from kvql_server.transaction.read_digest import EXISTENCE, VALUE

KEYS_MAX: Final = 16
Ending = tuple[str, str, int]
"""The arguments of ``Code.function``."""


def _refuse_heads(io: Reader) -> None:
    """Leave a statement that writes the head of a collection to the executor, which also changes the members."""
    for write in io.writes:
        old = io.get(write.namespace, write.key)
        if old is not None and validation.is_head(old.value):
            raise Unusual


class ByKeys:
    """Has a method for each command that names its keys. With ``is_lenient``, a GET leaves out missing keys."""

    def __init__(self, code: Code, transaction: Transaction, pairs_max: int, *, is_lenient: bool) -> None:
        self._code, self._call, self._transaction = code, code.call, transaction
        self._pairs_max, self._is_lenient = pairs_max, is_lenient
        self._storage = self.table = ""
        self.is_table = False
        self._namespace = ""
        code.variables.update(Put=Put, Delete=Delete, Json=Json)

    def _open(self, named: str = "", right: int = WRITE, *, writes_heads: bool = False) -> tuple[str, Namespace]:
        """Check the rights on the namespace that the statement changes, or reads by its keys."""
        call, namespace = self._call, self._call.namespace(named)
        record = step(call.access.existing(self._transaction, call.principal, namespace, right))
        need(record.query is None)
        # the first write must create the namespace that a program begins with
        need(right == READ or step(call.access.catalog.namespace(self._transaction, namespace)))
        self._storage = self._code.bind(self._transaction.storage(namespace))
        if right == WRITE or self._is_lenient:  # the dict reads a table by SELECT instead
            self._code.of_tables = bool(record.fields)
        if right == WRITE:
            self._namespace = namespace
            self.table = namespace * record.constrained
            self.is_table = record.constrained and bool(record.fields)
            self._code.add("io.writes = writes = []")
            if record.has_collections and not writes_heads:
                self._code.last.append(f"{self._code.bind(_refuse_heads)}(io)")
        return namespace, record

    def _count(self, inserted: str = "0", updated: str = "0", deleted: str = "0", upserted: str = "0") -> None:
        """Let the result count the statement's own writes. If they cascade, the transaction counts instead."""
        code = self._code
        code.changes = (
            f"{code.bind(of_table)}({code.bind(self._namespace)}, {inserted}, {updated}, {deleted}, {upserted})"
        )

    def _each_key(self, command: Any, record: Namespace) -> None:
        """Open a loop over the keys of a statement, which must be valid."""
        code, keys = self._code, [self._code.hole(command, "keys", at) for at in range(len(command.keys))]
        need(0 < len(keys) <= KEYS_MAX)
        code.add("rows = []")
        if len(keys) == 1:
            code.add(f"k = {keys[0]}")
        else:
            code.open(f"for k in ({', '.join(keys)}):")
        self._look_up(record)

    def _look_up(self, record: Namespace) -> None:
        """Read the pair with the key ``k`` into ``e``."""
        code = self._code
        # a key that exists is valid
        valid = f"{code.bind(validation.keys_are_valid)}((k,), {allows_text(record)}, False)"
        valid = "False" if record.keyed else valid  # the executor pads a number
        code.unless(f"(e := io.get({self._storage}, k)) is None and not {valid}")

    def _note_read(self, fields: str) -> None:
        """Add the key ``k`` to the read digest, if the transaction has one."""
        self._code.add(f"if io.digest: io.digest.add_key({self._storage}, {self._code.bind(fields)}, k)")

    def _expiry(self, command: Any, start: str, default_ms: int = 0) -> str:
        """Return the code for the time at which a new pair expires."""
        if not command.ttl_ms:
            return f"{start} + {default_ms * 1000}" if default_ms else "None"
        self._code.add(f"{self._code.bind(validation.check_ttl)}({(ttl_ms := self._code.hole(command, 'ttl_ms'))})")
        return f"{start} + {ttl_ms} * 1000"

    def get(self, command: pb.GetCommand) -> Ending:
        code, self._code.columns = self._code, KEY_VALUE
        with code.block():
            namespace, record = self._open(right=READ)
            self._each_key(command, record)
            self._note_read(VALUE)
            code.add("if e is not None: rows.append((k, e.value))", *["else: raise Unusual"] * (not self._is_lenient))
            if (marks := self._call.marks(self._transaction, namespace)) is not None:
                need(self._is_lenient or len(command.keys) == 1)  # after a miss, the executor would count again
                code.add(f"{code.bind(marks.note)}(k, e)")
        return "rows", "len(rows)", 0

    def has(self, command: pb.HasCommand) -> Ending:
        code, self._code.columns = self._code, KEY_EXISTS
        with code.block():
            self._each_key(command, self._open(right=READ)[1])
            self._note_read(EXISTENCE)
            code.add("rows.append((k, e is not None))")
        return "rows", "len(rows)", 0

    def list(self, command: pb.ListCommand) -> Ending:
        from kvql_server.statements.count_and_show import COUNT

        code = self._code
        self._open(command.namespace, READ)
        code.columns = COUNT
        code.add(f"if io.digest: io.digest.add_range({self._storage}, {code.bind(EXISTENCE)})")
        return f"[(io.count({self._storage}),)]", "1", 0

    def delete(self, command: pb.DeleteCommand) -> Ending:
        code, self._code.columns = self._code, KEY_VALUE
        with code.block():
            self._each_key(command, self._open()[1])
            code.unless(f"e is None or (write := Delete({self._storage}, k)) in writes")
            self._note_read(VALUE)
            code.add("rows.append((k, e.value))", "writes.append(write)")
        self._count(deleted="len(rows)")
        return "rows", "len(rows)", 0

    def expire(self, command: pb.ExpireCommand) -> Ending:
        from kvql_server.model.write_metadata import KEPT

        code, _ = self._code, self._open()
        code.unless(f"(e := io.get({self._storage}, k := {code.hole(command, 'key')})) is None")
        code.add(f"writes.append(Put({self._storage}, k, e.value, {self._expiry(command, 'io.clock()')}, {KEPT!r}))")
        self._count(updated="1")
        return "()", "1", 0

    def push(self, command: pb.PushCommand) -> Ending:
        code = self._code
        count = len(command.values.types)
        need(0 < count <= KEYS_MAX and not command.values.expressions)
        queues = self._open_list(command)
        values = [code.hole(command, "values", at) for at in range(count)]
        code.add(f"{queues}.push(io, k, e, [{', '.join(values)}])")
        self._count(inserted=str(count))
        return "()", str(count), 0

    def pop(self, command: pb.PopCommand) -> Ending:
        queues = self._open_list(command)
        self._code.columns = KEY_VALUE
        self._code.add(f"rows = {queues}.pop(io, k, e)")
        self._count(deleted="len(rows)")
        return "rows", "len(rows)", 0

    def _open_list(self, command: pb.PushCommand | pb.PopCommand) -> str:
        """Read the head of a list, and return the variable with the ``Queues`` of its namespace."""
        from kvql_server.statements.prepared.list_commands import Queues  # most programs never load collections

        code = self._code
        need(command.key)  # an empty key is not a hole
        namespace, record = self._open(writes_heads=True)
        need(record.has_collections and not (record.fields or record.constrained))
        code.unless("io.is_block")
        code.add(f"k = {code.hole(command, 'key')}")
        self._look_up(record)
        return code.bind(Queues(self._call, namespace, self._transaction.storage(namespace), record))

    def write(self, command: pb.WriteCommand) -> Ending:
        code, mode, values = self._code, command.mode, decode_values(command.values, expressions=True)
        need(
            mode in (PUT, UPDATE, UPSERT)
            and len(command.statement_sizes) < 2
            and not (mode == UPDATE and command.ttl_ms)
        )
        need(0 < len(values) == len(command.keys) <= KEYS_MAX)
        namespace, record = self._open()
        need(not record.keyed)
        admission = Admission(self._transaction, self._call, namespace, record)
        self._collect_notices(admission)
        admit = code.bind(admission.pair)
        ends = (
            "e.expires_at"
            if mode == UPDATE
            else self._expiry(command, "io.clock()", record.options.get(DEFAULT_TTL, 0))
        )
        for at, value in enumerate(values):
            reads_old = type(value) is pb.Expression and mode != PUT and names_columns(value)
            code.add(
                f"k = {code.hole(command, 'keys', at)}",
                *[f"e = io.get({self._storage}, k)"] * (mode != UPSERT or reads_old),
            )
            if mode != UPSERT:
                code.unless("e is None" if mode == UPDATE else "e is not None")
            if type(value) is pb.Expression:
                self._value(value, namespace if reads_old else None, record)
            else:
                code.add(f"v = {code.hole(command, 'values', at)}")
                if mode == UPDATE:  # the string may be a mistake, see ``type_changes``
                    code.unless("type(v) is str and type(e.value) is not str")
            facts = "facts" if reads_old else "''"
            end = f"{ends} if e is None else e.expires_at" if keeps_expiry(self._call, command, value) else ends
            code.add(f"writes.append(Put({self._storage}, k, {admit}(k, v, now, {mode != UPDATE}), {end}, {facts}))")
        self._once_each(len(values))
        self._count(**{COUNTED_AS[mode]: str(len(values))})
        return "()", str(len(values)), 1

    def _collect_notices(self, admission: Admission) -> None:
        """Send the notices about the written rows to the result of each execution."""
        if admission.fields:
            self._code.add(f"{self._code.bind(admission)}.notices = notices")

    def _once_each(self, count: int) -> None:
        if count > 1:
            self._code.unless("len({write.key for write in writes}) < len(writes)")

    def _value(self, expression: pb.Expression, namespace: str | None, record: Namespace) -> None:
        """Set ``v`` and ``facts`` for one pair. ``namespace`` is None if the value does not depend on the old one."""
        raise Unusual
