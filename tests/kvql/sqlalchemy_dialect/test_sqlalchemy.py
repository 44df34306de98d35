"""The dialect for SQLAlchemy, and pandas through it."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any

import pandas
import pytest
import sqlalchemy as sa
from pandas.testing import assert_frame_equal
from sqlalchemy import orm

pytestmark = pytest.mark.filterwarnings("error::sqlalchemy.exc.SAWarning")


@pytest.fixture
def engine(target: dict[str, Any]) -> Iterator[sa.Engine]:
    if "ca" in target:
        url = sa.make_url(target["target"]).set(password=target["password"], query={"ca": target["ca"]})
    else:
        url = sa.make_url(f"kvql:///{target['target']}")
    made = sa.create_engine(url, pool_pre_ping=True)
    yield made
    made.dispose()


@pytest.fixture
def fruit(engine: sa.Engine) -> sa.Table:
    table = sa.Table(
        "fruit",
        sa.MetaData(),
        sa.Column("key", sa.Text, primary_key=True),
        sa.Column("name", sa.String(20), nullable=False, unique=True),
        sa.Column("price", sa.Numeric(10, 2), server_default="1", index=True),
        sa.Column("more", sa.JSON),
    )
    table.create(engine)
    with engine.begin() as con:
        rows = [("a.1", "apple", 2, {"tags": ["red"], "n": 1}), ("p.1", "pear", 3, None), ("p.2", "plum", 3, None)]
        assert con.execute(table.insert(), [dict(zip(table.c.keys(), row, strict=True)) for row in rows]).rowcount == 3
    return table


@pytest.mark.long
@pytest.mark.parametrize("method", [None, "multi"])
def test_a_frame_comes_back(engine: sa.Engine, method: str | None) -> None:
    frame = pandas.DataFrame(
        {
            "n": [1, 2],
            "Unit Price": [1.5, float("nan")],
            'a "c"; %s ?': ["x", None],
            "select": [True, False],
            "at": pandas.to_datetime(["2026-01-02 03:04:05.000006", None]),
            "zoned": pandas.to_datetime(["2026-01-02 03:04:05.000006", None], utc=True),
        }
    )
    assert frame.to_sql("Frame", engine, method=method) == 2
    back = pandas.read_sql_table("Frame", engine, index_col="index")
    assert_frame_equal(back.drop(columns="key").rename_axis(None), frame)
    with pytest.raises(ValueError, match="already exists"):
        frame.to_sql("Frame", engine)
    frame.to_sql("Frame", engine, if_exists="append")
    query = sa.text('SELECT sum(n) AS n FROM "Frame" WHERE n > :least')
    assert pandas.read_sql(query, engine, params={"least": 1}).to_dict("records") == [{"n": 4}]
    frame[["n"]].to_sql("Frame", engine, if_exists="replace", index=False)
    assert_frame_equal(pandas.read_sql('SELECT * FROM "Frame"', engine), frame[["n"]])


@pytest.mark.parametrize("other", ["value", "n"])
def test_the_column_key_of_a_frame_is_an_ordinary_column(engine: sa.Engine, other: str) -> None:
    frame = pandas.DataFrame({"key": ["bob", "bob"], other: [1, 2]})
    frame.to_sql("people", engine, index=False)
    assert_frame_equal(pandas.read_sql("people", engine), frame)


def insert_after_a_unique_index(table: Any, con: sa.Connection, names: list[str], rows: Any) -> None:
    con.exec_driver_sql("CREATE UNIQUE INDEX ON twice (key)")
    con.execute(table.table.insert(), [dict(zip(names, row, strict=True)) for row in rows])


def test_a_frame_that_fails_reports_the_cause_and_writes_nothing(engine: sa.Engine) -> None:
    with pytest.raises((sa.exc.IntegrityError, pandas.errors.DatabaseError), match="23505"):
        frame = pandas.DataFrame({"key": ["a", "a"], "n": [1, 2]})
        frame.to_sql("twice", engine, method=insert_after_a_unique_index)
    assert not sa.inspect(engine).has_table("twice")


def test_types_come_back(engine: sa.Engine) -> None:
    values = [
        (sa.SmallInteger(), 1),
        (sa.Float(), 0.1),
        (sa.Numeric(30, 2), Decimal("12345678901234567890.10")),
        (sa.Boolean(), False),
        (sa.Unicode(5), "ü"),
        (sa.LargeBinary(), b"\xff"),
        (sa.DateTime(), datetime(2026, 1, 2, 3)),
        (sa.DateTime(timezone=True), datetime(2026, 1, 2, 3, tzinfo=UTC)),
        (sa.Date(), date(2026, 1, 2)),
        (sa.Time(), time(3, 4)),
        (sa.Interval(), timedelta(hours=5)),
        (sa.Uuid(), uuid.UUID(int=5)),
        (sa.Enum("a", "b"), "b"),
        (sa.JSON(), {"a": [1.5, None]}),
    ]
    table = sa.Table("t", sa.MetaData(), *(sa.Column(f"c{n}", kind) for n, (kind, _) in enumerate(values)))
    rows = [tuple(value for _, value in values), (None,) * len(values)]
    with engine.begin() as con:
        table.create(con)
        con.execute(table.insert().values(rows))
        assert repr([tuple(row) for row in con.execute(table.select())]) == repr(rows)
        kinds = [column["type"].python_type for column in sa.inspect(con).get_columns("t")[1:10]]
        assert kinds == [type(value) for value in rows[0][:9]]


def test_queries(engine: sa.Engine, fruit: sa.Table) -> None:
    c, names = fruit.c, sa.select(fruit.c.name).order_by(fruit.c.name)
    other, dear = fruit.alias(), sa.select(c.name).where(c.price > 2).cte()
    with engine.connect() as con:
        for query, expected in [
            (names.limit(1).offset(1), ["pear"]),
            (names.offset(2).with_for_update(), ["plum"]),
            (names.where(c.key.in_([])), []),
            (sa.select(1).where(~sa.exists().where(c.price > 3)), [1]),
            (names.where(c.key.not_in([]), c.key.in_(["a.1", "x"])), ["apple"]),
            (names.where(c.name.istartswith("P"), c.name.contains("u", autoescape=True)), ["plum"]),
            (names.where(c.more["n"].as_integer() == 1, c.more[("tags", 0)].as_string() == "red"), ["apple"]),
            (sa.select(c.more["tags"]).where(c.more.is_not(None)), [["red"]]),
            (names.join(other, other.c.price == c.price).where(other.c.key > c.key), ["pear"]),
            (sa.select(sa.func.count()).select_from(dear), [2]),
            (sa.select(sa.func.sum(c.price)).group_by(c.price).order_by(c.price), [2, 6]),
            (sa.select(sa.func.count()).select_from(sa.union(names.limit(1), names.offset(2)).subquery()), [2]),
        ]:
            assert con.scalars(query).all() == expected, query


def test_writes_and_transactions(engine: sa.Engine, fruit: sa.Table) -> None:
    c = fruit.c
    with engine.connect() as con:
        assert con.execute(fruit.update().where(c.price == 3).values(price=c.price + 1)).rowcount == 2
        with pytest.raises(sa.exc.IntegrityError), con.begin_nested():
            con.execute(fruit.insert().values(key="x", name="apple"))
        assert set(con.scalars(fruit.update().values(more="[1]").returning(c.more))) == {"[1]"}  # it stays a string
        assert con.scalars(fruit.delete().where(c.price == 4).returning(c.name)).all() == ["pear", "plum"]
        con.rollback()
    with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as con:
        con.execute(fruit.delete().where(c.name == "plum"))
    with engine.connect() as con:
        con.execute(fruit.delete())
    with engine.connect() as con:
        assert con.scalars(sa.select(c.price)).all() == [2, 3]


def test_reflection(engine: sa.Engine, fruit: sa.Table) -> None:
    with engine.begin() as con:
        con.exec_driver_sql("CREATE INDEX dear ON fruit (name) WHERE (price > 5)")
        con.exec_driver_sql("INSERT INTO docs VALUES ('a', ?)", ({"n": 1},))
        with pytest.raises(sa.exc.NoSuchTableError):
            sa.Table("absent", sa.MetaData(), autoload_with=con)
        found = sa.MetaData()
        found.reflect(con)
        table = found.tables["fruit"]
        assert [(c.name, str(c.type), c.nullable, c.primary_key) for c in table.c] == [
            ("key", "TEXT", False, True),
            ("name", "VARCHAR(20)", False, False),
            ("price", "NUMERIC(10, 2)", True, False),
            ("more", "JSON", True, False),
        ]
        indexes = {(index.name, *index.columns.keys(), bool(index.unique)) for index in table.indexes}
        assert indexes == {("dear", "name", False), ("ix_fruit_price", "price", False)}
        assert [one["column_names"] for one in sa.inspect(con).get_unique_constraints("fruit")] == [["name"]]
        (key,) = con.execute(table.insert().values(key="f.1", name="fig")).inserted_primary_key
        assert con.scalar(sa.select(table.c.price).where(table.c.key == key)) == 1
        assert con.execute(found.tables["docs"].select()).all() == [("a", {"n": 1})]
        for index in table.indexes:
            index.drop(con)
        assert [one for one in sa.inspect(con).get_indexes("fruit") if not one.get("duplicates_constraint")] == []


def test_a_mapped_class(engine: sa.Engine) -> None:
    class Base(orm.DeclarativeBase):
        pass

    class User(Base):
        __tablename__ = "users"
        id = sa.Column(sa.Integer, primary_key=True)
        name = sa.Column(sa.Text)

    Base.metadata.create_all(engine)
    with orm.Session(engine) as session:
        session.add_all([User(id=1, name="ann"), User(id=2, name="bob")])
        session.commit()
        session.get(User, 2).name = "eve"
        session.delete(session.get(User, 1))
        session.commit()
        assert [(user.id, user.name) for user in session.scalars(sa.select(User))] == [(2, "eve")]
        for wrong in ({"id": 2}, {"id": None}):
            with pytest.raises(sa.exc.IntegrityError), session.begin_nested():
                session.execute(User.__table__.insert(), wrong)


@pytest.mark.parametrize(
    ("url", "target", "options"),
    [
        ("kvql://", ":memory:", {}),
        ("kvql:///data/shop?ns=orders", "data/shop", {"namespace": "orders"}),
        ("kvql://ann:p%40w@[::1]:7/shop", "kvql://[::1]:7/shop", {"user": "ann", "password": "p@w"}),
        ("kvql://localhost?insecure=false&timeout=2", "kvql://localhost", {"insecure": False, "timeout": 2.0}),
        ("kvql+unix://ann@/run/kvql.sock", "kvql+unix:///run/kvql.sock", {"user": "ann"}),
    ],
)
def test_urls(url: str, target: str, options: dict[str, Any]) -> None:
    engine = sa.create_engine(url)
    assert engine.dialect.create_connect_args(engine.url) == ([target], {"user": None, "password": None, **options})


def test_memory_lasts_as_long_as_the_engine() -> None:
    engine = sa.create_engine("kvql://")
    pandas.DataFrame({"n": [1]}).to_sql("t", engine)
    assert sa.inspect(engine).get_table_names() == ["t"]
    engine.dispose()
