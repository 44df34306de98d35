"""Queries on untidy files give DuckDB's result, a notice or an error, from the file, a table or documents."""

import random
from collections import Counter
from decimal import Decimal

import duckdb
import pytest
from kvql_server.sql.operators import client_row_scans

import kvql
from tests.repetitions import enough
from tests.soak import columns

pytestmark = [pytest.mark.long, pytest.mark.filterwarnings("ignore::kvql.ResultWarning")]

CLEAN = [
    "SELECT city, count(*), sum(price * qty), avg(price) FROM {o} GROUP BY city",
    "SELECT id, price::numeric / qty, qty / 2.0 FROM {o} WHERE qty > {n}",
    "SELECT name FROM {c} WHERE zip = '{zip:05}'",
    "SELECT o.id, c.name FROM {o} o JOIN {c} c ON c.zip::int = o.zip",
    "SELECT id FROM {o} WHERE qty IN (SELECT c.size FROM {c} c WHERE c.size > {n})",
    "SELECT qty FROM {o} EXCEPT SELECT size FROM {c}",
]
DIVISIONS = [
    "SELECT id, price / qty FROM {o}",
    "SELECT id, qty / {n} FROM {o}",
    "SELECT city, sum(price / {n}), max(price) / {n} FROM {o} GROUP BY city",
    "SELECT id FROM {o} WHERE (price + qty) / 2 > {n}",
    "SELECT round(x / 4, 4) FROM (SELECT coalesce(price, 1) * qty AS x FROM {o}) s",
]
# Each query comes with the one that says in DuckDB what its author means.
COMPARISONS = {
    "SELECT name FROM {c} WHERE zip = {zip:05}": "SELECT name FROM c WHERE zip::int = {zip}",
    "SELECT name FROM {c} WHERE zip IN ({zip}, 1)": "SELECT name FROM c WHERE zip::int IN ({zip}, 1)",
    "SELECT o.id FROM {o} o JOIN {c} c USING (zip)": "SELECT o.id FROM o JOIN c ON c.zip::int = o.zip",
    "SELECT id FROM {o} WHERE id NOT IN (SELECT c.id FROM {c} c)": (
        "SELECT id FROM o WHERE id::text NOT IN (SELECT id FROM c)"
    ),
    "SELECT zip FROM {o} INTERSECT SELECT zip FROM {c}": "SELECT zip FROM o INTERSECT SELECT zip::int FROM c",
    "SELECT id FROM {o} WHERE stock = qty": "SELECT id FROM o WHERE TRY_CAST(stock AS int) = qty",
    "SELECT id FROM {o} WHERE stock > {n}": "SELECT id FROM o WHERE TRY_CAST(stock AS int) > {n}",
}
SOURCES = {"file": "'{}.csv'", "typed table": "typed{}", "untyped table": "untyped{}", "documents": "documents{}"}


def write_files(rng, folder):
    """Write orders and customers, and return a ZIP code that both have."""
    codes = rng.sample(range(1000, 9999), 20)
    orders = ["id,city,zip,price,qty,stock"]
    for n in range(rng.randint(60, 120)):
        price = rng.choice([rng.randint(1, 20), rng.randint(1, 20), f"{rng.uniform(1, 20):.2f}", ""])
        stock = "-" if n == 30 or rng.random() < 0.02 else rng.randint(1, 9)
        orders.append(f"{n},{rng.choice(['Ulm', 'Bonn', 'Kiel'])},{codes[n % 15]},{price},{rng.randint(1, 9)},{stock}")
    customers = [f"{'X9' if n == 9 else n},name{n},{code:05},{rng.randint(1, 7)}" for n, code in enumerate(codes)]
    (folder / "o.csv").write_text("\n".join(orders))
    (folder / "c.csv").write_text("\n".join(["id,name,zip,size", *customers]))
    return rng.choice(codes[:15])


def normal(rows):
    return Counter(
        tuple(round(float(one), 6) if isinstance(one, Decimal | float) else one for one in row) for row in rows
    )


@pytest.mark.guarantee("consistent-results")
@pytest.mark.parametrize("seed", range(enough(4, soak=100)))
def test_a_result_matches_or_has_a_notice(seed, tmp_path, monkeypatch):
    rng = random.Random(seed)
    code = write_files(rng, tmp_path)
    with_vectors = seed % 2
    if with_vectors:
        monkeypatch.setattr(client_row_scans, "COLUMNAR_ROWS", 0)
    with (
        columns.forced(columns.SMALL) if with_vectors else columns.without(),
        kvql.connect(":memory:", files=tmp_path, autocommit=True) as con,
        duckdb.connect() as duck,
    ):
        for name in "oc":
            duck.execute(f"CREATE TABLE {name} AS FROM read_csv(?)", [str(tmp_path / f"{name}.csv")])
            con.execute(f"CREATE TABLE typed{name} AS FROM '{name}.csv' WITH (typed = true)")
            con.execute(f"CREATE TABLE untyped{name} AS FROM '{name}.csv'")
            con.execute(f"IMPORT FROM '{name}.csv' INTO documents{name}")
            if seed % 4 >= 2:
                con.execute(f"CREATE INDEX ON documents{name} (zip)")
        for template in (*CLEAN, *DIVISIONS, *COMPARISONS):
            values = {"n": rng.randint(2, 6), "zip": code}
            meant = COMPARISONS.get(template, template).format(o="o", c="c", **values)
            for kind, source in SOURCES.items():
                duck.execute(f"SET integer_division = {kind == 'typed table'}")  # only declared integers truncate
                expected = normal(duck.execute(meant).fetchall())
                text = template.format(o=source.format("o"), c=source.format("c"), **values)
                try:
                    cursor = con.execute(text)
                    rows = normal(cursor.fetchall())
                except kvql.ProgrammingError as error:
                    assert error.sqlstate in ("42883", "42804") and template in COMPARISONS, text
                    continue
                if template not in COMPARISONS:
                    assert (rows, cursor.notices) == (expected, []), text
                elif rows != expected:  # a code with a leading zero is a string, which matches no number
                    assert "zip" in template and not rows, text
