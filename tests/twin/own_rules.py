"""Compare statements on tables under KVQL's own rules with PostgreSQL: ``python -m tests.twin --own``.

The scenes are the usual ones, without the statements in ``AVOIDED``. The PostgreSQL port declares and loads the tables,
and Python's client sends the statements.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from decimal import Decimal
from typing import Any, Final, NamedTuple

import kvql
from kvql import ast
from tests.twin import intended, rewrites, scenes, tree
from tests.twin.compare import Difference, seconds
from tests.twin.model import Case
from tests.twin.runner import Runner
from tests.twin.sides import Answer, Outcome, Ports, Python, Side
from tests.twin.tree import Constant, Spelling, Sql
from tests.twin.vocabulary import Vocabulary

_KINDS: Final = ("expressions", "queries", "pairs", "writes", "constraints")
_OTHER_TYPES: Final = ("json", "jsonb", "float4", "bpchar", "cidr")
_SPELT_ALIKE: Final = ("text", "varchar", "name", "int2", "int4", "int8", "numeric", "uuid", "time", "macaddr", "mood")
_COMPARING: Final = re.compile(r"([<>!]?=|<>?|>|@>|<@|&&)\(|IN |BETWEEN |IS (NOT )?DISTINCT|array_(remove|position)")
_PRECISION: Final = re.compile(r"\b(time|timestamp|timestamptz)\(\d\)")
_OTHER_NAMES: Final = re.compile(r'\b(?:key|value)\b|"madeAt"|"T"')


class Avoided(NamedTuple):
    subject: str
    """The row of ``docs/reference/differences.md``."""
    applies: Callable[[Sql], object]
    """Tests one part of a statement."""


def _labelled(pattern: str) -> Callable[[Sql], object]:
    return lambda node: re.match(pattern, node.label)


def _typed(*types: str) -> Callable[[Sql], object]:
    return lambda node: node.type.removesuffix("[]") in types


def _makes_text(node: Sql) -> bool:
    """Return whether a value becomes a text that KVQL spells in its own way."""
    is_spelling = re.search(
        r"(::| to )(text|varchar|name)|^(concat|format|quote_|array_to_string|\|\|.*text)", node.label
    )
    return bool(is_spelling) and any(one.type not in _SPELT_ALIKE for one in tree.operands(node))


def _computes_array(node: Sql) -> bool:
    """Return whether arrays are put in order that may have got NULL from a column."""
    is_ordering = re.match(r"([<>]=?\(|BETWEEN |greatest|least)\S*\[\]|([<>]=?|min|max)\(anyarray", node.label)
    return bool(is_ordering) and any(label.lower().startswith("array") for label in tree.labels(node))


def _stores_null_item(node: Sql) -> bool:
    """Return whether a write or view builds an array that may contain NULL, which a later statement could sort."""
    if not re.match(r"assign .*\[\]$|CREATE VIEW", node.label):
        return False
    calls = [one for one in tree.walk(node) if one.type.endswith("[]") and one.label.lower().startswith("array")]
    items = [item for call in calls for item in tree.operands(call)]
    return not all(isinstance(item, Constant) and item.value(0) is not None for item in items)


def _order_of(node: Sql) -> Sql | None:
    return next((one for one in node.parts if isinstance(one, Sql) and one.label.startswith("ORDER BY")), None)


def _sorts(node: Sql) -> bool:
    return bool(_order_of(node)) or any(isinstance(part, str) and "ORDER BY" in part for part in node.parts)


def _sorts_built_arrays(node: Sql) -> bool:
    inside = tree.walk(node) if _sorts(node) else ()
    return any(one.type.endswith("[]") and one.label.lower().startswith("array") for one in inside)


def _has_interval_array(node: Sql) -> bool:
    """Return whether an argument, a sort key or a column of a query is an ``interval[]``."""
    operands = tree.operands(node)
    return any(_has_interval_array(one) if one.type == "query" else one.type == "interval[]" for one in operands)


def _sorts_interval_arrays(node: Sql) -> bool:
    is_ordering = _sorts(node) or re.match(r"(min|max|least|greatest)\(", node.label)
    return bool(is_ordering) and _has_interval_array(node)


def _orders_items(node: Sql) -> bool:
    """Return whether a query unnests labels or addresses, and puts something in order."""
    calls = [one for one in tree.walk(node) if one.label.startswith("unnest(")] if node.type == "query" else []
    has_items = any(one.type in ("mood[]", "inet[]") for call in calls for one in tree.operands(call))
    return has_items and re.search(r"ORDER BY| [<>]=? |BETWEEN|\b(min|max|least|greatest)\(", str(node)) is not None


def _hides_outer_column(node: Sql) -> bool:
    """Return whether WHERE in a subquery has a bare name that is also one of its aliases."""
    if not node.label.endswith(("query", "query)", "EXISTS")):
        return False
    for clauses in tree.walk(node):
        where = next((one for one in clauses.parts if isinstance(one, Sql) and one.label == "WHERE"), None)
        if where and isinstance(clauses.parts[0], Sql) and _uses_alias(where, clauses.parts[0]):
            return True
    return False


def _uses_alias(clause: Sql, select_list: Sql) -> bool:
    aliases = {item.parts[-1].split()[-1] for item in select_list.parts if len(item.parts) > 1}
    return any(_is_column(one) and str(one) in aliases for one in tree.walk(clause))


def _is_column(node: Sql) -> bool:
    return bool(node.type) and len(node.parts) == 1 and isinstance(node.parts[0], str)


def _sorts_by_hidden_column(node: Sql) -> bool:
    """Return whether an expression in ORDER BY names a column that is also an alias."""
    order = _order_of(node)
    return order is not None and order.label == "ORDER BY expression" and _uses_alias(order, node.parts[1])


def _has_bare_point(node: Sql) -> bool:
    return node.label.startswith("to_char(") and re.search(r"\.(S|MI|PR|PL| %)'", str(node)) is not None


def _has_empty_template(node: Sql) -> bool:
    is_of_time = node.label.startswith(("to_char(time", "to_char(interval"))
    return is_of_time and any(one.value(0) == "" for one in tree.constants(node))


def _reads_trailing_minus(node: Sql) -> bool:
    texts = [one.value(0) or "" for one in tree.constants(node)] if node.label.startswith("to_number(") else []
    return any(text.endswith("-") for text in texts) and any(re.search("PR|PL", text) for text in texts)


def _shifts_small_integer(node: Sql) -> bool:
    """The label can name a wider type than the operand has, and PostgreSQL chooses by the operand."""
    first = next(tree.operands(node), node)
    return node.label.startswith(("<<(int", ">>(int")) and first.type in ("int2", "int4")


def _compares_cast_decimal(node: Sql) -> bool:
    """Return whether a float meets a constant with the type ``numeric`` that no float equals."""
    operands = [*tree.operands(node)] if _COMPARING.match(node.label) else []
    decimals = [one for operand in operands if operand.type == "numeric" for one in tree.constants(operand)]
    texts = [one.value(0) for one in decimals if one.type == "numeric" and one.spelling is not Spelling.BARE]
    return any(one.type == "float8" for one in operands) and any(
        text and Decimal(text) != float(text) for text in texts
    )


def _compares_cast_float(node: Sql) -> bool:
    """Return whether a decimal meets a constant with the type ``float8`` whose digits are not exact."""
    operands = [*tree.operands(node)] if _COMPARING.match(node.label) else []
    floats = [one for one in operands if one.type == "float8" and not any(map(_is_column, tree.walk(one)))]
    texts = [one.value(0) for operand in floats for one in tree.constants(operand) if one.type == "float8"]
    is_inexact = any(text and Decimal(text) != float(text) for text in texts)
    return is_inexact and any(one.type == "numeric" for one in operands)


def _compares_constants(node: Sql) -> bool:
    """Return whether a constant float meets a constant decimal that no float equals."""
    if not _COMPARING.match(node.label) and not node.label.startswith(("nullif", "CASE", "row ")):
        return False
    fixed = [one for one in tree.operands(node) if not any(map(_is_column, tree.walk(one)))]
    decimals = [one for operand in fixed if operand.type == "numeric" for one in tree.constants(operand)]
    texts = [one.value(0) for one in decimals if one.type == "numeric"]
    is_inexact = any(text and Decimal(text) != float(text) for text in texts)
    return is_inexact and any(one.type == "float8" for one in fixed)


def _has_float_and_huge_number(node: Sql) -> bool:
    if node.label.startswith("pair "):
        has_float = "float8" in node.label
    else:
        has_float = any(one.type == "float8" for one in tree.operands(node))
    return has_float and re.search(r"\d{16}", str(node)) is not None


def _divides_sum(node: Sql) -> bool:
    return node.label.startswith("/(int") and any(label.startswith("sum(int") for label in tree.labels(node))


def _reads_filled_array(node: Sql) -> bool:
    """Return whether a call gets two dimensions from ``array_fill``."""
    calls = [one for one in tree.operands(node) if one.label.startswith("array_fill(")] if node.label else []
    return any(re.search(r"'\{\d,\d\}'", str(one)) for one in calls)


def _has_other_match(node: Sql) -> bool:
    is_pattern = isinstance(node, Constant) and node.theme == "pattern"
    return is_pattern and re.search(r"\||\\[wm]|\[\[:", node.value(0) or "") is not None


def _mixes_floats(node: Sql) -> bool:
    """Return whether a float shares a column with exact numbers."""
    if node.label.startswith("pair "):
        return "float8" in node.label and re.search("UNION|LATERAL", node.parts[-1]) is not None
    if node.label.startswith("UNION"):
        return {"float8", "numeric"} <= {one.type for one in tree.walk(node)}
    if node.label == "VALUES":
        for cells in zip(*map(tree.operands, node.parts[1].parts), strict=True):
            if len({one.type == "float8" for one in cells}) > 1:
                return True
    return False


def _inverts_bits(node: Sql) -> bool:
    return node.label.startswith("precedence") and "~ " in str(node)


def _stores_nan(node: Sql) -> bool:
    """Return whether a write contains NaN, or a variance of infinity, which is NaN too."""
    pattern = r"NaN|(var|stddev)\w*\([^()]*Infinity"
    return node.label.startswith(("INSERT", "UPDATE", "MERGE")) and re.search(pattern, str(node)) is not None


def _replaces_rows(node: Sql) -> bool:
    return node.label.startswith("MERGE") and "THEN DELETE" in str(node) and "THEN INSERT" in str(node)


def _returns_star(node: Sql) -> bool:
    return node.label == "UPDATE" and "UPDATE FROM" in tree.labels(node) and str(node).endswith("RETURNING *")


AVOIDED: Final = (
    Avoided("values inside JSON", _typed("json", "jsonb")),
    Avoided("`real`", _typed("float4")),
    Avoided("`char(n)`", _typed("bpchar")),
    Avoided("`cidr`", _typed("cidr")),
    Avoided("arrays", _labelled(r"subscript|SET .*\[item\]|generate_subscripts")),
    Avoided("arrays", lambda node: node.type == "float8[]"),  # JSON has no floats
    Avoided("nested arrays", _labelled(r"ARRAY\[\[|array_agg\(anyarray")),
    Avoided("nested arrays", _reads_filled_array),
    Avoided("NULL and arrays", _labelled(r"\|\|\(.*anycompatiblearray")),
    Avoided("NULL and arrays", _computes_array),
    Avoided("NULL and arrays", _sorts_built_arrays),
    Avoided("NULL and arrays", _stores_null_item),
    Avoided("sorting `interval[]`", _sorts_interval_arrays),
    Avoided("column aliases", _sorts_by_hidden_column),
    Avoided("column aliases", _hides_outer_column),
    Avoided("`INTERVAL '1.5' HOUR`", lambda node: node.label == "INTERVAL unit()" and "1.5" in str(node)),
    Avoided("`to_char(now(), '')`", _has_empty_template),
    Avoided("`to_number('12-', '99PR')`", _reads_trailing_minus),
    Avoided("`to_char(5, '9.PL')`", _has_bare_point),
    Avoided("`FM` before quotes in `to_char`", lambda node: node.label.startswith("to_char(") and 'FM"' in str(node)),
    Avoided("comparing a float", _compares_cast_decimal),
    Avoided("comparing a float", _compares_cast_float),
    Avoided("comparing a float", _compares_constants),
    Avoided("comparing a float", _has_float_and_huge_number),
    Avoided("`@@` between strings", _labelled(r"@@\((text|varchar|name)")),
    Avoided("an item of an [enum](schemas.md#create_type) or `inet` array", _orders_items),
    Avoided("whole rows", _labelled(r"row of a source|ROW$|row\(|unnamed columns: (s|count)")),
    Avoided("converting values to strings", _makes_text),
    Avoided("integers", _labelled(r"(to_hex|<<|>>)\(int[24]|pg_typeof")),
    Avoided("integers", _shifts_small_integer),
    Avoided("integers", _divides_sum),
    Avoided("converting values to strings", lambda node: node.type == "bytea[]"),
    Avoided("floats and other numbers in one result column", _mixes_floats),
    Avoided("NaN", _stores_nan),
    Avoided("precedence of `~`", _inverts_bits),
    Avoided("one statement deletes a referenced row and inserts it again", _replaces_rows),
    Avoided("regular expressions", _has_other_match),
    Avoided("times", _labelled(r"timezone\(|-\(date, date")),
    Avoided("times", lambda node: node.label.startswith("to_char(timestamp,") and re.search("TZ|tz", str(node))),
    Avoided("`RETURNING *` after FROM or USING", _returns_star),
)
ADAPTED: Final = (
    "case of names",
    "NULL in ORDER BY",
    "`'1'` in `abs('1')`, `1 = '1'` or `VALUES (2), ('1')`",
    "`timestamp(0)`",
)
"""The rows for which ``_adapted`` and ``_with_order_of_nulls`` spell a statement so that it has one meaning."""
NEVER_GENERATED: Final = {
    "a field that no document has": "needs documents",
    "`city` instead of `u.city`": "needs documents",
    "`qty = '10'`, where `qty` is a number in a document": "needs documents",
    "`unnest` or ANY on a field that is not an array": "needs documents",
    "order of JSON": "needs JSON",
    """storing `'{"a": 1}'`""": "needs JSON",
    "storing `'5'` in a JSON column": "needs JSON",
    'finding the string `"a"` in a JSON column `j`': "needs JSON",
    "different types": "operands are of one family",
    "SELECT without FROM": "only constants are selected so",
}
"""The rows that these scenes cannot show, each with the reason."""


def _takes_64_bits(case: Case, difference: Difference) -> bool:
    is_narrow = re.search(
        r"^(smallint|integer) out of range|range for type (smallint|integer)$", difference.expected.message
    )
    return is_narrow is not None and not difference.found.error


def _splits_month(case: Case, difference: Difference) -> bool:
    """Only intervals differ, and by no more than half a millionth of a day, to which PostgreSQL rounds."""
    is_scaled = any(re.match(r"[*/]\(.*interval", label) for label in tree.labels(case.sql))
    expected = difference.expected
    if not is_scaled or difference.aspect != "rows" or len(expected.rows) != len(difference.found.rows):
        return False

    def is_near(theirs: str | None, ours: str | None, type: str) -> bool:
        if type != "interval" or theirs is None or ours is None:
            return theirs == ours
        return abs(Decimal(seconds(theirs)) - Decimal(seconds(ours))) <= Decimal("0.0432")

    def order(row: Sequence[str | None]) -> list[tuple[str, Decimal]]:
        cells = zip(row, expected.types, strict=True)
        return [
            ("", Decimal(seconds(cell))) if cell and type == "interval" else (repr(cell), Decimal())
            for cell, type in cells
        ]

    has_column = any(one.type == "interval" and _is_column(one) for one in tree.walk(case.sql))
    has_months = has_column or re.search(r"\d (mon|year)|P1Y|' (YEAR|MONTH)", str(case.sql)) is not None
    sides = [one.rows if case.is_ordered else sorted(one.rows, key=order) for one in (expected, difference.found)]
    rows = zip(*sides, strict=True)
    # if the rows were exactly the same, only their order would differ, which is no matter of rounding
    is_reordered = sorted(map(order, expected.rows)) == sorted(map(order, difference.found.rows))
    return (
        has_months
        and not is_reordered
        and all(all(map(is_near, theirs, ours, expected.types)) for theirs, ours in rows)
    )


def _multiplied_degrees(statement: Sql) -> Sql:
    return rewrites.spelt_out(statement, r"degrees\(", "({0}::float8 * (180 / pi()))")


def _formatted_decimals(statement: Sql) -> Sql:
    return rewrites.spelt_out(statement, r"to_char\(float8", "to_char({0}::float8::text::numeric, {1})")


def _with_operands(statement: Sql, label: str, types: Sequence[str], template: str) -> Sql:
    """Put the operands of these types into a template, in the calls whose label matches a pattern."""
    changes: dict[Sql, Sql | None] = {}
    for call in tree.walk(statement):
        if re.match(label, call.label):
            operands = [one for one in tree.operands(call) if one.type in types]
            filled = {one: _filled(template, one) for one in operands}
            changes[call] = tree.rewritten(call, filled)
    return tree.rewritten(statement, changes)


def _filled(template: str, operand: Sql) -> Sql:
    parts = [operand if part == "{}" else part for part in re.split(r"(\{\})", template)]
    return tree.sql(*parts, type=operand.type)


def _folded_hours(statement: Sql) -> Sql:
    months = "date_trunc('month', ({})::interval)"
    folded = f"({months} + justify_hours(({{}})::interval - {months}))"
    return _with_operands(statement, r"extract|date_part|date_trunc|justify_|to_char", ["interval"], folded)


def _days_as_hours(statement: Sql) -> Sql:
    days = "CASE WHEN {1} ~* 'DD' THEN 0 ELSE extract(day FROM {0}::interval) END"
    call = "to_char({0}::interval + interval '-1 day +24 hours' * " + days + ", {1})"
    return rewrites.spelt_out(_folded_hours(statement), r"to_char\(interval", call)


def _all_digits(statement: Sql) -> Sql:
    return _with_operands(statement, "float8::numeric|assign float8 to numeric", ["float8"], "({})::text::numeric")


def _rounded_exactly(statement: Sql) -> Sql:
    return _with_operands(statement, r"(round|trunc|floor|ceil|ceiling)\(", ["int8"], "({})::numeric")


MEANINGS: Final = {
    intended.Entry("differences", "24 hours of an interval", lambda case, difference: False): _days_as_hours,
    intended.Entry("differences", "a float as `numeric`", lambda case, difference: False): _all_digits,
    intended.Entry("differences", "`ceil` of an integer", lambda case, difference: False): _rounded_exactly,
    intended.Entry("differences", "the last digit can differ", lambda case, difference: False): _multiplied_degrees,
    intended.Entry("differences", "`to_char` of a float", lambda case, difference: False): _formatted_decimals,
}
ENTRIES: Final = (
    *intended.ENTRIES,
    *MEANINGS,
    intended.Entry("differences", "have 64 bits, even in a `smallint` column", _takes_64_bits),
    intended.Entry("differences", "rounded to a millionth of a day", _splits_month),
)


def scene(vocabulary: Vocabulary, seed: int, number: int, focus: Sequence[str] = ()) -> scenes.Scene:
    # no column gets a type that would rule out most statements on its table
    types = [one for one in vocabulary.types if one not in _OTHER_TYPES]
    usual = scenes.scene(replace(vocabulary, types=types), seed, number, focus or _KINDS, 2 * scenes.CASES)
    _zone, *setup = usual.setup
    setup = [one for one in setup if one.sql.label != "CREATE VIEW" or not _is_avoided(one)]
    cases = [one for one in usual.cases if one.item is None and not _is_avoided(one)]
    return usual._replace(setup=[*map(_adapted, setup)], cases=[*map(_adapted, cases)])


def _is_avoided(case: Case) -> bool:
    return any(one.applies(node) for node in tree.walk(case.sql) for one in AVOIDED)


def _adapted(case: Case) -> Case:
    """Spell a statement so that both sets of rules give it one meaning. This replaces the names of the pair and those
    with capitals, removes the precision of times, and changes some constants."""
    done: dict[Sql, Sql] = {}

    def visit(part: Any, place: Sql) -> Any:
        if isinstance(part, str):
            part = _PRECISION.sub(r"\1", part)
            return _OTHER_NAMES.sub(lambda name: name[0].strip('"').lower() + "2", part).removeprefix("ONLY ")
        if part in done:
            return done[part]
        if isinstance(part, Constant):
            done[part] = _constant(part, place)
        else:
            parts = tuple(visit(one, part if part.label or part.type else place) for one in part.parts)
            done[part] = replace(part, parts=parts, label=visit(part.label, place))
        return done[part]

    return replace(case, sql=visit(case.sql, case.sql))


def _constant(constant: Constant, place: Sql) -> Constant:
    """Cast a quoted constant unless a column gives it its type. Give an array one dimension, and remove its NULLs."""
    text = constant.value(0)
    if text and constant.type.endswith("[]"):
        items = re.findall(r'"(?:[^"\\]|\\.)*"|[^{},"]+', text)
        is_searched = place.label.startswith(("ANY", "ALL", "SOME"))
        text = "{" + ",".join(one for one in items if one != "NULL" or is_searched) + "}"
    first = next(tree.operands(place), constant)
    is_beside_column = _COMPARING.match(place.label) and re.fullmatch(r'[\w."]+', str(first)) and first.parts
    is_assigned = place.label.startswith(("assign", "rows", "DEFAULT", "UPDATE", "INSERT"))
    is_assigned &= place.label != "UPDATE FROM"  # its VALUES are a source
    needs_cast = constant.spelling is Spelling.QUOTED and not (is_beside_column or is_assigned)
    return replace(constant, values=(text,), spelling=Spelling.CAST if needs_cast else constant.spelling)


def _with_order_of_nulls(text: str) -> str:
    """Give each key of ORDER BY the place that NULL has in PostgreSQL."""
    try:
        keys = kvql.parse_statement(text).find_all(ast.Order) if "ORDER BY" in text else []
    except kvql.Error:
        return text
    ends = {key.span.end: key.descending for key in keys if key.nulls_first is None}
    for end, is_descending in sorted(ends.items(), reverse=True):
        text = f"{text[:end]} NULLS {'FIRST' if is_descending else 'LAST'}{text[end:]}"
    return text


class _Crossed(Python):
    def __init__(self, ports: Ports) -> None:
        super().__init__(ports.python.connection)
        self._port = ports.port

    def ask(self, text: str, parameters: list[tuple[Any, str]] | None = None) -> Answer:
        for one in text.split("; ") if parameters is None else [text]:
            answer = super().ask(_with_order_of_nulls(one), parameters)
            if answer.error:
                break
        return answer

    def run(self, case: Case) -> Outcome:
        return self._port.run(case) if case.kind == "setup" else super().run(case)

    def clear(self) -> None:
        self._port.clear()


def runner(theirs: Side, ports: Ports, mirror: Side | None) -> Runner:
    return Runner(theirs, _Crossed(ports), mirror, entries=ENTRIES, meanings=MEANINGS, generate=scene)
