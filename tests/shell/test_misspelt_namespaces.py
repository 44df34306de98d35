"""A write that creates a namespace says if its name resembles an existing one. The golden scripts have more cases."""

from __future__ import annotations

import pytest

from kvql.language.names import likely_meant

KNOWN = ["customers", "logs_2026", "orders_eu", "salesJan", "users", "shard_a", "order_items"]


@pytest.mark.parametrize(
    ("name", "meant"),
    [
        *[(name, "customers") for name in ("custmers", "customer", "CUSTOMERS", "custmrs", "ustomers")],
        ("lgos_2026", "logs_2026"),
        ("orderitems", "order_items"),
        *[(name, None) for name in ("logs_2027", "orders_us", "salesJun", "users2", "shard_b", "customersold", "x")],
    ],
)
def test_which_names_are_similar(name, meant):
    assert likely_meant(name, KNOWN) == meant


@pytest.mark.long
@pytest.mark.parametrize(
    ("statements", "code"),
    [
        ("IMPORT FROM 'rows.csv' INTO custmers KEY id", 0),
        ("IMPORT FROM 'rows.csv' INTO custmers KEY nothing", 3),
        ("USE custmers; PUT a 1", 0),
        ("USE custmers; PUT a 1; PUT b 2; PUT c 3;", 0),
    ],
)
def test_the_existing_name_is_suggested(kvql, tmp_path, statements, code):
    (tmp_path / "rows.csv").write_text("id,name\n7,Gus\n")
    others = "".join(f"CREATE NAMESPACE a{number};" for number in range(210))  # more than one look at the catalog
    done = kvql(":memory:", "--strict", "-c", f"{others} CREATE NAMESPACE customers; {statements}")
    assert done.returncode == code, done.stderr
    assert "did you mean customers?" in done.stderr
    assert done.stderr.count("so this statement creates it") == (code == 0)
