"""The prompt begins with a short name of the store."""

from __future__ import annotations

import pytest
from kvql_shell import config
from kvql_shell.commands.store_label import store_label


@pytest.mark.parametrize(
    ("target", "label"),
    [
        ("@prod", "prod"),
        (":memory:", ""),
        ("./shop/", "shop"),
        ("/srv/prod/data", "/srv/prod/data"),
        ("/home/ann/projects/warehouse/staging/data", "warehouse/staging/data"),
        ("/srv/" + "a" * 30 + "-prod", "a" * 15 + "…aaa-prod"),
        ("kvql://ann:secret@db.example.com/shop", "db.example.com"),
        ("kvql://db.example.com:7443", "db.example.com"),
        ("kvql://localhost:7444", "localhost:7444"),
        ("kvql://[::1]:7444", "[::1]:7444"),
        ("kvql://orders-prod.eu-central-1.example.com:7444", "orders-prod.eu-…mple.com:7444"),
        ("redis://:secret@cache:6379/0", "cache"),
        ("redis://cache:6380", "cache:6380"),
    ],
)
def test_label(target, label):
    settings = config.Config(targets={"prod": "kvql://ann@db.example.com/shop"})
    assert store_label(config.target(target, {}, settings)) == label


def test_the_current_folder_and_a_data_file(tmp_path, monkeypatch):
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    assert store_label(config.Target(".")).endswith("shop")
    assert store_label(config.Target(":memory:"), "exports/orders.csv") == "orders.csv"
