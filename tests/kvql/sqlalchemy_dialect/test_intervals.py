"""Durations keep their value wherever a statement writes or returns them, including in cached ORM statements."""

from datetime import UTC, datetime, timedelta

import pytest
import sqlalchemy as sa
from sqlalchemy import orm
from sqlalchemy.dialects.postgresql import INTERVAL, insert

HOUR = timedelta(hours=1)
START = datetime(2026, 1, 1)
EPOCH = sa.literal_column("TIMESTAMP '1970-01-01'")


class Base(orm.DeclarativeBase):
    pass


class Visit(Base):
    __tablename__ = "visits"
    id = sa.Column(sa.Integer, primary_key=True)
    at = sa.Column(sa.DateTime)
    until = sa.Column(sa.DateTime)
    length = sa.Column("stored_length", sa.Interval)


@pytest.fixture
def session():
    engine = sa.create_engine("kvql://")
    Base.metadata.create_all(engine)
    with orm.Session(engine) as session:
        session.add(Visit(id=1, at=START, until=START + 5 * HOUR, length=HOUR))
        session.commit()
        yield session
    engine.dispose()


@pytest.mark.parametrize(
    ("expression", "expected"),
    [
        (sa.func.date_trunc("day", Visit.at) + HOUR, (START + HOUR).replace(tzinfo=UTC)),
        (sa.func.greatest(Visit.until - Visit.at, HOUR), 5 * HOUR),
        (sa.cast(Visit.until - Visit.at, sa.Interval), 5 * HOUR),
        (sa.cast(Visit.length, INTERVAL), HOUR),
        (Visit.at + (Visit.length - datetime(1970, 1, 1)), START + HOUR),  # as programs for 0.9 had to write it
        (Visit.at + (Visit.length - EPOCH), START + HOUR),
        (Visit.length - sa.func.to_timestamp(0), HOUR),
        (Visit.length < EPOCH + (Visit.until - Visit.at), True),
        (Visit.at + sa.literal_column("interval '1 hour'", sa.Interval), START + HOUR),
        (Visit.at + sa.type_coerce(sa.text("'1 hour'::text::interval"), sa.Interval), START + HOUR),
        (Visit.at + (Visit.length - sa.text("interval '1 hour'")), START),
        (Visit.at + sa.literal_column("visits.stored_length", sa.Interval), START + HOUR),
        (Visit.length == sa.literal_column("interval '1 hour'", sa.Interval), True),
    ],
)
def test_an_expression_returns_the_right_type(session, expression, expected):
    assert session.scalar(sa.select(expression)) == expected


def upsert(extra):
    statement = insert(Visit).values(id=1, length=extra)
    total = Visit.length + statement.excluded.stored_length
    return statement.on_conflict_do_update(index_elements=["id"], set_={"stored_length": total})


@pytest.mark.parametrize(
    "write",
    [
        upsert,
        lambda extra: sa.update(Visit).values(length=Visit.length + extra),
        lambda extra: insert(Visit).values([{"id": 2, "length": sa.literal(HOUR) + extra}]),
        lambda extra: insert(Visit).from_select(["id", "stored_length"], sa.select(Visit.id + 1, Visit.length + extra)),
    ],
)
def test_a_computed_duration_can_be_stored(session, write):
    for extra in (HOUR, 2 * HOUR):
        assert session.scalar(write(extra).returning(Visit.length)) == HOUR + extra
        session.rollback()
