"""For a tree that an application has built or edited, ``unparse`` prints text with the same meaning, or refuses."""

import asyncio
import warnings
from collections import Counter
from contextlib import suppress
from datetime import date
from decimal import Decimal

import pytest

import kvql
import kvql.aio
import kvql.client
from kvql import ast
from kvql.compiler import compile_statement
from kvql.compiler.validation import executable
from tests.golden import harness
from tests.kvql.parser import corpus
from tests.kvql.syntax.edited_trees import Editor
from tests.kvql.syntax.test_golden_trees import trees
from tests.repetitions import enough

parse, expression = kvql.parse_statement, kvql.parse_expression
ONE, TWO, THREE = map(ast.Literal, (1, 2, 3))
N = ast.Column(("n",))
UNION = parse("SELECT n FROM a UNION SELECT n FROM b")
A, B = ast.Source(ast.Name("a")), ast.Source(ast.Name("b"))
TABLES = """
    CREATE TABLE a (n int); INSERT INTO a VALUES (1), (2), (3);
    CREATE TABLE b (n int); INSERT INTO b VALUES (3), (4);
"""


def select(value):
    return ast.Select((ast.Item(value),), source=A)


def all_of(source):
    return ast.Select((ast.Item(ast.Star()),), source=source)


@pytest.fixture(scope="module")
def con():
    with kvql.connect(":memory:", autocommit=True) as con:
        con.executescript(TABLES)
        yield con


# ── the generator ─────────────────────────────────────────────────────────────────────────────────────────────────


def request(tree):
    """Return the request that a connection would send for a tree, or None if it would raise one of our errors."""
    with suppress(kvql.Error):
        tree = executable(tree)
        for value in ("a", 1):
            with suppress(kvql.Error):
                return compile_statement(tree, {one.name: value for one in tree.find_all(ast.Param)} or None)
    return None


def outcome(con, statement, parameters):
    """Execute a statement and roll it back. Return its columns and rows, or None for an error."""
    try:
        cursor = con.execute(statement, parameters)
        return [one[0] for one in cursor.description or ()], sorted(map(repr, cursor.fetchall())), cursor.rowcount
    except kvql.Error:
        return None
    finally:
        con.execute("ROLLBACK TO before")


def outcomes(earlier, tree, text):
    """Return the results of a tree and of its text, in a store where the earlier statements of its script have run."""
    with kvql.connect(":memory:", autocommit=True) as con, warnings.catch_warnings():
        warnings.simplefilter("ignore")
        for statement in earlier:
            if not isinstance(statement, ast.Query | ast.Explain | ast.Begin | ast.Watch | ast.Pop | ast.Take):
                with suppress(kvql.Error):
                    con.execute(statement)
        con.executescript("BEGIN; SAVEPOINT before")
        parameters = {one.name: 1 for one in tree.find_all(ast.Param)} or None
        first, second, printed = (outcome(con, one, parameters) for one in (tree, tree, text))
        con.rollback()
    return (first, printed) if first == second else (None, None)  # the result is random, or counts up


@pytest.mark.guarantee("syntax-trees")
@pytest.mark.long
def test_each_field_of_each_class_in_the_golden_statements():
    scripts = [trees(path) for path in harness.scripts()]
    earlier = {id(tree): script[:at] for script in scripts for at, tree in enumerate(script)}
    editor = Editor([tree for script in scripts for tree in script], seed=107)
    counts, fields, wrong = Counter(), set(), []
    for field, original, tree in editor.edits(per_field=enough(16, soak=160)):
        fields.add(field)
        sent = request(tree)  # any exception other than ours fails the test
        try:
            text = kvql.unparse(tree)
        except (kvql.Error, TypeError):
            counts["rejected"] += 1
            continue
        if sent == request(parse(text)):
            counts["same request"] += 1
        elif not tree.find(ast.Explain, ast.Sampled):  # equivalent requests can have different plans and samples
            counts["executed"] += 1
            of_tree, of_text = outcomes(earlier[id(original)], tree, text)
            if of_tree != of_text:
                wrong.append((field, text, of_tree, of_text))
    assert not wrong
    assert len(fields) > 400
    assert counts["same request"] > 2 * counts["rejected"] > 1000
    assert counts["executed"] > 5


def test_the_parsers_trees_need_no_correction():
    for tree in [tree for text in corpus.valid() for tree in kvql.parse(text)]:
        assert executable(tree) is tree


# ── examples ──────────────────────────────────────────────────────────────────────────────────────────────────────


@pytest.mark.parametrize(
    ("tree", "text"),
    [
        (
            UNION.replace(where=expression("n > 2"), limit=THREE),
            "SELECT * FROM (SELECT n FROM a UNION SELECT n FROM b) WHERE n > 2 LIMIT 3",
        ),
        (UNION.replace(limit=THREE), "SELECT n FROM a UNION SELECT n FROM b LIMIT 3"),
        (parse("VALUES (1), (1)").replace(distinct=True), "SELECT DISTINCT * FROM (VALUES (1), (1))"),
        (
            all_of(UNION.source.replace(steps=[*UNION.source.steps, ast.SetStep("INTERSECT", parse("SELECT 4"))])),
            "(SELECT n FROM a UNION SELECT n FROM b) INTERSECT SELECT 4",
        ),
        (select(ast.Chain(ONE, (("+", TWO), ("*", THREE)))), "SELECT (1 + 2) * 3 FROM a"),
        (select(ast.Chain(ast.Literal(Decimal(5)), (("/", TWO),))), "SELECT '5'::decimal / 2 FROM a"),
        (select(ast.Compare("!=", N, ONE)), "SELECT n != 1 FROM a"),
        (select(ast.And((ast.Compare("=", N, ONE),))), "SELECT n = 1 FROM a"),
        (select(ast.Call("ABS", [N])), "SELECT ABS(n) FROM a"),
        (select(ast.Cast(N, ast.TypeName("VARCHAR(5)"))), "SELECT n::VARCHAR(5) FROM a"),
        (select(ast.Literal({"a": [1]})), 'SELECT {"a": [1]} FROM a'),
        (select(ast.Literal(date(2020, 1, 2))), "SELECT TIMESTAMP '2020-01-02T00:00:00Z' FROM a"),
        (select(ast.JsonArray((ONE, TWO))), "SELECT [1, 2] FROM a"),
        (
            all_of(ast.Joined(A, (ast.JoinStep("left", B, using=(ast.Name("n"),)),))),
            "SELECT * FROM a left JOIN b USING (n)",
        ),
        (
            all_of(
                ast.Joined(
                    A.replace(alias=ast.Name("x")),
                    (ast.JoinStep(",", A), ast.JoinStep("RIGHT", B, expression("a.n = b.n"))),
                )
            ),
            "SELECT * FROM a AS x CROSS JOIN a RIGHT JOIN b ON a.n = b.n",
        ),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_the_text_gives_the_result_of_the_tree(con, tree, text):
    assert kvql.unparse(tree) == text
    assert con.execute(text).fetchall() == con.execute(tree).fetchall()


@pytest.mark.parametrize(
    ("tree", "text"),
    [
        (ast.Column(('"n" FROM b --"',)), '"""n"" FROM b --"""'),
        (ast.Star(), "*"),
        (ast.Call("pg_catalog.lower", (N,)), "pg_catalog.lower(n)"),
        (expression("f(a => 1)").arguments[0], "a => 1"),
        (parse("DROP TABLE a CASCADE").replace(cascade=False), "DROP TABLE a"),
        (ast.Alter("TABLE", ast.Name("a"), parse("ALTER TABLE a ADD b int, DROP c").actions[:1]),
         "ALTER TABLE a ADD COLUMN b int"),
        (ast.Source(ast.Name("public.a")), "public.a"),
        (parse('SELECT "user", user FROM a'), 'SELECT "user", user FROM a'),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)  # fmt: skip
def test_printed_as(tree, text):
    assert kvql.unparse(tree) == text


def test_a_condition_that_a_loop_has_nested_deeply():
    condition = N
    for _ in range(150):
        condition = ast.And((condition, N))
    assert kvql.unparse(condition) == " AND ".join(["n"] * 151)


def test_a_tree_from_postgresqls_rules():
    tree = parse("""SELECT "J" -> 'a' -> 'b' ->> 'c' FROM docs WHERE j -> 'a' IS NULL""", postgres=True)
    assert kvql.unparse(tree) == "SELECT (J -> 'a' -> 'b') ->> 'c' FROM docs WHERE j -> 'a' IS NULL"


def test_names_keep_their_case_after_a_pragma():
    script = [ast.UseRules("postgres"), parse("SELECT Name, n FROM People")]
    assert kvql.unparse(script) == 'PRAGMA rules = postgres;\nSELECT "Name", n FROM "People"'


@pytest.mark.parametrize(
    ("tree", "reason"),
    [
        (parse("SUMMARIZE a").replace(where=expression("n = 1")), "lose or change Select.where"),
        (parse("SUMMARIZE a").replace(limit=ONE), "lose or change Select"),
        (parse("RESTORE k AS OF REVISION 1").replace(where=expression("n = 1")), "lose or change Restore.where"),
        (select(ast.Call("n, abs", (N,))), "lose or change Select.items"),
        (ast.Param("a; DROP TABLE b"), "2 statements"),
        (ast.Skipped("*/ DROP TABLE b /*"), "end the comment"),
        (
            parse("WITH RECURSIVE r (n) AS (SELECT 1 UNION SELECT n FROM r) SELECT * FROM r").transform(
                lambda node: node.replace(where=ONE) if isinstance(getattr(node, "source", 0), ast.Combined) else node
            ),
            "a recursive query",
        ),
        (ast.Get(()), "would not be valid"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_tree_without_a_text_is_refused(tree, reason):
    with pytest.raises(kvql.InterfaceError, match=reason):
        kvql.unparse(tree)


INVALID = [
    (select(ast.Compare("= 0 OR 1 =", N, ONE)), "Compare.operator must be one of"),
    (select(ast.Chain(ONE, (("plus", ONE),))), "an operator in Chain.rest"),
    (select(ast.Sign("*", ONE)), "Sign.operator must be one of"),
    (select(ast.And(())), "And.terms must not be empty"),
    (select(ast.Column(())), "Column.parts must not be empty"),
    (all_of(ast.Values(((),))), "at least one value"),
    (all_of(ast.Joined(A.replace(as_of=ast.AsOf(ONE)), (ast.JoinStep("CROSS", B),))), "AS OF applies to all tables"),
    (ast.Grant(("SELECT",), None, ast.Name("ann")), "Grant.privileges must be one of"),
    (ast.Import("a.csv"), "Import.path must be"),
]


@pytest.mark.parametrize(("tree", "message"), INVALID, ids=[message for _, message in INVALID])
def test_an_invalid_tree_names_its_field(con, tree, message):
    with pytest.raises(TypeError, match=message):
        kvql.unparse(tree)
    for run in (
        con.execute,
        con.cursor().execute,
        con.executescript,
        con.watch,
        lambda one: con.executemany(one, [()]),
    ):
        with pytest.raises(kvql.InterfaceError, match=message):
            run(tree)


def test_the_other_clients_refuse_an_invalid_tree_too():
    tree, message = INVALID[0]

    async def execute():
        async with kvql.aio.connect(":memory:") as con:
            await con.execute(tree)

    with pytest.raises(kvql.InterfaceError, match=message):
        asyncio.run(execute())
    with kvql.client.connect(":memory:") as client:
        with pytest.raises(kvql.InterfaceError, match=message):
            client.run(tree)
        assert list(client.run(ast.Select((ast.Item(ast.Compare("!=", ONE, TWO)),))).rows) == [(True,)]


def test_a_very_deep_tree(con):
    total = ONE
    for _ in range(1500):
        total = ast.Chain(total, [("+", ONE)])
    assert executable(select(total)).items[0].expression.rest == (("+", ONE),)
    with pytest.raises(kvql.InterfaceError, match="nested too deeply"):
        kvql.unparse(total)


@pytest.mark.parametrize(
    ("function", "text", "position"),
    [
        (kvql.parse, "GET a;\nSELECT 1 +\n  2 +;", (3, 6)),
        (kvql.parse_statement, "GET a;\n  GET b", (2, 3)),
        (kvql.parse_expression, "a > > 1", (1, 5)),
    ],
)
def test_a_syntax_error_has_a_line_and_a_column(function, text, position):
    with pytest.raises(kvql.ProgrammingError) as caught:
        function(text)
    assert (caught.value.line, caught.value.column) == position
