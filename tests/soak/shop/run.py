"""Run ``examples/shop`` under steady traffic, kills, releases, mistakes and purges, and compare it with a model.

    make soak ONLY=shop SECONDS=3600 SHOP_ON=server SHOP_RATE=2

``SHOP_ON`` is ``folder`` or ``server``, and ``SHOP_RATE`` the number of requests in a second. The run prints its
figures for each ten minutes, or ``SHOP_PERIOD`` seconds. With much shorter periods, the disk is not yet level.

A kill would hide a leak. So one web worker and one mail worker are never killed, and the server and the backup only
before the third period. Customers are purged in turn, which keeps the amount of data steady.
"""

import http.client
import itertools
import json
import os
import random
import re
import shutil
import tempfile
import time
import tomllib
import warnings
from collections import Counter, deque
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.parse import urlencode

from kvql_server.system import backup_reports

import kvql
from kvql.errors import ResultWarning
from tests.servers import WAIT_S, wait_until
from tests.soak.shop.figures import WARM_UP, Meter, check_growth
from tests.soak.shop.processes import SHOP, Site

PLACES = ("folder", "server")
ROUND_S = 120
"""The time in which each event happens once. It divides ten minutes, so that all periods have the same events."""
SETTINGS = (SHOP / "settings.toml").read_text(encoding="utf-8").replace("lease_s = 30", "lease_s = 5")
CENTS = tomllib.loads(SETTINGS)["cents"]
FIELDS = ("customer", "item", "quantity", "cents")
ORDERS = f"SELECT key, {', '.join(FIELDS)}, mails FROM orders"


class Run:
    def __init__(self, site, seed, stack):
        self.site = site
        self.chance = random.Random(seed)
        self.counts = Counter()
        self.meter = Meter()
        self.customers = deque(f"customer{number}@example.com" for number in range(4))
        self.orders = {}
        """The model: the FIELDS of each confirmed order."""
        self.discount = 0
        self.repair = None
        self.may_fail = False
        self.copy_settings(0)
        for name in ("gunicorn", "old-mail", "mail", "backup"):  # three of them migrate at once
            site.start(name)
        site.wait_for_web()
        self.con = stack.enter_context(closing(site.connect()))
        self.order()

    # ── traffic ───────────────────────────────────────────────────────────────────────────────────────────────

    def request(self, method, path, form=None):
        """Return the answer. A request may fail only during a kill, and is then repeated."""
        self.counts["requests"] += 1
        ends = time.monotonic() + WAIT_S
        while True:
            try:
                with closing(http.client.HTTPConnection(*self.site.listener.getsockname(), timeout=WAIT_S)) as web:
                    headers = {"Content-Type": "application/x-www-form-urlencoded"}
                    web.request(method, path, urlencode(form or {}), headers)
                    response = web.getresponse()
                    if response.status == 200:
                        return json.load(response)
                    failure = response.status
            except (OSError, http.client.HTTPException) as e:
                failure = e
            if not self.may_fail or time.monotonic() > ends:
                raise AssertionError(f"{method} {path}: {failure!r}\n{self.site.log_of('gunicorn')[-3000:]}")
            self.counts["repeated requests"] += 1
            time.sleep(0.2)

    def choose_goods(self):
        """Return an item, a quantity, and their price."""
        item = self.chance.choice(list(CENTS))
        quantity = self.chance.choice([1, 2, 5, 11])
        return item, quantity, CENTS[item] * quantity * (100 - self.discount) // 100

    def ask_price(self):
        item, quantity, right = self.choose_goods()
        cents = self.request("GET", f"/prices/{item}/{quantity}")["cents"]
        assert cents == right, f"{quantity} {item} cost {cents}, not {right}"

    def order(self, customer=None):
        self.counts["orders"] += 1
        key = f"order{self.counts['orders']}"
        item, quantity, right = self.choose_goods()
        form = {"customer": customer or self.chance.choice(self.customers), "item": item, "quantity": quantity}
        cents = self.request("PUT", f"/orders/{key}", form)["cents"]
        assert cents == right, f"{key} of {quantity} {item} cost {cents}, not {right}"
        self.orders[key] = (*form.values(), cents)

    def orders_of(self, customer):
        return {key: order for key, order in self.orders.items() if order[0] == customer}

    def list_orders(self):
        customer = self.chance.choice(self.customers)
        answer = self.request("GET", f"/customers/{customer}")
        found = {key: tuple(order[name] for name in FIELDS) for key, order in answer.items()}
        compare(found, self.orders_of(customer))

    # ── events ────────────────────────────────────────────────────────────────────────────────────────────────

    def kill(self, name):
        """Kill a process while orders and their jobs are under way."""
        if name in ("server", "backup") and len(self.meter.periods) >= WARM_UP:
            return
        delay = self.chance.random() * 0.05

        def kill_soon():
            time.sleep(delay)
            self.site.kill(name)

        self.may_fail = name in ("web", "server")
        with ThreadPoolExecutor(1) as pool:
            killing = pool.submit(kill_soon)
            for _ in range(3):
                self.order()
            killing.result()
        self.order()  # a dying worker can still accept this one
        self.may_fail = False
        self.counts[f"{name} kills"] += 1

    def copy_settings(self, discount):
        file = self.site.folder / "settings.toml"
        file.write_text(SETTINGS.replace("percent = 0", f"percent = {discount}"), encoding="utf-8")
        return self.site.run("kvql", "copy", file, self.site.target, "--replace", "--strict", "--create")

    def release(self):
        before = self.discount
        discount = (before + self.chance.randrange(1, 20)) % 20
        self.repair = re.search(r"RESTORE REVISION \d+", self.copy_settings(discount))[0], before
        self.discount = discount
        self.counts["releases"] += 1

    def undo_release(self):
        statement, discount = self.repair
        with warnings.catch_warnings(
            action="ignore", category=ResultWarning
        ):  # it reports the orders since the release
            self.con.execute(statement)
        self.discount = discount
        self.counts["undone releases"] += 1

    def undo_mistake(self, statement):
        """Make a mistake, let the shop go on, and undo the mistake."""
        self.order()
        if not self.con.execute(statement).rowcount:
            return
        revision = self.con.last_revision
        self.order()
        with warnings.catch_warnings(action="ignore", category=ResultWarning):  # the model checks the result
            self.con.execute(f"RESTORE REVISION {revision} ON CONFLICT MERGE")
        self.counts["undone mistakes"] += 1

    def purge(self):
        self.customers.rotate()
        customer = self.customers[0]
        self.check_store()  # afterwards, a lost or doubled job of this customer would not be seen
        self.order(customer)  # its job races with the purge
        gone = self.orders_of(customer)
        compare(self.request("DELETE", f"/customers/{customer}"), {"erased": len(gone)})
        for key in gone:
            del self.orders[key]
        left = self.con.execute("SELECT key FROM HISTORY OF orders WHERE customer = ?", [customer]).fetchall()
        assert not left, f"the history has purged orders: {left}"
        self.counts["purges"] += 1

    def events(self):
        return [
            self.release,
            lambda: self.undo_mistake("UPDATE orders SET cents = 0"),
            self.undo_release,
            lambda: self.kill("web"),
            lambda: self.undo_mistake("DELETE FROM mail"),
            lambda: self.kill("server" if self.site.server else "web"),
            lambda: self.undo_mistake("DELETE FROM orders WHERE mails = 1"),
            lambda: self.kill("mail"),  # after the server, because a worker cannot start without it
            self.purge,
            lambda: self.kill("backup"),
        ]

    # ── checks ────────────────────────────────────────────────────────────────────────────────────────────────

    def has_no_jobs(self):
        self.site.check_alive()
        time.sleep(0.1)
        return not self.con.execute("SELECT id FROM mail").fetchall()

    def check_content(self, con):
        """Each confirmed order is there, and its job has committed once."""
        found = {key: tuple(rest) for key, *rest in con.execute(ORDERS)}
        compare(found, {key: (*order, 1) for key, order in self.orders.items()})
        settings = tomllib.loads(SETTINGS) | {"discount_percent": self.discount}
        compare(dict(con.execute("SELECT key, value FROM main").fetchall()), settings)
        compare(dict(con.execute("SELECT id, job FROM mail").fetchall()), {})

    def check_store(self):
        wait_until(self.has_no_jobs)
        self.check_content(self.con)

    def check_backup(self):
        self.check_store()
        revision = self.con.execute("SHOW HISTORY LIMIT 1").fetchall()[0][0]
        wait_until(lambda: any(one.revision >= revision for one in backup_reports.read_all(self.site.data)))
        restored = self.site.folder / "restored"
        self.site.run("kvql-server", "restore", self.site.backup, restored)
        with closing(kvql.connect(restored, read_only=True)) as con:
            self.check_content(con)
        shutil.rmtree(restored)
        self.counts["restores"] += 1

    # ── the schedule ──────────────────────────────────────────────────────────────────────────────────────────

    def sample(self):
        self.site.check_alive()
        # in a folder, this process does a part of the store's work
        pids = self.site.pids() | {"driver": os.getpid()}
        self.meter.sample(pids, [self.site.data, self.site.folder / "backup"])

    def play_period(self, seconds, rate):
        """Play a fixed number of requests and events. A busy machine needs longer, but leaves out nothing."""
        events = self.events() * max(1, round(seconds / ROUND_S))
        steps = max(1, round(seconds * rate / len(events)))
        traffic = itertools.cycle([self.ask_price, self.order, self.ask_price, self.list_orders, self.ask_price])
        requests = self.counts["requests"]
        began = due = time.monotonic()
        for event in events:
            for step in itertools.islice(traffic, steps):
                due += seconds / len(events) / steps
                time.sleep(max(0, due - time.monotonic()))
                step()
            self.sample()
            event()
        self.check_backup()
        self.meter.end_period(self.counts["requests"] - requests, time.monotonic() - began)


def compare(found, expected):
    keys = [key for key in found | expected if found.get(key) != expected.get(key)]
    assert not keys, "; ".join(f"{key} is {found.get(key)}, not {expected.get(key)}" for key in keys[:10])


def run(place, folder, seed, seconds, *, rate=2, period_s=600):
    """Return the counts, and the figures of each period."""
    periods = max(1, round(seconds / period_s))
    with ExitStack() as stack:
        played = Run(Site(place, folder, stack), seed, stack)
        for _ in range(periods):
            played.play_period(seconds / periods, rate)
    return played.counts, played.meter.periods


def soak(seconds, seed):
    place = os.environ.get("SHOP_ON", "folder")
    rate = float(os.environ.get("SHOP_RATE", "2"))
    period_s = float(os.environ.get("SHOP_PERIOD", "600"))
    if place not in PLACES:
        raise ValueError(f"SHOP_ON must be folder or server, not {place!r}")
    if rate <= 0 or period_s <= 0:
        raise ValueError("SHOP_RATE and SHOP_PERIOD must be above 0")
    folder = Path(tempfile.mkdtemp(prefix="kvql-soak-"))
    print(f"on a {place}; after a fault, the files stay in {folder}", flush=True)
    counts, periods = run(place, folder, seed, seconds, rate=rate, period_s=period_s)
    summary = ", ".join(f"{count} {name}" for name, count in sorted(counts.items()))
    print("the store and its backup agree with the model", flush=True)
    growth = check_growth(periods)
    shutil.rmtree(folder)
    return f"{summary}; {growth}"
