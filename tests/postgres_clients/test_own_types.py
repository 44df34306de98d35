"""Drivers and ORMs find schemas, enums and temporary tables through the catalog."""

import asyncio
import ssl

import pytest

from tests.server.frontends.postgres.port import connect, options

pytestmark = pytest.mark.long


def test_sqlalchemy_creates_reflects_and_drops(port):
    import sqlalchemy as sa
    from alembic.autogenerate import compare_metadata
    from alembic.migration import MigrationContext

    model = sa.MetaData(schema="Crm")
    stage = sa.Enum("lead", "customer", "gone", name="Stage", metadata=model)
    people = sa.Table(
        "people",
        model,
        sa.Column("id", sa.Integer, primary_key=True),
        sa.Column("stage", stage, server_default="lead", index=True, comment="in order"),
        sa.Column("past", sa.ARRAY(stage)),
        sa.Column("boss", sa.ForeignKey("people.id")),
    )
    engine = sa.create_engine("postgresql+psycopg://", connect_args=options(port), poolclass=sa.NullPool)
    with engine.begin() as connection:
        connection.execute(sa.schema.CreateSchema("Crm"))
        model.create_all(connection)
        model.create_all(connection)
        rows = [{"stage": "gone", "past": ["lead"]}, {"stage": "lead", "past": []}]
        connection.execute(people.insert().returning(people.c.id, sort_by_parameter_order=True), rows)
        found = connection.execute(sa.select(people.c.past).where(people.c.stage > "customer"))
        assert found.scalars().all() == [["lead"]]
        connection.exec_driver_sql("CREATE TEMP TABLE picked (id int)")
        inspector = sa.inspect(connection)
        assert inspector.get_temp_table_names() == ["picked"]
        assert inspector.get_columns("people", "Crm")[1]["type"].enums == stage.enums
        context = MigrationContext.configure(connection, opts={"include_schemas": True, "compare_server_default": True})
        assert compare_metadata(context, model) == []
        model.drop_all(connection)
        connection.execute(sa.schema.DropSchema("Crm"))


def test_asyncpg_looks_up_an_enum_and_its_arrays(port):
    import asyncpg

    async def run():
        given = {name: options(port)[name] for name in ("host", "port", "user", "password")}
        context = ssl.create_default_context(cafile=port.ca)
        connection = await asyncpg.connect(**given, database="kvql", ssl=context, server_settings={"search_path": "q"})
        try:
            await connection.copy_records_to_table("jobs", records=[("done", ["new"])])
            await connection.execute("INSERT INTO jobs VALUES ($1, $2)", "new", [])
            return await connection.fetch("SELECT * FROM jobs WHERE s = ANY ($1::state[]) ORDER BY s", ["done", "new"])
        finally:
            await connection.close()

    with connect(port) as own:
        own.execute("CREATE SCHEMA q; CREATE TYPE q.state AS ENUM ('new', 'done')")
        own.execute("CREATE TABLE q.jobs (s q.state, past q.state[])")
        assert list(map(tuple, asyncio.run(run()))) == [("new", []), ("done", ["new"])]
        own.execute("DROP SCHEMA q CASCADE")
