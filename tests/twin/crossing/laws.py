"""Check what must hold under all rules and in all zones. These laws need no PostgreSQL."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from typing import Any, Final, NamedTuple

from tests.twin import spelling, tree
from tests.twin.crossing.stage import ROWS, Broken, Refused, Stage
from tests.twin.sides import Ports, Side
from tests.twin.vocabulary import Vocabulary

_EQUAL: Final = ("{0} = {1}", "{0} = {1}", "{0} IN ({1}, {1})", "{0} IS NOT DISTINCT FROM {1}", "NOT ({0} <> {1})")
_CONTAINS: Final = ("{0} @> {1}", "{0} <@ {1}")


def _stored(stage: Stage, side: Side, name: str, table: str = "t") -> dict[int, Any]:
    """Return the values of a column by their ids, as a session reads them."""
    answer = stage.ask(side, f"SELECT id, {name} FROM {table} WHERE {name} IS NOT NULL ORDER BY id")
    return {int(id): value for id, value in answer.values or answer.rows}


def value_is_found(stage: Stage) -> None:
    """A value that a session reads finds its row, as a parameter and as a constant."""
    dice = stage.dice
    for column in (stage.columns[0], stage.columns[2]):
        side = stage.user
        for id, value in _stored(stage, side, column.name).items():
            text = spelling.as_text(value, column.type)
            has_items = column.type.endswith("[]") and "NULL" not in str(text)
            form = dice.pick(_EQUAL + _CONTAINS if has_items else _EQUAL)
            # Python's own values stand for JSON and intervals, and these have no text of PostgreSQL
            has_text = side is not stage.ports.python or not column.type.startswith(("jsonb", "interval"))
            if has_text and dice.chance(0.5):
                answer = stage.attempt(side, f"SELECT id FROM t WHERE {form.format(column.name, tree.quoted(text))}")
            else:
                # without a cast, a text beside a JSON column must spell an object or an array
                is_json_string = not has_text and column.type == "jsonb" and isinstance(value, str)
                condition = form.format(column.name, "$1::text" if is_json_string else "$1")
                answer = stage.attempt(side, f"SELECT id FROM t WHERE {condition}", value)
            if (str(id),) not in answer.rows:
                raise Broken(f"row {id} is not found by its own value")
            stage.script.pop()


def unique_holds(stage: Stage) -> None:
    """A unique column refuses the values that it has, as any session reads them. No session sees two equal ones."""
    for name in ("a", "c"):
        _check_unique(stage, name)


def _check_unique(stage: Stage, name: str) -> None:
    dice = stage.dice
    definition = f"(id int8, x {stage.declared[name]} {dice.pick(('UNIQUE', 'UNIQUE', 'PRIMARY KEY'))})"
    with stage.created(dice.pick((stage.owner, stage.user)), "TABLE", "u", definition):
        rows = f"SELECT id, {name} FROM t WHERE {name} IS NOT NULL"
        stage.ask(stage.owner, f"INSERT INTO u {rows} ON CONFLICT DO NOTHING")
        for id, value in _stored(stage, stage.user, "x", "u").items():
            if not stage.attempt(stage.user, "INSERT INTO u VALUES (-1, $1)", value).error:
                raise Broken(f"the value of row {id} is taken again")
            stage.script.pop()
        for side in (stage.owner, stage.user):
            if stage.ids(side, "SELECT min(id) FROM u GROUP BY x HAVING count(*) > 1"):
                raise Broken("a unique column has equal values")


def index_changes_no_answer(stage: Stage) -> None:
    dice = stage.dice
    queries = [f"SELECT id FROM t WHERE n IN (0, 1) AND {stage.condition()} ORDER BY id" for _ in range(3)]
    queries.append(f"SELECT id FROM t ORDER BY a{dice.pick(('', ' DESC'))}, id LIMIT 3")
    indexes = [dice.pick(("(a)", "(a)", "(n, a)", "(a, b)")), dice.pick(("(b)", "(c)", "USING gin (c)"))]
    queries += [f"SELECT id FROM t WHERE n IN (0, 1) AND {stage.cast_condition()} ORDER BY id" for _ in range(2)]
    _check_indexes(stage, indexes, queries)


def partial_index_changes_no_answer(stage: Stage) -> None:
    """If the sessions dispute a row, an index for the condition or one for its opposite lacks it."""
    condition = stage.disputed_condition()
    both = (condition, f"NOT {condition}")
    queries = [f"SELECT id FROM t WHERE n IN (0, 1) AND {one} ORDER BY id" for one in both]
    _check_indexes(stage, [f"(n) WHERE {one}" for one in both], queries)


def partial_index_tells_casts_apart(stage: Stage) -> None:
    """Conditions that differ only in a cast, or in the spelling of the number inside it, need different rows."""
    conditions = [f"n::text = {number}::text" for number in ("1.0", "1")]
    conditions += [f"n = 0.6::{type}" for type in ("numeric", "int", "numeric(3, 0)")]
    conditions += [stage.cast_condition() for _ in range(2)]
    queries = [f"SELECT id FROM t WHERE n IN (0, 1) AND {one} ORDER BY id" for one in conditions]
    _check_indexes(stage, [f"(n) WHERE {stage.dice.pick(conditions)}"], queries)


def _check_indexes(stage: Stage, indexes: list[str], queries: list[str]) -> None:
    declarer, reader = stage.dice.some((stage.owner, stage.user), 2, 2)
    before = [stage.attempt(reader, query) for query in queries]
    with ExitStack() as stack:
        for number, definition in enumerate(indexes):
            stack.enter_context(stage.created(declarer, "INDEX", f"i{number}", f"ON t {definition}"))
        for query, expected in zip(queries, before, strict=True):
            # an index may spare a query the row that made it fail
            if not expected.error and stage.attempt(reader, query) != expected:
                raise Broken("an index has changed an answer")


def write_changes_shown_rows(stage: Stage) -> None:
    """UPDATE and DELETE change the rows that SELECT shows: in the table, in a view, and in a view of this view."""
    dice = stage.dice
    user = stage.user
    condition = stage.disputed_condition()
    with ExitStack() as stack:
        target = "t"
        where = f" WHERE {condition}"
        if dice.chance(0.8):
            is_in_column = dice.chance(0.3)
            query = f"SELECT *, {condition} AS fits FROM t" if is_in_column else f"SELECT * FROM t{where}"
            stack.enter_context(stage.created(stage.owner, "VIEW", "v", f"AS {query}"))
            target = "v"
            where = " WHERE fits" if is_in_column else dice.pick(("", "", f" WHERE {stage.condition()}"))
        if dice.chance(0.2):
            stack.enter_context(stage.created(dice.pick(stage.ports), "VIEW", "w", f"AS SELECT * FROM {target}{where}"))
            target = "w"
            where = ""
        every = stage.ids(user, "SELECT id FROM t")
        shown = stage.ids(user, f"SELECT id FROM {target}{where}")
        with stage.undone(user):
            write = dice.pick((f"DELETE FROM {target}", f"UPDATE {target} SET n = -1"))
            returned = stage.ids(user, f"{write}{where} RETURNING id")
            untouched = stage.ids(user, "SELECT id FROM t WHERE n >= 0")
        if sorted(returned) != sorted(shown) or sorted(shown + untouched) != sorted(every):
            raise Broken("the write has changed other rows than SELECT shows")


def checked_view_takes_shown_rows(stage: Stage) -> None:
    """A view WITH CHECK OPTION takes a row if, and only if, it then shows it."""
    user = stage.user
    query = f"SELECT * FROM t WHERE {stage.disputed_condition()}"
    row = f"SELECT -1, n, a, b, c FROM t WHERE id = {stage.dice.random.randrange(ROWS)}"
    with stage.created(stage.owner, "VIEW", "v", f"AS {query} WITH CHECK OPTION"):
        with stage.undone(user):
            if not stage.ids(user, f"INSERT INTO t {row} RETURNING id"):
                return  # both ports have refused to load this row
            is_shown = -1 in stage.ids(user, "SELECT id FROM v")
        with stage.undone(user):
            error = stage.attempt(user, f"INSERT INTO v {row}").error
    if error not in ("", "44000"):
        raise Refused(error)
    if is_shown == bool(error):
        raise Broken("CHECK OPTION and SELECT disagree about a row")


Law = Callable[[Stage], None]
LAWS: Final[dict[Law, int]] = {
    value_is_found: 1,
    unique_holds: 1,
    index_changes_no_answer: 1,
    partial_index_changes_no_answer: 1,
    partial_index_tells_casts_apart: 1,
    write_changes_shown_rows: 2,
    checked_view_takes_shown_rows: 1,
}
"""The laws, each with its number of trials in a scene. A trial leaves the table as it was."""


class Finding(NamedTuple):
    law: str
    scene: int
    reason: str
    script: list[str]

    def __str__(self) -> str:
        return "\n".join([f"-- {self.law}, scene {self.scene}: {self.reason}", *self.script])


def search(
    ports: Ports, vocabulary: Vocabulary, seed: int, number: int, counts: Counter[str], laws: Iterable[Law] = LAWS
) -> Iterator[Finding]:
    """Try the laws in one scene. ``counts`` gets the numbers of statements and trials."""
    stage = Stage(ports, vocabulary, seed, number, counts)
    try:
        stage.set_up()
    except (Broken, Refused) as e:
        yield Finding("set_up", number, str(e), stage.script)
        return
    setup = stage.script
    for law in laws:
        for trial in range(LAWS[law]):
            # a trial is the same whichever others run
            stage.dice.random.seed(f"{seed} {number} {law.__name__} {trial}")
            stage.script = [*setup]
            try:
                law(stage)
                counts[f"{law.__name__}: held"] += 1
            except Refused as e:
                counts[f"{law.__name__}: refused with {e}"] += 1
            except Broken as e:
                yield Finding(law.__name__, number, str(e), stage.script)
