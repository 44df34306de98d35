"""Functions that make the syntax tree nodes of CREATE, ALTER and DROP. The parser calls them."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Any, Final

from kvql import ast, errors
from kvql.ast import Alteration, Constraint, Expression, FieldDef, Name, Select, TypeName
from kvql.node import changed
from kvql.parser.build import tuning
from kvql.parser.build.expressions import Step, part
from kvql.parser.build.literals import table_name
from kvql.span import Span
from kvql.support.records import NamedTuple
from kvql.values import INTEGER_MAX, INTEGER_MIN

_Names = tuple[Name, ...]
_Trait = dict[str, Any]
"""A clause that can stand in any order, as the fields of the node that it sets. One with a ``kind`` is a constraint."""
_Field = tuple[FieldDef, tuple[Constraint, ...]]
_Filling = tuple[Select | None, bool]


def _trait(field: str, value: Any, *, span: Span) -> _Trait:
    return {field: value}


def _merged(traits: Iterable[_Trait], span: Span) -> _Trait:
    out: _Trait = {}
    for trait in traits:
        for name, value in trait.items():
            if out.setdefault(name, value) != value:
                raise errors.error(
                    errors.SYNTAX, f"conflicting clauses for {name.replace('_', ' ').upper()}", span=span
                )
    return out


def _unsupported(what: str, span: Span | None, hint: str | None = None) -> errors.Error:
    return errors.error(errors.NOT_SUPPORTED, f"{what[:80]} is not supported", hint=hint, span=span)


# ── columns and constraints ───────────────────────────────────────────────────────────────────────────────────────


def _key(kind: str, columns: _Names = (), *, span: Span) -> _Trait:
    return {"kind": kind, "columns": columns}


def unique_key(nulls_equal: bool | None, columns: _Names = (), *, span: Span) -> _Trait:
    return {"kind": "UNIQUE", "columns": columns, "nulls_equal": bool(nulls_equal)}


def key_of_index(word: str, index: Name, *, span: Span) -> _Trait:
    return {"kind": "UNIQUE" if word.upper() == "UNIQUE" else "PRIMARY KEY", "index": index}


def counting_key(*, span: Span) -> _Trait:
    return {"kind": "PRIMARY KEY", "identity": "ON NULL"}


def check(condition: Expression, *, span: Span) -> _Trait:
    return {"kind": "CHECK", "check": condition}


def references(parent: Name, columns: _Names, *, span: Span) -> _Trait:
    return {"kind": "FOREIGN KEY", "parent": parent, "parent_columns": columns}


def foreign_key(columns: _Names, references: _Trait, *, span: Span) -> _Trait:
    return references | {"columns": columns}


def reaction(word: str, *, span: Span) -> str:
    return {"ACTION": "", "NULL": "SET NULL", "DEFAULT": "SET DEFAULT"}.get(word.upper(), word.upper())


def _identity(when: str, options: tuple[_Trait, ...] = (), *, span: Span) -> _Trait:
    return {"identity": when, "sequence": _sequence(options, span)}


def _collation(step: Step | None) -> str:
    return step[1] if step else ""


def collated(trait: _Trait, collation: Step | None, *, span: Span) -> _Trait:
    return trait | {"collation": _collation(collation)} if collation else trait


def named_constraint(name: Name | None, constraint: _Trait, traits: Iterable[_Trait], *, span: Span) -> Constraint:
    fields = _merged([constraint, *traits], span)
    if fields["kind"] != "FOREIGN KEY" and fields.keys() & {"on_delete", "on_update", "match_full"}:
        raise errors.error(errors.SYNTAX, "ON DELETE, ON UPDATE and MATCH must follow REFERENCES", span=span)
    if fields.get("deferred") and not fields.setdefault("deferrable", True):
        raise errors.error(errors.SYNTAX, "a constraint that is INITIALLY DEFERRED must be DEFERRABLE", span=span)
    return Constraint(name=name, **fields, span=span)


def field(
    name: Name, type: TypeName | None, collation: Step | None, traits: tuple[_Trait, ...], *, span: Span
) -> _Field:
    """Return a column, and its constraints as they would be written for the table."""
    own: list[_Trait] = []
    constraints: list[tuple[Name | None, _Trait, list[_Trait]]] = []
    label = None
    collated_by = _collation(collation)
    for trait in map(dict, traits):
        collated_by = trait.pop("collation", collated_by)
        if "kind" in trait:
            constraint = trait | {"columns": () if "check" in trait else (name,)}
            own += [{"identity": constraint.pop("identity")}] if "identity" in trait else []
            constraints.append((label, constraint, []))
        elif trait.keys() <= set(FieldDef._fields):
            own.append(trait)
        elif "label" not in trait:
            if not constraints:
                raise errors.error(
                    errors.SYNTAX, "a constraint option must come after the constraint that it applies to", span=span
                )
            constraints[-1][2].append(trait)
        label = trait.get("label")
    if label is not None:
        raise errors.error(errors.SYNTAX, "expected a constraint definition after the constraint name", span=label.span)
    made = FieldDef(name, type or TypeName("any"), **_merged(own, span), collation=collated_by, span=span)
    return made, tuple([named_constraint(*one, span=span) for one in constraints])


# ── CREATE ────────────────────────────────────────────────────────────────────────────────────────────────────────


def inclusion(word: str, name: str, *, span: Span) -> str:
    return "-" * (word.upper() == "EXCLUDING") + name.upper()


def like_table(word: str, namespace: Name, inclusions: tuple[str, ...] = (), *, span: Span) -> _Field:
    """Read ``LIKE t``. Before the name of a type, the word is the name of a column."""
    from kvql.values.sql_types import SQL_TYPES

    if not inclusions and namespace.text.lower() in SQL_TYPES:
        return FieldDef(Name(word, span=span), TypeName(namespace.text.lower()), span=span), ()
    return FieldDef(Name("", span=span), TypeName(""), like=namespace, including=inclusions, span=span), ()


def filling(select: Select | None = None, *, no_data: bool = False, span: Span) -> _Filling:
    return select, no_data


def create_table(
    if_not_exists: bool,
    namespace: Name,
    fields: tuple[_Field | Constraint, ...],
    options: tuple[ast.Option, ...],
    filling: _Filling = (None, False),
    *,
    table: bool = True,
    span: Span,
) -> ast.CreateNamespace:
    columns = tuple([one[0] for one in fields if isinstance(one, tuple)])
    constraints = tuple([each for one in fields for each in (one[1] if isinstance(one, tuple) else [one])])
    if filling[0] and (constraints or any(one != FieldDef(one.name, TypeName("any")) for one in columns)):
        raise errors.error(
            errors.SYNTAX, "the column list of CREATE TABLE AS cannot include types or constraints", span=span
        )
    stored = tuning.shown([one for one in options if table and tuning.is_of_table(one)])
    options = tuple([one for one in options if not (table and tuning.is_of_table(one))])
    return ast.CreateNamespace(
        namespace, columns, options, if_not_exists, table, constraints, *filling, tuning=stored, span=span
    )


def create_queue(if_not_exists: bool, namespace: Name, *, span: Span) -> ast.CreateNamespace:
    return ast.CreateNamespace(namespace, if_not_exists=if_not_exists, table=True, queue=True, span=span)


def unlogged_table(
    if_not_exists: bool, namespace: Name, fields: Any, options: Any, filling: _Filling = (None, False), *, span: Span
) -> Any:
    return changed(create_table(if_not_exists, namespace, fields, options, filling, span=span), unlogged=True)


def check_option(word: str | None = None, *, span: Span) -> str:
    return (word or "cascaded").lower()


def create_view(
    or_replace: bool,
    if_not_exists: bool,
    name: Name,
    columns: _Names,
    options: tuple[ast.Option, ...],
    select: Select,
    check_option: str | None,
    *,
    span: Span,
) -> ast.CreateView:
    stored = tuning.shown(options)
    if check_option:
        stored += (f"check_option={check_option}",)
    return ast.CreateView(name, select, columns, or_replace, if_not_exists, stored, span=span)


def create_materialized_view(
    if_not_exists: bool,
    name: Name,
    columns: _Names,
    options: tuple[ast.Option, ...],
    select: Select,
    no_data: bool,
    *,
    span: Span,
) -> ast.CreateView:
    return ast.CreateView(name, select, columns, False, if_not_exists, tuning.shown(options), True, no_data, span=span)


def refresh_concurrently(name: Name, no_data: bool, *, span: Span) -> ast.RefreshView:
    return ast.RefreshView(name, no_data, concurrently=True, span=span)


def materialized_kind(*, span: Span) -> str:
    return "MATERIALIZED VIEW"


class _Indexed(NamedTuple):
    path: Expression
    collation: str
    operators: str
    is_descending: bool
    has_other_nulls: bool


def operator_class(class_name: Name, options: tuple[ast.Option, ...] = (), *, span: Span) -> Name:
    """Leave out the options, which only tune PostgreSQL's index."""
    if not class_name.text.lower().endswith("_ops"):
        message = f'operator class "{class_name.text[:40]}" does not exist'
        raise errors.error(errors.SYNTAX, message, hint="put a comma between the fields", span=class_name.span)
    return class_name


def class_in_schema(schema: Name, name: Name, *, span: Span) -> Name:
    return name


def index_column(
    path: Expression, collation: Step | None, operators: Name | None, direction: bool, nulls: bool | None, *, span: Span
) -> _Indexed:
    has_other_nulls = nulls is not None and nulls != direction
    return _Indexed(
        path, _collation(collation), operators.text.lower() if operators else "", direction, has_other_nulls
    )


def create_index(
    unique: bool,
    concurrently: bool,
    if_not_exists: bool,
    name: Name | None,
    namespace: Name,
    method: Name | None,
    columns: tuple[_Indexed, ...],
    included: _Names | None,
    nulls_equal: bool | None,
    storage: tuple[ast.Option, ...],
    where: Expression | None,
    *,
    span: Span,
) -> ast.CreateIndex:
    using = "" if method is None or method.text.lower() == "btree" else method.text.lower()
    paths, collations, operators, _, _ = zip(*columns, strict=True)
    return ast.CreateIndex(
        namespace,
        paths,
        name,
        unique,
        if_not_exists,
        where,
        descending=tuple([at for at, one in enumerate(columns) if one.is_descending]),
        method=using,
        included=included or (),
        collations=collations if any(collations) else (),
        operators=operators if any(operators) else (),
        other_nulls=tuple([at for at, one in enumerate(columns) if one.has_other_nulls]),
        tuning=tuning.of_index(storage),
        nulls_equal=bool(nulls_equal),
        concurrently=concurrently,
        span=span,
    )


# ── sequences ─────────────────────────────────────────────────────────────────────────────────────────────────────

_NUMBERS: Final = {"START": "start", "INCREMENT": "increment", "MINVALUE": "minimum", "MAXVALUE": "maximum"}


def whole(digits: str, *, span: Span) -> int:
    if len(digits) > 30 or not INTEGER_MIN <= int(digits) <= INTEGER_MAX:
        raise errors.error(errors.OVERFLOW, "bigint out of range", span=span)
    return int(digits)


def sequence_number(word: str, whole: int, *, span: Span) -> _Trait:
    return {} if word.upper() == "CACHE" else {_NUMBERS[word.upper()]: whole}


def sequence_without(word: str, *, span: Span) -> _Trait:
    return {"cycle": False} if word.upper() == "CYCLE" else {f"no_{_NUMBERS[word.upper()]}": True}


def sequence_type(name: Name, *, span: Span) -> _Trait:
    return {"type": name.text.lower()}


def sequence_owner(dotted: _Names, *, span: Span) -> _Trait:
    if [name.text.upper() for name in dotted] == ["NONE"]:
        return {"table": Name("")}
    table, column = _column(dotted, span)
    return {"table": table, "column": column}


def restart_option(number: int | None = None, *, span: Span) -> _Trait:
    return {"restart": True, "restart_with": number}


def _column(dotted: _Names, span: Span) -> _Names:
    if len(dotted) not in (2, 3):
        raise errors.error(errors.SYNTAX, "the column name must be qualified, as in table.column", span=span)
    if len(dotted) == 2:
        return dotted
    return table_name(f"{dotted[0].text}.{dotted[1].text}", span=dotted[1].span or span), dotted[2]


def _sequence(options: Iterable[_Trait], span: Span) -> ast.SequenceOptions | None:
    fields = _merged(options, span)
    return ast.SequenceOptions(**fields, span=span) if fields else None


def create_sequence(if_not_exists: bool, name: Name, options: tuple[_Trait, ...], *, span: Span) -> ast.CreateSequence:
    return ast.CreateSequence(name, _sequence(options, span), if_not_exists, span=span)


def set_sequence(options: tuple[_Trait, ...], *, span: Span) -> Alteration:
    return Alteration("SET_SEQUENCE", sequence=_sequence(options, span), span=span)


def alter_sequence(if_exists: bool, name: Name, action: Alteration, *, span: Span) -> ast.Alter:
    return ast.Alter("SEQUENCE", name, (action,), if_exists, span=span)


# ── ALTER ─────────────────────────────────────────────────────────────────────────────────────────────────────────


def alter_table(
    kind: str, if_exists: bool, name: Name, actions: tuple[Any, ...], *, span: Span
) -> ast.Alter | ast.AlterNamespace:
    """Return ``AlterNamespace`` for the changes that ALTER NAMESPACE can make too, and ``Alter`` for all others."""
    is_plain = kind == "TABLE" and not if_exists
    actions = tuple([tuning.of_options(kind, one) if isinstance(one, tuning.Options) else one for one in actions])
    first = actions[0]
    if any(isinstance(one, tuple) for one in actions):
        if not is_plain or len(actions) > 1:
            hint = "set KVQL options in a separate, plain ALTER TABLE statement"
            raise _unsupported(f"ALTER {kind}{' IF EXISTS' * if_exists} with SET (…)", span, hint)
        return ast.AlterNamespace(name, first, span=span)
    if is_plain and len(actions) == 1 and first.action == "OWNER":
        return ast.AlterNamespace(name, owner=first.new_name, span=span)
    if is_plain and all(_is_plain_column(one) and one.if_exists == first.if_exists for one in actions):
        return ast.AlterNamespace(name, (), None, tuple([one.field for one in actions]), first.if_exists, span=span)
    return ast.Alter(kind, name, actions, if_exists, span=span)


def _is_plain_column(one: Alteration) -> bool:
    if one.action != "ADD_COLUMN" or one.field is None:
        return False
    return not (one.constraints or one.field.identity or one.field.generated)


def add_column(field: _Field, *, if_absent: bool = False, span: Span) -> Alteration:
    return Alteration("ADD_COLUMN", if_exists=if_absent, field=field[0], constraints=field[1], span=span)


def add_constraint(constraint: Constraint, *, span: Span) -> Alteration:
    return Alteration("ADD_CONSTRAINT", constraints=(constraint,), span=span)


def alter_constraint(name: Name, traits: tuple[_Trait, ...], *, span: Span) -> Alteration:
    constraint = named_constraint(None, {"kind": ""}, traits, span=span)
    return Alteration("ALTER_CONSTRAINT", name, constraints=(constraint,), span=span)


def _removal(
    action: str, if_exists: bool, name: Name | None = None, cascade: bool = False, *, span: Span
) -> Alteration:
    return Alteration(action, name, None, if_exists, cascade, span=span)


def alter_column(name: Name, change: Alteration, *, span: Span) -> Any:
    return changed(change, name=name, field=change.field and changed(change.field, name=name), span=span)


def _of_column(action: str, fields: _Trait, using: Expression | None = None, *, span: Span) -> Alteration:
    return Alteration(action, field=changed(FieldDef(Name(""), TypeName("")), **fields), using=using)


def set_type(type: TypeName, collation: Step | None, using: Expression | None = None, *, span: Span) -> Alteration:
    return _of_column("SET_TYPE", {"type": type, "collation": _collation(collation)}, using, span=span)


def set_default(default: Expression, *, span: Span) -> Alteration:
    return _of_column("SET_DEFAULT", {"default": default}, span=span)


def set_identity(changes: tuple[_Trait, ...], *, span: Span) -> Alteration:
    fields = _merged([one for one in changes if "identity" in one], span)
    fields["sequence"] = _sequence([one for one in changes if "identity" not in one], span)
    return _of_column("SET_IDENTITY", fields, span=span)


# ── DROP and the rest ─────────────────────────────────────────────────────────────────────────────────────────────


def drop_table(
    kind: str, if_exists: bool, names: _Names, cascade: bool, purge: bool = False, *, table: bool = True, span: Span
) -> ast.Drop | ast.DropNamespace:
    if kind == "TABLE" and len(names) == 1 and not cascade:
        return ast.DropNamespace(names[0], if_exists, purge, table, span=span)
    return ast.Drop(kind, names, if_exists, cascade, purge, span=span)


def drop_concurrently(if_exists: bool, names: _Names, cascade: bool, *, span: Span) -> ast.Drop:
    return ast.Drop("INDEX", names, if_exists, cascade, concurrently=True, span=span)


def drop_absent(loose_words: tuple[str, ...], *, span: Span) -> ast.Drop:
    """Read DROP … IF EXISTS for a kind of object that KVQL lacks. Only a notice uses the words after IF EXISTS."""
    upper = [part(word, span=span).upper() for word in loose_words]
    at = upper.index("IF")
    has_behaviour = len(upper) > at + 3 and upper[-1] in ("CASCADE", "RESTRICT") and upper[-2] not in (".", ",", "ON")
    text = ""
    for word in loose_words[at + 2 : len(upper) - has_behaviour]:
        is_attached = not text or text[-1] in "(.[" or word in "(),.[]"
        text += word if is_attached else f" {word}"
    if not text:
        raise errors.error(errors.SYNTAX, "syntax error at end of input", span=Span(span.end, span.end + 1))
    if upper.count("(") != upper.count(")"):
        raise errors.error(errors.SYNTAX, "unbalanced parentheses", span=span)
    cascade = has_behaviour and upper[-1] == "CASCADE"
    return ast.Drop(" ".join(upper[:at]), (), if_exists=True, cascade=cascade, absent=text, span=span)


def counter_column(dotted: _Names, *, span: Span) -> ast.Counter:
    table, column = _column(dotted, span)
    return ast.Counter(table, column, span=span)


def comment_on_column(dotted: _Names, text: ast.Operand | None, *, span: Span) -> ast.CommentOn:
    table, column = _column(dotted, span)
    return ast.CommentOn("COLUMN", table, text, column, span=span)


def comment_on_constraint(part: Name, name: Name, text: ast.Operand | None, *, span: Span) -> ast.CommentOn:
    return ast.CommentOn("CONSTRAINT", name, text, part, span=span)


def comment_on_index(kind: str, index: Name, table: Name, text: ast.Operand | None, *, span: Span) -> ast.CommentOn:
    if kind != "INDEX":
        raise errors.error(
            errors.SYNTAX, "ON with a table name can only be used for an index or a constraint", span=span
        )
    return ast.CommentOn(kind, table, text, index, span=span)


def set_constraints(names: _Names, deferred: bool, *, span: Span) -> ast.SetConstraints:
    return ast.SetConstraints(() if [one.text.upper() for one in names] == ["ALL"] else names, deferred, span=span)


def lock_mode(first: str, second: str, *, span: Span) -> str:
    return f"{first} {second}".upper()


def share_mode(word: str, *, span: Span) -> str:
    return f"SHARE {word.upper()} EXCLUSIVE"


def pragma(name: Name, value: Expression, *, span: Span) -> ast.SetConstraints | ast.UseRules:
    word = str(value.parts[0] if isinstance(value, ast.Column) else getattr(value, "value", "?")).lower()
    match name.text.lower(), word:
        case "foreign_keys", "on" | "true" | "1" | "off" | "false" | "0":
            return ast.SetConstraints((), word in ("off", "false", "0"), True, span=span)
        case "rules", "postgres" | "sqlite" | "kvql" | "kvql_0_10" | "postgres_0_10":
            return ast.UseRules(word, span=span)
    hint = "the supported pragmas are foreign_keys = ON | OFF and rules = postgres | sqlite | kvql | kvql_0_10"
    raise _unsupported(f"PRAGMA {name.text} = {word}", span, hint)


_PLAIN_ACTIONS: Final = ("rename_column", "rename_constraint", "validate_constraint", "drop_default", "set_not_null")
BUILDERS: Final[dict[str, Any]] = {
    **{
        f"trait_{name}": partial(_trait, name)
        for name in ("default", "generated", "on_delete", "on_update", "deferred")
    },
    **{f"trait_{name}": partial(_trait, name, True) for name in ("not_null", "match_full", "deferrable", "not_valid")},
    **{name: partial(Alteration, name.upper()) for name in (*_PLAIN_ACTIONS, "drop_not_null")},
    **{name: partial(_removal, name.upper()) for name in ("drop_column", "drop_constraint", "drop_identity")},
    "trait_name": partial(_trait, "label"),
    "trait_null": partial(_trait, "not_null", False),
    "trait_match_simple": partial(_trait, "match_full", False),
    "trait_not_deferrable": partial(_trait, "deferrable", False),
    "sequence_cycle": partial(_trait, "cycle", True),
    "sequence_name": partial(_trait, "name"),
    "primary_key": partial(_key, "PRIMARY KEY"),
    "identity_always": partial(_identity, "ALWAYS"),
    "identity_by_default": partial(_identity, "BY DEFAULT"),
    "table_constraint": partial(named_constraint, None),
    "no_filling": partial(filling, no_data=True),
    "create_namespace": partial(create_table, table=False),
    "alter_namespace": partial(alter_table, "TABLE", False),
    "add_absent_column": partial(add_column, if_absent=True),
    "add_identity": partial(_of_column, "ADD_IDENTITY"),
    "rename_to": partial(Alteration, "RENAME", None),
    "owner_to": partial(Alteration, "OWNER", None),
    "drop_namespace": partial(drop_table, "TABLE", table=False),
    "drop_indexes": partial(drop_table, "INDEX"),
}
