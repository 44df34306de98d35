"""Generated SQLAlchemy expressions on dates and JSON, and locks, give the same results as in a real PostgreSQL."""

import random
from contextlib import ExitStack
from datetime import date, datetime, timedelta
from urllib.parse import quote

import pytest
import sqlalchemy as sa

from tests import needs
from tests.postgres import cluster
from tests.repetitions import enough
from tests.servers import ADMIN, PASSWORD, Server

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("sqlalchemy like postgres")]

VISITS = sa.Table(
    "visits",
    sa.MetaData(),
    sa.Column("id", sa.Integer, primary_key=True),
    sa.Column("at", sa.DateTime),
    sa.Column("until", sa.DateTime),
    sa.Column("day", sa.Date),
    sa.Column("length", sa.Interval),
    sa.Column("data", sa.JSON),
)
START = datetime(2026, 1, 31, 8, 30)
DURATIONS = [timedelta(days=7), timedelta(hours=2), timedelta(minutes=-90), timedelta(days=40, seconds=1), timedelta()]
DOCUMENTS = [
    {"n": "10", "price": "9.50", "paid": True},
    {"n": 9, "price": 10.25, "paid": "false"},
    {"n": "8", "price": 3, "paid": "true"},
    {"n": None},
]


@pytest.fixture(scope="module")
def engines(tmp_path_factory):
    rows = [
        {
            "id": n,
            "at": START + n * DURATIONS[n % 5],
            "until": None if n == 3 else START + timedelta(days=n * n, hours=n),
            "day": date(2026, 1, 25 + n),
            "length": None if n == 4 else DURATIONS[(n + 1) % 5],
            "data": DOCUMENTS[n % 4],
        }
        for n in range(6)
    ]
    with ExitStack() as stack:
        started = stack.enter_context(cluster.started(cluster.programs() or needs.missing(cluster.HOW_TO_INSTALL)))
        server = Server(tmp_path_factory.mktemp("server")).start()
        stack.callback(server.stop)
        urls = [f"postgresql+psycopg://postgres@/postgres?host={started._folder}"]
        urls.append(f"kvql://{ADMIN}:{quote(PASSWORD)}@localhost:{server.port}/main?ca={server.ca}")
        made = [sa.create_engine(url, isolation_level="READ COMMITTED") for url in urls]
        for engine in made:
            VISITS.create(engine)
            with engine.begin() as con:
                con.execute(VISITS.insert(), rows)
        yield made
        for engine in made:
            engine.dispose()


class Generator:
    def __init__(self, seed):
        self.rng = random.Random(seed)

    def one_of(self, depth, leaves, *branches):
        return self.rng.choice(branches)() if depth and self.rng.random() < 0.8 else self.rng.choice(leaves)

    def constant(self):
        return self.rng.choice(DURATIONS)

    def time(self, depth):
        return self.one_of(
            depth,
            [VISITS.c.at, VISITS.c.until],
            lambda: self.time(depth - 1) + self.constant(),
            lambda: self.time(depth - 1) - self.constant(),
            lambda: self.time(depth - 1) + self.duration(depth - 1),
            lambda: self.time(depth - 1) - self.duration(depth - 1),
            lambda: self.duration(depth - 1) + self.time(depth - 1),
            lambda: VISITS.c.day + self.constant(),
        )

    def duration(self, depth):
        return self.one_of(
            depth,
            [VISITS.c.length, VISITS.c.until - VISITS.c.at],
            lambda: self.time(depth - 1) - self.time(depth - 1),
            lambda: self.duration(depth - 1) + self.duration(depth - 1),
            lambda: self.duration(depth - 1) - self.constant(),
            lambda: self.duration(depth - 1) * 2,
            lambda: -self.duration(depth - 1),
            lambda: sa.func.coalesce(self.duration(depth - 1), self.constant()),
            lambda: sa.case((VISITS.c.id > 2, self.duration(depth - 1)), else_=self.duration(depth - 1)),
        )

    def field(self):
        data = VISITS.c.data
        fields = [data["n"].as_integer(), data["n"].as_float(), data["price"].as_numeric(10, 1)]
        return self.rng.choice([*fields, data[("price",)].as_float()])

    def condition(self):
        return self.rng.choice(
            [
                lambda: self.time(2) > self.time(2),
                lambda: self.duration(2) <= self.duration(2),
                lambda: self.duration(2) > self.constant(),
                lambda: self.duration(1).between(self.constant(), self.duration(1)),
                lambda: self.duration(1).in_(DURATIONS[:3]),
                lambda: self.field() > 8,
                lambda: VISITS.c.data["paid"].as_boolean(),
            ]
        )()

    def statement(self):
        duration = self.duration(2)
        inner = sa.select(VISITS.c.id, duration.label("d")).subquery()
        values = [self.time(3), duration, self.field(), sa.extract("epoch", duration)]
        totals = [sa.func.max(duration), sa.func.sum(duration), sa.func.min(self.field())]
        changed = VISITS.update().values(length=duration, at=self.time(2)).where(self.condition())
        return self.rng.choice(
            [
                sa.select(self.rng.choice(values)).where(self.condition()).order_by(VISITS.c.id),
                sa.select(VISITS.c.id).order_by(self.rng.choice(values).nulls_last(), VISITS.c.id),
                sa.select(self.rng.choice(totals)).where(self.condition()),
                sa.select(inner.c.d + self.constant()).where(inner.c.d >= self.constant()).order_by(inner.c.id),
                changed.where(VISITS.c.id == 1).returning(VISITS.c.length, VISITS.c.at),
            ]
        )


def rows_of(engine, statement):
    with engine.connect() as con:
        return con.execute(statement).all()


def test_generated_statements(engines):
    for seed in range(enough(400, soak=10_000)):
        statement = Generator(seed).statement()
        expected, found = (rows_of(engine, statement) for engine in engines)
        assert found == expected, f"seed {seed}: {statement.compile(engines[1])}"


@pytest.mark.parametrize("first", [{}, {"read": True}])
@pytest.mark.parametrize("second", [{"nowait": True}, {"skip_locked": True}])
def test_a_locked_row_is_not_given_to_another_writer(engines, first, second):
    query = sa.select(VISITS.c.id).where(VISITS.c.id == 1)
    outcomes = []
    for engine in engines:
        with engine.connect() as holder, engine.connect() as other:
            holder.execute(query.with_for_update(**first))
            try:
                outcomes.append(other.execute(query.with_for_update(**second)).all())
            except sa.exc.OperationalError as e:
                outcomes.append(e.orig.sqlstate)
    assert outcomes[0] == outcomes[1]
