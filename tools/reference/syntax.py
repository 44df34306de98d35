"""Convert grammar rules to the nodes of a diagram.

Helper rules (``opt_ttl``, ``pairs``, ``assignments``) are replaced by their content. Parts that users know by name
(key, value, duration, expression) become boxes.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Final

from lark import Token
from lark.grammar import NonTerminal
from lark.grammar import Terminal as LarkTerminal
from lark.load_grammar import load_grammar

from tools.make_grammar import GRAMMAR, NOTIONS, read_grammar
from tools.reference.nodes import Box, Many, Maybe, Node, Row, Word, either, row

# Grammar rules that the diagrams show as a box, each with the text in the box. Most texts are also used in error
# messages.
_PARTS: Final[dict[str, str]] = {
    **{rule: notion for notion, rules in NOTIONS for rule in rules if rule not in ("scope", "member")},
    "column": "column or field",
    "call": "function call",
    "case": "CASE …",
    "data": "query or write",
    "write": "write",
    "select": "SELECT …",
    "path": "column or field",
    "place": "column or field",
    "conflict": "ON CONFLICT …",
    **dict.fromkeys(("full_query", "union_term", "set_term", "from_first", "summarize"), "SELECT …"),
    **dict.fromkeys(("label", "short_alias", "column_name", "constraint_name", "typed_word"), "name"),
    "merge_name": "namespace",
    "named_body": "query or write",
    "op_expr": "expression",
    "table_constraint": "constraint",
    "constraint_trait": "constraint option",
    "sequence_options": "sequence options",
    "alteration": "change of a table",
    "group": "group",
    "item": "result column",
    "with": "WITH …",
    "table": "source",
    "file": "file with options",
    "postfix": "expression",
    "join": "JOIN …",
    "window": "window",
    "orders": "order",
    "field": "field definition",
    "heading": "alias and columns",
    "limits": "LIMIT …",
    "table_function": "function with rows",
    "keyword_call": "call with keywords",
    "json_object": "json object",
    "json_array": "json array",
}
# More specific texts for some boxes of the diagrams. The key is a pair: the grammar rule that contains the box, and the
# rule that the box stands for.
_LABELS: Final[dict[tuple[str, str], str]] = {
    ("columns", "path"): "column",
    ("option", "alias"): "setting",
    ("field", "field_name"): "field",
    ("opt_format", "alias"): "format",
    ("opt_file_format", "file_format"): "format",
    ("savepoint", "alias"): "savepoint",
    ("savepoint_name", "alias"): "savepoint",
    ("create_role", "user"): "role",
    ("drop_role", "user"): "role",
    ("cancel", "user"): "session",
    ("opt_from_revision", "number"): "revision",
    ("as_of", "number"): "revision",
    ("opt_from_alias", "from_alias"): "AS a",
    ("heading", "from_alias"): "AS a",
    ("table_function", "from_name"): "function",
    ("names", "alias"): "column",
    ("keyword_call", "expr"): "e",
    ("opt_length", "expr"): "e",
    ("opt_update_alias", "alias"): "alias",
    ("opt_delete_alias", "alias"): "alias",
    ("insert", "select"): "VALUES … or SELECT …",
    ("grant", "user"): "user or role",
    ("revoke", "user"): "user or role",
    ("source_file", "text"): "file",
    ("import", "text"): "file",
    ("export", "text"): "file",
    ("copy", "copy_path"): "file",
    ("copy_from", "copy_path"): "file",
    ("copy_option", "copy_name"): "setting",
    ("copy_option", "copy_value"): "value",
    ("call", "NAME"): "function",
    ("loose_word", "NAME"): "word",
    ("primary", "NAME"): "type",
}
_LITERALS: Final[dict[str, str]] = {
    "BAREWORD": "word", "WORD": "word", "NAME": "name", "QNAME": '"quoted name"', "STRING": "'text'",
    "E_STRING": "e'text\\n'", "X_STRING": "x'1fff'", "WPARAM": ":parameter", "PARAM": ":parameter", "INT": "number",
    "DECIMAL": "0.5", "FLOAT": "1e3", "DURATION": "60s", "CAST_OP": "::", "JSON_STRING": '"text"',
    "JSON_NUMBER": "number", "DOLLAR_STRING": "$$text$$", "SIGNED_INT": "number", "LOOSE_SIGNS": "sign",
    "COMPRESSOR": "method",
    "LIST_OPTION": "option",
    "QUALIFIED": "public.name", "QUALIFIED_TYPE": "schema.type", "BRACKETED": "[name]", "TYPED_STRING": "'text'",
}  # fmt: skip
# The grammar divides the sources of FROM, so that a query can have further brackets. Diagrams show simpler rules.
_SHOWN_AS: Final = {"table": "named_table", "inner_tables": "joined"}
_SIGNS: Final = {
    "_DOT_STAR": ".*",
    "_MEMBER_STEP": ".*",
    "_EMPTY_BRACKETS": "[]",
    "_ARROW": "=>",
    "_SCHEMA": "pg_catalog.",
}
# Keywords that the grammar also accepts as names. Diagrams show them only as keywords.
_ALSO_WORDS: Final = frozenset({"TIMESTAMP", "INTERVAL", "HISTORY", "SAVEPOINT"})


@lru_cache
def _rules() -> dict[str, Any]:
    text = read_grammar()
    grammar, _ = load_grammar(text, GRAMMAR.name, [], False)  # type: ignore[no-untyped-call]  # Lark has no types here
    return {str(name): tree for name, _, tree, _ in grammar.rule_defs}


def of_rule(rule: str) -> Node:
    """Return the diagram of a grammar rule, as nodes. The rule itself never becomes a box."""
    if rule == "select":  # the grammar divides a query into many rules; show the usual one, and the others as boxes
        rest = [Maybe(Many(Box("UNION …", "UNION …"))), of_rule("opt_order"), of_rule("opt_limits")]
        return row([Maybe(_use("with", rule)), of_rule("simple_select"), *rest])
    if rule in _SHOWN_AS:
        return of_rule(_SHOWN_AS[rule])
    if rule == "summarized":  # without read_csv(…) and its like, which the part `file` describes
        return either([(_use("namespace", rule),), (_use("file", rule),)])
    if rule == "bracketed":  # without its further brackets
        return _node(_rules()[rule].children[0], rule)
    if rule == "union":
        return either([(of_rule("union_step"),), (of_rule("intersect_step"),)])
    if rule in ("update_scope", "delete_scope"):
        sources = "opt_source" if rule == "update_scope" else "opt_using"
        return row([of_rule(sources), of_rule("opt_where"), of_rule("opt_batches")])
    if rule in ("insert", "update", "delete"):
        tree = _rules()[rule]
        # the second alternative of UPDATE and DELETE differs only in an alias without AS
        return row([Maybe(_use("with", rule)), _node(tree if rule == "insert" else tree.children[0], rule)])
    return _node(_rules()[rule], rule)


def _node(tree: Any, rule: str) -> Node:
    if isinstance(tree, NonTerminal):
        return _use(str(tree.name), rule)
    if isinstance(tree, LarkTerminal):
        name = str(tree.name)
        keyword = name.startswith("_") or name not in _LITERALS
        word = _SIGNS.get(name) or name.lstrip("_").partition("_")[0]
        return Word(word) if keyword else Box(_LABELS.get((rule, name), _LITERALS[name]))
    if isinstance(tree, Token):
        return Word(str(tree)[1:-1])
    match tree.data:
        case "value" | "literal":
            return _node(tree.children[0], rule)
        case "maybe":
            return Maybe(_node(tree.children[0], rule))
        case "expr":
            item = _node(tree.children[0], rule)
            operator = str(tree.children[1])
            several = item if operator == "?" else Many(item)
            return several if operator == "+" else Maybe(several)
        case "expansion":
            return row([_node(child, rule) for child in tree.children])
        case "expansions":
            ways = [_way(child, rule) for child in tree.children if not _is_a_word(child)]
            return either([way.items if isinstance(way, Row) else (way,) for way in ways])
        case _:
            raise ValueError(f"the grammar has {tree.data}, which the diagrams do not know")


def _way(tree: Any, rule: str) -> Node:
    return _node(tree.children[0] if tree.data == "alias" else tree, rule)


def _is_a_word(way: Any) -> bool:
    """Return whether this part of a rule exists only so that a keyword can also be a name. Diagrams leave it out."""
    if way.data != "alias":
        return False
    expansion, builder = way.children
    first = expansion.children[0].children[0]
    alone = len(expansion.children) == 1 and isinstance(first, LarkTerminal) and first.name in _ALSO_WORDS
    return alone or builder.name == "call"


def _use(name: str, rule: str) -> Node:
    if (rule, name) == ("named_table", "heading"):  # the rule `table` adds the query without it
        return of_rule("opt_heading")
    part = _PARTS.get(name)
    label = _LABELS.get((rule, name), part)
    if label is not None:
        return Box(label, part or "")
    return of_rule(name)
