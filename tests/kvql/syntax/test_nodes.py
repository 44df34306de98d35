"""Walk, find, replace and print syntax trees, and the errors for wrong use."""

import pytest

import kvql
from kvql import ast
from kvql.language import node_fields
from tests.kvql.parser import corpus

QUERY = kvql.parse_statement("SELECT a, lower(b) FROM t WHERE c IN (SELECT d FROM u) ORDER BY e")


def test_nodes_come_before_their_parts_and_in_order():
    assert next(QUERY.walk()) is QUERY
    assert [column.parts[0] for column in QUERY.find_all(ast.Column)] == [*"abcde"]
    assert [type(node) for node in QUERY.find_all(ast.Call, ast.In)] == [ast.Call, ast.In]
    assert QUERY.find(ast.Source).namespace == ast.Name("t") and QUERY.find(ast.Cast) is None


def test_a_long_chain_needs_no_recursion():
    chain = kvql.parse_expression(" OR ".join(["a = 1"] * 3000))
    doubled = chain.transform(lambda node: ast.Literal(2) if node == ast.Literal(1) else node)
    assert doubled.find_all(ast.Literal) == [ast.Literal(2)] * 3000


def test_transform_does_not_see_its_own_results():
    made = QUERY.transform(lambda node: ast.Call("f", (node,)) if isinstance(node, ast.Column) else node)
    assert kvql.unparse(made) == "SELECT f(a), lower(f(b)) FROM t WHERE f(c) IN (SELECT f(d) FROM u) ORDER BY f(e)"
    assert QUERY.transform(lambda node: node) is QUERY


def test_replace_takes_lists_and_leaves_the_original():
    made = QUERY.replace(items=[ast.Item(ast.Star())], where=None, order_by=[])
    assert made == kvql.parse_statement("SELECT * FROM t") and QUERY.where is not None


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        (lambda: QUERY.replace(wehre=None), "Select has no field wehre; did you mean where?"),
        (lambda: ast.Name("a", colour=1), "Name has no field colour; its fields are: text"),
        (lambda: QUERY.replace(where="a > 1"), "not str; use kvql.parse_expression(text)"),
        (lambda: QUERY.replace(limit=5), "Select.limit must be Expression | None, not int; use kvql.ast.Literal"),
        (lambda: QUERY.replace(items=[ast.Star()]), "not a tuple of Star; use kvql.ast.Item(expression)"),
        (lambda: QUERY.replace(items=ast.Item(ast.Star())), "pass a tuple"),
        (lambda: QUERY.source.replace(namespace="t"), "use kvql.ast.Name(text)"),
        (lambda: QUERY.transform(lambda node: None), "to leave a node unchanged, return it"),
        (lambda: QUERY.transform(lambda n: ast.Star() if type(n) is ast.Name else n), "Source.namespace must be Name"),
        (lambda: QUERY.find("Column"), "such as kvql.ast.Column"),
        (lambda: kvql.unparse("SELECT 1"), "use kvql.unparse(kvql.parse(text))"),
        (lambda: kvql.unparse(5), "not int"),
        (lambda: kvql.unparse(ast.Select(QUERY.items, where="a")), "Select.where must be"),
        (lambda: kvql.unparse(ast.Delete("t")), "Delete.namespace must be Name, not str"),
        (lambda: kvql.parse(b"SELECT 1"), "must be a str, not bytes"),
        (lambda: kvql.usage("SELECT 1"), "use kvql.usage(kvql.parse(text))"),
        (lambda: kvql.replace_tables(QUERY, lambda table: QUERY), "use kvql.ast.Derived(query, alias)"),
    ],
)
def test_wrong_use_has_a_hint(wrong, message):
    with pytest.raises(TypeError) as caught:
        wrong()
    assert message in str(caught.value)


def test_execute_names_the_wrong_field():
    with kvql.connect(":memory:") as con:
        with pytest.raises(kvql.InterfaceError, match=r"Select\.where must be Expression"):
            con.execute(ast.Select(QUERY.items, where="a > 1"))
        with pytest.raises(kvql.InterfaceError) as caught:
            con.execute(kvql.parse("SELECT 1; SELECT 2"))
    assert "executescript" in caught.value.hint


def test_the_trees_of_the_parser_fit_their_annotations():
    """Otherwise ``replace`` and ``transform`` would refuse right trees."""
    trees = [tree for text in corpus.valid() for tree in kvql.parse(text)]
    assert len({type(node) for tree in trees for node in tree.walk()}) > 60
    for tree in trees:
        node_fields.check_tree(tree)


def test_all_that_parse_returns_can_be_printed():
    trees = kvql.parse("put a ?; select ?, 2")
    assert kvql.unparse(trees) == "PUT a ?1;\nSELECT ?2, 2" and kvql.parse(kvql.unparse(trees)) == trees
    assert kvql.unparse(()) == ""
    assert [kvql.unparse(part) for part in (QUERY.source, QUERY.items[1])] == ["t", "lower(b)"]


def test_positions_of_an_expression_count_from_its_start():
    text = "total > :least -- a comment"
    found = kvql.parse_expression(text)
    assert [text[node.span.start : node.span.end] for node in found.walk()] == ["total > :least", "total", ":least"]
    with pytest.raises(kvql.ProgrammingError) as caught:
        kvql.parse_expression("a > > 1")
    assert caught.value.span.start == 4 and "SELECT" not in str(caught.value)


@pytest.mark.parametrize("text", ["", "a b", "a; DROP TABLE t", "a ORDER BY 1", "a UNION SELECT 2", "1) OR (2"])
def test_an_expression_is_nothing_more(text):
    with pytest.raises(kvql.ProgrammingError) as caught:
        kvql.parse_expression(text)
    assert caught.value.sqlstate == "42601"


@pytest.mark.parametrize("text", ["", "GET a; GET b"])
def test_a_statement_is_exactly_one(text):
    with pytest.raises(kvql.ProgrammingError, match=r"does not contain a statement|expected one statement"):
        kvql.parse_statement(text)


@pytest.mark.long
def test_larks_parser_reads_the_corpus():
    parser = kvql.grammar()
    assert all(parser.parse(text).data == "script" for text in corpus.valid()[::5] if text.isascii())
