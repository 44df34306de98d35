"""SQLAlchemy's ORM on an embedded store, beside the same code on sqlite3. Each call has its own session."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

from sqlalchemy import Engine, ForeignKey, create_engine, func, insert, inspect, select, update
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, joinedload, mapped_column, relationship, selectinload

from bench.survey import shop
from bench.survey.runner import Call, Interface, Operation, Step, both, embedded, ignore


class Base(DeclarativeBase):
    pass


class Customer(Base):
    __tablename__ = "customers"
    id: Mapped[int] = mapped_column(primary_key=True)
    email: Mapped[str]
    city: Mapped[str]
    orders: Mapped[list[Order]] = relationship(order_by="Order.id")


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    customer_id: Mapped[int] = mapped_column(ForeignKey("customers.id"))
    status: Mapped[str]
    total: Mapped[int]
    note: Mapped[str | None]


class Event(Base):
    __tablename__ = "events"
    id: Mapped[int] = mapped_column(primary_key=True)
    kind: Mapped[str]


@contextmanager
def open_kvql(folder: Path) -> Iterator[Engine]:
    engine = create_engine(f"kvql:///{folder / 'shop'}")
    yield engine
    engine.dispose()


@contextmanager
def open_sqlite(folder: Path) -> Iterator[Engine]:
    path = folder / "shop"
    engine = create_engine(f"sqlite:///{path}", creator=lambda: shop.connect_sqlite(path))
    yield engine
    engine.dispose()


def contents(engine: Engine) -> object:
    with engine.connect() as connection:
        return shop.contents(shop.Sql(connection.connection.driver_connection))


def in_session(work: Callable[[Session, Step], object]) -> Call:
    """Return a call that opens a session, does the work and commits, as a web request would."""

    def call(engine: Engine, step: Step) -> object:
        with Session(engine) as session, session.begin():
            return work(session, step)

    return call


def find_by_email(session: Session, step: Step) -> int:
    query = select(Customer).filter_by(email=f"user{step.id // 10}@example.com")
    return session.scalars(query).one().id


def load_orders(session: Session, step: Step, loader: Callable[..., Any] | None = None) -> list[list[int]]:
    """Read ten customers and their orders. Without a loader, SQLAlchemy runs a query for each customer."""
    query = select(Customer).where(Customer.id >= step.id // 20).order_by(Customer.id).limit(10)
    if loader is not None:
        query = query.options(loader(Customer.orders))
    return [[order.total for order in customer.orders] for customer in session.scalars(query).unique()]


def paginate(session: Session, step: Step) -> object:
    query = select(Order).where(Order.status == "paid")
    count = session.scalar(select(func.count()).select_from(query.subquery()))
    page = session.scalars(query.order_by(Order.id).limit(20).offset(20 * step.number))
    return count, [order.id for order in page]


def sales_by_city(session: Session, step: Step) -> object:
    query = select(Customer.city, func.sum(Order.total)).join(Customer.orders)
    return session.execute(query.group_by(Customer.city).order_by(Customer.city)).all()


def change_object(session: Session, step: Step) -> None:
    session.get_one(Order, step.id).total += 1


def change_many_objects(session: Session, step: Step) -> None:
    for order in session.scalars(select(Order).where(Order.id < step.size // 20)):
        order.total += 1


def get_or_create(session: Session, step: Step) -> None:
    """Look for each customer before adding it. Every query flushes the previous customer first."""
    for number in step.new_ids(step.size // 100):
        email = f"user{number}@example.com"
        if session.scalar(select(Customer).filter_by(email=email)) is None:
            session.add(Customer(id=number, email=email, city="Ulm"))


def insert_dicts(session: Session, step: Step) -> None:
    session.execute(insert(Event), [{"kind": f"kind {number}"} for number in range(step.size // 10)])


def update_where(session: Session, step: Step) -> None:
    session.execute(update(Order).where(Order.customer_id == step.id // 10).values(total=Order.total + 1))


def reflect(engine: Engine, step: Step) -> object:
    inspector = inspect(engine)
    ignore(inspector.get_indexes("orders"), inspector.get_foreign_keys("orders"))
    return [column["name"] for column in inspector.get_columns("orders")]


OPERATIONS: Final = (
    Operation("get by key", in_session(lambda db, s: db.get_one(Order, s.id).total), calls=50),
    Operation("find by a unique column", in_session(find_by_email), calls=50),
    Operation("load lazily", in_session(load_orders), calls=5),
    Operation("selectinload", in_session(lambda db, s: load_orders(db, s, selectinload)), calls=5),
    Operation("joinedload", in_session(lambda db, s: load_orders(db, s, joinedload)), calls=5),
    Operation("count and paginate", in_session(paginate), calls=5, linear=True),
    Operation("join and group", in_session(sales_by_city), calls=3, linear=True),
    Operation("add an object", in_session(lambda db, s: db.add(Event(kind="login"))), calls=30),
    Operation("change an object", in_session(change_object), calls=30),
    Operation("delete an object", in_session(lambda db, s: db.delete(db.get_one(Order, s.id))), calls=30),
    Operation("update with a condition", in_session(update_where), calls=20),
    Operation("reflect a table", reflect, calls=2),
    shop.batch("load all objects", in_session(lambda db, s: sum(order.total for order in db.scalars(select(Order))))),
    shop.batch(
        "add many objects", in_session(lambda db, s: db.add_all(Event(kind="view") for _ in range(s.size // 20)))
    ),
    shop.batch("change many objects", in_session(change_many_objects)),
    shop.batch("get or create in a loop", in_session(get_or_create)),
    shop.batch("bulk insert", in_session(insert_dicts)),
)

ORM: Final = Interface(
    "ORM",
    "sqlite3",
    lambda: both(embedded(shop.load_kvql, open_kvql), embedded(shop.load_sqlite, open_sqlite)),
    contents,
    OPERATIONS,
)
