"""A SQLAlchemy application that converts durations by hand, as it had to before the dialect did so."""

from datetime import datetime, timedelta

import sqlalchemy as sa

engine = sa.create_engine("kvql:///store")
visits = sa.Table(
    "visits",
    sa.MetaData(),
    sa.Column("id", sa.Integer, primary_key=True),
    sa.Column("at", sa.DateTime),
    sa.Column("until", sa.DateTime),
    sa.Column("length", sa.Interval),
    sa.Column("data", sa.JSON),
)
index = sa.Index("by_guests", visits.c.data["guests"].as_integer())
visits.create(engine)
con = engine.connect()
start = datetime(2026, 1, 1)
row = {"id": 1, "at": start, "until": start + timedelta(hours=5), "length": timedelta(hours=1), "data": {"guests": 2}}
assert con.execute(visits.insert(), row).rowcount == 1

# real intervals in SQL text
day = sa.literal_column("interval '1 day'", sa.Interval)
con.scalar(sa.select(visits.c.at + day))
con.scalar(sa.select(visits.c.at + sa.type_coerce(sa.literal_column("interval '1 day'"), sa.Interval)))
con.scalar(sa.select(visits.c.id).where(visits.c.until - visits.c.at < day))
con.scalar(sa.select(visits.c.length + sa.text("interval '1 day'")))

# conversions between a stored duration and a real interval
epoch = sa.literal_column("TIMESTAMP '1970-01-01'")
con.scalar(sa.select(visits.c.at + (visits.c.length - epoch)))
con.scalar(sa.select(visits.c.at + (visits.c.length - sa.func.to_timestamp(0))))
con.scalar(sa.select(visits.c.id).where(visits.c.length < epoch + (visits.c.until - visits.c.at)))
assert con.execute(visits.update().values(length=epoch + (visits.c.until - visits.c.at))).rowcount == 1
con.scalar(sa.select(visits.c.length))

# a compiled query that is passed to the driver
compiled = sa.select(visits.c.id).where(visits.c.data["guests"].as_integer() == 2).compile(engine)
con.exec_driver_sql(str(compiled), tuple(compiled.params[name] for name in compiled.positiontup)).scalar()
con.close()
engine.dispose()
