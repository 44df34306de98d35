"""``store.open``: several dicts that share connections and transactions."""

import asyncio
import gc
import pickle
import queue
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass

import pytest

import kvql
import kvql.aio
from kvql.client.base import BaseClient
from tests.servers import ADMIN, PASSWORD, WAIT_S, Server, until, wait_until

pytestmark = [pytest.mark.filterwarnings("error::kvql.ResultWarning"), pytest.mark.xdist_group("store.open")]
SERVER = pytest.param("server", marks=pytest.mark.long)
on_shared_stores = pytest.mark.parametrize("place", ["folder", SERVER], indirect=True)


@dataclass
class Stock:
    left: int


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    made = Server(tmp_path_factory.mktemp("server")).start()
    yield made
    made.stop()


@pytest.fixture(params=["memory", "folder", SERVER])
def place(request, tmp_path):
    """The arguments of ``kvql.open``."""
    if request.param != "server":
        yield {"target": tmp_path / "data" if request.param == "folder" else ":memory:"}
        return
    server = request.getfixturevalue("server")
    yield {"target": f"kvql://{ADMIN}@localhost:{server.port}", "password": PASSWORD, "ca": server.ca}
    server.drop_namespaces()


@pytest.fixture
def orders(place):
    with kvql.open(**place, namespace="orders") as made:
        yield made


@contextmanager
def rolled_back(store):
    with suppress(InterruptedError), store.transaction() as connection:
        yield connection
        raise InterruptedError


@pytest.mark.guarantee("shared-folders")
def test_a_transaction_on_either_dict_covers_both_and_their_queues(orders):
    stock = orders.open("stock", type=Stock)
    mail = stock.queue("mail")
    for store in orders, stock, stock.open("third"):
        with rolled_back(store):
            orders["a"] = 1
            stock["tea"] = Stock(1)
            mail.push(Stock(2))
        assert (len(orders), len(stock), mail.count()) == (0, 0, 0)
    with stock.transaction():
        orders["a"] = 1
        stock.update(tea=Stock(1))
        with rolled_back(orders):
            del stock["tea"]
    assert (dict(orders), dict(stock)) == ({"a": 1}, {"tea": Stock(1)})


@pytest.mark.guarantee("shared-folders")
def test_each_dict_and_connection_keeps_its_namespace(orders):
    stock = orders.open("stock")
    for outer, inner in (orders, stock), (stock, orders):
        with outer.transaction() as first, inner.connection() as second:
            outer["k"] = "outer"
            inner["k"] = "inner"
            assert [first.get("k"), second.get("k"), outer["k"], inner["k"]] == ["outer", "inner"] * 2
    with stock.connection() as con:
        con.execute("USE orders")
        assert (con.get("k"), stock["k"]) == ("inner", "outer")
    with stock.connection() as con:
        assert con.namespace == "stock"


def test_options_are_not_inherited(orders):
    anything = orders.open("anything", any_keys=True, pickle=True)
    anything[1, 2] = {3}
    assert dict(anything) == {(1, 2): {3}}
    with pytest.raises(TypeError, match="any_keys"):
        anything.open("plain")[1] = 2
    with pytest.raises(TypeError, match="mutually exclusive"):
        orders.open("x", type=int, pickle=True)
    with pytest.raises(ValueError, match="empty"):
        orders.open("")


def test_a_namespace_whose_creation_was_rolled_back_is_created_again(orders):
    with rolled_back(orders):
        stock = orders.open("stock")
        stock["a b."] = 1
    stock["c d."] = 2
    assert dict(stock) == {"c d.": 2}
    with orders.transaction(read_only=True):
        late = orders.open("late")
        assert orders.open("stock")["c d."] == 2
    late["e f."] = 3


def test_closing_ends_only_that_dict_and_its_waits(orders):
    stock = orders.open("stock")
    other = stock.open("other")
    with ThreadPoolExecutor(2) as threads:
        pull = threads.submit(stock.pull, "list", timeout=None)
        loop = threads.submit(list, stock.queue("mail"))
        wait_until(lambda: len(orders._pool._waiters) == 2)
        stock.close()
        assert (pull.exception(WAIT_S).sqlstate, loop.result(WAIT_S)) == ("08003", [])
    with pytest.raises(kvql.InterfaceError, match="closed"):
        stock.get("a")
    del stock
    gc.collect()
    orders["a"] = other["a"] = 1
    orders.close()
    with pytest.raises(kvql.InterfaceError, match="closed"):
        other.get("a")


def test_repeated_operations_stay_on_the_fast_path(tmp_path, monkeypatch):
    with kvql.open(tmp_path) as first:
        second = first.open("second")
        for number in range(12):
            if number == 8:
                monkeypatch.setattr(BaseClient, "_request", lambda *_: pytest.fail("a request was built"))
            first["k"] = number
            second["k"] = -number
            assert (first["k"], second["k"]) == (number, -number)


@pytest.mark.long
def test_threads_sell_no_more_than_the_stock(orders):
    stock = orders.open("stock", type=Stock)
    stock["seats"] = Stock(10)

    def buy(number):

        def attempt(_):
            if left := stock["seats"].left:
                stock["seats"] = Stock(left - 1)
                orders[str(number)] = 1

        orders.transaction(retries=200).run(attempt)

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(buy, range(20)))
    assert (len(orders), stock["seats"]) == (10, Stock(0))


@on_shared_stores
def test_pickles_and_changes_keep_the_namespace(orders):
    stock = orders.open("stock", type=Stock)
    changes = queue.SimpleQueue()
    stock.on_change(changes.put)
    orders["order"] = 1
    with pickle.loads(pickle.dumps(stock)) as copy:  # noqa: S301 - the test has just pickled it
        copy["tea"] = Stock(1)
    assert (changes.get(timeout=WAIT_S).keys, dict(stock)) == ({"tea"}, {"tea": Stock(1)})


@on_shared_stores
def test_a_cache_and_a_replica_open_plain_stores(place):
    with kvql.open(**place) as store:
        store["k"] = 0  # a replica needs an existing namespace
    for first in kvql.Cache(**place), kvql.open(**place, replica=True):
        with first:
            second = first.open("second")
            for number in range(5):
                with second.transaction():
                    first["k"] = second["j"] = number
                assert (first["k"], dict(second)) == (number, {"j": number})
            assert (type(second), second.age) == (kvql.Store, 0)


@pytest.mark.guarantee("shared-folders")
@on_shared_stores
def test_writing_through_a_separately_opened_dict_is_refused(orders, place, tmp_path):
    def write_with_sql(block):
        with block as con:
            con.execute("UPSERT a 1")

    with kvql.open(**place, namespace="stock") as stock, kvql.Cache(**place) as cache:
        mail = stock.queue("mail")
        writes = [
            lambda: stock.set("a", 1),
            lambda: stock.open("third").set("a", 1),
            lambda: mail.push(1),
            lambda: write_with_sql(stock.connection()),
            lambda: write_with_sql(stock.transaction()),
        ]
        for write in writes:
            with orders.transaction(), pytest.raises(kvql.Error, match=r"store\.open"):
                write()
            write()
        with orders.transaction(read_only=True):
            stock["a"] = 2
        with orders.transaction(), kvql.open(tmp_path / "other") as other, kvql.open(**place, namespace="new"):
            cache["a"] = other["a"] = stock["a"]
            assert cache.memoize(name="absolute")(lambda x: abs(x))(-1) == 1
            assert stock.queue("new_queue").count() == 0


def test_asyncio(place):
    async def main():
        async with kvql.aio.open(**place, namespace="orders") as orders:
            stock = orders.open("stock", type=Stock)
            with suppress(InterruptedError):
                async with stock.transaction() as first, orders.connection() as second:
                    await asyncio.gather(orders.set("k", 1), stock.set("k", Stock(2)), stock.queue("q").push(Stock(3)))
                    assert await asyncio.gather(first.get("k"), second.get("k")) == [{"left": 2}, 1]
                    raise InterruptedError
            assert [await orders.count(), await stock.count(), await stock.queue("q").count()] == [0, 0, 0]
            await stock.update({"a b.": Stock(1)})
            async with stock.connection() as con:
                assert await con.get("a b.") == {"left": 1}
            pull = asyncio.create_task(stock.pull("list", timeout=None))
            await until(lambda: stock._kvql_backend._closing.waiting_threads)
            await stock.close()
            with pytest.raises(kvql.InterfaceError, match="closed"):
                await pull
            assert await (await orders.open("stock")).count() == 1

    asyncio.run(main())


@on_shared_stores
def test_asyncio_refuses_a_separately_opened_dict(place):
    async def main():
        async with kvql.aio.open(**place) as first, kvql.aio.open(**place, namespace="second") as second:
            async with first.transaction():
                await second.get("a")
                with pytest.raises(kvql.Error, match="could not roll this write back"):
                    await second.set("a", 1)
                async with second.connection() as con:
                    with pytest.raises(kvql.Error, match="could not roll this write back"):
                        await con.execute("UPSERT a 1")
                assert await second.queue("new_queue").count() == 0
            assert await second.add("a", 2)

    asyncio.run(main())
