"""Print the statements that create, alter and drop tables, views, indexes and sequences."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Final, TypeVar

from kvql.language.names import quoted
from kvql.printer import expressions, queries
from kvql.v1 import kvql_pb2 as pb
from kvql.values import NAMESPACE_LENGTH_MAX, sql_types
from kvql_server.model.commit_statement_format import CUT, UNNAMED
from kvql_server.sql.expressions.decompiler.statements import Decompiler
from kvql_server.sql.expressions.decompiler.styles import Shown

T = TypeVar("T")
_ACTIONS: Final[dict[int, str]] = {
    pb.Alteration.ADD_COLUMN: "ADD COLUMN {field} {constraints}",
    pb.Alteration.DROP_COLUMN: "DROP COLUMN {name}",
    pb.Alteration.RENAME_COLUMN: "RENAME COLUMN {name} TO {new}",
    pb.Alteration.SET_TYPE: "ALTER COLUMN {name} TYPE {type}",
    pb.Alteration.SET_DEFAULT: "ALTER COLUMN {name} SET DEFAULT {default}",
    pb.Alteration.DROP_DEFAULT: "ALTER COLUMN {name} DROP DEFAULT",
    pb.Alteration.SET_NOT_NULL: "ALTER COLUMN {name} SET NOT NULL",
    pb.Alteration.DROP_NOT_NULL: "ALTER COLUMN {name} DROP NOT NULL",
    pb.Alteration.ADD_IDENTITY: "ALTER COLUMN {name} ADD GENERATED … AS IDENTITY",
    pb.Alteration.SET_IDENTITY: "ALTER COLUMN {name} SET …",
    pb.Alteration.DROP_IDENTITY: "ALTER COLUMN {name} DROP IDENTITY",
    pb.Alteration.ADD_CONSTRAINT: "ADD {constraints}",
    pb.Alteration.DROP_CONSTRAINT: "DROP CONSTRAINT {name}",
    pb.Alteration.RENAME_CONSTRAINT: "RENAME CONSTRAINT {name} TO {new}",
    pb.Alteration.VALIDATE_CONSTRAINT: "VALIDATE CONSTRAINT {name}",
    pb.Alteration.ALTER_CONSTRAINT: "ALTER CONSTRAINT {name} …",
    pb.Alteration.RENAME: "RENAME TO {new}",
    pb.Alteration.OWNER: "OWNER TO {new}",
    pb.Alteration.SET_SCHEMA: "SET SCHEMA {new}",
    pb.Alteration.ADD_VALUE: "ADD VALUE ?",
    pb.Alteration.ADD_VALUE_BEFORE: "ADD VALUE ? BEFORE ?",
    pb.Alteration.RENAME_VALUE: "RENAME VALUE ? TO ?",
    pb.Alteration.SET_STORAGE: "SET (…)",
    pb.Alteration.RESET_STORAGE: "RESET (…)",
    pb.Alteration.SET_LOGGED: "SET LOGGED",
    pb.Alteration.SET_UNLOGGED: "SET UNLOGGED",
}
_CHECK_OPTIONS: Final = {
    "check_option=local": "WITH LOCAL CHECK OPTION",
    "check_option=cascaded": "WITH CASCADED CHECK OPTION",
}


class Parts:
    """Prints the expressions and queries of a definition through the decompiler."""

    def __init__(self, request: pb.Request, style: Shown) -> None:
        self._style = style
        self._decompiler = Decompiler(request, style)
        self.names = style.tables

    def table(self, given: str) -> str:
        return self._style.table(given or self._style.in_use).text

    def each(self, show: Callable[[T], str], items: Iterable[T], separator: str = ", ") -> str:
        texts = []
        for item in items:
            if not self._style.takes(1):
                texts.append(CUT)
                break
            texts.append(show(item))
        return separator.join(texts)

    def columns(self, names: Sequence[str]) -> str:
        return f"({self.each(name, names)})" if names else ""

    def expression(self, expression: pb.Expression) -> str:
        tree = self._decompiler.tree(expression)
        return "" if tree is None else expressions.expression(tree)

    def select(self, select: pb.SelectCommand) -> str:
        return queries.select(self._decompiler.select(select))


def words(*parts: str) -> str:
    """Join the parts that are not empty."""
    return " ".join(filter(None, parts))


def clause(keyword: str, content: str) -> str:
    return f"{keyword} {content}" if content else ""


def flag(keyword: str, is_set: object) -> str:
    return keyword if is_set else ""


def full_name(given: str) -> str:
    return ".".join(map(name, given.split(".", 1)))


def name(given: str) -> str:
    return quoted(given[:NAMESPACE_LENGTH_MAX]) if given else ""


def statement(out: Parts, request: pb.Request) -> str:
    """Return the text of a statement that changes a definition, and an empty text for any other."""
    kind = request.WhichOneof("command")
    match None if kind is None else getattr(request, kind):
        case pb.CreateNamespaceCommand() as create:
            return _create(out, create)
        case pb.AlterNamespaceCommand() as change:
            return _alter_namespace(out, change)
        case pb.DropNamespaceCommand(namespace=namespace, table=is_table):
            return words("DROP TABLE" if is_table else "DROP NAMESPACE", out.table(namespace))
        case pb.RestoreNamespaceCommand(namespace=namespace, name=new):
            return words("RESTORE NAMESPACE", flag(f"{name(namespace)} AS", new), out.table(new or namespace))
        case pb.CreateIndexCommand() as index:
            return _create_index(out, index)
        case pb.DropIndexCommand() as index_drop:
            return words("DROP INDEX", _object(out, "INDEX", index_drop.name))
        case pb.CreateViewCommand() as view:
            verb = "CREATE OR REPLACE VIEW" if view.or_replace else "CREATE VIEW"
            verb = "CREATE MATERIALIZED VIEW" if view.materialized else verb
            head = words(verb, out.table(view.name), out.columns(view.columns))
            endings = [flag(text, option in view.tuning) for option, text in _CHECK_OPTIONS.items()]
            return words(head, "AS", out.select(view.select), *endings, flag("WITH NO DATA", view.no_data))
        case pb.RefreshViewCommand() as refresh:
            head = words("REFRESH MATERIALIZED VIEW", flag("CONCURRENTLY", refresh.concurrently))
            return words(head, out.table(refresh.name), flag("WITH NO DATA", refresh.no_data))
        case pb.CreateSequenceCommand() as sequence:
            return words("CREATE SEQUENCE", _object(out, "SEQUENCE", sequence.name))
        case pb.CreateSchemaCommand() as schema:
            return words("CREATE SCHEMA", _object(out, "SCHEMA", schema.name))
        case pb.CreateTypeCommand() as enum:
            return words("CREATE TYPE", _object(out, "TYPE", enum.name), f"AS ENUM ({CUT})")
        case pb.AlterCommand() as alter:
            actions = out.each(partial(_action, out), alter.actions)
            return words("ALTER", _kind(alter.kind), _object(out, alter.kind, alter.name), actions)
        case pb.DropCommand() as drop:
            names = out.each(partial(_object, out, drop.kind), drop.names)
            return words("DROP", _kind(drop.kind), names, flag("CASCADE", drop.cascade))
        case pb.CommentCommand() as comment:
            what = _object(out, comment.kind, comment.name) + flag(f".{name(comment.part)}", comment.part)
            return words("COMMENT ON", _kind(comment.kind), what, "IS ?")
    return ""


def _kind(kind: str) -> str:
    return kind if kind == "MATERIALIZED VIEW" else name(kind)


def _object(out: Parts, kind: str, given: str) -> str:
    if kind not in ("INDEX", "SEQUENCE", "SCHEMA", "TYPE"):
        return out.table(given)
    out.names[UNNAMED] = None
    return full_name(given)


def _create(out: Parts, create: pb.CreateNamespaceCommand) -> str:
    table = out.table(create.namespace)
    parts = out.each(partial(_field, out), create.fields)
    parts += clause(",", out.each(partial(_constraint, out), create.constraints))
    return words(
        "CREATE TABLE" if create.table else "CREATE NAMESPACE",
        table,
        flag(f"({parts})", parts),
        clause("WITH", _options(out, create)),
        f"AS {out.select(create.select)}" if create.HasField("select") else "",
    )


def _alter_namespace(out: Parts, alter: pb.AlterNamespaceCommand) -> str:
    return words(
        "ALTER TABLE" if alter.added else "ALTER NAMESPACE",
        out.table(alter.namespace),
        out.each(lambda field: f"ADD COLUMN {_field(out, field)}", alter.added),
        clause("SET", _options(out, alter)),
        clause("OWNER TO", name(alter.owner)),
    )


def _options(out: Parts, command: pb.CreateNamespaceCommand | pb.AlterNamespaceCommand) -> str:
    options = out.each(lambda option: f"{name(option)} = ?", command.option_names)
    return flag(f"({options})", options)


def _create_index(out: Parts, index: pb.CreateIndexCommand) -> str:
    def column(one: pb.IndexedColumn) -> str:
        return words(out.expression(one.expression) or out.each(name, one.path, "."), flag("DESC", one.descending))

    return words(
        "CREATE UNIQUE INDEX" if index.unique else "CREATE INDEX",
        name(index.name),
        f"ON {out.table(index.namespace)} ({out.each(column, index.columns)})",
        flag("NULLS NOT DISTINCT", index.nulls_equal),
        clause("WHERE", out.expression(index.where)),
    )


def _action(out: Parts, action: pb.Alteration) -> str:
    text = _ACTIONS.get(action.action, CUT).format(
        name=name(action.name),
        new=name(action.new_name),
        field=_field(out, action.field),
        type=_type(out, action.field),
        default=out.expression(action.field.default_value),
        constraints=out.each(partial(_constraint, out), action.constraints, " "),
    )
    return words(text.rstrip(), clause("USING", out.expression(action.using)), flag("CASCADE", action.cascade))


def _field(out: Parts, field: pb.FieldDefinition) -> str:
    if field.like:
        return f"LIKE {out.table(field.like)}"
    return words(
        name(field.name),
        _type(out, field),
        flag("NOT NULL", field.not_null),
        clause("DEFAULT", out.expression(field.default_value)),
        flag(f"GENERATED {field.identity} AS IDENTITY", field.identity in ("ALWAYS", "BY DEFAULT")),
        flag(f"GENERATED ALWAYS AS ({out.expression(field.generated)}) STORED", field.HasField("generated")),
    )


def _type(out: Parts, field: pb.FieldDefinition) -> str:
    return sql_types.shown(field.type) + flag(f"({out.each(str, field.type_arguments)})", field.type_arguments)


def _constraint(out: Parts, one: pb.ConstraintDefinition) -> str:
    return words(
        clause("CONSTRAINT", name(one.name)),
        one.kind,
        clause("USING INDEX", name(one.index)),
        flag("NULLS NOT DISTINCT", one.nulls_equal),
        f"({out.expression(one.check)})" if one.HasField("check") else out.columns(one.columns),
        f"REFERENCES {out.table(one.parent)}" if one.parent else "",
        out.columns(one.parent_columns),
        clause("ON DELETE", one.on_delete),
        clause("ON UPDATE", one.on_update),
        flag("NOT VALID", one.not_valid),
    )
