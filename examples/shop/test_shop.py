"""Each test has a new shop in memory."""

from contextlib import closing

import pytest
from shop import Shop, create_app

import kvql

TEA = {"customer": "ann@example.com", "item": "tea", "quantity": 2}


@pytest.fixture
def shop():
    with closing(Shop(":memory:")) as shop:
        yield shop


@pytest.fixture
def web(shop):
    return create_app(shop).test_client()


def test_a_repeated_order_gets_one_mail(shop, web):
    for _ in range(2):
        assert web.put("/orders/a", data=TEA).json["cents"] == 900
    sent = []
    while job := shop.mail.take():
        shop.confirm(job, lambda *mail: sent.append(mail))
    assert sent == [("shop@example.com", "ann@example.com", "2 tea for 900 cents")]
    assert web.get("/customers/ann@example.com").json["a"]["mails"] == 1


@pytest.mark.parametrize(
    ("order_id", "change", "error"),
    [
        ("b", {"item": "gold"}, "do not sell"),
        ("b", {"quantity": "many"}, "from 1 to"),
        ("b", {"customer": ""}, "mail address"),
        ("%20b", {}, "the id must"),
        ("a", {"customer": "bob@example.com"}, "another order"),
    ],
)
def test_a_bad_order_is_refused(shop, web, order_id, change, error):
    order = shop.place("a", **TEA)
    assert error in web.put(f"/orders/{order_id}", data=TEA | change).json["error"]
    assert dict(shop.orders) == {"a": order}


def test_a_failed_mail_stays_in_the_queue(shop):
    def fail(*mail):
        raise OSError("no route")

    shop.place("a", **TEA)
    shop.confirm(shop.mail.take(), fail)
    assert shop.orders["a"].mails == 0
    with shop.orders.connection() as con:
        assert con.execute("SELECT job, error FROM mail").fetchall() == [("a", "OSError: no route")]


def test_prices_follow_a_release_and_its_undo(shop):
    assert shop.price("tea", 2) == 900
    shop.settings["discount_percent"] = 50
    assert shop.price("tea", 2) == 450
    shop.settings.undo(shop.settings.history("discount_percent")[-1].revision)
    assert shop.price("tea", 2) == 900
    assert shop.cache.stats()["hits"] == 1


def test_an_undo_reports_the_orders_that_used_a_wrong_discount(shop):
    shop.place("before", **TEA)
    shop.settings["discount_percent"] = 90
    mistake = shop.settings.history("discount_percent")[-1].revision
    shop.place("during", **TEA)
    with pytest.warns(kvql.ResultWarning, match="computed from the mistake"):
        shop.settings.undo(mistake)
    shop.place("after", **TEA)
    with shop.orders.connection() as con:
        changes = con.execute("SHOW DIFF REVISION WHERE affected_by(?)", [mistake]).fetchall()
    assert [key for _, namespace, key, *_ in changes if namespace == "orders"] == ["during"]


def test_an_erased_customer_has_no_history_and_gets_no_mail(shop, web):
    shop.place("a", **TEA)
    assert web.delete("/customers/ann@example.com").json == {"erased": 1}
    assert shop.orders.history("a") == []
    shop.confirm(shop.mail.take(), lambda *mail: pytest.fail("a mail was sent"))
