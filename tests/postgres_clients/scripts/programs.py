"""Run the job of one program. The variables PGHOST and so on name the server."""

import sys
from concurrent.futures import ThreadPoolExecutor

import psycopg
from huey.contrib.sql_huey import SqlHuey
from peewee import PostgresqlDatabase
from playhouse.reflection import generate_models
from pony import orm

WORKERS = 4
database = PostgresqlDatabase("kvql")


def together(work):
    with ThreadPoolExecutor(WORKERS) as pool:
        for worker in [pool.submit(work) for _ in range(WORKERS)]:
            worker.result()


def huey():
    """Each task runs once, after the queue was emptied and this was undone."""
    queue = SqlHuey("mail", database=database)
    sent = []

    @queue.task()
    def send(number):
        sent.append(number)

    def work():
        while task := queue.dequeue():
            queue.execute(task)
        database.close()

    for number in range(20):
        send(number)
    queue.storage.flush_queue()
    assert queue.pending_count() == 0
    with psycopg.connect(autocommit=True) as con:
        revision = con.execute("SHOW HISTORY LIMIT 1").fetchone()[0]
        con.execute(f"RESTORE REVISION {revision}")
    together(work)
    assert sorted(sent) == list(range(20))


def pony():
    """Workers lose no update."""
    db = orm.Database("postgres", dbname="kvql")

    class Account(db.Entity):
        balance = orm.Required(int, index=True)
        extra = orm.Optional(orm.Json)

    def work():
        for _ in range(10):
            with orm.db_session:
                Account.get_for_update(id=1).balance += 1
        db.disconnect()

    db.generate_mapping(create_tables=True)
    with orm.db_session:
        Account(balance=0, extra={"kind": "shared"})
    together(work)
    with orm.db_session:
        assert Account[1].to_dict() == {"id": 1, "balance": 10 * WORKERS, "extra": {"kind": "shared"}}
    db.disconnect()


def peewee():
    """Models are made from the catalog."""
    database.execute_sql(
        """CREATE TABLE author (id serial PRIMARY KEY, name varchar(20) UNIQUE);
        CREATE TABLE book (id serial PRIMARY KEY, author_id int REFERENCES author)"""
    )
    models = generate_models(database, table_names=["author", "book"])
    models["book"].create(author=models["author"].create(name="ann"))
    assert models["book"].get().author.name == "ann"
    assert models["author"].name.unique


if __name__ == "__main__":
    {"huey": huey, "pony": pony, "peewee": peewee}[sys.argv[1]]()
