"""A small shop whose settings, orders, prices and jobs are in one KVQL store. README.md shows how to run it."""

import argparse
import os
import re
import signal
import threading
import tomllib
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import flask

import kvql

HERE = Path(__file__).parent
TARGET = os.environ.get("KVQL_URL", "./store")
QUANTITY_MAX = 100


class Refused(Exception):
    """A request that the customer must correct."""


@dataclass
class Order:
    customer: str
    item: str
    quantity: int
    cents: int
    placed: datetime
    mails: int = 0


def compute_price(unit_cents: int, quantity: int, discount_percent: int) -> int:
    """Stand in for slow work, such as a call to a tax service."""
    return unit_cents * quantity * (100 - discount_percent) // 100


def print_mail(sender: str, recipient: str, text: str) -> None:
    """Stand in for smtplib."""
    print(f"{sender} to {recipient}: {text}", flush=True)


class Shop:
    """The shop without HTTP. Threads can share it, and many processes can open the same target."""

    def __init__(self, target: str) -> None:
        self.settings = kvql.open(target)
        if not self.settings:  # only at the first start, because a restart must not release a changed file
            self.settings.update(tomllib.loads((HERE / "settings.toml").read_text(encoding="utf-8")))

        self.orders = self.settings.open("orders", type=Order)  # one transaction can cover both dicts
        with self.orders.connection() as con:
            kvql.migrate(HERE / "migrations", con)
        # a job is only the id of an order, so the queue has no personal data
        self.mail = self.orders.queue("mail", type=str, lease=self.settings["mail"]["lease_s"])

        self.cache = kvql.Cache(target, namespace="prices", max_bytes=10_000_000)
        self._cached_price = self.cache.memoize(ttl=300)(compute_price)

    def close(self) -> None:
        self.cache.close()
        self.settings.close()

    def price(self, item: str, quantity: int) -> int:
        """Return the price in cents. Inside a transaction, all the settings come from the same release."""
        cents = self.settings["cents"]
        if item not in cents:
            raise Refused(f"we do not sell {item!r}")
        if not 1 <= quantity <= QUANTITY_MAX:
            raise Refused(f"the quantity must be from 1 to {QUANTITY_MAX}")
        # the settings are arguments, so neither a release nor its undo leaves a stale price
        return self._cached_price(cents[item], quantity, self.settings["discount_percent"])

    def place(self, order_id: str, customer: str, item: str, quantity: int) -> Order:
        """Commit an order together with its job. A client that got no answer can repeat the call."""
        if not re.fullmatch(r"[A-Za-z0-9-]{1,64}", order_id):
            raise Refused("the id must have 1 to 64 letters, digits or hyphens")
        if "@" not in customer:
            raise Refused("the customer must be a mail address")

        def add(_: kvql.Connection) -> Order:
            # the settings are read inside the transaction, so an undo can report the orders that used them
            new = Order(customer, item, quantity, self.price(item, quantity), datetime.now(UTC))
            if self.orders.add(order_id, new):
                self.mail.push(order_id)
            return self.orders[order_id]

        order = self.orders.transaction(retries=10).run(add)
        if (order.customer, order.item, order.quantity) != (customer, item, quantity):
            raise Refused(f"another order has the id {order_id!r}")
        return order

    def forget(self, customer: str) -> int:
        """Erase the orders of a customer, also from the history, and return their number."""
        with self.orders.connection() as con:
            return con.execute("PURGE FROM orders WHERE customer = ?", [customer]).rowcount

    def confirm(self, job: kvql.Job[str], send: Callable[[str, str, str], None] = print_mail) -> None:
        """Send the mail of an order. After a crash it may be sent twice, but it is counted once."""
        with job:
            order = self.orders.get(job.value)
            if order is None:  # the customer was erased
                return
            text = f"{order.quantity} {order.item} for {order.cents} cents"
            send(self.settings["mail"]["sender"], order.customer, text)

            def count_mail(con: kvql.Connection) -> None:
                con.execute("UPDATE orders SET mails = mails + 1 WHERE key = ?", [job.value])
                job.done()

            self.orders.transaction(retries=10).run(count_mail)

    def work(self) -> None:
        """Send mails until ``self.mail.stop()`` is called."""
        for job in self.mail:
            self.confirm(job)


def create_app(shop: Shop | None = None) -> flask.Flask:
    shop = shop or Shop(TARGET)
    app = flask.Flask(__name__)

    @app.get("/prices/<item>/<int:quantity>")
    def price(item: str, quantity: int) -> dict[str, int]:
        with shop.settings.transaction(read_only=True):
            return {"cents": shop.price(item, quantity)}

    @app.put("/orders/<order_id>")
    def place(order_id: str) -> dict[str, Any]:
        form = flask.request.form
        quantity = form.get("quantity", default=0, type=int)
        return asdict(shop.place(order_id, form["customer"], form["item"], quantity))

    @app.get("/customers/<customer>")
    def orders_of(customer: str) -> dict[str, Order]:
        return dict(shop.orders.find("customer = ?", [customer]))

    @app.delete("/customers/<customer>")
    def forget(customer: str) -> dict[str, int]:
        return {"erased": shop.forget(customer)}

    @app.errorhandler(Refused)
    def refuse(error: Refused) -> tuple[dict[str, str], int]:
        return {"error": str(error)}, 400

    return app


def serve(shop: Shop, port: int) -> None:
    """Run the web service and a worker until Ctrl-C or SIGTERM, and then let the worker finish its current mail."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    worker = threading.Thread(target=shop.work)
    worker.start()
    try:
        create_app(shop).run(port=port)
    finally:
        shop.mail.stop()
        worker.join()


def main() -> None:
    parser = argparse.ArgumentParser(description="Run the shop and a worker for its mails, on KVQL_URL or ./store.")
    parser.add_argument("--port", type=int, default=8000)
    parser.add_argument("--worker", action="store_true", help="only send mails")
    options = parser.parse_args()
    with closing(Shop(TARGET)) as shop, suppress(KeyboardInterrupt):
        if options.worker:
            signal.signal(signal.SIGTERM, lambda *_: shop.mail.stop())
            shop.work()
        else:
            serve(shop, options.port)


if __name__ == "__main__":
    main()
