"""Rewrite the parts of a syntax tree that have a meaning only in other systems."""

from __future__ import annotations

from typing import Any

from kvql import ast, errors
from kvql.errors import Error, Reason
from kvql.hints import sql_functions as functions
from kvql.hints.writing import Advice, at_path, bounded, update
from kvql.node import Node, changed, found, replaced
from kvql.parser import parse
from kvql.printer import unparse, words
from kvql.span import Span


def correct(error: Error, text: str, namespace: str) -> Advice | None:
    """Correct a statement that the server has refused, if a rewrite concerns the place of the error."""
    statement = parse(text)[0]
    if isinstance(statement, ast.Alter) and error.reason == Reason.NO_DECLARED_FIELDS:
        return _for_documents(statement)
    if not isinstance(statement, ast.Select | ast.RowWrite | ast.DryRun | ast.CreateIndex | ast.UpdateKey | ast.Upsert):
        return None
    rewriter = Rewriter(text, error)
    meant = rewriter.statement(statement)
    return Advice(unparse(meant), rewriter.remark) if rewriter.has_mended else None


def _for_documents(alter: ast.Alter) -> Advice | None:
    """Turn DROP COLUMN and RENAME COLUMN into changes of all documents."""
    namespace = words.namespace(alter.name)
    fields = [at_path([one.name.text]) for one in alter.actions if one.name]
    match alter.actions:
        case [ast.Alteration("RENAME_COLUMN", new_name=ast.Name(new))]:
            assignments = [f"{at_path([new])} = {fields[0]}"]
        case actions if all(one.action == "DROP_COLUMN" for one in actions):
            assignments = []
        case _:
            return None
    has_field = " OR ".join([f"{one} IS NOT MISSING" for one in fields])
    return Advice(update(namespace, assignments, fields, [has_field]), "to change all documents,")


def expression(text: str) -> ast.Expression:
    select = parse(f"SELECT {bounded(text)}")[0]
    assert isinstance(select, ast.Select)
    made: ast.Expression = _without_spans(select.items[0].expression)
    return made


def _without_spans(node: Any) -> Any:
    """Drop the positions in a generated text, so that they are not taken for positions in the user's."""
    return replaced(
        node,
        Node,
        lambda one: changed(one, span=None, **{name: _without_spans(getattr(one, name)) for name in one._fields}),
    )


class Rewriter:
    """Rewrites the tree of ``text``. A part that is valid KVQL changes only if ``error`` points at it."""

    def __init__(self, text: str, error: Error | None = None) -> None:
        self._text = text
        self._error = error
        self._sources: set[str] = set()
        self._columns: set[tuple[str, ...]] = set()
        self.has_mended = False
        self.remark = ""

    def statement(self, statement: ast.Statement) -> ast.Statement:
        self._columns = {column.parts for column in found(statement, ast.Column)}
        for node in found(statement, Node):
            name = getattr(node, "alias", None) or getattr(node, "namespace", None)
            if isinstance(name, ast.Name) and not isinstance(node, ast.Item):
                self._sources.add(name.text)
        made: ast.Statement = self._visit(statement)
        return made

    def _visit(self, node: Any) -> Any:
        if isinstance(node, tuple):
            return tuple(map(self._visit, node))
        if not isinstance(node, Node):
            return node
        outer = self._before_parts(self._with_texts(node))
        inner = changed(outer, **{name: self._visit(getattr(outer, name)) for name in outer._fields})
        made = self._after_parts(inner)
        if made is not inner:
            self._note(node.span)
        return made

    def _is_at(self, span: Span | None) -> bool:
        place = None if self._error is None else self._error.span
        return place is None or (span is not None and span.start < place.end and place.start < span.end)

    def _note(self, span: Span | None) -> None:
        self.has_mended |= self._is_at(span)

    def _has_failed(self, node: Node, sqlstate: str) -> bool:
        return self._error is not None and self._error.sqlstate == sqlstate and self._is_at(node.span)

    # ── texts in double quotes ────────────────────────────────────────────────────────────────────────────────────

    def _with_texts(self, node: Node) -> Any:
        """Read double quotes as SQL++ and MySQL do, in the places where a constant is usual."""
        match node:
            case ast.Compare(_, left, right) if not isinstance(left, ast.Literal) and not self._is_quoted(left):
                return changed(node, right=self._as_text(right))
            case ast.Quantified(_, left):
                return changed(node, left=self._as_text(left))
            case ast.Like(_, pattern):
                return changed(node, pattern=self._as_text(pattern))
            case ast.In(_, items):
                return changed(node, items=tuple(map(self._as_text, items)))
            case ast.Assignment(target, value) if not self._is_quoted(target):
                return changed(node, value=self._as_text(value))
            case ast.Call(_, (first, *rest)) if not self._is_quoted(first):
                return changed(node, arguments=(first, *map(self._as_text, rest)))
            case ast.Chain(first, (("->" | "->>" as sign, path),)):
                return changed(node, rest=((sign, self._as_text(path)),))
            case ast.Insert(rows=rows):
                return changed(node, rows=tuple(tuple(map(self._as_text, row)) for row in rows))
        return node

    def _is_quoted(self, node: Node) -> bool:
        return node.span is not None and self._text[node.span.start : node.span.end].endswith('"')

    def _as_text(self, node: ast.Expression) -> ast.Expression:
        if not (isinstance(node, ast.Column) and len(node.parts) == 1 and node.span and self._is_quoted(node)):
            return node
        if self._error and self._has_failed(node, errors.UNKNOWN_COLUMN):
            # with a similar name, the server's guess is the better one
            self.has_mended |= not self._error.facts.get("suggestion")
        self.remark = "double quotes are for field names; if you mean a string,"
        return ast.Literal(self._text[node.span.start + 1 : node.span.end - 1].replace('""', '"'))

    # ── clauses ───────────────────────────────────────────────────────────────────────────────────────────────────

    def _before_parts(self, node: Node) -> Any:
        match node:
            case ast.Update(assignments=assignments):
                return self._with_paths(node, assignments)
            case ast.TableFunction(ast.Call(name, arguments), alias) if name.lower() == "json_each":
                call = self._with_texts(node.call)
                if len(arguments) == 2 and not node.columns:
                    self._note(node.span)
                    inner = functions.inside(*call.arguments)
                    alias = alias or ast.Name(name)
                    if (alias.text, "key") in self._columns:
                        self.remark = f"if {inner} is an object,"
                        return changed(node, call=expression(f"jsonb_each({inner})"), alias=alias)
                    self.remark = f"if {inner} is an array,"
                    items = expression(f"jsonb_array_elements({inner})")
                    return changed(node, call=items, alias=alias, columns=(ast.Name("value"),))
        return node

    def _with_paths(self, node: ast.Update, assignments: tuple[ast.Assignment | ast.Removal, ...]) -> Any:
        """Turn ``value = json_set(value, …)`` and its relatives into SET and REMOVE with paths."""
        edits: list[Any] = []
        for one in assignments:
            parts = self._edits(one, len(assignments) > 1) if isinstance(one, ast.Assignment) and not one.loop else []
            if parts:
                self._note(node.span if self._has_failed(node, errors.SYNTAX) else one.span)
            edits += parts or [one]
        edits.sort(key=lambda one: isinstance(one, ast.Removal))
        where = node.where
        match edits:
            case [ast.Assignment(_, old), ast.Removal(removed)] if old == removed and tuple(edits) != assignments:
                # a field is renamed; documents without it would get a null
                test = expression(f"{unparse(old)} IS NOT MISSING")
                where = ast.And((where, test)) if where else test
        return changed(node, assignments=tuple(edits), where=where)

    def _edits(self, assignment: ast.Assignment, has_others: bool) -> list[Any]:
        target = assignment.target
        match self._with_texts(assignment.value):
            case ast.Call(name, (document, *rest)) if document == target and rest:
                paths = rest if name.lower() == "json_remove" else rest[::2]
                texts = list(map(functions.path_text, paths))
                # these functions apply one path after the other, so positions in arrays can shift
                if not all(texts) or "$" in texts or "#" in "".join(texts) or (paths[1:] and "[" in "".join(texts)):
                    return []
                if name.lower() == "json_remove":
                    return [ast.Removal(_target(target, path)) for path in paths]
                if name.lower() == "json_set" and functions.are_edits(rest):
                    pairs = zip(paths, rest[1::2], strict=True)
                    return [ast.Assignment(_target(target, path), value) for path, value in pairs]
            case ast.Chain(ast.Column(("value",)) as document, rest) if document == target and has_others:
                names = [one.value for sign, one in rest if sign == "-" and isinstance(one, ast.Literal)]
                if len(names) == len(rest) and all(isinstance(one, str) and one.isidentifier() for one in names):
                    return [ast.Removal(_target(target, ast.Literal(f"$.{one!s}"))) for one in names]
        return []

    # ── expressions and sources ───────────────────────────────────────────────────────────────────────────────────

    def _after_parts(self, node: Node) -> Any:
        match node:
            case ast.Field(ast.Call(name, arguments), "id" | "expiration" as field) if name.lower() == "meta":
                key = "key" if field == "id" else "key.expires_at"
                return expression(".".join([*map(unparse, arguments), key]))
            case ast.Call(name, (_,)) if name.lower() == "length" and self._refuses_json(node):
                return changed(node, name="json_length")
            case ast.Call():
                if other := functions.renamed(node):
                    return changed(node, name=other)
                if text := functions.translated(node):
                    return expression(text)
            case ast.Chain(first, (("->" | "->>", path),)) if functions.path_text(path):
                return expression(functions.inside(first, path))
            case ast.Chain(first, (("+", second),)):
                return self._sum(node, functions.operand(first), unparse(second))
            case ast.Star(str(field), path) if self._is_field(field, node):
                return changed(node, qualifier="value", path=(field, *path))
            case ast.Source(ast.Name(dotted), None, False, alias, ()) if "." in dotted:
                if dotted.partition(".")[0] in self._sources:
                    call: Any = expression(f"unnest({dotted})")
                    return ast.TableFunction(call, alias or ast.Name(dotted.rpartition(".")[2]))
        return node

    def _refuses_json(self, node: Node) -> bool:
        return (
            self._error is not None
            and self._has_failed(node, errors.UNKNOWN_FUNCTION)
            and self._error.reason == Reason.JSON_OPERAND
        )

    def _is_field(self, name: str, star: ast.Star) -> bool:
        """Return whether the name before ``.*`` is a field. A very short one is rather a forgotten alias."""
        is_suspect = self._has_failed(star, errors.UNKNOWN_TABLE) and len(self._sources) <= 1
        is_alias = len(name) <= 2 or name.lower() in ("excluded", "old", "new")
        words = self._text.lower().split()
        if name.lower() == "value" or "returning" in words:  # only SELECT can make a column of each field
            return False
        return is_suspect and not is_alias and name.lower() not in words

    def _sum(self, node: Node, left: str, right: str) -> Node:
        if right.startswith("["):
            return expression(f"array_cat({left}, {right})")
        if right.startswith("{"):
            return expression(f"coalesce({left}, {{}}) || {right}")
        if right.startswith("'") and self._refuses_json(node):
            return expression(f"array_append({left}, {right})")
        return node


def _target(document: ast.Expression, path: ast.Expression) -> Any:
    return expression(functions.inside(document, path))
