"""Generate cases. Each sends a shape several times in a row, often with special constants when it is prepared."""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from decimal import Decimal
from functools import cache
from random import Random

import kvql
from kvql import ast
from kvql.values import Json, from_python, literal
from tests.soak.column_statements import Statements
from tests.twin import model, scenes, tree, values, vocabulary
from tests.twin.expressions import can_be_bare
from tests.twin.roads import constraints, copies, documents
from tests.twin.roads.cases import PAUSE, Case, Sent
from tests.twin.spelling import of_bare

TIMES = 6
"""A statement gets its function on the first execution if it has parameters, and otherwise on the third. In embedded
mode, the second execution of a text makes its template, which has a function by the fifth."""
_ODD_ONES = (0, 1, 2, 2, 2, 4, 4)
_USUAL = {int: range(7), Decimal: [Decimal(one) for one in ("0.5", "2.0", "7.25")], bool: (True, False)}
_TEXTS = ("x", "xy", "Wien", "k3", "a", "city", "1", "2024-03-01", "%1%", '["x"]', '{"n": 2}', "{d,city}", "day")
_SPECIAL = (
    None, "", "null", "true", "0", "-1.50", "NaN", "[]", "{}", '"x"', "%", "now", "1 day", "2024-02-03T04:00:00Z",
    0, -1, 2**31, 2**62, Decimal("0.0"), Decimal("1.00"), 1.5, True, Json("[1]"),
)  # fmt: skip
_FIELDS = ("a", "b", "c", "n", "u", "at", "ref", "d.city", "b, c", "a, n", "tags", "ok", "(lower(u))")


def _wrapped(random: Random, burst: list[Sent]) -> list[Sent]:
    """Put some of the statements into a transaction, and sometimes let time pass."""
    chance = random.random()
    if chance < 0.3:
        start = random.choice((0, 0, 3))
        return [*burst[:start], Sent("BEGIN"), *burst[start:], Sent(random.choice(("COMMIT", "COMMIT", "ROLLBACK")))]
    if chance < 0.45:
        return [*burst[:-1], PAUSE, burst[-1]]
    return burst


def _in_one_session(random: Random, burst: list[Sent]) -> list[Sent]:
    """Put all statements into a transaction, or none. ``currval`` and advisory locks belong to a session, which ends at
    a restart. A transaction of a shared connection has another one."""
    if random.random() < 0.3:
        return [Sent("BEGIN"), *burst, Sent(random.choice(("COMMIT", "ROLLBACK")))]
    return burst


# ── the scenes of the twin ────────────────────────────────────────────────────────────────────────────────────────


def sent_of(case: model.Case, *, is_postgres: bool) -> list[Sent]:
    if not case.is_bound:
        return [Sent(text, (), case) for text in case.texts()]
    found = []
    for execution in range(case.executions):
        text, given = tree.render_bound(case.sql, execution)
        parameters = [value if is_postgres or not type or value is None else of_bare(value) for value, type in given]
        found.append(Sent(text, tuple(parameters), case))
    return found


def _repeated(random: Random, case: model.Case, has_parameters: bool) -> model.Case:
    constants = tree.constants(case.sql)
    if case.kind not in ("expressions", "queries", "writes", "repeats") or not constants:
        return case
    odd_one = random.choice(_ODD_ONES)

    def drawn(constant: tree.Constant, execution: int) -> str | None:
        is_odd = execution == odd_one and constant.theme != "key"
        if is_odd and random.random() < 0.15:
            return None
        value = values.draw(random, constant.type, 0.9 if is_odd else 0.1, constant.theme)
        is_spelt_alike = constant.spelling is not tree.Spelling.BARE or can_be_bare(constant.type, value)
        return value if is_spelt_alike else constant.values[0]

    chosen = constants if case.changes else random.sample(constants, min(len(constants), random.choice((1, 2, 9))))
    varied = {one: replace(one, values=tuple(drawn(one, at) for at in range(TIMES))) for one in chosen}
    return replace(case, sql=tree.rewritten(case.sql, varied), executions=TIMES, is_bound=has_parameters)


@cache
def _vocabulary() -> vocabulary.Vocabulary:
    return vocabulary.load()


def of_tables(random: Random, forms: tuple[bool, ...], *, is_postgres: bool = False) -> Case:
    focus = random.choice(((), ("expressions", "repeats"), ("queries", "repeats"), ("writes", "repeats", "effects")))
    scene = scenes.scene(_vocabulary(), random.getrandbits(32), 0, focus, 14)
    statements = [PAUSE]
    for case in scene.cases:
        burst = sent_of(_repeated(random, case, random.choice(forms)), is_postgres=is_postgres)
        if case.kind == "effects":
            statements += _in_one_session(random, [*map(Sent, case.before), *burst, *map(Sent, case.effects)])
            continue
        statements += map(Sent, case.before)
        if case.is_undone:
            statements += [Sent("BEGIN"), *burst, *map(Sent, case.probes), Sent("ROLLBACK")]
        else:
            statements += _wrapped(random, burst)
        statements += map(Sent, case.effects)
    indexes = [
        f"CREATE INDEX ON {table.name} ({', '.join([one.name for one in table.columns[at : at + width]])})"
        for table in scene.tables
        for at in range(len(table.columns) if not table.is_view else 0)
        for width in [random.choice((1, 1, 2))]
    ]
    setup = [Sent(text) for case in scene.setup for text in case.texts()]
    if is_postgres:
        statements += _wrapped(random, copies.into(random, scene.tables))
    return Case(tuple(setup), tuple(statements), tuple(indexes), is_postgres)


def of_tables_on_port(random: Random, forms: tuple[bool, ...]) -> Case:
    return of_tables(random, forms, is_postgres=True)


# ── short statements ──────────────────────────────────────────────────────────────────────────────────────────────


def _in_form(text: str, parameters: list, has_parameters: bool) -> Sent:
    if has_parameters:
        return Sent(text, tuple(parameters))
    with suppress(kvql.Error):
        rest = iter([literal(from_python(one)) for one in parameters])
        return Sent(re.sub(r"\?", lambda _: next(rest), text))
    return Sent(text, tuple(parameters))


def _mixed(
    random: Random, forms: tuple[bool, ...], texts, changes, bind: Callable[[str], tuple[str, list]]
) -> list[Sent]:
    """Send each of some texts several times. A change of the definitions may come between its last executions."""
    statements = []
    for _ in range(24):
        has_parameters = random.choice(forms)
        some = random.sample(texts, random.choice((1, 1, 1, 2)))
        burst = [_in_form(*bind(random.choice(some)), has_parameters) for _ in range(random.choice((3, TIMES, 9)))]
        if random.random() < 0.15:
            burst.insert(-1, Sent(random.choice(changes)))
        statements += _wrapped(random, burst)
    return statements


def of_short_forms(random: Random, forms: tuple[bool, ...]) -> Case:
    definition = random.choice(
        ("", "", "", "WITH (default_ttl = 3s)", "(total INTEGER, name TEXT, tags JSON, due TIMESTAMP)")
    )
    setup = [Sent(f"CREATE NAMESPACE n {definition}"), Sent("CREATE NAMESPACE m")]
    if random.random() < 0.25:
        setup.append(Sent("CREATE UNIQUE INDEX ON n (name)"))
    for key in documents.KEYS[:6]:
        setup += [Sent(f"INSERT INTO {name} VALUES (?, ?)", (key, documents.document(random))) for name in "nm"]
    short = [one for one in documents.WRITES if not re.match("INSERT|UPDATE n|DELETE FROM", one)]
    texts = [*random.sample(documents.SELECTS, 6), *random.sample(documents.WRITES, 6), *random.sample(short, 6)]
    texts += ["UPSERT ? ?", "PUT ? ?", "GET ?", "INSERT INTO n VALUES (?, ?)"] * 2

    def bind(text: str) -> tuple[str, list]:
        given = documents.parameters(text, random)
        if text in ("UPSERT ? ?", "PUT ? ?") and not definition.startswith("(") and random.random() < 0.7:
            given = [f"k{random.randrange(40)}", random.choice((1, 2, "word", "2.50", given[1]))]
        return text, given

    # these make sure that runs and merged INSERTs occur
    run = [_in_form(*bind("UPSERT ? ?"), forms[-1]) for _ in range(TIMES)]
    rows = [[f"new{at}", documents.document(random)] for at in range(TIMES)]
    merged = [Sent("BEGIN"), *[_in_form("INSERT INTO m VALUES (?, ?)", row, forms[-1]) for row in rows], Sent("COMMIT")]
    statements = (PAUSE, *run, *merged, *_mixed(random, forms, texts, documents.DEFINITIONS, bind))
    indexes = [f"CREATE INDEX ON {one}" for one in ("n (total)", "n (name, total)", "n (due)", "m (name)", "n (value)")]
    return Case(tuple(setup), statements, tuple(indexes), namespace="n")


def of_constraints(random: Random, forms: tuple[bool, ...], *, is_postgres: bool = False) -> Case:
    clauses = {
        "action": random.choice(("", "ON DELETE CASCADE ON UPDATE CASCADE", "ON DELETE SET NULL")),
        "when": random.choice(("", "DEFERRABLE INITIALLY DEFERRED")),
        "match": random.choice(("MATCH FULL", "")),
    }
    setup = [Sent(text.format(**clauses)) for text in constraints.SCHEMA]
    setup.append(Sent("INSERT INTO p (id) SELECT n FROM generate_series(100, 130) AS n"))
    others = [one for one in constraints.OTHERS if "lastval" not in one]  # a restart forgets it
    texts = [*constraints.FILLING * 2, *random.sample(others, 12), *["UPDATE p SET n = # WHERE id = #"] * 2]
    texts += () if is_postgres else constraints.SHORT
    statements = _mixed(random, forms, texts, constraints.DEFINITIONS, lambda text: constraints.bound(text, random))
    statements[:0] = [_in_form("UPDATE p SET n = ? WHERE id = ?", [at, 100 + at], forms[-1]) for at in range(TIMES)]
    if is_postgres:
        statements = [one._replace(text=_numbered(one.text)) if one.parameters else one for one in statements]
        statements += _wrapped(random, copies.into(random, copies.OF_CONSTRAINTS))
    indexes = [f"CREATE INDEX ON {one}" for one in ("p (n)", "p (up)", "c (p)", "c (n, id)", "t (d)", "u (name)")]
    return Case(tuple(setup), tuple(statements), tuple(indexes), is_postgres, namespace=random.choice("pu"))


def of_constraints_on_port(random: Random, forms: tuple[bool, ...]) -> Case:
    return of_constraints(random, forms, is_postgres=True)


def _numbered(text: str) -> str:
    numbers = iter(range(1, 100))
    return re.sub(r"\?", lambda _: f"${next(numbers)}", text)


# ── expressions on documents ──────────────────────────────────────────────────────────────────────────────────────


def _varied(random: Random, text: str, has_parameters: bool) -> list[Sent]:
    """Give one or two constants of a statement other values."""
    try:
        found = [one for one in kvql.parse_statement(text).find_all(ast.Literal) if one.span is not None]
    except kvql.Error:
        return []
    plain = {one.span: one for one in found if re.fullmatch(r"'[^']*'|[\d.]+|TRUE", text[slice(*one.span[:2])])}
    chosen = sorted(random.sample([*plain], min(len(plain), random.choice((1, 2)))))
    odd_one, burst = random.choice(_ODD_ONES), []
    for execution in range(TIMES if chosen else 3):
        made, given = text, []
        for span in reversed(chosen):
            value = plain[span].value
            if random.random() < (0.8 if execution == odd_one else 0.1):
                value = random.choice(_SPECIAL)
            elif random.random() < 0.6:
                value = random.choice(_USUAL.get(type(value), _TEXTS))
            made = made[: span.start] + ("?" if has_parameters else literal(value)) + made[span.end :]
            given.insert(0, value)
        burst.append(Sent(made, tuple(given) if has_parameters else ()))
    return burst


def of_documents(random: Random, forms: tuple[bool, ...]) -> Case:
    made, odd = Statements(random), random.choice((0.0, 0.05, 0.3))
    setup = [Sent("CREATE NAMESPACE t")]
    for number in range(random.choice((4, 12, 25))):
        setup.append(Sent("UPSERT ? ?" + random.choice(("", "", "", " TTL 3s")), (f"k{number}", made.document(odd))))
    shapes = (
        made.query,
        made.query,
        made.change,
        lambda: f"SELECT {made.call()} FROM t WHERE key = 'k1'",
        lambda: made.filled("SELECT key, {any} FROM t WHERE {truth}"),
        lambda: made.filled(f"SELECT key FROM t WHERE {random.choice('abcnu')} {{comparison}} {{any}}"),
        lambda: made.filled("UPDATE t SET z = {any} WHERE key = 'k2' RETURNING z"),
    )
    statements = [PAUSE]
    for _ in range(20):
        burst = _varied(random, random.choice(shapes)(), random.choice(forms))
        if burst and burst[0].verb == "DELETE":
            statements += [Sent("BEGIN"), *burst, Sent("SELECT key FROM t"), Sent("ROLLBACK")]
        elif burst:
            statements += _wrapped(random, burst)
    indexes = [f"CREATE INDEX ON t ({one})" for one in _FIELDS]
    return Case(tuple(setup), tuple(statements), tuple(indexes), namespace="t")


GENERATORS = {
    False: (of_short_forms, of_tables, of_constraints, of_documents),
    True: (of_constraints_on_port, of_tables_on_port),
}
"""The generators, by whether their cases have PostgreSQL's rules."""
