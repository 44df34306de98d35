"""Models with constraints, through SQLAlchemy's ORM and Alembic."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from datetime import date, time
from decimal import Decimal
from typing import Any

import pytest
import sqlalchemy as sa
from alembic import autogenerate
from alembic.migration import MigrationContext
from alembic.operations import Operations
from sqlalchemy import orm
from sqlalchemy.dialects import postgresql, sqlite
from sqlalchemy.ext.automap import automap_base

pytestmark = pytest.mark.filterwarnings("error::sqlalchemy.exc.SAWarning")


@pytest.fixture
def con() -> Iterator[sa.Connection]:
    engine = sa.create_engine("kvql://")
    with engine.connect() as made:
        yield made
    engine.dispose()


def model(later: bool = False) -> sa.MetaData:
    meta = sa.MetaData()
    sa.Table(
        "shelf",
        meta,
        sa.Column("id", sa.Integer, primary_key=True),
        sa.Column("label", sa.String(40 if later else 20), unique=True, nullable=not later, comment=f"{later}"),
        sa.Column("built", sa.Date, index=later),
        sa.Column("height", sa.Float, server_default="2") if later else sa.Column("colour", sa.Text),
        comment="in the cellar" if later else None,
    )
    sa.Table(
        "jam_jar",
        meta,
        sa.Column("id", sa.BigInteger, sa.Identity(start=10), primary_key=True),
        sa.Column("shelf_id", sa.ForeignKey("shelf.id", name="stands", ondelete="CASCADE" if later else None)),
        sa.Column("key", sa.Integer),
        sa.Column("value", sa.Numeric(6, 2), sa.CheckConstraint("value > 0", name="paid")),
        sa.Column("fruit", sa.Text, server_default="fig" if later else "it's plum"),
        sa.Index("open_jars", "key", unique=True, kvql_where=sa.text("shelf_id IS NULL")),
    )
    sa.Table("notes", meta, sa.Column("key", sa.Text, index=later), sa.UniqueConstraint("key"))
    return meta


def context(con: sa.Connection, meta: sa.MetaData) -> MigrationContext:
    return MigrationContext.configure(con, opts={"compare_server_default": True, "target_metadata": meta})


def differences(con: sa.Connection, meta: sa.MetaData) -> Any:
    return autogenerate.compare_metadata(context(con, meta), meta)


@pytest.mark.long
def test_generated_migrations_reach_the_model(con: sa.Connection) -> None:
    for meta in (model(), model(later=True), model()):
        steps = autogenerate.produce_migrations(context(con, meta), meta).upgrade_ops
        assert steps is not None and steps.ops
        code = autogenerate.render_python_code(steps, migration_context=context(con, meta))
        exec(f"if True:\n    {code}", {"sa": sa, "op": Operations(context(con, meta))})  # noqa: S102 - a migration
        assert differences(con, meta) == []
    model().drop_all(con)
    assert sa.inspect(con).get_table_names() == []


@pytest.mark.parametrize("key", [("id", sa.Integer), ("key", sa.String(9)), None])
def test_an_unchanged_model_needs_no_migration(con: sa.Connection, key: Any) -> None:
    kinds = [
        sa.SmallInteger, sa.Integer, sa.BigInteger, sa.Float, sa.Float(53), sa.Double, sa.REAL, sa.Numeric,
        sa.DECIMAL(5, 2), sa.String, sa.CHAR(2), sa.Unicode(5), sa.UnicodeText, sa.LargeBinary, sa.Date, sa.Time,
        sa.DateTime(timezone=True), sa.Interval, sa.Uuid, sa.UUID, sa.JSON, postgresql.JSONB, sa.ARRAY(sa.String(4)),
        sa.Enum("a", "bc"), sa.PickleType, sa.Numeric(5),
    ]  # fmt: skip
    table = sa.Table(
        "all",
        sa.MetaData(),
        *(sa.Column(f"c{n}", kind) for n, kind in enumerate(kinds)),
        *([sa.Column(*key, primary_key=True, autoincrement=False), sa.UniqueConstraint("c0", "c1")] if key else []),
        sa.Column("done", sa.Boolean, server_default=sa.false(), index=True),
        sa.Column("at", sa.DateTime, server_default=sa.func.now()),
        sa.Column("less", sa.Integer, server_default=sa.text("-1")),
        sa.Column("twice", sa.Integer, sa.Computed("c1 * 2")),
    )
    table.create(con)
    assert differences(con, table.metadata) == []


def test_a_table_of_an_earlier_release_needs_no_migration(con: sa.Connection) -> None:
    con.exec_driver_sql("CREATE TABLE users (id INTEGER NOT NULL)")
    con.exec_driver_sql("CREATE UNIQUE INDEX users_id_key ON users (id)")
    table = sa.Table("users", sa.MetaData(), sa.Column("id", sa.Integer, primary_key=True))
    assert [(c["name"], str(c["type"])) for c in sa.inspect(con).get_columns("users")] == [
        ("key", "TEXT"),
        ("id", "BIGINT"),
    ]
    assert differences(con, table.metadata) == []


@pytest.mark.long
def test_relationships_follow_from_reflection(con: sa.Connection) -> None:
    model().create_all(con)
    base = automap_base()
    base.prepare(autoload_with=con)
    shelf, jar = base.classes.shelf, base.classes.jam_jar
    with orm.Session(con) as session:
        jars = [jar(key=7, value=n + 1) for n in range(1500)]
        session.add_all([shelf(built=date(2026, 1, 2), jam_jar_collection=jars), shelf()])
        session.commit()
        assert [one.id for one in jars[::700]] == [10, 710, 1410]
        assert (jars[700].value, jars[0].shelf.built, jars[0].fruit) == (701, date(2026, 1, 2), "it's plum")
        for wrong, name in (
            ([jar(shelf_id=9)], "stands"),
            ([jar(value=0)], "paid"),
            ([jar(key=1), jar(key=1)], "open_jars"),
        ):
            with pytest.raises(sa.exc.IntegrityError, match=name), session.begin_nested():
                session.add_all(wrong)


@pytest.mark.parametrize("insert", [postgresql.insert, sqlite.insert])
def test_on_conflict(con: sa.Connection, insert: Any) -> None:
    shelf = model().tables["shelf"]
    shelf.create(con)
    for colour in ("red", "blue"):
        new = insert(shelf).values(label="top", colour=colour)
        con.execute(new.on_conflict_do_update(index_elements=["label"], set_={"colour": new.excluded.colour}))
    con.execute(insert(shelf).values(label="top").on_conflict_do_nothing())
    assert con.execute(shelf.select()).all() == [(1, "top", None, "blue")]


def test_reflected_columns_have_their_declared_types(con: sa.Connection) -> None:
    con.exec_driver_sql("CREATE TABLE t (id uuid PRIMARY KEY, at time, days date[], prices numeric[], tags text[])")
    table = sa.Table("t", sa.MetaData(), autoload_with=con)
    row = (uuid.UUID(int=5), time(3, 4, 5, 500_000), [date(2026, 1, 2)], [Decimal("0.1"), None], ["a", "b"])
    con.execute(table.insert().values(row))
    assert con.execute(table.select().filter_by(id=row[0], at=row[1]).where(table.c.tags[1] == "a")).all() == [row]
