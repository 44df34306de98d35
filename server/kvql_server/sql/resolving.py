"""Replace the names in a request with full names, and the names of enums with their keys (ADR 60).

All code after this step knows no search path. The executor skips the step unless the session's path is active, or the
compiler has set ``Request.resolves``.
"""

from __future__ import annotations

from copy import copy
from typing import Any, Final

from kvql import ast, errors
from kvql.compiler.public_names import hidden_by_temporary, with_public
from kvql.language.full_names import TEMPORARY, full_name, is_temporary, own_name, parts_in, schema_of, spelt
from kvql.node import Node, changed
from kvql.protocol.codec import decode_values, encode_values
from kvql.v1 import kvql_pb2 as pb
from kvql.values.enum_types import enum_in
from kvql.values.sql_types import ENUM_KEY, SQL_TYPES, named
from kvql_server.catalog import schemas
from kvql_server.catalog.auth import Subject, is_of_catalog, rights_on
from kvql_server.request.context import Call
from kvql_server.request.feature_detection import messages_in
from kvql_server.request.search_path import NO_SESSION, OWN_SCHEMA, USUAL
from kvql_server.sql.expressions.decoding import nodes_of, nodes_with
from kvql_server.sql.expressions.trees import CASTS, without_casts
from kvql_server.transaction import Transaction

_CREATED: Final[dict[type, str]] = {
    pb.CreateNamespaceCommand: "namespace",
    pb.CreateViewCommand: "name",
    pb.CreateSequenceCommand: "name",
    pb.CreateTypeCommand: "name",
}
_NAMING: Final[dict[type, tuple[str, ...]]] = {
    **dict.fromkeys((pb.Request, pb.Input, pb.RestoreNamespaceCommand, *_CREATED), ()),
    pb.Source: ("name",),
    pb.TruncateCommand: ("namespace", "others"),
    pb.FieldDefinition: ("like",),
    pb.ConstraintDefinition: ("parent",),
    pb.SequenceOptions: ("table",),
    pb.AlterCommand: ("name",),
    pb.CommentCommand: ("name",),
    pb.RefreshViewCommand: ("name",),
    pb.DropCommand: ("names",),
    pb.LockCommand: ("names",),
}
"""The fields that name existing objects. In all other messages, this is ``namespace``."""
_OF_SEQUENCES: Final = frozenset({"nextval", "currval", "setval"})


def changes_constants(request: pb.Request) -> bool:
    """Return whether a request may have names among its constants, as in ``nextval('ids')``."""
    return any(_uses_sequences(one) for one in messages_in(request) if type(one) is pb.Expression)


def _uses_sequences(expression: pb.Expression) -> bool:
    return not _OF_SEQUENCES.isdisjoint(map(str.lower, expression.names))


async def resolve(transaction: Transaction, call: Call) -> None:
    """Give a call a resolved copy of its request."""
    request = copy(call.request)
    resolver = await Resolver.of(transaction, call)
    await resolver.request(request)
    call.request = call.statement = request


class Resolver:
    """Finds the objects that the names of one statement mean."""

    def __init__(self, transaction: Transaction, call: Call, subject: Subject) -> None:
        self._transaction = transaction
        self._call = call
        self._subject = subject
        self._path = call.lane.path
        self._in_public: dict[str, bool] = {}
        """The names in ``Request.in_public``, and whether each may still be taken for the table in ``public``."""

    @classmethod
    async def of(cls, transaction: Transaction, call: Call) -> Resolver:
        path = call.lane.path
        call.principal = path.admitted(call.principal)
        made = cls(transaction, call, await call.access.subject(transaction, call.principal))
        if path is not NO_SESSION:
            path.existing = tuple([found for name in path.schemas or USUAL if (found := await made._schema(name))])
        return made

    async def _schema(self, name: str) -> str:
        """Return the schema for an item of the path, or an empty text if there is none."""
        subject = self._subject
        if name == TEMPORARY:
            return self._path.temporary
        if name == OWN_SCHEMA:  # another owner could catch the user's statements
            record = await schemas.schema(self._transaction, subject.name)
            return subject.name if record is not None and record.belongs_to(subject) else ""
        return name if await schemas.may_use(self._transaction, subject, name) else ""

    # ── names ─────────────────────────────────────────────────────────────────────────────────────────────────────

    async def name(self, name: str, kind: str = "TABLE") -> str:
        """Return the full name of an object. If there is none, return a name for which the statement will fail."""
        if "." in name:
            home = schema_of(name)
            return full_name(self._path.temporary or home if home == TEMPORARY else home, own_name(name))
        if not name or kind == "SCHEMA" or _is_in_catalog(name):
            return name
        found = await self._search(name, kind)
        if found == name or name not in self._in_public:
            return found
        if not self._in_public[name]:
            raise hidden_by_temporary(name)
        self._in_public[name] = False  # if the name occurs again, it is unknown which occurrence was qualified
        return name

    async def _search(self, name: str, kind: str) -> str:
        for home in self._path.searched:
            if await self._exists(full_name(home, name), kind):
                return full_name(home, name)
        return full_name(next(iter(self._path.current), TEMPORARY), name)

    async def _exists(self, name: str, kind: str) -> bool:
        transaction = self._transaction
        catalog = self._call.access.catalog
        if kind == "TYPE":
            return await schemas.enum(transaction, name) is not None
        if kind == "INDEX":
            with transaction.looking():
                tables = await catalog.namespaces(transaction)
            return any(
                full_name(schema_of(table), index.name) == name and rights_on(self._subject, record).right
                for table, record in tables
                for index in record.indexes
            )
        if (found := await catalog.namespace(transaction, name)) is not None:
            return rights_on(self._subject, found).right > 0
        return _is_in_catalog(name) or await catalog.sequence(transaction, name) is not None

    def _new_name(self, name: str) -> str:
        path = self._path
        if "." in name:
            home = schema_of(name)
        elif path.schemas[:1] == (TEMPORARY,):
            home = TEMPORARY
        elif path.current:
            home = path.current[0]
        else:
            error = errors.error(errors.NO_SUCH_NAMESPACE, "no schema has been selected to create in")
            raise error.about(specific_sqlstate=errors.NO_SUCH_NAMESPACE)
        if home == TEMPORARY and not path.temporary:
            if path is NO_SESSION:
                raise errors.error(errors.NOT_SUPPORTED, "temporary tables are not supported outside a session")
            self._call.sessions.temporary.begin(path)
            self._call.principal = path.admitted(self._call.principal)
        return full_name(path.temporary if home == TEMPORARY else home, own_name(name))

    async def type(self, written: str) -> str:
        """Return the key of an enum or of its arrays, and any other name of a type as it is. A key is looked up again,
        because it may be outdated or forged."""
        if not written or written in SQL_TYPES:
            return written
        is_key = written.startswith(ENUM_KEY)
        if is_key:
            name = enum_in(written).name
        else:
            name = await self.name(".".join(parts_in(written.removesuffix("[]"))), "TYPE")
        record = await schemas.usable_enum(self._transaction, self._subject, name)
        if record is None and is_key:
            raise schemas.no_type(name)
        return written if record is None else record.named(name).in_place_of(written)

    # ── requests ──────────────────────────────────────────────────────────────────────────────────────────────────

    async def request(self, request: pb.Request) -> None:
        """Resolve a request in place. This must happen only once, because full names do not show ``public``."""
        request.resolves = False
        # USE keeps only the plain name, which the temporary table would hide again in the next statement
        self._in_public = dict.fromkeys(request.in_public, not request.HasField("use"))
        if self._path.temporary and request.namespace:
            own = full_name(self._path.temporary, request.namespace)
            request.namespace = own if await self._exists(own, "TABLE") else request.namespace
        new = request.create_namespace.namespace
        reads_temporary = False
        for message in messages_in(request):
            await self._call.work.turn()
            await self._types_in(message)
            if type(message) is pb.Expression:
                await self._functions_in(message)
            elif type(message) is pb.ConstraintDefinition and new and self._means(message.parent, new):
                message.parent = self._new_name(new)
            elif type(message) is not pb.Source or message.kind != pb.Source.NAMED:
                reads_temporary |= any(map(is_temporary, await self._names_in(message)))
        command = getattr(request, request.WhichOneof("command") or "select")
        if type(command) is pb.CreateViewCommand:
            await self._view(command, reads_temporary)
        if field := _CREATED.get(type(command)):
            setattr(command, field, self._new_name(getattr(command, field)))
        elif type(command) is pb.RestoreNamespaceCommand:
            command.namespace = self._new_name(command.namespace)
            command.name = command.name and self._new_name(command.name)

    def _means(self, name: str, new: str) -> bool:
        """Return whether a name in a CREATE TABLE means the new table."""
        home = schema_of(self._new_name(new))
        return name == new or (name == own_name(new) and home in self._path.searched[:1])

    async def types(self, request: pb.Request) -> None:
        """Resolve only the types of a request. This can be repeated."""
        for message in messages_in(request):
            await self._call.work.turn()
            await self._types_in(message)

    async def _names_in(self, message: Any) -> list[str]:
        kind = str(getattr(message, "kind", "TABLE"))
        if type(message) is pb.CommentCommand and kind == "INDEX" and message.part:
            kind = "TABLE"  # in COMMENT ON INDEX i ON t, the name is that of the table
        names = []
        for field in _NAMING.get(type(message), ("namespace",)):
            value = getattr(message, field, None)
            if value and isinstance(value, str):
                names.append(await self.name(value, kind))
                setattr(message, field, names[-1])
            elif value:
                value[:] = [await self.name(one, kind) for one in value]
        return names

    async def _types_in(self, message: Any) -> None:
        if type(message) is pb.FieldDefinition:
            message.type = await self.type(message.type)
        elif type(message) is pb.Expression and message.names:
            places: dict[str, int] = {}
            for cast in nodes_with(message, CASTS):
                if cast.name not in places:
                    await self._call.work.turn()
                    places[cast.name] = self._add_name(message, cast.step.argument, await self.type(cast.name))
                cast.step.argument = places[cast.name]

    def _add_name(self, expression: pb.Expression, at: int, name: str) -> int:
        """Return the place for a name that replaces the one at ``at``. A column may still use that one."""
        if expression.names[at] == name:
            return at
        self._call.work.take(len(name))
        expression.names.append(name)
        return len(expression.names) - 1

    async def _functions_in(self, expression: pb.Expression) -> None:
        """Resolve the arguments that name sequences or tables, and let ``current_schema`` follow the path."""
        if "current_schema" in expression.names and self._path.settings is not None:
            for node in nodes_with(expression, (pb.OP_COLUMN,)):
                if list(node.parts) == ["current_schema"]:
                    node.step.op = pb.OP_CALL
                    node.step.arity = 0
        if any("_populate_record" in name for name in expression.names):
            await self._row_type(expression)
        if not _uses_sequences(expression):
            return
        constants = list(decode_values(expression.constants, intervals=True))
        for node in list(nodes_of(expression)):
            if node.op == pb.OP_CALL and node.name in _OF_SEQUENCES and node.children:
                argument = without_casts(node.children[0], with_sizes=True)
                if type(argument.value) is str and not argument.value.isdigit():
                    name = await self.name(".".join(parts_in(argument.value, folds=self._call.dialect.folds_names)))
                    constants[argument.step.argument] = spelt(f"{schema_of(name)}.{own_name(name)}")
        expression.ClearField("constants")
        encode_values(constants, expression.constants)

    async def _row_type(self, expression: pb.Expression) -> None:
        """Resolve the table in ``json_populate_record(NULL::t, …)``."""
        for node in list(nodes_of(expression, with_values=False)):
            if "_populate_record" in node.name and node.children and (cast := node.children[0]).is_cast:
                table = await self.name(".".join(parts_in(cast.name)))
                cast.step.argument = self._add_name(expression, cast.step.argument, spelt(table))

    async def _view(self, command: pb.CreateViewCommand, reads_temporary: bool) -> None:
        """Give the text of a view the full names, and make the view temporary if one of its tables is."""
        from kvql.parser import parse
        from kvql.printer import unparse

        if reads_temporary and command.materialized:
            return  # the statement refuses this
        if reads_temporary and "." not in command.name:
            command.name = full_name(TEMPORARY, command.name)
        if reads_temporary and not is_temporary(self._new_name(command.name)):
            raise errors.error(errors.INVALID_DEFINITION, "cannot create temporary relation in non-temporary schema")
        for select in (await self._call.work.aside(parse, command.text))[:1]:
            command.text = unparse(await self._in_tree(select, frozenset()))

    async def _in_tree(self, node: Any, of_with: frozenset[str]) -> Any:
        if type(node) is tuple:
            return tuple([await self._in_tree(one, of_with) for one in node])
        if not isinstance(node, Node):
            return node
        await self._call.work.turn()
        if isinstance(node, ast.TypeName):
            key = await self.type(node.name)
            return ast.TypeName(named(key).title) if key.startswith(ENUM_KEY) else node
        fields = {}
        name_key = self._call.dialect.name_key
        if clause := getattr(node, "with_", None):
            own = [name_key(one.name.text) for one in clause.queries]
            seen = [of_with.union(own if clause.recursive else own[:at]) for at in range(len(own))]
            queries = [await self._in_tree(*both) for both in zip(clause.queries, seen, strict=True)]
            fields["with_"] = changed(clause, queries=tuple(queries))
            of_with = of_with.union(own)
        of_members = isinstance(node, ast.Source) and node.members
        if isinstance(node, ast.Source | ast.Join) and (of_members or name_key(node.namespace.text) not in of_with):
            fields["namespace"] = ast.Name(await self.name(with_public(node.namespace.text)))
        for field in node._fields:
            if field not in fields:
                fields[field] = await self._in_tree(getattr(node, field), of_with)
        return changed(node, **fields)


def _is_in_catalog(name: str) -> bool:
    if not is_of_catalog(name):
        return False
    from kvql_server.sql.system_catalog import exists

    return exists(name)
