"""The commands that show tables: ``\\d``, ``\\di`` and ``\\schema``."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from tests.shell.scripts.test_overwriting import Prompt, prompt

__all__ = ["prompt"]  # a fixture
SHOP = """
CREATE TABLE people (id serial PRIMARY KEY, name text NOT NULL UNIQUE, best int);
CREATE TABLE orders (
    id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, buyer int NOT NULL REFERENCES people ON DELETE CASCADE,
    day date DEFAULT current_date, total numeric(10, 2) CHECK (total > 0)
);
ALTER TABLE people ADD FOREIGN KEY (best) REFERENCES orders;
CREATE INDEX by_day ON orders (day DESC) WHERE total > 5;
COMMENT ON COLUMN orders.day IS 'of payment';
CREATE VIEW large AS SELECT o.id, name FROM orders o JOIN people p ON p.id = buyer WHERE total > 100;
CREATE VIEW "a few" AS SELECT id FROM large LIMIT 3;
INSERT INTO people (name) VALUES ('Ann'); INSERT INTO orders (buyer) VALUES (1);
"""
ORDERS = """\
table orders, 1 row
 column |      type      | nullable |           default            |  comment
--------+----------------+----------+------------------------------+------------
 id     | int            | not null | GENERATED ALWAYS AS IDENTITY |
 buyer  | int            | not null |                              |
 day    | date           |          | current_date                 | of payment
 total  | numeric(10, 2) |          |                              |
constraints:
  orders_total_check CHECK (total > 0)
  orders_pkey PRIMARY KEY (id)
  orders_buyer_fkey FOREIGN KEY (buyer) REFERENCES people (id) ON DELETE CASCADE
indexes:
  by_day (day DESC) WHERE total > 5
referenced by:
  people FOREIGN KEY (best) REFERENCES orders (id)
read by:
  view large
"""


@pytest.fixture
def shop(prompt: Prompt) -> Prompt:
    assert "ERROR" not in prompt.run(SHOP)
    return prompt


def lines(text: str) -> list[str]:
    return [line.rstrip() for line in text.splitlines()]


def test_a_table_is_described_for_people(shop: Prompt) -> None:
    assert lines(shop.run("\\d orders")) == lines(ORDERS)
    view = lines(shop.run('\\d "a few"'))
    assert view[:2] == ["view a few", " column |  type"] and view[-2:] == ["query:", "  SELECT id FROM large LIMIT 3"]
    assert shop.run("\\d main") == shop.run("DESCRIBE main")
    assert "did you mean orders?" in shop.run("\\d ordres")
    shop.run("\\format csv")
    assert shop.run("\\d orders").startswith("kind,name,value")


def test_indexes_are_listed(shop: Prompt) -> None:
    shop.run("\\format tsv")
    assert lines(shop.run("\\di orders")) == [
        "index\ttable\tunique\tcolumns",
        "by_day\torders\tfalse\t(day DESC) WHERE (total > 5)",
        "orders_pkey\torders\ttrue\t(id)",
    ]
    assert "people_name_key\tpeople\ttrue\t(name)" in shop.run("\\di")
    assert "expected a single table name" in shop.run("\\di orders; DROP TABLE orders")


def test_the_schema_creates_the_same_tables(shop: Prompt) -> None:
    shop.run("\\o schema.kvql\n\\schema\n\\o")
    schema = Path("schema.kvql").read_text()
    assert shop.run(".schema") == schema
    other = Prompt()
    with closing(other.shell.session):
        assert "ERROR" not in other.run("\\i schema.kvql")
        assert other.run("\\schema") == schema
    assert schema.count("CREATE TABLE") == schema.count("CREATE VIEW") == schema.count("FOREIGN KEY") == 2
    assert shop.run("\\schema people").startswith("CREATE TABLE people (\n  id ")


def test_a_store_without_tables_has_no_schema(prompt: Prompt) -> None:
    assert prompt.run("\\schema") == "there are no tables\n"
    assert "3F000" in prompt.run("\\schema nothing")
