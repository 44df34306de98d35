"""Completion knows the tables of a query: their foreign keys, and their columns inside a call that is still open."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest
from kvql_shell.config import Target
from kvql_shell.prompt import names
from kvql_shell.prompt.completion import KvqlCompleter
from kvql_shell.session import Access
from prompt_toolkit.completion import CompleteEvent
from prompt_toolkit.document import Document

from tests.servers import WAIT_S

Offered = Callable[[str, str], list[str]]
SCHEMA = [
    "CREATE TABLE customers (id int PRIMARY KEY, name text)",
    "CREATE TABLE staff (id int PRIMARY KEY, boss int REFERENCES staff)",
    "CREATE TABLE orders (id int PRIMARY KEY, buyer int REFERENCES customers, payer int REFERENCES customers)",
    'CREATE TABLE "Shelf" (hall int, "row, no" int, PRIMARY KEY (hall, "row, no"))',
    'CREATE TABLE boxes (a int, "order" int, FOREIGN KEY (a, "order") REFERENCES "Shelf" ON DELETE CASCADE)',
]


@pytest.fixture(scope="module")
def offered() -> Iterator[Offered]:
    """Return a function for the completions of one kind at the ``|`` of a text. Each join must run."""
    client = Access(Target(":memory:")).connect()
    for statement in SCHEMA:
        client.run(statement)
    known = names.ServerNames(client.sibling, lambda: "main")

    def complete(marked: str, kind: str) -> list[str]:
        before, after = marked.split("|")
        document = Document(before + after, len(before))
        found = KvqlCompleter(known).get_completions(document, CompleteEvent(completion_requested=True))
        wanted = [one for one in found if one.display_meta_text == kind]
        for one in wanted if kind == "foreign key" else ():
            client.run(before[: len(before) + one.start_position] + one.text + after)
        return [one.text for one in wanted]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(names, "WAIT_S", WAIT_S)
        patch.setattr(names, "_FIRST_WAIT_S", WAIT_S)
        yield complete
    known.close()
    client.close()


@pytest.mark.parametrize(
    ("text", "wanted"),
    [
        ("customers c JOIN |", ["orders ON orders.buyer = c.id", "orders ON orders.payer = c.id"]),
        (
            "orders left outer join cu| WHERE true",
            ["customers ON customers.id = orders.buyer", "customers ON customers.id = orders.payer"],
        ),
        ("orders o JOIN customers c ON |", ["c.id = o.buyer", "c.id = o.payer"]),
        ("customers c CROSS JOIN staff JOIN orders AS o\nON o|", ["o.buyer = c.id", "o.payer = c.id"]),
        ("staff JOIN |", ["staff staff2 ON staff2.id = staff.boss", "staff staff2 ON staff2.boss = staff.id"]),
        ("boxes b JOIN |", ['Shelf ON Shelf.hall = b.a AND Shelf."row, no" = b.order']),
        ("customers JOIN staff ON |", []),
        ("customers JOIN st|", []),
        ("customers CROSS JOIN |", []),
        ("customers NATURAL LEFT JOIN |", []),
        ("customers JOIN ord| o ON true", []),
        ("(SELECT 1) customers JOIN |", []),
        ("nothing JOIN |", []),
    ],
)
def test_joins_follow_foreign_keys(offered: Offered, text: str, wanted: list[str]) -> None:
    assert offered(f"SELECT 1 FROM {text}", "foreign key") == wanted


@pytest.mark.parametrize(
    "text",
    [
        "SELECT length(c.| FROM customers c",
        "SELECT length(c.|) FROM customers c",
        "SELECT upper(trim(c.n| FROM orders o JOIN customers c ON true; SELECT (1",
        "SELECT length(| FROM customers",
        "SELECT trim(c.| FROM 'x') FROM customers c",
        "SELECT 1 FROM orders WHERE id IN (SELECT length(c.| FROM customers c)",
        "SELECT 1 FROM customers c WHERE length(c.|",
    ],
)
def test_columns_inside_a_call(offered: Offered, text: str) -> None:
    assert offered(text, "text") == ["name"]
